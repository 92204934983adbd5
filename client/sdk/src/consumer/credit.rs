//! Credit-based flow control, which keeps the prefetch queue within its limits.
//!
//! A prefetched message is unavailable to other consumers. The queue therefore starts small and grows only if it is
//! drained quickly, like Pulsar's auto-scaled receiver queue or a TCP receive window.

use std::time::Duration;

use meridian_model::limits;
use tokio::time::Instant;

/// How many messages a node may send beyond its credit: one frame, which may be a whole batch.
const BEYOND_MAX: u64 = limits::BATCH_MESSAGES_MAX as u64;
/// The initial queue capacity in messages, unless the configured maximum is lower.
const CAPACITY_FIRST: u64 = 1_000;
/// How long a full queue should last. It exceeds the time that a busy cluster takes to refill it.
const LASTS: Duration = Duration::from_millis(250);

/// A number of messages and their size in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

impl Amount {
    /// One message of `bytes` bytes in its batch.
    #[cfg(test)]
    pub(super) fn one(bytes: u64) -> Self {
        Self { messages: 1, bytes }
    }
}

/// A consumer's queue capacity, outstanding credit and queued messages.
#[derive(Debug)]
pub(super) struct Credit {
    max: Amount,
    /// The current queue capacity in messages.
    capacity: u64,
    /// When credit was last granted.
    granted_at: Instant,
    /// Maximum unsettled messages, including queued ones.
    held_max: u64,
    /// Negative if the last batch exceeded the remaining credit.
    granted_messages: i64,
    /// Negative if the last message exceeded the remaining credit.
    granted_bytes: i64,
    waiting: Amount,
}

impl Credit {
    pub(super) fn new(max: Amount, held_max: u64, now: Instant) -> Self {
        Self {
            max,
            capacity: max.messages.min(CAPACITY_FIRST),
            granted_at: now,
            held_max,
            granted_messages: 0,
            granted_bytes: 0,
            waiting: Amount::default(),
        }
    }

    /// Returns the initial credit of a new stream. Credit granted to earlier streams is void.
    pub(super) fn begin(&mut self, held: u64) -> Amount {
        (self.granted_messages, self.granted_bytes) = (0, 0);
        let free = self.free(held);
        self.grant(free)
    }

    /// Returns the credit to grant now: all free capacity, once that is half of the total or the consumer has run dry.
    pub(super) fn due(&mut self, held: u64, now: Instant) -> Option<Amount> {
        if !self.is_due(held) {
            return None;
        }
        self.resize(self.free(held).messages, now);
        // If the capacity has shrunk, the outstanding credit may already cover it.
        let free = self.free(held);
        (free != Amount::default()).then(|| self.grant(free))
    }

    /// Doubles the capacity if the queue drains faster than the target time, and halves it if it drains much more
    /// slowly.
    fn resize(&mut self, taken: u64, now: Instant) {
        let took = now.saturating_duration_since(std::mem::replace(&mut self.granted_at, now));
        let lasts = took.as_secs_f64() * self.capacity as f64 / taken.max(1) as f64;
        if lasts < LASTS.as_secs_f64() {
            self.capacity = self.capacity.saturating_mul(2).min(self.max.messages);
        } else if lasts > 4.0 * LASTS.as_secs_f64() {
            self.capacity = (self.capacity / 2).max(CAPACITY_FIRST.min(self.max.messages));
        }
    }

    /// Whether credit should be granted now.
    pub(super) fn is_due(&self, held: u64) -> bool {
        let (free, idle) = (self.free(held), self.waiting.messages == 0);
        let messages = free.messages > 0
            && (free.messages >= self.capacity.div_ceil(2) || (idle && self.granted_messages <= 0));
        let bytes =
            free.bytes > 0 && (free.bytes >= self.max.bytes.div_ceil(2) || (idle && self.granted_bytes <= 0));
        messages || bytes
    }

    /// Records received messages. Returns `false` if they far exceed any credit granted.
    pub(super) fn arrived(&mut self, came: Amount) -> bool {
        self.granted_messages = self.granted_messages.saturating_sub_unsigned(came.messages);
        self.granted_bytes = self.granted_bytes.saturating_sub_unsigned(came.bytes);
        self.waiting.messages += came.messages;
        self.waiting.bytes += came.bytes;
        self.waiting.messages <= self.max.messages.saturating_mul(4).saturating_add(BEYOND_MAX)
    }

    /// Records that messages have left the queue.
    pub(super) fn taken(&mut self, gone: Amount) {
        self.waiting.messages = self.waiting.messages.saturating_sub(gone.messages);
        self.waiting.bytes = self.waiting.bytes.saturating_sub(gone.bytes);
    }

    fn free(&self, held: u64) -> Amount {
        let waiting = self.capacity.saturating_sub(self.waiting.messages);
        let messages = waiting.min(self.held_max.saturating_sub(held));
        let bytes = self.max.bytes.saturating_sub(self.waiting.bytes);
        Amount {
            messages: u64::try_from(messages.cast_signed().saturating_sub(self.granted_messages))
                .unwrap_or(0),
            bytes: u64::try_from(bytes.cast_signed().saturating_sub(self.granted_bytes)).unwrap_or(0),
        }
    }

    fn grant(&mut self, more: Amount) -> Amount {
        self.granted_messages = self.granted_messages.saturating_add_unsigned(more.messages);
        self.granted_bytes = self.granted_bytes.saturating_add_unsigned(more.bytes);
        more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credit() -> Credit {
        let mut credit = Credit::new(Amount { messages: 10, bytes: 1_000 }, 100, Instant::now());
        assert_eq!(credit.begin(0), Amount { messages: 10, bytes: 1_000 });
        credit
    }

    #[test]
    fn credit_is_granted_when_half_is_free() {
        let mut credit = credit();
        for held in 1..=10 {
            assert!(credit.arrived(Amount::one(10)));
            assert_eq!(credit.due(held, Instant::now()), None, "everything waits");
        }
        for _ in 0..4 {
            credit.taken(Amount::one(10));
            assert_eq!(credit.due(10, Instant::now()), None);
        }
        credit.taken(Amount::one(10));
        assert_eq!(credit.due(10, Instant::now()), Some(Amount { messages: 5, bytes: 50 }));
        assert_eq!(credit.due(10, Instant::now()), None, "once");
    }

    #[test]
    fn queue_capacity_follows_consumption_rate() {
        let mut now = Instant::now();
        let mut credit = Credit::new(Amount { messages: 10_000, bytes: 1 << 30 }, 100_000, now);
        credit.begin(0);
        let mut asked = |credit: &mut Credit, per_s: u64| {
            for _ in 0..40 {
                let half = credit.capacity / 2;
                credit.arrived(Amount { messages: half, bytes: half });
                credit.taken(Amount { messages: half, bytes: half });
                now += Duration::from_secs(1) * half as u32 / per_s as u32;
                let _ = credit.due(0, now);
            }
            credit.capacity
        };
        assert_eq!(asked(&mut credit, 100), 1_000, "ten seconds' worth");
        assert_eq!(asked(&mut credit, 5_000), 2_000, "at least a quarter of a second's worth");
        assert_eq!(asked(&mut credit, 1_000_000), 10_000, "the bound");
        assert_eq!(asked(&mut credit, 100), 1_000);
    }

    #[test]
    fn credit_limits_bytes() {
        let mut credit = credit();
        assert!(credit.arrived(Amount::one(1_200)));
        assert_eq!(credit.due(1, Instant::now()), None);
        credit.taken(Amount::one(1_200));
        assert_eq!(credit.due(1, Instant::now()), Some(Amount { messages: 1, bytes: 1_200 }));
    }

    #[test]
    fn credit_limits_unsettled_messages() {
        let mut credit = Credit::new(Amount { messages: 10, bytes: 1_000 }, 12, Instant::now());
        credit.begin(0);
        for _ in 0..10 {
            credit.arrived(Amount::one(1));
            credit.taken(Amount::one(1));
        }
        assert_eq!(
            credit.due(10, Instant::now()).map(|more| more.messages),
            Some(2),
            "a little, when there is nothing else"
        );
        credit.arrived(Amount { messages: 2, bytes: 2 });
        credit.taken(Amount { messages: 2, bytes: 2 });
        assert_eq!(credit.due(12, Instant::now()), None);
        assert_eq!(credit.due(3, Instant::now()).map(|more| more.messages), Some(9));
    }

    #[test]
    fn credit_overshoot_is_granted_again() {
        let mut credit = credit();
        let batch = Amount { messages: 25, bytes: 250 };
        assert!(credit.arrived(batch));
        credit.taken(batch);
        assert_eq!(
            credit.due(0, Instant::now()),
            Some(Amount { messages: 25, bytes: 250 }),
            "ten may come again"
        );
    }

    #[test]
    fn new_stream_gets_free_credit_and_flood_is_detected() {
        let mut credit = credit();
        credit.arrived(Amount { messages: 4, bytes: 400 });
        assert_eq!(credit.begin(4), Amount { messages: 6, bytes: 600 });
        assert!(credit.arrived(Amount { messages: BEYOND_MAX, bytes: 0 }));
        assert!(!credit.arrived(Amount { messages: 40, bytes: 0 }));
    }
}
