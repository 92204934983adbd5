//! The errors of replicated writes, which separate "nothing changed" from "the outcome is unknown".

use meridian_model::{NodeId, Refusal};

use crate::{OriginsError, SubscriptionRefusal};

/// Why Raft returned no result for a proposal or a linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not proposed: this replica is not the leader.
    #[error("this replica does not lead the partition")]
    NotLeader {
        /// The leader's node, if known.
        leader: Option<NodeId>,
    },
    /// Not proposed: there is no quorum, or the group is not ready.
    #[error("the partition is not available: {0}")]
    Unavailable(String),
    /// Proposed, and it may or may not be applied.
    #[error("the outcome is unknown: {0}")]
    Indeterminate(String),
}

/// Why a write to a partition failed, or may have failed. `R` is the state machine's refusal of that kind of write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError<R> {
    /// Nothing changed: this node does not lead the partition.
    #[error("this node does not lead the partition")]
    NotLeader {
        /// The leader's node, if known.
        leader: Option<NodeId>,
    },
    /// Nothing changed: there is no quorum, or the partition is not ready. Retry.
    #[error("the partition is not available: {0}")]
    Unavailable(String),
    /// Proposed, and it may or may not be applied.
    #[error("the outcome is unknown: {0}")]
    Indeterminate(String),
    /// Nothing changed: the state machine refused the write.
    #[error(transparent)]
    Refused(R),
}

impl From<Refusal> for WriteError<Refusal> {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<SubscriptionRefusal> for WriteError<SubscriptionRefusal> {
    fn from(refusal: SubscriptionRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl<R> From<ProposeError> for WriteError<R> {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::Unavailable(why) => Self::Unavailable(why),
            ProposeError::Indeterminate(why) => Self::Indeterminate(why),
        }
    }
}

impl From<ProposeError> for OriginsError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader { leader },
            ProposeError::Unavailable(why) => Self::Unavailable(why),
            ProposeError::Indeterminate(why) => Self::Indeterminate(why),
        }
    }
}
