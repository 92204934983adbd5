//! The encoding of an ingest entry, which holds one frame from another region.
//!
//! A table of fixed-size rows comes first, so that one batch can be found without reading the others.
//!
//! After the prefix, in little-endian: timestamp u64, upstream (length u8, name), account length u32, batch count u32,
//! and for each batch a row of end u32 (relative to the first batch) and leaf hash 32 bytes. Then follow the account
//! (the frame without its batches, see `geo/protocol`) and the batches, verbatim.

use bytes::Bytes;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::{Frame, Item, Verified};
use meridian_model::{Leaf, Region, UnixMs};

use super::origin::{KIND_INGEST, OriginCommand};
use super::{CommandError, PREFIX_BYTES, PartitionCommand, partition_prefix};
use crate::wire::Reader;

const ROW_BYTES: usize = 4 + 32;

/// Encodes the fields after the timestamp.
pub(super) fn encode(upstream: &Region, verified: &Verified, out: &mut Vec<u8>) {
    let frame = verified.frame();
    let batches = || {
        frame.items().iter().filter_map(|item| match item {
            Item::Batch(shipped) => Some(shipped.batch.bytes()),
            Item::Skip(_) => None,
        })
    };
    let leaves = verified.leaves();
    out.reserve(frame.bytes() + leaves.len() * ROW_BYTES + 256);
    upstream.encode(out);
    let account_at = out.len();
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(leaves.len() as u32).to_le_bytes());
    let mut end = 0u32;
    for (batch, leaf) in batches().zip(leaves) {
        end += batch.len() as u32;
        out.extend_from_slice(&end.to_le_bytes());
        out.extend_from_slice(&leaf.0);
    }
    let begun = out.len();
    frame.encode_account(out);
    let account = (out.len() - begun) as u32;
    out[account_at..account_at + 4].copy_from_slice(&account.to_le_bytes());
    batches().for_each(|batch| out.extend_from_slice(batch));
}

/// Reads an ingest; `entry` begins with the prefix.
pub(super) fn decode(entry: &Bytes) -> Result<PartitionCommand, CommandError> {
    let table = IngestTable::of(entry)?;
    let frame = table.frame()?;
    let leaves = (0..table.count).map(|position| table.row(position).map(|(_, leaf)| leaf));
    let leaves = leaves.collect::<Result<Vec<_>, _>>()?;
    let mut end = 0;
    for (shipped, position) in shipped(&frame).zip(0..) {
        end += shipped.batch.bytes().len();
        if position >= table.count || table.row(position)?.0 != end {
            return Err(CommandError::Malformed("the batch table does not match the frame's metadata"));
        }
    }
    let frame = Verified::trust(frame, leaves)
        .ok_or(CommandError::Malformed("the number of leaf hashes differs from the number of batches"))?;
    Ok(OriginCommand::Ingest { stamp: table.stamp, upstream: table.upstream, frame }.into())
}

/// Returns the batches of an ingest entry in order, with the frame metadata that a relay needs to forward them.
pub fn ingested(entry: &Bytes) -> Result<Vec<Shipped>, CommandError> {
    let frame = IngestTable::of(entry)?.frame()?;
    Ok(shipped(&frame).cloned().collect())
}

/// Whether an entry is an ingest.
pub(super) fn is_ingest(entry: &[u8]) -> bool {
    entry.starts_with(&partition_prefix(KIND_INGEST))
}

fn shipped(frame: &Frame) -> impl Iterator<Item = &Shipped> {
    frame.items().iter().filter_map(|item| match item {
        Item::Batch(shipped) => Some(shipped),
        Item::Skip(_) => None,
    })
}

/// The header of an ingest entry, whose table and account are known to lie within the entry.
pub(super) struct IngestTable<'a> {
    entry: &'a Bytes,
    stamp: UnixMs,
    upstream: Region,
    pub(super) count: u32,
    table_at: usize,
    account_at: usize,
    batches_at: usize,
}

impl<'a> IngestTable<'a> {
    pub(super) fn of(entry: &'a Bytes) -> Result<Self, CommandError> {
        if !is_ingest(entry) {
            return Err(CommandError::NotAppend);
        }
        let mut reader = Reader::new(&entry[PREFIX_BYTES..]);
        let (stamp, upstream) = (UnixMs(reader.u64()?), reader.take(Region::decode)?);
        let (account, count) = (reader.u32()? as usize, reader.u32()?);
        let table_at = entry.len() - reader.left();
        let account_at = (count as usize).checked_mul(ROW_BYTES).and_then(|rows| rows.checked_add(table_at));
        let batches_at = account_at.and_then(|at| at.checked_add(account));
        match (account_at, batches_at) {
            (Some(account_at), Some(batches_at)) if batches_at <= entry.len() => {
                Ok(Self { entry, stamp, upstream, count, table_at, account_at, batches_at })
            }
            _ => Err(CommandError::Truncated),
        }
    }

    /// The batch at `position`: a slice of the entry.
    pub(super) fn batch(&self, position: u32) -> Result<Bytes, CommandError> {
        let start = match position {
            0 => 0,
            _ => self.row(position - 1)?.0,
        };
        let (end, _) = self.row(position)?;
        if start > end || end > self.entry.len() - self.batches_at {
            return Err(CommandError::Malformed("a batch lies outside the entry"));
        }
        Ok(self.entry.slice(self.batches_at + start..self.batches_at + end))
    }

    /// The end of the batch at `position`, relative to the first batch, and its leaf hash.
    fn row(&self, position: u32) -> Result<(usize, Leaf), CommandError> {
        if position >= self.count {
            return Err(CommandError::Position { position, count: self.count });
        }
        let at = self.table_at + position as usize * ROW_BYTES;
        let mut row = Reader::new(&self.entry[at..at + ROW_BYTES]);
        Ok((row.u32()? as usize, Leaf(row.array()?)))
    }

    fn frame(&self) -> Result<Frame, CommandError> {
        let account = &self.entry[self.account_at..self.batches_at];
        Frame::decode_account(account, self.entry.slice(self.batches_at..))
            .map_err(|_| CommandError::Malformed("the frame does not decode"))
    }
}
