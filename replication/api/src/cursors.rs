//! The trait for a partition's subscription state: reads, settlements, ownership, dispatch epochs and seeks.

mod state;

use async_trait::async_trait;
use meridian_model::subscription::Settlement;
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{ConsumerId, GroupId, Offset, OffsetRange, Place, Region, SubscriptionId, UnixMs};

use crate::{StoredBatch, SubscriptionRefusal, WriteError};
pub use state::CursorState;

/// Why a call about subscriptions failed. After `Indeterminate`, call [`Cursors::begin_dispatch`] and read the state.
pub type CursorError = WriteError<SubscriptionRefusal>;

/// The subscription and epochs under which messages were delivered. A settlement is refused if they are stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorFence {
    /// The subscription. A recreated subscription has a new id.
    pub subscription: SubscriptionId,
    /// The seek epoch under which the messages were delivered.
    pub seek_epoch: u64,
    /// The owner epoch of the consumer that settles. `None` for subscription kinds without an owner.
    pub owner_epoch: Option<u64>,
}

/// The result of an applied settlement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// The timestamp of its log entry.
    pub stamp: UnixMs,
    /// How many more dead letters the outbox can take after it.
    pub outbox_room: usize,
}

/// The target of a seek, for main and delayed messages alike. Messages below it are not delivered; all others are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// The oldest retained message when the command is applied.
    Earliest,
    /// The end of the log when the command is applied.
    Latest,
    /// This offset, or the oldest retained message if that is later.
    Offset(Offset),
}

/// A page of the index of delayed messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DelayedPage {
    /// Batches in order of delivery time and offset. The first one may begin before the requested position.
    pub batches: Vec<StoredBatch>,
    /// Where the next page begins. `None` if nothing more is due by the requested time.
    pub next: Option<Place>,
    /// When the first batch after the requested time is due, if there is one.
    pub due_next: Option<UnixMs>,
}

/// The current bounds and delivery settings of a partition that this node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionTail {
    /// The first retained offset.
    pub start: Offset,
    /// The next offset.
    pub end: Offset,
    /// The timestamp of the last applied command.
    pub stamp: UnixMs,
    /// The number of delayed messages since the log began. An increase signals new ones.
    pub delayed_messages: u64,
    /// The topic's delivery policy.
    pub delivery: DeliveryPolicy,
}

/// The parts of a subscription's state that can change without its dispatcher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CursorSummary {
    /// Increases with every seek.
    pub seek_epoch: u64,
    /// The control index of its rules.
    pub rules_at: u64,
    /// How many more dead letters the outbox can take.
    pub outbox_room: usize,
    /// The number of unsettled messages.
    pub backlog_messages: u64,
    /// No message below this offset is retained for the subscription.
    pub kept_from: Offset,
}

/// The region that serves the consumers of a subscription shared between regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActiveRegion {
    /// This region is active.
    Here,
    /// Another region is active.
    Elsewhere(Region),
    /// This region does not know the active region yet.
    Unknown,
}

/// Reads and changes the subscription state of partitions.
///
/// - `Ok` from a call that changes state means that the change is committed by a quorum and applied.
/// - The settlement of one subscription in one call is atomic. After `CursorError::Indeterminate` it may still be
///   applied, but never after a later [`Cursors::begin_dispatch`], on any node, that returned `Ok`. Nothing else
///   distinguishes an old settlement from a new one, so a caller with an unknown outcome begins a new dispatch and
///   reads the state.
/// - Settling a settled message again changes nothing, and no dead letter is sent twice. A failed attempt that is
///   reported again counts again.
/// - Delayed messages ([`Place::is_delayed`]) are pending twice. The main cursor settles them as
///   `DelayedSettlement::passed`, and the delayed cursor by their position.
/// - Timestamps never decrease. Once a timestamp was observed, every delayed message due at or before it is in the
///   delay index, because a message stored later cannot be delayed to such a time.
/// - Dropping a call does not cancel its command.
#[async_trait]
pub trait Cursors: Send + Sync + 'static {
    /// The partition's bounds and delivery settings. Fails unless this node believes that it leads. Cheap.
    fn tail(&self, group: GroupId) -> Result<PartitionTail, CursorError>;

    /// A summary of the subscription. Fails like [`Cursors::tail`], or if there is no such subscription. Cheap.
    fn cursor_summary(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
    ) -> Result<CursorSummary, CursorError>;

    /// The applied state of a subscription on this replica, which may lag. It includes the effect of every call that
    /// has returned here.
    fn cursor_state(&self, group: GroupId, subscription: SubscriptionId) -> Result<CursorState, CursorError>;

    /// Begins a new dispatch epoch for all subscriptions of the partition, and returns it.
    async fn begin_dispatch(&self, group: GroupId) -> Result<u64, CursorError>;

    /// Settles messages of several subscriptions in one log entry. Returns one outcome per part, in order. An empty
    /// settlement only advances the timestamp.
    ///
    /// For shared kinds, any dispatcher may settle what was delivered under the current seek epoch. For owned kinds,
    /// the owner epoch must be the latest.
    async fn settle(
        &self,
        group: GroupId,
        parts: Vec<(CursorFence, Settlement)>,
    ) -> Result<Vec<Result<Settled, SubscriptionRefusal>>, CursorError>;

    /// Sets or clears the owner of an owned subscription. Returns the new owner epoch, which is higher than every
    /// earlier one.
    async fn own(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        owner: Option<ConsumerId>,
    ) -> Result<u64, CursorError>;

    /// Clears the settled ranges and attempts and moves the cursor to `to`. Returns the new state, which has a higher
    /// seek epoch.
    async fn seek(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        to: SeekTo,
    ) -> Result<CursorState, CursorError>;

    /// Delayed batches from position `from` on that are due at or before `through`: about `bytes` bytes, and at least
    /// one batch. Cancel safe.
    async fn delayed(
        &self,
        group: GroupId,
        from: Place,
        through: UnixMs,
        bytes: usize,
    ) -> Result<DelayedPage, CursorError>;

    /// The active region of a subscription shared between regions; only that region can settle messages. `None` if
    /// the subscription is local. Cheap. Implementations without regions keep the default.
    fn active_region(&self, _group: GroupId, _subscription: SubscriptionId) -> Option<ActiveRegion> {
        None
    }

    /// The messages in `within` that were acked in any region and may not be settled here yet. They must be settled
    /// and never delivered. Cancel safe. Implementations without regions keep the default.
    async fn acked_anywhere(
        &self,
        _group: GroupId,
        _subscription: SubscriptionId,
        _within: OffsetRange,
    ) -> Result<Vec<OffsetRange>, CursorError> {
        Ok(Vec::new())
    }
}
