//! One coverage row: how much of an origin log the destination has, and which region may send more.

use std::fmt;

use meridian_model::{Head, LogId, Offset, Region};
use serde::{Deserialize, Serialize};

use super::Refused;
use crate::frame::{Frame, Item};
use crate::route::RouteEpoch;

/// A destination's state for one origin log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoverageRow {
    /// The region that owns the log.
    pub origin: Region,
    /// Every offset below this one was stored here or explicitly skipped.
    pub watermark: Offset,
    /// The origin's head at the watermark.
    pub head: Head,
    /// The region that may send the log.
    pub upstream: Region,
    /// The current route epoch.
    pub epoch: RouteEpoch,
    /// The number of offsets accepted without comparing histories, because a sender no longer had the head.
    pub unverified: u64,
    /// The number of batches stored in violation of residency. Always 0, unless a leader skipped the admission check.
    pub residency_violations: u64,
    /// Set when the histories diverged. No frame is accepted until an operator intervenes.
    pub halted: Option<Divergence>,
    /// Whether the log accepts no more frames, because its topic was deleted or it is no longer permitted. The row is
    /// kept, so that a reopened log resumes at its watermark.
    pub closed: bool,
}

/// Evidence of two different histories of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// The histories differ at or below this offset.
    pub at: Offset,
    /// The destination's head at `at`.
    pub ours: Head,
    /// The sender's head at `at`.
    pub theirs: Head,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "at offset {} the destination's head is {:?} and the sender's head is {:?}",
            self.at, self.ours, self.theirs
        )
    }
}

impl CoverageRow {
    pub(super) fn new(log: LogId, origin: Region, upstream: Region, epoch: RouteEpoch) -> Self {
        Self {
            origin,
            watermark: Offset(0),
            head: Head::initial(log),
            upstream,
            epoch,
            unverified: 0,
            residency_violations: 0,
            halted: None,
            closed: false,
        }
    }

    /// Checks that the row is open and not halted, and that the frame has the current upstream and epoch.
    pub(super) fn check_route(&self, upstream: &Region, frame: &Frame) -> Result<(), Refused> {
        if self.closed && !planted!(ClosedIsOpen) {
            return Err(Refused::ForeignOrigin);
        }
        if let Some(divergence) = self.halted {
            return Err(Refused::Diverged(divergence));
        }
        let right = *upstream == self.upstream && frame.epoch() == self.epoch;
        if !right && !planted!(RouteNotCompared) {
            return Err(Refused::WrongRoute { upstream: self.upstream.clone(), epoch: self.epoch });
        }
        Ok(())
    }

    pub(super) fn advance(&mut self, frame: &Frame) {
        let unverified = frame.items().iter().filter(|item| matches!(item, Item::Skip(s) if !s.verified));
        self.unverified += unverified.map(|item| item.range().len()).sum::<u64>();
        self.watermark = frame.to();
        self.head = frame.after().unwrap_or(self.head);
    }
}
