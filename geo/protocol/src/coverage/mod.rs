//! Tracks a destination's coverage of each origin log, and applies frames to it (GEO-1, GEO-3, GEO-5).
//!
//! The watermark is the origin offset below which every message was stored here or explicitly skipped. A frame is
//! accepted if and only if it begins at the watermark, has the same history, and comes from the upstream of the current
//! route. The weaker rule "at or below the maximum means duplicate" loses messages when the head of a pipeline fails
//! (Apache Pulsar #26113).
//!
//! The leader calls [`Coverage::admit`] before it proposes a frame. [`Coverage::apply`] makes the final decision,
//! deterministically on every replica.

mod decision;
mod row;

use std::collections::BTreeMap;

use meridian_model::{Head, LogId, Region, limits};

pub use self::decision::{Accepted, Arrived, Decision, Refused};
pub use self::row::{CoverageRow, Divergence};
use crate::frame::{Frame, Item, Skip, Verified};
use crate::residency::forbidden_batches;
use crate::route::RouteEpoch;

/// The coverage of one partition: replicated state, one row for each origin log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    here: Region,
    rows: BTreeMap<LogId, CoverageRow>,
}

/// The reason why a row cannot be created or changed. Retrying does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoverageError {
    /// The partition already tracks [`limits::GEO_ORIGINS_MAX`] origin logs.
    #[error("too many origin logs in this partition")]
    TooMany,
    /// The log already has a row with a different origin.
    #[error("this log belongs to another region")]
    OtherOrigin,
    /// The log has no row, or is closed.
    #[error("this origin log is not open in this partition")]
    Unknown,
    /// A newer route epoch is in force.
    #[error("a newer route epoch is in force: {0}")]
    StaleEpoch(RouteEpoch),
}

impl Coverage {
    /// Creates the empty coverage of a partition in region `here`.
    pub fn new(here: Region) -> Self {
        Self { here, rows: BTreeMap::new() }
    }

    /// Restores the coverage from stored rows.
    pub fn restored(here: Region, rows: BTreeMap<LogId, CoverageRow>) -> Self {
        Self { here, rows }
    }

    /// Returns the local region.
    pub fn here(&self) -> &Region {
        &self.here
    }

    /// Opens a log, so that its frames are accepted from `upstream`. Idempotent.
    ///
    /// A closed log resumes at its watermark, but only under a higher epoch than it was closed under, so a delayed open
    /// has no effect. A new row begins at offset 0, whatever the log's first own offset is. The first frame skips the
    /// offsets before that, so a lost first frame cannot leave an undetected gap.
    pub fn open(
        &mut self,
        log: LogId,
        origin: Region,
        upstream: Region,
        epoch: RouteEpoch,
    ) -> Result<(), CoverageError> {
        let full = self.rows.len() >= limits::GEO_ORIGINS_MAX;
        match self.rows.get_mut(&log) {
            Some(row) if row.origin != origin => return Err(CoverageError::OtherOrigin),
            Some(row) if row.closed && epoch <= row.epoch => {
                return Err(CoverageError::StaleEpoch(row.epoch));
            }
            Some(row) if row.closed => {
                (row.upstream, row.epoch, row.closed) = (upstream, epoch, false);
                return Ok(());
            }
            Some(_) => return Ok(()),
            None if full => return Err(CoverageError::TooMany),
            None => {}
        }
        self.rows.insert(log, CoverageRow::new(log, origin, upstream, epoch));
        Ok(())
    }

    /// Starts a route epoch for a log. [`crate::route::RouteChange`] decides whether it may start.
    pub fn reroute(&mut self, log: LogId, upstream: Region, epoch: RouteEpoch) -> Result<(), CoverageError> {
        let row = self.rows.get_mut(&log).filter(|row| !row.closed).ok_or(CoverageError::Unknown)?;
        if epoch < row.epoch || (epoch == row.epoch && upstream != row.upstream) {
            return Err(CoverageError::StaleEpoch(row.epoch));
        }
        (row.upstream, row.epoch) = (upstream, epoch);
        Ok(())
    }

    /// Closes a log from `epoch` on, because its topic was deleted or its region is no longer a source. The row is
    /// kept, because otherwise a reopened log would be stored twice.
    pub fn close(&mut self, log: LogId, epoch: RouteEpoch) -> Result<(), CoverageError> {
        let row = self.rows.get_mut(&log).ok_or(CoverageError::Unknown)?;
        if epoch < row.epoch {
            return Err(CoverageError::StaleEpoch(row.epoch));
        }
        (row.epoch, row.closed) = (epoch, true);
        Ok(())
    }

    /// Removes a closed log that will never be reopened: a recreated topic has new log ids. Returns whether the log had
    /// a row and was closed.
    pub fn forget(&mut self, log: LogId) -> bool {
        let closed = self.rows.get(&log).is_some_and(|row| row.closed);
        closed && self.rows.remove(&log).is_some()
    }

    /// Returns a log's row.
    pub fn row(&self, log: LogId) -> Option<&CoverageRow> {
        self.rows.get(&log)
    }

    /// Iterates over the rows, in log id order.
    pub fn rows(&self) -> impl Iterator<Item = (LogId, &CoverageRow)> {
        self.rows.iter().map(|(log, row)| (*log, row))
    }

    /// Checks whether the leader should propose a frame. Refuses what [`Coverage::apply`] would already refuse, and
    /// what must never enter the Raft log. `bytes_max` is the partition's size limit for one entry.
    ///
    /// Gaps are not checked here, because the missing frame may be proposed but not yet applied.
    pub fn admit(&self, upstream: &Region, frame: &Frame, bytes_max: usize) -> Result<(), Refused> {
        let row = self.rows.get(&frame.log()).ok_or(Refused::ForeignOrigin)?;
        row.check_route(upstream, frame)?;
        if frame.bytes() > bytes_max {
            return Err(Refused::Oversized { bytes_max });
        }
        match forbidden_batches(frame, &self.here).next() {
            Some(shipped) if !planted!(ResidencyUnchecked) => {
                Err(Refused::Residency { at: shipped.range().from })
            }
            _ => Ok(()),
        }
    }

    /// Decides on a frame, and advances the row if it is accepted. The caller must write the batches, the skips and the
    /// row atomically.
    pub fn apply(&mut self, upstream: &Region, verified: &Verified) -> Decision {
        let frame = verified.frame();
        // The frame is already in the Raft log, so a violation cannot be refused. It is counted for the operator.
        let violations = forbidden_batches(frame, &self.here).count() as u64;
        let Some(row) = self.rows.get_mut(&frame.log()) else {
            return Decision::Refuse(Refused::ForeignOrigin);
        };
        if let Err(refused) = row.check_route(upstream, frame) {
            return Decision::Refuse(refused);
        }
        let jumps = planted!(MaximumMeansDuplicate);
        if frame.to() <= row.watermark {
            return Decision::Ignore { watermark: row.watermark, head: row.head };
        }
        if frame.from() != row.watermark && !jumps {
            return Decision::Refuse(Refused::Gap { watermark: row.watermark, head: row.head });
        }
        if let Some(theirs) = frame.before().filter(|theirs| *theirs != row.head)
            && !planted!(HeadNotCompared)
        {
            let divergence = Divergence { at: row.watermark, ours: row.head, theirs };
            row.halted = (!planted!(HaltForgotten)).then_some(divergence);
            return Decision::Refuse(Refused::Diverged(divergence));
        }
        row.residency_violations += violations;
        row.advance(frame);
        Decision::Accept(accepted(verified, row.head))
    }
}

fn accepted(verified: &Verified, head: Head) -> Accepted {
    let frame = verified.frame();
    let mut leaves = verified.leaves().iter();
    let mut batches = Vec::new();
    let mut skips: Vec<Skip> = Vec::new();
    for item in frame.items() {
        match item {
            Item::Batch(shipped) => {
                let leaf = leaves.next().copied();
                batches.extend(leaf.map(|leaf| Arrived { shipped: shipped.clone(), leaf }));
            }
            Item::Skip(_) if planted!(SkipsNotRecorded) => {}
            Item::Skip(skip) => skips.push(*skip),
        }
    }
    Accepted { log: frame.log(), batches, skips, watermark: frame.to(), head }
}
