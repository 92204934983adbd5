//! Subscription kinds, delivery rules, and the settlements that record acks and nacks.

use serde::{Deserialize, Serialize};

use crate::ranges::OffsetRange;
use crate::{LogId, Offset, Region, UnixMs};

/// The id of a subscription, which is the control index of its creation. A subscription that is deleted and created
/// again has a new id, so requests for the old one are rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SubscriptionId(pub u64);

impl std::fmt::Display for SubscriptionId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "subscription-{}", self.0)
    }
}

/// When and where a replicated subscription was created. It identifies the subscription across regions, where ids
/// have no meaning.
///
/// Births are ordered by age. Of two subscriptions with one name, the older survives.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Birth {
    /// The creation time, by the clocks of that region.
    pub at: UnixMs,
    /// The region where the subscription was created.
    pub region: Region,
    /// The control index of the creation in that region.
    pub index: u64,
}

/// How a subscription distributes messages among its consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SubscriptionKind {
    /// One consumer receives all messages. A second consumer is rejected.
    Exclusive,
    /// In each partition, one consumer receives all messages. The others stand by, and take over in order of
    /// priority.
    Failover,
    /// Each message goes to one of the consumers.
    Shared,
    /// All messages of a key go to one consumer. A key moves to another consumer only after its earlier messages are
    /// settled.
    KeyShared,
}

impl SubscriptionKind {
    /// Whether a single consumer owns each partition, so that the acks of a previous owner are fenced.
    pub fn is_owned(self) -> bool {
        matches!(self, SubscriptionKind::Exclusive | SubscriptionKind::Failover)
    }
}

/// The delay before a message is redelivered after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Backoff {
    /// The delay is `step_ms` times the number of failed attempts, up to `max_ms`.
    Linear {
        /// The increase with each failed attempt, in milliseconds.
        step_ms: u64,
        /// The maximum delay, in milliseconds.
        max_ms: u64,
    },
    /// The delay starts at `first_ms` and doubles with each further failed attempt, up to `max_ms`.
    Exponential {
        /// The delay after the first failed attempt, in milliseconds.
        first_ms: u64,
        /// The maximum delay, in milliseconds.
        max_ms: u64,
    },
}

impl Backoff {
    /// The delay in milliseconds after `attempts` failed attempts. 0 counts as 1.
    pub fn after(self, attempts: u32) -> u64 {
        let attempts = attempts.max(1);
        match self {
            Backoff::Linear { step_ms, max_ms } => step_ms.saturating_mul(u64::from(attempts)).min(max_ms),
            Backoff::Exponential { first_ms, max_ms } => {
                let doubled = 1u64.checked_shl(attempts - 1).unwrap_or(u64::MAX);
                first_ms.saturating_mul(doubled).min(max_ms)
            }
        }
    }
}

impl Default for Backoff {
    fn default() -> Self {
        Backoff::Exponential { first_ms: 1_000, max_ms: 60_000 }
    }
}

/// The delivery rules of a subscription, which every partition of its topic stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionRules {
    /// How messages are distributed among consumers.
    pub kind: SubscriptionKind,
    /// How long a consumer can hold a message without acking, nacking or extending it, in milliseconds.
    pub lease_ms: u64,
    /// The delay before a redelivery.
    pub backoff: Backoff,
    /// The number of failed attempts after which a message moves to the retry or dead-letter topic. With `None`, it
    /// is redelivered indefinitely.
    pub attempts_max: Option<u32>,
}

impl Default for SubscriptionRules {
    fn default() -> Self {
        Self {
            kind: SubscriptionKind::Shared,
            lease_ms: 30_000,
            backoff: Backoff::default(),
            attempts_max: None,
        }
    }
}

/// The position of a message in a subscription's delivery order.
///
/// Delayed messages are ordered by delivery time and then by offset. Ordinary messages have time zero, so they are
/// ordered by offset and sort before all delayed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// The delivery time of a delayed message, or zero for an ordinary one.
    pub deliver_at: UnixMs,
    /// The message's offset.
    pub offset: Offset,
}

impl Place {
    /// The position of an ordinary message, which is not delayed.
    pub fn main(offset: Offset) -> Self {
        Self { deliver_at: UnixMs(0), offset }
    }

    /// Whether this is the position of a delayed message.
    pub fn is_delayed(self) -> bool {
        self.deliver_at > UnixMs(0)
    }
}

/// A failed attempt: a consumer nacked the message, or its lease expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nack {
    /// The message's offset.
    pub offset: Offset,
    /// The earliest time for a redelivery.
    pub not_before: UnixMs,
}

/// A message that moves to another topic after its last attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The message's offset.
    pub offset: Offset,
    /// The log of the destination partition.
    pub destination: LogId,
}

/// Consecutive delayed messages with the same delivery time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedRange {
    /// The delivery time in their batch header.
    pub deliver_at: UnixMs,
    /// Their offsets.
    pub range: OffsetRange,
}

/// The part of a [`Settlement`] that concerns delayed messages.
///
/// The leader builds it from the delay index. The state machine cannot read that index, and so trusts the delivery
/// times given here. A wrong time matches no existing message, which is therefore redelivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedSettlement {
    /// Delayed messages that dispatch has passed while reading in offset order, in ascending order. They become
    /// settled in the offset order and pending in the delay order. They must be listed no later than in the
    /// settlement whose ack goes past them.
    pub passed: Vec<OffsetRange>,
    /// Acked messages.
    pub acked: Vec<DelayedRange>,
    /// Expired messages, which are settled and counted separately.
    pub expired: Vec<DelayedRange>,
    /// Failed attempts, each with the delivery time of its message.
    pub nacked: Vec<(UnixMs, Nack)>,
    /// Messages that failed their last attempt, each with its delivery time.
    pub dead: Vec<(UnixMs, DeadLetter)>,
    /// The new floor of the delay order: all messages before it are settled, by this settlement or an earlier one,
    /// and need not be tracked. The state machine trusts it. A message that it wrongly passes stays in the backlog
    /// count, and a seek brings it back.
    pub floor: Option<Place>,
}

/// Acks, nacks, expiries and dead letters of one subscription in one partition, which are committed atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// Acks all ordinary messages below this offset. It does not cover delayed messages, which must be listed in
    /// `delayed`.
    pub cumulative: Option<Offset>,
    /// Individually acked ranges.
    pub acked: Vec<OffsetRange>,
    /// Expired messages, which are settled and counted separately.
    pub expired: Vec<OffsetRange>,
    /// Failed attempts.
    pub nacked: Vec<Nack>,
    /// Messages that failed their last attempt.
    pub dead: Vec<DeadLetter>,
    /// The changes to delayed messages.
    pub delayed: DelayedSettlement,
}

impl Settlement {
    /// The total number of ranges, nacks and dead letters.
    pub fn items(&self) -> usize {
        let main = self.acked.len() + self.expired.len() + self.nacked.len() + self.dead.len();
        let delayed = &self.delayed;
        main + delayed.passed.len()
            + delayed.acked.len()
            + delayed.expired.len()
            + delayed.nacked.len()
            + delayed.dead.len()
    }

    /// Whether the settlement only expires messages or passes delayed ones.
    pub fn only_expires(&self) -> bool {
        let delayed = &self.delayed;
        let main = self.cumulative.is_none() && self.acked.is_empty();
        let failed = self.nacked.is_empty() && self.dead.is_empty();
        let late = delayed.acked.is_empty() && delayed.nacked.is_empty() && delayed.dead.is_empty();
        main && failed && late && delayed.floor.is_none()
    }

    /// Whether the settlement changes nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The failed attempts of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The number of failed attempts.
    pub count: u32,
    /// The earliest time for a redelivery.
    pub not_before: UnixMs,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_up_to_its_maximum() {
        let linear = Backoff::Linear { step_ms: 100, max_ms: 250 };
        assert_eq!([1, 2, 3, u32::MAX].map(|n| linear.after(n)), [100, 200, 250, 250]);
        let doubling = Backoff::Exponential { first_ms: 100, max_ms: 1_000 };
        assert_eq!([1, 2, 4, 5, u32::MAX].map(|n| doubling.after(n)), [100, 200, 800, 1_000, 1_000]);
    }
}
