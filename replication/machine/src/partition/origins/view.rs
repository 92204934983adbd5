//! Read access to a partition's geo-replication state.

use meridian_geo_protocol::CoverageRow;
use meridian_model::{Head, LogId, Offset, Region, Stamp};

use super::Known;
use crate::partition::PartitionMachine;

/// The local state of one origin log.
#[derive(Clone, Copy, Debug)]
pub struct OriginView<'a> {
    /// The log id.
    pub log: LogId,
    /// The number by which index rows and row keys refer to the log.
    pub number: u32,
    /// How much of the log is covered, and which region may send more.
    pub coverage: &'a CoverageRow,
    /// The origin offset below which rows were trimmed. Everything covered from here on has rows.
    pub start: Offset,
    /// The origin log's hash chain head at the start.
    pub start_head: Head,
    /// The end of the last unverified skip below the start, which could hide a diverged history, or 0 if there is none.
    pub start_unverified_to: Offset,
    /// The number of batch rows.
    pub batches: u64,
    /// The number of skip rows.
    pub skips: u64,
}

impl Known {
    fn view(&self, log: LogId) -> Option<OriginView<'_>> {
        let (origin, coverage) = (self.logs.get(&log)?, self.coverage.row(log)?);
        Some(OriginView {
            log,
            number: origin.number,
            coverage,
            start: origin.start.offset,
            start_head: origin.start.head,
            start_unverified_to: origin.start.unverified_to,
            batches: origin.kept.batches,
            skips: origin.kept.skips,
        })
    }
}

impl PartitionMachine {
    /// The partition's region, or `None` if it is not set.
    pub fn region(&self) -> Option<&Region> {
        self.origins.known.as_ref().map(|known| known.coverage.here())
    }

    /// The control index of the current region settings, or 0 before the first.
    pub fn regions_control_index(&self) -> u64 {
        self.origins.known.as_ref().map_or(0, |known| known.control_index)
    }

    /// The stamp for new batches, or `None` if they are not stamped.
    pub fn stamp_in_force(&self) -> Option<&Stamp> {
        self.origins.stamp().and_then(|number| self.stamp(number))
    }

    /// The stamp that index rows name by this number.
    pub fn stamp(&self, number: u32) -> Option<&Stamp> {
        let known = self.origins.known.as_ref()?;
        known.stamps.rows.get(&number).map(|known| &known.stamp)
    }

    /// The state of an origin log, open or closed.
    pub fn origin(&self, log: LogId) -> Option<OriginView<'_>> {
        self.origins.known.as_ref()?.view(log)
    }

    /// Every origin log, open or closed, in order of ids.
    pub fn origins(&self) -> impl Iterator<Item = OriginView<'_>> {
        let known = self.origins.known.iter();
        known.flat_map(|known| known.logs.keys().filter_map(|log| known.view(*log)))
    }

    /// The origin log that index rows refer to by this number.
    pub fn origin_of(&self, number: u32) -> Option<LogId> {
        let known = self.origins.known.as_ref()?;
        known.logs.iter().find(|(_, origin)| origin.number == number).map(|(log, _)| *log)
    }
}
