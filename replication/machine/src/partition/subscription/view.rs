//! Read access to a partition's subscriptions.

use meridian_model::subscription::{Attempts, SubscriptionRules};
use meridian_model::{ConsumerId, LogId, Offset, OffsetRanges, Place, SubscriptionId, UnixMs};

use super::outbox::Destination;
use super::state::{DroppedMessages, Subscription};
use crate::partition::PartitionMachine;

/// The number of unsettled messages. Bytes are not counted, because messages are settled individually and only their
/// batch knows their sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// Messages of the main lane. Exact if the dispatcher reports the delayed messages that it passes over, and always
    /// exact at the end of the log.
    pub main: u64,
    /// Delayed messages, due or not. An upper bound unless `is_exact`.
    pub delayed: u64,
    /// False from the drop of a backlog with delayed messages until the next seek.
    pub is_exact: bool,
}

/// A read-only view of a subscription.
#[derive(Clone, Copy, Debug)]
pub struct SubscriptionView<'a> {
    sub: &'a Subscription,
    start: Offset,
    end: Offset,
    delayed: u64,
    /// The offset of the first relocated batch.
    relocated_from: Option<Offset>,
}

impl<'a> SubscriptionView<'a> {
    /// Its id.
    pub fn id(&self) -> SubscriptionId {
        self.sub.id
    }

    /// The control index of the current rules.
    pub fn control_index(&self) -> u64 {
        self.sub.control_index
    }

    /// The current rules.
    pub fn rules(&self) -> &'a SubscriptionRules {
        &self.sub.rules
    }

    /// The number of seeks so far.
    pub fn seek_epoch(&self) -> u64 {
        self.sub.seek_epoch
    }

    /// The partition's owner, for exclusive and failover subscriptions.
    pub fn owner(&self) -> Option<ConsumerId> {
        self.sub.owner
    }

    /// The epoch of the owner.
    pub fn owner_epoch(&self) -> u64 {
        self.sub.owner_epoch
    }

    /// The main lane's first unsettled offset.
    pub fn floor(&self) -> Offset {
        self.sub.main.floor
    }

    /// The offset below which the subscription has no message, either in the log or relocated.
    pub fn kept_from(&self) -> Offset {
        let (main, delayed) = (self.sub.main.floor.min(self.start), self.sub.delayed.from);
        self.relocated_from.filter(|_| delayed < self.start).map_or(main, |first| main.min(first))
    }

    /// The main lane's settled ranges above the floor.
    pub fn settled(&self) -> &'a OffsetRanges {
        &self.sub.main.settled
    }

    /// Delayed lane: messages below this offset are not delivered.
    pub fn delayed_from(&self) -> Offset {
        self.sub.delayed.from
    }

    /// Delayed lane: everything before this position is settled. Scans of `Table::DelayedByTime` begin here.
    pub fn delayed_floor(&self) -> Place {
        self.sub.delayed.floor
    }

    /// Delayed lane: what is settled from the floor on, by time.
    pub fn delayed_settled(&self) -> impl Iterator<Item = (UnixMs, &'a OffsetRanges)> + use<'a> {
        self.sub.delayed.settled.iter().map(|(deliver_at, set)| (*deliver_at, set))
    }

    /// Whether a message is settled.
    pub fn is_settled(&self, place: Place) -> bool {
        self.sub.is_settled(place)
    }

    /// The unsettled messages with failed attempts, in order of position, those of the main lane first.
    pub fn attempts(&self) -> impl Iterator<Item = (Place, Attempts)> + use<'a> {
        self.sub.attempts.iter().map(|(place, attempts)| (*place, *attempts))
    }

    /// The attempts of one message.
    pub fn attempts_of(&self, place: Place) -> Attempts {
        self.sub.attempts.get(&place).copied().unwrap_or_default()
    }

    /// The dead letters in flight, by destination. The first of each is the next to be sent.
    pub fn outbox(&self) -> impl Iterator<Item = (LogId, &'a Destination)> + use<'a> {
        self.sub.outbox.destinations.iter().map(|(destination, letters)| (*destination, letters))
    }

    /// The number of messages that expired since the subscription was created.
    pub fn expired(&self) -> u64 {
        self.sub.expired
    }

    /// The backlog that retention dropped, or `None` if there was none.
    pub fn dropped(&self) -> Option<DroppedMessages> {
        Some(self.sub.dropped).filter(|dropped| !dropped.range.is_empty())
    }

    /// Counts the unsettled messages, in constant time.
    pub fn backlog(&self) -> Backlog {
        let (main, delayed) = (&self.sub.main, &self.sub.delayed);
        let not_passed = self.delayed.saturating_sub(main.passed);
        let offsets = self.end.0.saturating_sub(main.floor.0).saturating_sub(main.above);
        Backlog {
            main: offsets.saturating_sub(not_passed),
            delayed: self.delayed.saturating_sub(delayed.before).saturating_sub(delayed.messages),
            is_exact: delayed.exact,
        }
    }
}

impl PartitionMachine {
    /// Every subscription, in order of ids.
    pub fn subscriptions(&self) -> impl Iterator<Item = SubscriptionView<'_>> {
        self.subscriptions.rows.values().map(|sub| self.subscription_view(sub))
    }

    /// One subscription.
    pub fn subscription(&self, id: SubscriptionId) -> Option<SubscriptionView<'_>> {
        self.subscriptions.rows.get(&id).map(|sub| self.subscription_view(sub))
    }

    /// The current dispatch epoch, which is the Raft index of the entry that began it, or 0 before the first.
    pub fn dispatch_epoch(&self) -> u64 {
        self.subscriptions.dispatch_epoch
    }

    /// Delayed messages since the log began: what `StartAt::Offset` needs at the end of the log.
    pub fn delayed_messages(&self) -> u64 {
        self.subscriptions.delayed.messages
    }

    fn subscription_view<'a>(&self, sub: &'a Subscription) -> SubscriptionView<'a> {
        SubscriptionView {
            sub,
            start: self.start(),
            end: self.core.end,
            delayed: self.subscriptions.delayed.messages,
            relocated_from: self.relocated.iter().next().map(|batch| batch.base),
        }
    }
}
