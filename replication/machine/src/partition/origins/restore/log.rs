//! Validates the rows of one origin log.
//!
//! They must account for every offset from its local start to its watermark exactly once, in the right segments.

use meridian_geo_protocol::CoverageRow;
use meridian_model::{Head, Offset, OffsetRange};

use super::super::origin::{Kept, Origin};
use super::super::segments::SegmentPart;
use super::super::{OriginBatch, OriginSkip};
use crate::partition::subscription::Log;
use crate::{CorruptState, Table};

/// A batch row or a skip row.
pub(super) struct FoundRow {
    range: OffsetRange,
    after: Head,
    /// The local offset of a batch, or `None` for a skip.
    here: Option<Offset>,
    verified: bool,
}

impl FoundRow {
    pub(super) fn of_batch(batch: &OriginBatch) -> Self {
        Self { range: batch.range(), after: batch.after, here: Some(batch.here), verified: true }
    }

    pub(super) fn of_skip(OriginSkip(skip): &OriginSkip) -> Self {
        Self { range: skip.range, after: skip.after, here: None, verified: skip.verified }
    }
}

/// What one closed or open segment must contain of the log.
struct Expected {
    to: Offset,
    head: Head,
    kept: Kept,
    /// The local offsets of the segment.
    here: OffsetRange,
}

pub(super) fn check_log(
    origin: &Origin,
    row: &CoverageRow,
    mut rows: Vec<FoundRow>,
    parts: Vec<(u64, SegmentPart)>,
    log: &Log<'_>,
) -> Result<(), CorruptState> {
    CorruptState::countable(Table::Origin, [row.watermark.0, row.unverified, row.residency_violations])?;
    let start = &origin.start;
    if start.unverified_to > start.offset || origin.closed_at > log.applied {
        return Err(CorruptState::row(
            Table::Origin,
            "the unverified range or the closing index is out of bounds",
        ));
    }
    rows.sort_unstable_by_key(|row| row.range.from);
    let (mut rows, mut at, mut head) = (rows.into_iter().peekable(), start.offset, start.head);
    let mut kept = Kept::default();
    for expected in expected(origin, row, parts, log)? {
        let mut brought = Kept::default();
        let mut here = expected.here.from;
        while let Some(row) = rows.next_if(|row| row.range.to <= expected.to) {
            if row.range.from != at || row.range.is_empty() {
                return Err(CorruptState::row(Table::OriginBatch, "a row is missing or duplicated"));
            }
            brought.add(&row.counts());
            if let Some(offset) = row.here {
                let end = Offset(offset.0.saturating_add(row.range.len()));
                if offset < here || end > expected.here.to {
                    return Err(CorruptState::row(
                        Table::OriginBatch,
                        "the batch lies outside its local segment",
                    ));
                }
                here = end;
            }
            (at, head) = (row.range.to, row.after);
        }
        if (at, head, brought) != (expected.to, expected.head, expected.kept) {
            return Err(CorruptState::row(Table::SegmentOrigin, "the rows do not match the stored count"));
        }
        kept.add(&brought);
    }
    match rows.next().is_none() && kept == origin.kept {
        true => Ok(()),
        false => Err(CorruptState::row(Table::Origin, "the rows do not match the stored count")),
    }
}

impl FoundRow {
    fn counts(&self) -> Kept {
        Kept {
            batches: u64::from(self.here.is_some()),
            skips: u64::from(self.here.is_none()),
            unverified_to: if self.verified { Offset(0) } else { self.range.to },
        }
    }
}

/// The expected contents of each closed segment, and finally of the open one.
fn expected(
    origin: &Origin,
    row: &CoverageRow,
    parts: Vec<(u64, SegmentPart)>,
    log: &Log<'_>,
) -> Result<Vec<Expected>, CorruptState> {
    let mut all = Vec::with_capacity(parts.len() + 1);
    for (index, part) in parts {
        let here = (log.segment)(index).filter(|_| !part.kept.is_empty());
        let here = here.ok_or(CorruptState::row(Table::SegmentOrigin, "the segment is not closed"))?;
        all.push(Expected { to: part.to, head: part.head, kept: part.kept, here });
    }
    let here = OffsetRange { from: log.open_from, to: log.end };
    all.push(Expected { to: row.watermark, head: row.head, kept: origin.open, here });
    Ok(all)
}
