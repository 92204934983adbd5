//! Throttles the replication of a backlog so that it uses only the capacity that publishers leave.
//!
//! The controller follows LEDBAT (RFC 6817): publish latency well above its recent minimum means that a shared resource
//! is saturated, so the sender slows down. The rate never falls below a multiple of the publish rate, so a backlog
//! always shrinks. It also starts at that floor, so that a link that has just reconnected does not disturb publishers
//! while it probes for capacity.

use std::collections::VecDeque;

use super::token_bucket::TokenBucket;
use crate::publish_stats::Acked;

/// The sampling interval in milliseconds, and the number of acks needed for a sample.
const SAMPLE_MS: u64 = 200;
const ACKS_MIN: u64 = 4;
/// Publishers count as idle after this many milliseconds without an ack.
const IDLE_MS: u64 = 1_000;
/// The history of the minimum latency: the number of windows, and milliseconds per window. Older minimums are stale.
const STEPS: (usize, u64) = (10, 60_000);
/// The latency target: a factor of the minimum latency, plus a margin in microseconds.
const WAITS_MAX: (u64, u64) = (2, 1_000);
/// The rate floor: the larger of a factor of the publish rate and a number of bytes per second.
const FLOOR: (f64, f64) = (2.1, 4.0 * 1024.0 * 1024.0);
/// The factors applied to the rate when latency is above the target, and when it is not.
const SLOWER: f64 = 0.7;
const FASTER: f64 = 1.15;
/// The rate grows to at most this multiple of the measured send rate.
const MORE: f64 = 1.5;
/// The burst size, in milliseconds at the current rate. A burst of one second would occupy the disks of both regions
/// long enough to raise the publishers' tail latency.
const BURST_MS: u64 = 25;
/// The read size in bytes while throttled, which also bounds the frame size. Publishers wait behind each frame.
pub(super) const READ_BYTES: usize = 256 * 1024;

/// Controls one link's send rate while clients publish.
#[derive(Debug)]
pub(super) struct BacklogThrottle {
    seen: Acked,
    seen_ms: u64,
    /// The lowest mean latency of each window, in microseconds. The current window is last.
    best_us: VecDeque<u64>,
    step_ms: u64,
    /// The smoothed publish rate of this node, in bytes per second.
    published: f64,
    held: Option<(f64, TokenBucket)>,
}

impl BacklogThrottle {
    pub(super) fn new(now_ms: u64) -> Self {
        let best_us = VecDeque::from([u64::MAX]);
        Self { seen: Acked::default(), seen_ms: now_ms, best_us, step_ms: now_ms, published: 0.0, held: None }
    }

    /// Adjusts the rate from the publish totals and `shipped`, the measured send rate in bytes per second.
    pub(super) fn sample(&mut self, now_ms: u64, acked: Acked, shipped: u64) {
        let passed = now_ms.saturating_sub(self.seen_ms);
        let acks = acked.acks - self.seen.acks;
        if passed < SAMPLE_MS || (acks < ACKS_MIN && passed < IDLE_MS) {
            return;
        }
        let bytes = (acked.bytes - self.seen.bytes) as f64 * 1_000.0 / passed as f64;
        self.published += (bytes - self.published) / 4.0;
        let waited_us = (acked.waited_us - self.seen.waited_us).checked_div(acks);
        (self.seen, self.seen_ms) = (acked, now_ms);
        match waited_us {
            None => self.held = None,
            Some(waited_us) => {
                let best_us = self.best(now_ms, waited_us);
                let (times, more_us) = WAITS_MAX;
                self.adjust(now_ms, waited_us > best_us.saturating_mul(times) + more_us, shipped as f64);
            }
        }
    }

    fn best(&mut self, now_ms: u64, waited_us: u64) -> u64 {
        if now_ms.saturating_sub(self.step_ms) >= STEPS.1 {
            self.step_ms = now_ms;
            self.best_us.push_back(u64::MAX);
            self.best_us.drain(..self.best_us.len().saturating_sub(STEPS.0));
        }
        if let Some(present) = self.best_us.back_mut() {
            *present = waited_us.min(*present);
        }
        self.best_us.iter().copied().min().unwrap_or(waited_us)
    }

    fn adjust(&mut self, now_ms: u64, waits: bool, shipped: f64) {
        let floor = (self.published * FLOOR.0).max(FLOOR.1);
        let rate = match &self.held {
            None => floor,
            Some((rate, _)) if waits => rate * SLOWER,
            // An unused allowance says nothing about what publishers tolerate, so it does not grow.
            Some((rate, _)) => (rate * FASTER).min(shipped * MORE),
        };
        let rate = rate.max(floor);
        match &mut self.held {
            Some((held, bucket)) => {
                *held = rate;
                bucket.set_rate(rate as u64, now_ms);
            }
            None => self.held = Some((rate, TokenBucket::new(rate as u64, BURST_MS, now_ms))),
        }
    }

    /// Returns the milliseconds until something may be sent, or `None` if it may be sent now.
    pub(super) fn wait_ms(&mut self, now_ms: u64) -> Option<u64> {
        self.held.as_mut().and_then(|(_, bucket)| bucket.wait_ms(now_ms))
    }

    /// Charges for `bytes` bytes sent.
    pub(super) fn spend(&mut self, bytes: usize) {
        if let Some((_, bucket)) = &mut self.held {
            bucket.spend(bytes);
        }
    }

    /// Returns the current limit in bytes per second, or `None` if there is none.
    pub(super) fn rate(&self) -> Option<u64> {
        self.held.as_ref().map(|(rate, _)| *rate as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    /// Simulates a disk of `capacity` bytes per second, on which publish latency grows with utilization.
    fn shipped_beside(published: u64, capacity: u64, seconds: u64) -> (u64, f64) {
        let (mut throttle, mut acked) = (BacklogThrottle::new(0), Acked::default());
        let (mut shipped, mut waited_us) = (0, 0);
        for now_ms in (0..seconds * 1_000).step_by(100) {
            // There is no backlog in the first second.
            let backlog = if now_ms < 1_000 { 0 } else { capacity - published };
            shipped = throttle.rate().unwrap_or(u64::MAX).min(backlog);
            let full = (published + shipped) as f64 / (capacity + 1) as f64;
            waited_us = (2_000.0 / (1.0 - full)) as u64;
            acked.acks += 10;
            acked.bytes += published / 10;
            acked.waited_us += 10 * waited_us;
            throttle.sample(now_ms, acked, shipped);
        }
        (shipped, waited_us as f64 / 2_000.0)
    }

    #[test]
    fn backlog_uses_spare_capacity() {
        let (shipped, waits) = shipped_beside(10 * MIB, 100 * MIB, 30);
        println!("{} MiB/s are shipped, acks take {waits:.1} times as long as alone", shipped / MIB);
        assert!(shipped >= 25 * MIB, "{shipped}");
        assert!(waits < 3.5, "{waits}");
    }

    #[test]
    fn backlog_shrinks_at_any_publish_latency() {
        let (shipped, _) = shipped_beside(30 * MIB, 80 * MIB, 30);
        assert!(shipped >= 50 * MIB, "all that is left: {shipped}");
        let mut throttle = BacklogThrottle::new(0);
        let mut acked = Acked::default();
        for second in 1..60 {
            acked = Acked {
                acks: acked.acks + 100,
                bytes: acked.bytes + 10 * MIB,
                waited_us: acked.waited_us + second * second * 100_000,
            };
            throttle.sample(second * 1_000, acked, 40 * MIB);
        }
        assert!(throttle.rate().is_some_and(|rate| rate > 20 * MIB), "{throttle:?}");
    }

    /// Publishers would wait behind a burst.
    #[test]
    fn backlog_starts_without_a_burst() {
        let mut throttle = BacklogThrottle::new(0);
        throttle.sample(1_000, Acked { acks: 1_000, bytes: 40 * MIB, waited_us: 2_000_000 }, 0);
        let rate = throttle.rate().expect("somebody publishes");
        let mut sent = 0;
        while throttle.wait_ms(1_000).is_none() {
            throttle.spend(READ_BYTES);
            sent += READ_BYTES as u64;
        }
        assert!(sent <= rate / 40 + READ_BYTES as u64, "{sent} of {rate} a second");
    }

    #[test]
    fn throttle_is_off_without_publishers() {
        let mut throttle = BacklogThrottle::new(0);
        throttle.sample(1_000, Acked { acks: 10, bytes: 10, waited_us: 10_000 }, MIB);
        throttle.sample(2_000, Acked { acks: 20, bytes: 20, waited_us: 900_000 }, MIB);
        assert_eq!(throttle.rate(), Some(4 * MIB));
        throttle.sample(3_100, Acked { acks: 20, bytes: 20, waited_us: 900_000 }, MIB);
        assert_eq!(throttle.rate(), None);
    }
}
