//! Changes a route without losing the messages that a new hop lacks.
//!
//! 1. The origin's partition starts to refuse publishes that omit the new hops. The same command records the
//!    barrier: the end offset of the last batch that omits one.
//! 2. When the destination's watermark reaches the barrier, the destination starts the new epoch, and refuses the old
//!    upstream from then on.
//! 3. Only then may publishes omit the old hops.
//!
//! `geo/model` finds a lost message for every other order.

use meridian_model::{LogId, Offset, Region};

use super::RouteEpoch;

/// A route change in progress, for one origin log and one destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteChange {
    log: LogId,
    upstream: Region,
    epoch: RouteEpoch,
    barrier: Option<Offset>,
    started: bool,
}

/// The reason why a step is not allowed yet. A later retry can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The origin has not applied the publish rule.
    #[error("the origin still accepts publishes that omit the new hops")]
    NoBarrier,
    /// The batches that omit the new hops have not all arrived.
    #[error("the destination's watermark {watermark} has not reached the barrier {barrier}")]
    BelowBarrier {
        /// The destination's watermark.
        watermark: Offset,
        /// The offset that the watermark must reach.
        barrier: Offset,
    },
    /// The destination still accepts the old upstream.
    #[error("the new route epoch has not started")]
    NotStarted,
}

impl RouteChange {
    /// Begins a change to `upstream`, under an epoch above the current one.
    pub fn new(log: LogId, upstream: Region, epoch: RouteEpoch) -> Self {
        Self { log, upstream, epoch, barrier: None, started: false }
    }

    /// Returns the origin log.
    pub fn log(&self) -> LogId {
        self.log
    }

    /// Returns the new upstream.
    pub fn upstream(&self) -> &Region {
        &self.upstream
    }

    /// The new epoch.
    pub fn epoch(&self) -> RouteEpoch {
        self.epoch
    }

    /// Records that the origin has applied the publish rule. `barrier` is the end of its last batch that omits a new
    /// hop, or 0 if none does. Later calls have no effect, because the first barrier was set together with the rule.
    pub fn ruled(&mut self, barrier: Offset) {
        self.barrier.get_or_insert(barrier);
    }

    /// Starts the new epoch, if the destination's watermark has reached the barrier.
    pub fn start(&mut self, watermark: Offset) -> Result<(), ChangeError> {
        let barrier = self.barrier.ok_or(ChangeError::NoBarrier)?;
        if watermark < barrier && !planted!(BarrierIgnored) {
            return Err(ChangeError::BelowBarrier { watermark, barrier });
        }
        self.started = true;
        Ok(())
    }

    /// Checks whether publishes may omit the hops of the old route.
    pub fn may_relax(&self) -> Result<(), ChangeError> {
        if self.started { Ok(()) } else { Err(ChangeError::NotStarted) }
    }
}
