//! The state of one origin log: its coverage, and the part of it that has retained rows.

use meridian_geo_protocol::coverage::Divergence;
use meridian_geo_protocol::{CoverageRow, RouteEpoch};
use meridian_model::{Head, LogId, Offset, Region};

use super::keys;
use crate::wire::{OutOfBytes, Reader, put_flag};
use crate::{CorruptState, Table};

/// Row counts for a part of an origin log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Kept {
    /// Batches.
    pub(super) batches: u64,
    /// Ranges that were skipped.
    pub(super) skips: u64,
    /// The end of the last unverified skip, which could hide a diverged history, or 0 if there is none.
    pub(super) unverified_to: Offset,
}

/// Where an origin log's rows begin. Earlier rows were trimmed with their segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) offset: Offset,
    /// The origin log's hash chain head at the start.
    pub(super) head: Head,
    /// The end of the last unverified skip below; 0: there was none.
    pub(super) unverified_to: Offset,
}

/// The local state of an origin log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    /// The number by which rows refer to the log.
    pub(super) number: u32,
    /// The Raft index at which it was closed, or 0 if it is open.
    pub(super) closed_at: u64,
    pub(super) start: Start,
    /// All rows from the start on.
    pub(super) kept: Kept,
    /// The rows in the open segment.
    pub(super) open: Kept,
}

impl Origin {
    pub(super) fn new(number: u32, log: LogId) -> Self {
        let start = Start { offset: Offset(0), head: Head::initial(log), unverified_to: Offset(0) };
        Self { number, closed_at: 0, start, kept: Kept::default(), open: Kept::default() }
    }

    /// Bytes: number 4, origin and upstream (length 1, name), epoch 8, watermark 8, head 32, unverified 8, violations
    /// 8, halted 1 and, where it is, at 8, ours 32, theirs 32, then closed at 8, start 8 + 32 + 8, and the numbers of
    /// rows, all of them and those of the open segment, 24 each.
    pub(super) fn encode(&self, row: &CoverageRow) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        let put = |out: &mut Vec<u8>, values: &[u64]| {
            values.iter().for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
        };
        out.extend_from_slice(&self.number.to_le_bytes());
        row.origin.encode(&mut out);
        row.upstream.encode(&mut out);
        put(&mut out, &[row.epoch.0, row.watermark.0]);
        out.extend_from_slice(&row.head.0);
        put(&mut out, &[row.unverified, row.residency_violations]);
        put_flag(&mut out, row.halted.is_some());
        if let Some(Divergence { at, ours, theirs }) = &row.halted {
            put(&mut out, &[at.0]);
            out.extend_from_slice(&ours.0);
            out.extend_from_slice(&theirs.0);
        }
        put(&mut out, &[self.closed_at, self.start.offset.0]);
        out.extend_from_slice(&self.start.head.0);
        put(&mut out, &[self.start.unverified_to.0]);
        for kept in [&self.kept, &self.open] {
            put(&mut out, &[kept.batches, kept.skips, kept.unverified_to.0]);
        }
        out
    }

    pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<(LogId, Self, CoverageRow), CorruptState> {
        let read = || {
            let log = keys::read_log(key)?;
            let mut reader = Reader::new(value);
            let (origin, row) = Self::read(&mut reader)?;
            reader.end().map(|()| (log, origin, row))
        };
        read().map_err(CorruptState::length(Table::Origin))
    }

    fn read(reader: &mut Reader<'_>) -> Result<(Self, CoverageRow), OutOfBytes> {
        let number = reader.u32()?;
        let (origin, upstream) = (reader.take(Region::decode)?, reader.take(Region::decode)?);
        let (epoch, watermark) = (RouteEpoch(reader.u64()?), Offset(reader.u64()?));
        let head = Head(reader.array()?);
        let (unverified, residency_violations) = (reader.u64()?, reader.u64()?);
        let halted = match reader.flag()? {
            false => None,
            true => Some(Divergence {
                at: Offset(reader.u64()?),
                ours: Head(reader.array()?),
                theirs: Head(reader.array()?),
            }),
        };
        let closed_at = reader.u64()?;
        let start = Start {
            offset: Offset(reader.u64()?),
            head: Head(reader.array()?),
            unverified_to: Offset(reader.u64()?),
        };
        let (kept, open) = (Kept::read(reader)?, Kept::read(reader)?);
        let closed = closed_at > 0;
        let row = CoverageRow {
            origin,
            watermark,
            head,
            upstream,
            epoch,
            unverified,
            residency_violations,
            halted,
            closed,
        };
        Ok((Self { number, closed_at, start, kept, open }, row))
    }
}

impl Kept {
    /// Adds the counts of a later part.
    pub(super) fn add(&mut self, later: &Kept) {
        self.batches = self.batches.saturating_add(later.batches);
        self.skips = self.skips.saturating_add(later.skips);
        self.unverified_to = self.unverified_to.max(later.unverified_to);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches == 0 && self.skips == 0
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, OutOfBytes> {
        Ok(Self { batches: reader.u64()?, skips: reader.u64()?, unverified_to: Offset(reader.u64()?) })
    }
}
