//! The committed state of one subscription in one partition.

use std::collections::BTreeMap;

use meridian_model::subscription::{Attempts, DelayedRange, SubscriptionRules};
use meridian_model::{ConsumerId, LogId, Offset, OffsetRange, Place, SubscriptionId, UnixMs};

/// The committed state of one subscription in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CursorState {
    /// The subscription. A recreated subscription has a new id.
    pub subscription: SubscriptionId,
    /// Its rules.
    pub rules: SubscriptionRules,
    /// The partition's latest dispatch epoch, which is the index of the command that began it. Zero if none began.
    pub dispatch_epoch: u64,
    /// The consumer that owns the partition, for owned kinds.
    pub owner: Option<ConsumerId>,
    /// Increases whenever the owner is set or cleared.
    pub owner_epoch: u64,
    /// Increases with every seek.
    pub seek_epoch: u64,
    /// No message below this offset is retained for the subscription. It is at most the log's start, because messages
    /// below the start may have been relocated for it.
    pub kept_from: Offset,
    /// Main cursor: the first unsettled offset.
    pub floor: Offset,
    /// Main cursor: the settled ranges above the floor, in order. A delayed message counts once it was passed.
    pub settled: Vec<OffsetRange>,
    /// Delayed cursor: messages below this offset are not delivered.
    pub delayed_from: Offset,
    /// Delayed cursor: everything before this position is settled, and no message can be added before it. Never later
    /// than `stamp`.
    pub delayed_floor: Place,
    /// Delayed cursor: the settled ranges from the floor on, in order.
    pub delayed_settled: Vec<DelayedRange>,
    /// The failed attempts of unsettled messages.
    pub attempts: BTreeMap<Place, Attempts>,
    /// How many more dead letters the outbox can take.
    pub outbox_room: usize,
    /// Every log that dead letters were ever sent to, in order. Their number is limited.
    pub destinations: Vec<LogId>,
    /// The timestamp of the last applied command.
    pub stamp: UnixMs,
}
