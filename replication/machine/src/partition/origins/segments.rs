//! Tracks which part of each origin log arrived in which segment, so that a trim can delete its rows.
//!
//! The state machine cannot read rows from disk. A segment holds one contiguous range of each origin log, so the end of
//! that range and its row counts are enough to remove it.

use std::collections::BTreeMap;

use meridian_model::{Head, LogId, Offset};

use super::origin::Kept;
use super::{Known, keys};
use crate::wire::Reader;
use crate::{CorruptState, Effect, Table};

/// The part of one origin log in a closed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentPart {
    /// The log's watermark when the segment was closed.
    pub(super) to: Offset,
    /// The origin log's hash chain head at that watermark.
    pub(super) head: Head,
    pub(super) kept: Kept,
}

/// The non-empty parts, by the Raft index of the segment's last entry and the log's number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentOrigins(pub(super) BTreeMap<(u64, u32), SegmentPart>);

impl SegmentOrigins {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl SegmentPart {
    /// Bytes: to 8, head 32, batches 8, skips 8, unverified 8.
    fn encode(&self) -> Vec<u8> {
        let mut value = self.to.0.to_le_bytes().to_vec();
        value.extend_from_slice(&self.head.0);
        for number in [self.kept.batches, self.kept.skips, self.kept.unverified_to.0] {
            value.extend_from_slice(&number.to_le_bytes());
        }
        value
    }

    pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<((u64, u32), Self), CorruptState> {
        let read = || {
            let key = keys::read_segment(key)?;
            let mut reader = Reader::new(value);
            let (to, head) = (Offset(reader.u64()?), Head(reader.array()?));
            let kept = Kept::read(&mut reader)?;
            reader.end().map(|()| (key, Self { to, head, kept }))
        };
        read().map_err(CorruptState::length(Table::SegmentOrigin))
    }
}

impl Known {
    /// Assigns the rows of the open segment to the segment that was just closed.
    pub(super) fn segment_closed(&mut self, index: u64) {
        let brought: Vec<LogId> =
            self.logs.iter().filter(|(_, origin)| !origin.open.is_empty()).map(|(log, _)| *log).collect();
        for log in brought {
            let (Some(origin), Some(row)) = (self.logs.get_mut(&log), self.coverage.row(log)) else {
                continue;
            };
            let part =
                SegmentPart { to: row.watermark, head: row.head, kept: std::mem::take(&mut origin.open) };
            let key = (index, origin.number);
            self.journal.insert(Table::SegmentOrigin, keys::segment(index, origin.number), part.encode());
            self.segments.0.insert(key, part);
            self.write(log);
        }
    }

    /// Deletes the rows of the oldest segment, which was removed. Coverage is unchanged.
    pub(super) fn segment_removed(&mut self, index: u64, effects: &mut Vec<Effect>) {
        let later = self.segments.0.split_off(&(index + 1, 0));
        for ((segment, number), part) in std::mem::replace(&mut self.segments.0, later) {
            self.journal.delete(Table::SegmentOrigin, keys::segment(segment, number));
            let Some((log, origin)) = self.logs.iter_mut().find(|(_, origin)| origin.number == number) else {
                continue;
            };
            let (from, to) = (keys::place(number, origin.start.offset), keys::place(number, part.to));
            if !planted!(TrimKeepsOriginRows) {
                for table in [Table::OriginBatch, Table::OriginSkip] {
                    effects.push(Effect::DeleteRange { table, from: from.clone(), to: to.clone() });
                }
            }
            let start = &mut origin.start;
            (start.offset, start.head) = (part.to, part.head);
            if !planted!(TrimForgetsUnverified) {
                start.unverified_to = start.unverified_to.max(part.kept.unverified_to);
            }
            origin.kept.batches = origin.kept.batches.saturating_sub(part.kept.batches);
            origin.kept.skips = origin.kept.skips.saturating_sub(part.kept.skips);
            if origin.kept.unverified_to <= part.to {
                origin.kept.unverified_to = Offset(0);
            }
            let log = *log;
            self.write(log);
        }
    }
}
