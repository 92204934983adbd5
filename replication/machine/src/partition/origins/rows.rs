//! The rows of an origin log: one for each stored batch, and one for each skipped range.
//!
//! Together they account for every offset from the log's local start to its watermark exactly once.

use meridian_geo_protocol::{Skip, SkipReason};
use meridian_model::{Head, Offset, OffsetRange};

use super::keys;
use crate::wire::Reader;
use crate::{CorruptState, Row, Table};

/// A batch of an origin log, and its local position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginBatch {
    /// Its first offset in the origin log.
    pub offset: Offset,
    /// Its first local offset.
    pub here: Offset,
    /// Messages in it.
    pub count: u32,
    /// The origin log's hash chain head after the batch.
    pub after: Head,
}

/// A range of an origin log whose messages are not stored here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginSkip(pub Skip);

impl OriginBatch {
    /// The key of the batch that begins at an offset of the log with this number.
    pub fn key(number: u32, offset: Offset) -> Vec<u8> {
        keys::place(number, offset)
    }

    /// Its offsets in the origin log.
    pub fn range(&self) -> OffsetRange {
        OffsetRange::new(self.offset, Offset(self.offset.0.saturating_add(u64::from(self.count))))
    }

    /// Bytes: here 8, count 4, head after it 32.
    pub(super) fn row(&self, number: u32) -> Row {
        let mut value = Vec::with_capacity(44);
        value.extend_from_slice(&self.here.0.to_le_bytes());
        value.extend_from_slice(&self.count.to_le_bytes());
        value.extend_from_slice(&self.after.0);
        Row { table: Table::OriginBatch, key: Self::key(number, self.offset), value }
    }

    /// Decodes a row of `Table::OriginBatch` into the log's number and the batch.
    pub fn decode(key: &[u8], value: &[u8]) -> Result<(u32, Self), CorruptState> {
        let read = || {
            let (number, offset) = keys::read_place(key)?;
            let mut reader = Reader::new(value);
            let (here, count) = (Offset(reader.u64()?), reader.u32()?);
            let after = Head(reader.array()?);
            reader.end().map(|()| (number, Self { offset, here, count, after }))
        };
        read().map_err(CorruptState::length(Table::OriginBatch))
    }
}

impl OriginSkip {
    /// The key of the skip that begins at an offset of the log with this number.
    pub fn key(number: u32, offset: Offset) -> Vec<u8> {
        keys::place(number, offset)
    }

    /// Bytes: end 8, reason 1, verified 1, head after it 32.
    pub(super) fn row(&self, number: u32) -> Row {
        let Skip { range, reason, after, verified } = self.0;
        let mut value = Vec::with_capacity(42);
        value.extend_from_slice(&range.to.0.to_le_bytes());
        value.extend_from_slice(&[reason.to_wire(), u8::from(verified)]);
        value.extend_from_slice(&after.0);
        Row { table: Table::OriginSkip, key: Self::key(number, range.from), value }
    }

    /// Decodes a row of `Table::OriginSkip` into the log's number and the skip.
    pub fn decode(key: &[u8], value: &[u8]) -> Result<(u32, Self), CorruptState> {
        let read = || {
            let (number, from) = keys::read_place(key)?;
            let mut reader = Reader::new(value);
            let (to, reason, verified) = (Offset(reader.u64()?), reader.u8()?, reader.flag()?);
            let after = Head(reader.array()?);
            reader.end()?;
            let range = OffsetRange { from, to };
            let reason =
                SkipReason::from_wire(reason).filter(|_| from < to).ok_or(crate::wire::OutOfBytes)?;
            Ok((number, Self(Skip { range, reason, after, verified })))
        };
        read().map_err(CorruptState::length(Table::OriginSkip))
    }
}
