//! A partition's state machine: offsets, deduplication, hash chain, segments, retention and subscriptions.

mod append;
mod chain;
mod core;
mod dedup;
mod journal;
mod origins;
mod own_logs;
mod producer;
mod relocated;
mod restore;
mod retention;
mod segment;
mod sharing;
#[cfg(any(test, feature = "small-bounds"))]
mod small_bounds;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use meridian_model::refusal::{AppendOutcome, Refusal};
use meridian_model::{Head, LogId, Offset, UnixMs, limits};
use serde::{Deserialize, Serialize};

use self::core::{Core, Expected};
use self::dedup::Producers;
use self::origins::Origins;
pub use self::origins::{IngestOutcome, IngestRefusal, OriginBatch, OriginRefusal, OriginSkip, OriginView};
pub use self::own_logs::OwnLog;
use self::own_logs::Renewals;
pub use self::producer::ProducerView;
pub use self::relocated::Relocated;
use self::relocated::RelocatedBatches;
pub use self::segment::Segment;
pub use self::sharing::JoinOutcome;
use self::sharing::Sharing;
#[cfg(any(test, feature = "small-bounds"))]
pub use self::small_bounds::SmallBounds;
pub use self::subscription::{
    Backlog, DelayedBatch, Destination, DroppedBacklog, DroppedMessages, HoldReason, SettleOutcome,
    SubscriptionBound, SubscriptionRefusal, SubscriptionView, TrimHold, TrimHolds,
};
use self::subscription::{Subscriptions, Waits};
use crate::command::{PartitionCommand, PartitionPolicy};
use crate::{Effect, EntryId, Row, Table};

/// The result of a partition command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionReply {
    /// One outcome for each batch of the append, in order.
    Appended(Vec<AppendOutcome>),
    /// The fence is set: lower epochs of this producer can no longer write.
    Fenced {
        /// The current epoch.
        epoch: u32,
    },
    /// A newer epoch was fenced before.
    FenceStale {
        /// The current epoch.
        current: u32,
    },
    /// The fence was not set, because the partition has reached its limit of producers.
    FenceRefused(Refusal),
    /// The policy was applied.
    PolicySet,
    /// The partition has a newer policy.
    PolicyStale {
        /// The control index of the current policy.
        current: u64,
    },
    /// Segments were removed.
    Trimmed {
        /// The first retained offset.
        start: Offset,
        /// Bytes of batches removed.
        removed_bytes: u64,
    },
    /// No segment could be removed. Producers may still have been forgotten.
    NothingToTrim,
    /// The partition is sealed and accepts no more batches.
    Sealed,
    /// The subscription exists with these rules.
    SubscriptionSet {
        /// Whether the command created it.
        created: bool,
    },
    /// The subscription was deleted.
    SubscriptionDropped {
        /// The number of dead letters in flight that were discarded with it.
        dead_letters: u64,
    },
    /// A dispatch epoch has begun.
    DispatchBegun {
        /// The epoch, which is the entry's Raft index. Leases belong to it.
        epoch: u64,
    },
    /// The owner was set.
    Owned {
        /// The owner's epoch.
        epoch: u64,
    },
    /// One outcome for each part of the settlement, in order.
    Settled(Vec<SettleOutcome>),
    /// The cursor was moved.
    Sought {
        /// The current seek epoch.
        seek_epoch: u64,
        /// The subscription's new floor.
        floor: Offset,
    },
    /// Dead letters were recorded as stored, or were redirected.
    DeadLettersMoved {
        /// The number still in flight to that destination.
        left: u64,
    },
    /// Rows of delayed batches below the log's start were removed.
    DelayedSwept {
        /// The number of batches removed. The others exceeded the limit or are still needed.
        batches: u64,
    },
    /// A trim that a subscription held back, or that dropped a backlog.
    BacklogTrimmed {
        /// The first retained offset.
        start: Offset,
        /// Bytes of batches removed, or 0 if no segment was.
        removed_bytes: u64,
        /// The message that kept a segment from being removed, if any.
        held: Option<TrimHold>,
        /// The backlog that each subscription lost.
        dropped: Vec<DroppedBacklog>,
    },
    /// A subscription command was refused and had no effect.
    SubscriptionRefused(SubscriptionRefusal),
    /// The region settings were applied.
    RegionsSet,
    /// The origin log is open under the current route.
    OriginOpened {
        /// The offset below which the origin log is covered.
        watermark: Offset,
        /// The origin log's hash chain head at the watermark.
        head: Head,
    },
    /// The origin log was closed.
    OriginClosed,
    /// The result of ingesting a frame.
    Ingested(IngestOutcome),
    /// A geo-replication command was refused and had no effect.
    OriginRefused(OriginRefusal),
    /// Batches were relocated.
    Relocated {
        /// The number relocated. The others were already trimmed or exceeded the limit.
        batches: u32,
        /// The total bytes of all relocated batches in the partition.
        bytes: u64,
    },
    /// This region is the active one of a replicated subscription, under a new epoch.
    EpochBegun {
        /// The counter of the epoch.
        counter: u64,
        /// The subscription's new floor.
        floor: Offset,
        /// The current seek epoch.
        seek_epoch: u64,
    },
    /// The result of merging ack state from another region.
    AcksJoined(JoinOutcome),
    /// Later messages belong to a new origin log.
    Renewed {
        /// The new log's first offset.
        base: Offset,
    },
}

/// Limits that tests lower. In production they are always [`Bounds::default`], the same in every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) producers_max: usize,
    pub(crate) window_batches: usize,
    pub(crate) horizon_ms: u64,
    pub(crate) segment_age_ms: u64,
    pub(crate) forgotten_per_trim_max: usize,
    pub(crate) subscriptions_max: usize,
    pub(crate) dropped_max: usize,
    pub(crate) settled_ranges_max: usize,
    pub(crate) settled_delayed_max: usize,
    pub(crate) attempts_max: usize,
    pub(crate) dead_letters_max: usize,
    pub(crate) destinations_max: usize,
    pub(crate) settle_parts_max: usize,
    pub(crate) settle_items_max: usize,
    pub(crate) delayed_swept_max: usize,
    pub(crate) stamps_max: usize,
    pub(crate) origins_max: usize,
    pub(crate) relocated_max: usize,
    pub(crate) relocated_bytes_max: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            producers_max: limits::PRODUCERS_MAX,
            window_batches: limits::DEDUP_WINDOW_BATCHES,
            horizon_ms: limits::DEDUP_HORIZON_MS,
            segment_age_ms: limits::SEGMENT_AGE_MS,
            forgotten_per_trim_max: limits::PRODUCERS_FORGOTTEN_PER_TRIM_MAX,
            subscriptions_max: limits::SUBSCRIPTIONS_PARTITION_MAX,
            dropped_max: limits::SUBSCRIPTIONS_DROPPED_MAX,
            settled_ranges_max: limits::SETTLED_RANGES_MAX,
            settled_delayed_max: limits::SETTLED_DELAYED_MAX,
            attempts_max: limits::ATTEMPTS_MAX,
            dead_letters_max: limits::DEAD_LETTERS_MAX,
            destinations_max: limits::DEAD_LETTER_DESTINATIONS_MAX,
            settle_parts_max: limits::SETTLE_PARTS_MAX,
            settle_items_max: limits::SETTLE_ITEMS_MAX,
            delayed_swept_max: limits::DELAYED_SWEPT_MAX,
            stamps_max: limits::GEO_STAMPS_MAX,
            origins_max: limits::GEO_ORIGINS_MAX,
            relocated_max: limits::RELOCATED_BATCHES_MAX,
            relocated_bytes_max: limits::RELOCATED_BYTES_MAX,
        }
    }
}

/// The replicated state of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMachine {
    first_log: LogId,
    bounds: Bounds,
    core: Core,
    /// The segment at whose end the log starts. `None` until the first trim.
    boundary: Option<Segment>,
    segments: VecDeque<Segment>,
    producers: Producers,
    subscriptions: Subscriptions,
    origins: Origins,
    relocated: RelocatedBatches,
    sharing: Sharing,
    renewals: Renewals,
}

impl PartitionMachine {
    /// An empty partition.
    pub fn new(log: LogId) -> Self {
        Self::with_bounds(log, Bounds::default())
    }

    pub(crate) fn with_bounds(log: LogId, bounds: Bounds) -> Self {
        Self {
            first_log: log,
            bounds,
            core: Core::new(log),
            boundary: None,
            segments: VecDeque::new(),
            producers: Producers::default(),
            subscriptions: Subscriptions::default(),
            origins: Origins::default(),
            relocated: RelocatedBatches::default(),
            sharing: Sharing::default(),
            renewals: Renewals::default(),
        }
    }

    /// Applies a command. `at` must be after [`Self::last_applied`], and `entry_bytes` is the size of the encoded
    /// command. The caller must write the effects atomically.
    pub fn apply(
        &mut self,
        at: EntryId,
        entry_bytes: u64,
        command: &PartitionCommand,
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        self.begin_entry(at, entry_bytes, command.stamp());
        let reply = match command {
            PartitionCommand::Append { items, .. } => self.append(at, items, effects),
            PartitionCommand::Fence { producer, epoch, .. } => {
                self.producers.fence(*producer, *epoch, self.core.last_stamp, &self.bounds)
            }
            PartitionCommand::SetPolicy { control_index, policy, .. } => {
                self.set_policy(*control_index, policy)
            }
            PartitionCommand::Trim { before, keep_bytes, forget_producers_before, .. } => {
                self.forget_producers(*forget_producers_before, effects);
                self.trim(at, *before, *keep_bytes, Waits::default(), effects)
            }
            PartitionCommand::Seal { control_index, .. } => self.seal(*control_index),
            PartitionCommand::Subscription(command) => self.apply_subscription(at, command, effects),
            PartitionCommand::Origin(command) => self.apply_origin(at, command, effects),
            PartitionCommand::Relocate { items, .. } => self.relocate(at, items),
            PartitionCommand::Sharing(command) => self.apply_sharing(at, command, effects),
            PartitionCommand::Renew { log, .. } => self.renew(*log),
        };
        self.finish_entry(at, effects);
        reply
    }

    /// Records an entry that is not a command: a blank entry or a membership change.
    pub fn skip(&mut self, at: EntryId, effects: &mut Vec<Effect>) {
        self.begin_entry(at, 0, self.core.last_stamp);
        self.finish_entry(at, effects);
    }

    fn begin_entry(&mut self, at: EntryId, entry_bytes: u64, stamp: UnixMs) {
        debug_assert!(at.index > self.core.applied.index || at.index == 0, "entry {at:?} applied twice");
        self.core.applied = at;
        self.core.last_stamp = if planted!(StampGoesBack) { stamp } else { self.core.last_stamp.max(stamp) };
        self.core.open.entries += 1;
        self.core.open.entry_bytes = self.core.open.entry_bytes.saturating_add(entry_bytes);
    }

    fn finish_entry(&mut self, at: EntryId, effects: &mut Vec<Effect>) {
        self.close_if_due(at, effects);
        self.producers.flush(&self.bounds, effects);
        self.subscriptions.flush(effects);
        self.origins.flush(effects);
        self.relocated.flush(effects);
        self.sharing.flush(effects);
        self.renewals.flush(effects);
        let counts = Expected {
            segments: self.segments.len() as u64,
            producers: self.producers.len() as u64,
            subscriptions: self.subscriptions.scalars(),
            origins: self.origins.scalars(),
            relocated: self.relocated.len() as u64,
            sharing: self.sharing.len(),
            renewals: self.renewals.len(),
        };
        let value = self.core.encode(self.first_log, &counts);
        effects.push(Effect::Put(Row { table: Table::Core, key: Vec::new(), value }));
    }

    fn set_policy(&mut self, control_index: u64, policy: &PartitionPolicy) -> PartitionReply {
        if control_index < self.core.control_index && !planted!(OldPolicyWins) {
            return PartitionReply::PolicyStale { current: self.core.control_index };
        }
        self.core.control_index = control_index;
        self.core.policy = *policy;
        PartitionReply::PolicySet
    }

    /// A deletion is final, so a seal is never too old.
    fn seal(&mut self, control_index: u64) -> PartitionReply {
        self.core.control_index = self.core.control_index.max(control_index);
        self.core.sealed = true;
        PartitionReply::Sealed
    }

    /// The log start: the first offset that is retained.
    pub fn start(&self) -> Offset {
        self.boundary.map_or(Offset(0), |b| b.end)
    }

    /// The entry after which the log starts: everything through it may be purged. `None` until the first trim.
    pub fn start_boundary(&self) -> Option<&Segment> {
        self.boundary.as_ref()
    }

    /// The offset that the next message will get.
    pub fn end(&self) -> Offset {
        self.core.end
    }

    /// The head of the hash chain at [`Self::end`].
    pub fn head(&self) -> [u8; 32] {
        self.core.head
    }

    /// The latest timestamp of any command.
    pub fn last_stamp(&self) -> UnixMs {
        self.core.last_stamp
    }

    /// The append time of the newest message, if it is in the open segment.
    pub fn open_last_stamp(&self) -> Option<UnixMs> {
        (self.core.open.messages > 0).then_some(self.core.open.last_stamp)
    }

    /// The closed segments that are retained, oldest first.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &Segment> + ExactSizeIterator {
        self.segments.iter()
    }

    /// Bytes of stored batches that are retained.
    pub fn log_bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.bytes).sum::<u64>() + self.core.open.bytes
    }

    /// The relocated batches in offset order, starting with the one that holds `offset` or the next one.
    pub fn relocated_from(&self, offset: Offset) -> impl Iterator<Item = &Relocated> {
        self.relocated.from(offset)
    }

    /// Whether a message is in a relocated batch.
    pub fn is_relocated(&self, offset: Offset) -> bool {
        self.relocated.holding(offset).is_some()
    }

    /// The number of relocated batches and their bytes, which [`Self::log_bytes`] does not count.
    pub fn relocated_size(&self) -> (usize, u64) {
        (self.relocated.len(), self.relocated.bytes())
    }

    /// The number of retained messages.
    pub fn message_count(&self) -> u64 {
        self.core.end.0 - self.start().0
    }

    /// The number of producers with deduplication state.
    pub fn producers_count(&self) -> usize {
        self.producers.len()
    }

    /// The deduplication state of a producer.
    pub fn producer(&self, producer: meridian_model::ProducerId) -> Option<ProducerView> {
        self.producers.view(producer)
    }

    /// The current policy.
    pub fn policy(&self) -> &PartitionPolicy {
        &self.core.policy
    }

    /// The control index of the latest policy or seal; 0 before the first.
    pub fn control_index(&self) -> u64 {
        self.core.control_index
    }

    /// Whether the topic is being deleted.
    pub fn sealed(&self) -> bool {
        self.core.sealed
    }

    /// The last entry applied or skipped.
    pub fn last_applied(&self) -> EntryId {
        self.core.applied
    }
}
