//! Relocated batches: those that were rewritten later in the log, so that they outlive their segment.
//!
//! Their metadata is in memory, bounded in number and bytes, so the state machine can tell which are still needed.

use std::collections::BTreeMap;

use meridian_model::{Offset, OffsetRange, UnixMs};

use super::Bounds;
use super::journal::Journal;
use crate::command::relocate::{put_origin, read_origin};
use crate::wire::{OutOfBytes, Reader};
use crate::{CorruptState, Row, Table};

/// The current location of a relocated batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Relocated {
    /// The offset of its first message, which relocation does not change.
    pub base: Offset,
    /// Messages in it.
    pub count: u32,
    /// Stored bytes.
    pub bytes: u32,
    /// The Raft index of the entry that holds it now.
    pub index: u64,
    /// The batch's position within that entry, from 0.
    pub position: u32,
    /// When it was appended.
    pub appended_at: UnixMs,
    /// When it is due, or zero if it is not delayed.
    pub deliver_at: UnixMs,
    /// The number of its origin log and its base offset there, if it came from another region.
    pub origin: Option<(u32, Offset)>,
}

impl Relocated {
    /// Its offsets.
    pub fn range(&self) -> OffsetRange {
        OffsetRange::new(self.base, self.base.plus(u64::from(self.count)))
    }

    /// Bytes: index 8, position 4, count 4, stored bytes 4, appended at 8, deliver at 8, the log's number 4 and the
    /// offset there 8.
    fn row(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(48);
        out.extend_from_slice(&self.index.to_le_bytes());
        for field in [self.position, self.count, self.bytes] {
            out.extend_from_slice(&field.to_le_bytes());
        }
        out.extend_from_slice(&self.appended_at.0.to_le_bytes());
        out.extend_from_slice(&self.deliver_at.0.to_le_bytes());
        put_origin(&mut out, self.origin);
        out
    }

    fn read(key: &[u8], value: &[u8]) -> Result<Self, OutOfBytes> {
        let base = Offset(u64::from_be_bytes(key.try_into().map_err(|_| OutOfBytes)?));
        let mut reader = Reader::new(value);
        let index = reader.u64()?;
        let [position, count, bytes] = [reader.u32()?, reader.u32()?, reader.u32()?];
        let (appended_at, deliver_at) = (UnixMs(reader.u64()?), UnixMs(reader.u64()?));
        let origin = read_origin(&mut reader)?;
        reader.end()?;
        Ok(Self { base, count, bytes, index, position, appended_at, deliver_at, origin })
    }
}

/// All relocated batches. They do not overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RelocatedBatches {
    rows: BTreeMap<Offset, Relocated>,
    bytes: u64,
    journal: Journal,
}

fn key(base: Offset) -> Vec<u8> {
    base.0.to_be_bytes().to_vec()
}

impl RelocatedBatches {
    /// The number of batches.
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Their stored bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// In order of offsets.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Relocated> {
        self.rows.values()
    }

    /// The batches from the one that holds `offset`, or the next one.
    pub(super) fn from(&self, offset: Offset) -> impl Iterator<Item = &Relocated> {
        let first = self.holding(offset).map_or(offset, |holding| holding.base);
        self.rows.range(first..).map(|(_, relocated)| relocated)
    }

    /// The batch that holds `offset`.
    pub(super) fn holding(&self, offset: Offset) -> Option<&Relocated> {
        let (_, relocated) = self.rows.range(..=offset).next_back()?;
        relocated.range().contains(offset).then_some(relocated)
    }

    /// Whether `range` equals that of an already relocated batch or overlaps none.
    pub(super) fn fits(&self, range: OffsetRange) -> bool {
        match self.rows.get(&range.from) {
            Some(known) => known.range() == range,
            None => self.from(range.from).next().is_none_or(|next| next.base >= range.to),
        }
    }

    /// Whether a batch of this size stays within the limits.
    pub(super) fn has_room(&self, base: Offset, bytes: u32, bounds: &Bounds) -> bool {
        let known = self.rows.get(&base);
        let bytes = self.bytes - known.map_or(0, |known| u64::from(known.bytes)) + u64::from(bytes);
        let count = self.rows.len() + usize::from(known.is_none());
        count <= bounds.relocated_max && bytes <= bounds.relocated_bytes_max
    }

    pub(super) fn insert(&mut self, relocated: Relocated) {
        let known = self.rows.insert(relocated.base, relocated);
        self.bytes += u64::from(relocated.bytes);
        let (key, value) = (key(relocated.base), relocated.row());
        match known {
            Some(known) => {
                self.bytes -= u64::from(known.bytes);
                self.journal.update(Table::Relocated, key, value);
            }
            None => self.journal.insert(Table::Relocated, key, value),
        }
    }

    pub(super) fn remove(&mut self, base: Offset) {
        if let Some(relocated) = self.rows.remove(&base) {
            self.bytes -= u64::from(relocated.bytes);
            self.journal.delete(Table::Relocated, key(base));
        }
    }

    pub(super) fn flush(&mut self, effects: &mut Vec<crate::Effect>) {
        self.journal.flush(effects);
    }

    /// Loads a row during a restore.
    pub(super) fn take_up(&mut self, row: &Row) -> Result<(), CorruptState> {
        let read = Relocated::read(&row.key, &row.value).map_err(CorruptState::length(Table::Relocated))?;
        self.bytes = self.bytes.saturating_add(u64::from(read.bytes));
        self.rows.insert(read.base, read);
        Ok(())
    }

    /// Validates the restored rows: each batch is in an applied, retained entry and overlaps no other.
    pub(super) fn check(
        &self,
        rows: u64,
        start_index: u64,
        applied: u64,
        log_end: Offset,
    ) -> Result<(), CorruptState> {
        let wrong = |why| Err(CorruptState::row(Table::Relocated, why));
        if self.rows.len() as u64 != rows {
            return wrong("a batch is missing");
        }
        let mut end = Offset(0);
        for relocated in self.rows.values() {
            let to = relocated.base.0.checked_add(u64::from(relocated.count));
            let within = relocated.index > start_index && relocated.index <= applied;
            match to.map(Offset).filter(|to| within && *to <= log_end && relocated.base >= end) {
                Some(to) if relocated.count > 0 => end = to,
                _ => return wrong("the batch is outside the log or overlaps another"),
            }
        }
        Ok(())
    }
}
