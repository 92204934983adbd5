//! A partition's geo-replication state: region stamps, and the coverage of origin logs (GEO-1, GEO-3, GEO-5).
//!
//! A partition has a region from its first `SetRegions` on. Until then none of this state is stored.

mod commands;
mod ingest;
mod keys;
mod origin;
mod refusal;
mod restore;
mod rows;
mod segments;
mod stamps;
#[cfg(test)]
pub(super) mod tests;
mod view;

use std::collections::BTreeMap;

use meridian_geo_protocol::Coverage;
use meridian_model::{LogId, Region};

use self::origin::Origin;
pub use self::refusal::{IngestOutcome, IngestRefusal};
pub(super) use self::restore::FoundOrigins;
pub use self::rows::{OriginBatch, OriginSkip};
use self::segments::SegmentOrigins;
use self::stamps::Stamps;
pub use self::view::OriginView;
use super::journal::Journal;
use crate::{Effect, Table};
pub use meridian_api::OriginRefusal;

/// The number of geo fields in the core row: see [`Origins::scalars`].
pub(super) const SCALARS: usize = 6;

/// The geo-replication state of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Origins {
    /// `None` until the region is set. Boxed, because most partitions have none.
    known: Option<Box<Known>>,
}

/// The state of a partition that has a region.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Known {
    /// The control index of the current region settings.
    control_index: u64,
    stamps: Stamps,
    coverage: Coverage,
    /// The retained rows of each origin log in the coverage.
    logs: BTreeMap<LogId, Origin>,
    /// The number for the next origin log. Numbers are never reused.
    next_number: u32,
    segments: SegmentOrigins,
    journal: Journal,
}

impl Known {
    fn new(here: Region) -> Self {
        Self {
            control_index: 0,
            stamps: Stamps::default(),
            coverage: Coverage::new(here),
            logs: BTreeMap::new(),
            next_number: 1,
            segments: SegmentOrigins::default(),
            journal: Journal::default(),
        }
    }

    /// Encodes the row that names the partition's region.
    fn row(&self) -> Vec<u8> {
        let mut value = self.control_index.to_le_bytes().to_vec();
        self.coverage.here().encode(&mut value);
        value
    }

    /// Records the current state of an origin log's row.
    fn write(&mut self, log: LogId) {
        if let (Some(origin), Some(row)) = (self.logs.get(&log), self.coverage.row(log)) {
            self.journal.update(Table::Origin, keys::log(log), origin.encode(row));
        }
    }
}

impl Origins {
    /// The fields for the core row. All are zero without a region.
    pub(super) fn scalars(&self) -> [u64; SCALARS] {
        self.known.as_ref().map_or([0; SCALARS], |known| {
            [
                u64::from(known.stamps.next),
                u64::from(known.stamps.current),
                known.stamps.rows.len() as u64,
                u64::from(known.next_number),
                known.logs.len() as u64,
                known.segments.len() as u64,
            ]
        })
    }

    /// The number of the stamp for new batches, or `None` if they are not stamped.
    pub(super) fn stamp(&self) -> Option<u32> {
        self.known.as_ref().map(|known| known.stamps.current).filter(|number| *number > 0)
    }

    pub(super) fn segment_closed(&mut self, index: u64) {
        if let Some(known) = &mut self.known {
            known.segment_closed(index);
        }
    }

    pub(super) fn segment_removed(&mut self, index: u64, effects: &mut Vec<Effect>) {
        if let Some(known) = &mut self.known {
            known.segment_removed(index, effects);
        }
    }

    /// Forgets the stamps that only batches below the new log start had.
    pub(super) fn trimmed(&mut self, start: meridian_model::Offset) {
        if let Some(known) = &mut self.known {
            known.stamps.forget_below(start, &mut known.journal);
        }
    }

    /// Writes each changed row once.
    pub(super) fn flush(&mut self, effects: &mut Vec<Effect>) {
        if let Some(known) = &mut self.known {
            known.journal.flush(effects);
        }
    }
}
