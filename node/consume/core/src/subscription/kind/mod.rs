//! Assignment of messages to consumers, with one strategy per subscription kind.

mod key_router;
mod key_shared;
mod key_state;
mod owned;
mod queue;
mod round_robin;
mod shared;

use meridian_model::Offset;
use meridian_model::subscription::SubscriptionKind;

use super::event::Join;
use super::message::Message;
use super::refusal::Refusal;
use super::state::{AckTracker, Consumers, DelayedAckTracker, MemberId};
use key_shared::KeyShared;
pub(super) use owned::Owned;
pub(super) use queue::{Popped, RangeLimits};
use shared::Shared;

/// A state change of a message, as far as it matters for key ordering.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyChange {
    /// A consumer received a new message, or kept one from an earlier dispatch epoch.
    Taken(MemberId),
    /// A consumer received an unassigned message again.
    TakenAgain(MemberId),
    /// A held message became unassigned without being settled.
    Released,
    /// The outcome of a held message is being committed.
    HeldDecided,
    /// The outcome of an unassigned message is being committed.
    UnassignedDecided,
    /// The outcome was committed as a failed attempt, so the message is unassigned.
    AttemptCommitted,
    /// The outcome was committed and the message is settled.
    Settled,
    /// A message was read that an earlier dispatcher had delivered; it is unassigned.
    ReadUnassigned,
    /// Retention removed a held message.
    HeldTrimmed,
    /// Retention removed an unassigned message.
    UnassignedTrimmed,
}

/// The assignment strategy of the subscription, with the messages that wait for a consumer.
#[derive(Debug)]
pub(super) enum Kind {
    Owned(Owned),
    Shared(Shared),
    KeyShared(KeyShared),
}

impl Kind {
    pub(super) fn new(kind: SubscriptionKind) -> Self {
        match kind {
            SubscriptionKind::Exclusive | SubscriptionKind::Failover => Kind::Owned(Owned::default()),
            SubscriptionKind::Shared => Kind::Shared(Shared::default()),
            SubscriptionKind::KeyShared => Kind::KeyShared(KeyShared::default()),
        }
    }

    /// Checks the key ranges of a joining consumer. `member` is set if the consumer is reconnecting.
    pub(super) fn admits(&self, join: &Join, member: Option<MemberId>) -> Result<(), Refusal> {
        match self {
            Kind::KeyShared(keys) => keys.admits(&join.ranges, member),
            _ => Ok(()),
        }
    }

    /// Records that a consumer joined or reconnected.
    pub(super) fn joined(&mut self, member: MemberId, join: &Join) {
        match self {
            Kind::Owned(owned) => owned.reset_batch(),
            Kind::Shared(_) => {}
            Kind::KeyShared(keys) => keys.joined(member, join.consumer, &join.ranges),
        }
    }

    /// Stops assigning new messages to a consumer, which may still hold some.
    pub(super) fn draining(&mut self, member: MemberId) {
        if let Kind::KeyShared(keys) = self {
            keys.draining(member);
        }
    }

    /// Removes a consumer. Its messages are already unassigned, or their outcomes are being committed.
    pub(super) fn left(&mut self, member: MemberId) {
        match self {
            Kind::Owned(owned) => owned.left(member),
            Kind::Shared(_) => {}
            Kind::KeyShared(keys) => keys.left(member),
        }
    }

    /// Records that a consumer may be able to take more messages.
    pub(super) fn has_room(&mut self, member: MemberId) {
        match self {
            Kind::Owned(_) => {}
            Kind::Shared(shared) => shared.has_room(member),
            Kind::KeyShared(keys) => keys.has_room(member),
        }
    }

    /// Queues a message that this dispatcher has not delivered yet.
    pub(super) fn push(&mut self, message: Message) {
        match self {
            Kind::Owned(owned) => owned.queue.push(message),
            Kind::Shared(shared) => shared.queue.push(message),
            Kind::KeyShared(keys) => keys.push(message),
        }
    }

    /// Queues an unassigned message for redelivery.
    pub(super) fn push_again(&mut self, message: &Message) {
        match self {
            Kind::Owned(owned) => owned.queue.push_again(message.offset, message.key),
            Kind::Shared(shared) => shared.queue.push_again(message.offset, message.key),
            Kind::KeyShared(keys) => keys.push_again(message.offset, message.key),
        }
    }

    /// Removes the next deliverable message and returns it with its consumer.
    pub(super) fn next(
        &mut self,
        consumers: &Consumers,
        held_max: usize,
        limits: &RangeLimits<'_>,
    ) -> Option<(MemberId, Popped)> {
        match self {
            Kind::Owned(owned) => owned.next(consumers, held_max, limits),
            Kind::Shared(shared) => shared.next(consumers, held_max, limits),
            Kind::KeyShared(keys) => keys.next(consumers, held_max, limits),
        }
    }

    /// Records a state change of a message with this key.
    pub(super) fn key(&mut self, key: u64, change: KeyChange) {
        if let Kind::KeyShared(keys) = self
            && key != 0
        {
            keys.change(key, change);
        }
    }

    /// Records that a commit may have unblocked queued messages.
    pub(super) fn committed(&mut self) {
        if let Kind::KeyShared(keys) = self {
            keys.committed();
        }
    }

    pub(super) fn keeps_keys(&self) -> bool {
        matches!(self, Kind::KeyShared(_))
    }

    /// Drops all queued messages and keeps the consumers.
    pub(super) fn clear(&mut self) {
        match self {
            Kind::Owned(owned) => {
                owned.queue.clear();
                owned.reset_batch();
            }
            Kind::Shared(shared) => shared.queue.clear(),
            Kind::KeyShared(keys) => keys.clear(),
        }
    }
}
