//! Partition commands for subscriptions.

use meridian_model::subscription::{Settlement, SubscriptionRules};
use meridian_model::{ConsumerId, LogId, Offset, Place, SubscriptionId, UnixMs};

/// A subscription command. Each carries the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubscriptionCommand {
    /// Creates or updates a subscription. The command carries the complete desired state.
    SetSubscription {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The control index of the change. A change older than the subscription's current one is refused.
        control_index: u64,
        /// The subscription.
        id: SubscriptionId,
        /// Its rules.
        rules: SubscriptionRules,
        /// The start position. Ignored if the subscription exists.
        start: StartAt,
    },
    /// Deletes a subscription and all its state.
    DropSubscription {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The control index of the change. A change older than the subscription's current one is refused.
        control_index: u64,
        /// The subscription.
        id: SubscriptionId,
    },
    /// Starts a new dispatch epoch, which voids earlier leases.
    BeginDispatch {
        /// The leader's timestamp.
        stamp: UnixMs,
    },
    /// Sets or clears the partition's owner for an exclusive or failover subscription.
    Own {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The subscription.
        id: SubscriptionId,
        /// The new owner, or `None` if the owner left without a successor.
        owner: Option<ConsumerId>,
    },
    /// Applies the acks, nacks, expiries and dead letters since the last round. Each part is applied or refused as a
    /// whole.
    Settle {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The parts, in the order in which they are applied.
        parts: Vec<SettlePart>,
    },
    /// Applies expiries that the leader found, which needs neither a consumer nor an owner. A part with anything else
    /// is treated as in `Settle`, unless another region is the active one: then it may carry that region's acks.
    Expire {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The parts, in the order in which they are applied.
        parts: Vec<SettlePart>,
    },
    /// Moves the cursor, and forgets the settled ranges and the attempts.
    Seek {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The subscription.
        id: SubscriptionId,
        /// The new position. [`StartAt::Latest`] clears the backlog.
        to: StartAt,
    },
    /// Records that dead letters were stored at their destination.
    Moved {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The subscription.
        id: SubscriptionId,
        /// The log id of the destination partition.
        destination: LogId,
        /// The last stored sequence number, inclusive.
        through_sequence: u64,
    },
    /// Requeues the dead letters of a deleted destination for another one, and forgets the old destination. Proposed
    /// only at feature level 2 or higher.
    Redirect {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The subscription.
        id: SubscriptionId,
        /// The log id of the deleted partition.
        from: LogId,
        /// The log id of the new destination.
        to: LogId,
    },
    /// Removes the rows of delayed batches below the log's start. Other listed batches are ignored.
    SweepDelayed {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The position of each batch's first message, as in its row.
        batches: Vec<Place>,
    },
    /// Like a trim, with the leader's information about delayed messages and the backlog policy.
    TrimBacklog {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// Messages appended before this time may be removed.
        before: Option<UnixMs>,
        /// The oldest messages may be removed as long as this many bytes of batches remain.
        keep_bytes: Option<u64>,
        /// Unnamed producers that have been idle since this time may be forgotten.
        forget_producers_before: Option<UnixMs>,
        /// The offset below which no delayed message is pending, or `None` if the leader did not check.
        live_delayed: Option<LiveDelayed>,
        /// Whether messages that a subscription still needs may be removed. Dead letters in flight never are.
        drop_backlog: bool,
        /// The non-durable subscriptions, which never hold back a trim. `live_delayed` does not consider them.
        fleeting: Vec<SubscriptionId>,
    },
}

/// The position at which a subscription starts or resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartAt {
    /// The oldest retained message at the time the command is applied.
    Earliest,
    /// The end of the log at the time the command is applied.
    Latest,
    /// This offset, or the oldest retained message if that is later.
    Offset {
        /// The offset.
        offset: Offset,
        /// The number of delayed messages below the offset since the log began: the rank in the last row of
        /// `Table::DelayedByOffset` before it, plus that row's messages below the offset. Used only to count the
        /// backlog.
        delayed_before: u64,
    },
}

/// The result of the leader's scan for pending delayed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveDelayed {
    /// The last applied Raft index when the scan began.
    pub as_of: u64,
    /// No subscription waits for a delayed message below this offset. At most the end of the log at `as_of`.
    pub from: Offset,
}

/// The settlement of one subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettlePart {
    /// The subscription.
    pub id: SubscriptionId,
    /// The seek epoch in which the messages were delivered.
    pub seek_epoch: u64,
    /// The owner epoch in which they were delivered. Required for kinds with an owner, and ignored for others.
    pub owner_epoch: Option<u64>,
    /// The acks, nacks, expiries and dead letters.
    pub settlement: Settlement,
}

impl SubscriptionCommand {
    /// The leader's timestamp.
    pub fn stamp(&self) -> UnixMs {
        match self {
            Self::SetSubscription { stamp, .. }
            | Self::DropSubscription { stamp, .. }
            | Self::BeginDispatch { stamp }
            | Self::Own { stamp, .. }
            | Self::Settle { stamp, .. }
            | Self::Expire { stamp, .. }
            | Self::Seek { stamp, .. }
            | Self::Moved { stamp, .. }
            | Self::Redirect { stamp, .. }
            | Self::SweepDelayed { stamp, .. }
            | Self::TrimBacklog { stamp, .. } => *stamp,
        }
    }
}
