//! Classifies the failure of a batch and decides how to react.

use std::time::Duration;

use meridian_proto::v1::{ErrorReason, Failure};

use crate::Error;

/// Rejections that a lagging node may give in error are accepted as final after this many repetitions.
const SOFT_REFUSALS_MAX: u32 = 5;

/// Why a transmission was not acked.
#[derive(Clone, Debug)]
pub(super) enum SendFailure {
    /// A node answered with an error.
    Refused(Error),
    /// The connection ended or the answer is overdue, so the outcome is unknown.
    Lost(Error),
}

/// What to do about the oldest batch, and therefore about all of them.
#[derive(Debug)]
pub(super) enum Verdict {
    /// Resend unchanged, after a pause of at least `after`.
    Again {
        after: Duration,
        /// Look up the leader and choose a stream again.
        reroute: bool,
        /// Counts towards the limit on transient rejections.
        soft: bool,
    },
    /// The cluster does not know this identity, so none of its batches is stored. Open a new one.
    Renew,
    /// The batch is stored, at an offset that is no longer known.
    StoredSomewhere(Error),
    /// A newer epoch exists.
    Fenced { current_epoch: Option<u32>, error: Error },
    /// The batch will never be stored.
    Refused(Error),
    /// The topic is deleted, so no batch will ever be stored.
    TopicGone(Error),
}

impl Verdict {
    pub(super) fn again_at_once() -> Self {
        Verdict::Again { after: Duration::ZERO, reroute: false, soft: false }
    }

    pub(super) fn is_soft(&self) -> bool {
        matches!(self, Verdict::Again { soft: true, .. } | Verdict::Renew)
    }
}

impl SendFailure {
    pub(super) fn refused(failure: Failure) -> Self {
        SendFailure::Refused(failure.into())
    }

    /// The batch was never sent, so it is certainly not stored and can go to another stream.
    pub(super) fn unsent() -> Self {
        Self::refused(Failure::new(
            ErrorReason::NotLeader,
            "the publish stream ended before this batch was sent",
        ))
    }

    pub(super) fn lost(failure: Failure) -> Self {
        SendFailure::Lost(failure.into())
    }

    pub(super) fn error(&self) -> &Error {
        match self {
            SendFailure::Refused(error) | SendFailure::Lost(error) => error,
        }
    }

    /// Whether this transmission may be in the log despite the failure. `UNAVAILABLE` counts, because a node that
    /// forwarded the batch and lost the answer may return it.
    pub(super) fn may_be_stored(&self) -> bool {
        use ErrorReason::*;
        match self {
            SendFailure::Lost(_) => true,
            SendFailure::Refused(error) => matches!(
                error.refusal(),
                None | Some(Unavailable | ReplicaUnavailable | Indeterminate | Internal | Unspecified)
            ),
        }
    }

    /// Returns the verdict for the oldest batch. `as_head` means that no unanswered batch preceded it when it was sent.
    pub(super) fn judge(&self, as_head: bool, soft_refusals: u32) -> Verdict {
        use ErrorReason::*;
        let (error, refused) = match self {
            SendFailure::Refused(error @ Error::Refused(refused)) => (error, refused),
            _ => return Verdict::Again { after: Duration::ZERO, reroute: true, soft: false },
        };
        let after = refused.retry_after;
        let is_final = soft_refusals >= SOFT_REFUSALS_MAX;
        match refused.reason {
            NotLeader => Verdict::Again { after: Duration::ZERO, reroute: true, soft: false },
            Unavailable | ReplicaUnavailable | Indeterminate | Internal | Protocol | Unspecified => {
                Verdict::Again { after, reroute: true, soft: false }
            }
            Throttled | DiskFull | TooManyProducers => Verdict::Again { after, reroute: false, soft: false },
            // An earlier batch was rejected, and has been acked since.
            SequenceGap if !as_head => Verdict::again_at_once(),
            // A new leader, or a node that has not learned of the topic yet, may be lagging.
            SequenceGap | NotFound if !is_final => {
                Verdict::Again { after: Duration::from_millis(50), reroute: true, soft: true }
            }
            UnknownProducer | TokenExpired if !is_final => Verdict::Renew,
            DuplicateBeyondWindow => Verdict::StoredSomewhere(error.clone()),
            StaleEpoch => {
                let current_epoch = refused.number("current").and_then(|epoch| u32::try_from(epoch).ok());
                Verdict::Fenced { current_epoch, error: error.clone() }
            }
            TopicSealed | NotFound => Verdict::TopicGone(error.clone()),
            _ => Verdict::Refused(error.clone()),
        }
    }
}
