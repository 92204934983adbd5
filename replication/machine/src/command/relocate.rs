//! The encoding of a relocation entry, which rewrites batches at the end of the log.
//!
//! After the prefix, in little-endian: timestamp u64, batch count u32, and for each batch a row of end u32 (relative to
//! the first batch), base offset u64, appended-at u64, origin log number u32 (0 for none) and origin offset u64. The
//! batches follow verbatim.

use bytes::Bytes;
use meridian_model::{Offset, UnixMs};

use super::{CommandError, PREFIX_BYTES, PartitionCommand, partition_prefix};
use crate::wire::{OutOfBytes, Reader};

pub(super) const KIND_RELOCATE: u8 = 17;
const ROW_BYTES: usize = 4 + 8 + 8 + 4 + 8;
const TABLE_AT: usize = PREFIX_BYTES + 8 + 4;

/// A batch that must outlive its segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelocateItem {
    /// The offset of its first message, which it keeps.
    pub base: Offset,
    /// The original append time.
    pub appended_at: UnixMs,
    /// The number of its origin log and its base offset there, if it came from another region.
    pub origin: Option<(u32, Offset)>,
    /// The whole batch, verbatim.
    pub batch: Bytes,
}

pub(super) fn encode(stamp: UnixMs, items: &[RelocateItem]) -> Bytes {
    let held: usize = items.iter().map(|item| item.batch.len()).sum();
    let mut out = Vec::with_capacity(TABLE_AT + items.len() * ROW_BYTES + held);
    out.extend_from_slice(&partition_prefix(KIND_RELOCATE));
    out.extend_from_slice(&stamp.0.to_le_bytes());
    out.extend_from_slice(&(items.len() as u32).to_le_bytes());
    let mut end = 0u32;
    for item in items {
        end += item.batch.len() as u32;
        out.extend_from_slice(&end.to_le_bytes());
        out.extend_from_slice(&item.base.0.to_le_bytes());
        out.extend_from_slice(&item.appended_at.0.to_le_bytes());
        put_origin(&mut out, item.origin);
    }
    items.iter().for_each(|item| out.extend_from_slice(&item.batch));
    Bytes::from(out)
}

/// Reads a relocation; `entry` begins with the prefix.
pub(super) fn decode(entry: &Bytes) -> Result<PartitionCommand, CommandError> {
    let table = RelocateTable::of(entry)?;
    let items = (0..table.count).map(|position| table.item(position)).collect::<Result<Vec<_>, _>>()?;
    let held = items.iter().map(|item| item.batch.len()).sum::<usize>();
    match held == entry.len() - table.batches_at {
        true => Ok(PartitionCommand::Relocate { stamp: table.stamp, items }),
        false => Err(CommandError::Malformed("batches do not fill the entry")),
    }
}

/// Writes 12 bytes. Logs are numbered from 1, so 0 means none.
pub(crate) fn put_origin(out: &mut Vec<u8>, origin: Option<(u32, Offset)>) {
    let (number, offset) = origin.unwrap_or_default();
    out.extend_from_slice(&number.to_le_bytes());
    out.extend_from_slice(&offset.0.to_le_bytes());
}

pub(crate) fn read_origin(reader: &mut Reader<'_>) -> Result<Option<(u32, Offset)>, OutOfBytes> {
    match (reader.u32()?, Offset(reader.u64()?)) {
        (0, Offset(0)) => Ok(None),
        (0, _) => Err(OutOfBytes),
        origin => Ok(Some(origin)),
    }
}

pub(super) fn is_relocation(entry: &Bytes) -> bool {
    entry.starts_with(&partition_prefix(KIND_RELOCATE))
}

/// The header of a relocation entry, whose table is known to lie within the entry.
pub(super) struct RelocateTable<'a> {
    entry: &'a Bytes,
    stamp: UnixMs,
    pub(super) count: u32,
    batches_at: usize,
}

impl<'a> RelocateTable<'a> {
    pub(super) fn of(entry: &'a Bytes) -> Result<Self, CommandError> {
        let mut reader = Reader::new(entry);
        reader.array::<PREFIX_BYTES>()?;
        let (stamp, count) = (UnixMs(reader.u64()?), reader.u32()?);
        let batches_at = (count as usize).checked_mul(ROW_BYTES).and_then(|rows| rows.checked_add(TABLE_AT));
        match batches_at.filter(|batches_at| *batches_at <= entry.len()) {
            Some(batches_at) => Ok(Self { entry, stamp, count, batches_at }),
            None => Err(CommandError::Truncated),
        }
    }

    /// Batch number `position`: a slice of the entry, found without reading the others.
    pub(super) fn batch(&self, position: u32) -> Result<Bytes, CommandError> {
        match position < self.count {
            true => self.item(position).map(|item| item.batch),
            false => Err(CommandError::Position { position, count: self.count }),
        }
    }

    /// `position` must be below the count.
    fn item(&self, position: u32) -> Result<RelocateItem, CommandError> {
        let start = match position {
            0 => 0,
            _ => self.row(position - 1).u32()? as usize,
        };
        let mut row = self.row(position);
        let end = row.u32()? as usize;
        let (base, appended_at) = (Offset(row.u64()?), UnixMs(row.u64()?));
        if start > end || end > self.entry.len() - self.batches_at {
            return Err(CommandError::Malformed("a batch lies outside the entry"));
        }
        let batch = self.entry.slice(self.batches_at + start..self.batches_at + end);
        Ok(RelocateItem { base, appended_at, origin: read_origin(&mut row)?, batch })
    }

    fn row(&self, position: u32) -> Reader<'a> {
        let at = TABLE_AT + position as usize * ROW_BYTES;
        Reader::new(&self.entry[at..at + ROW_BYTES])
    }
}
