//! Exponential backoff for outboxes that fail to drain, with at most one warning a minute for each.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_model::{GroupId, LogId, SubscriptionId};
use tokio::time::Instant;

/// The first delay. It doubles with each failure.
const FIRST: Duration = Duration::from_millis(250);
/// Maximum delay after a retryable failure.
const RETRYABLE_MAX: Duration = Duration::from_secs(5);
/// Maximum delay after a failure that needs an operator.
const PERMANENT_MAX: Duration = Duration::from_secs(60);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Identifies an outbox by source partition, subscription and destination log.
pub(super) type OutboxKey = (GroupId, SubscriptionId, LogId);

/// The backoff state of each outbox whose last attempt failed.
#[derive(Default)]
pub struct Backoffs(BTreeMap<OutboxKey, Backoff>);

struct Backoff {
    failures: u32,
    again_at: Instant,
    warned_at: Instant,
}

impl Backoffs {
    /// Whether the outbox may be tried at `now`.
    pub(super) fn is_due(&self, key: &OutboxKey, now: Instant) -> bool {
        self.0.get(key).is_none_or(|delay| delay.again_at <= now)
    }

    /// Records a failure and returns whether to log it.
    pub(super) fn failed(&mut self, key: OutboxKey, retryable: bool, now: Instant) -> bool {
        let first = !self.0.contains_key(&key);
        let delay = self.0.entry(key).or_insert(Backoff { failures: 0, again_at: now, warned_at: now });
        let most = if retryable { RETRYABLE_MAX } else { PERMANENT_MAX };
        delay.again_at = now + FIRST.saturating_mul(1 << delay.failures.min(16)).min(most);
        delay.failures += 1;
        let should_warn = first || delay.warned_at + WARN_EVERY <= now;
        if should_warn {
            delay.warned_at = now;
        }
        should_warn
    }

    pub(super) fn moved(&mut self, key: &OutboxKey) {
        self.0.remove(key);
    }

    /// Drops the state of outboxes for which `waiting` returns `false`.
    pub(super) fn retain(&mut self, waiting: impl Fn(&OutboxKey) -> bool) {
        self.0.retain(|key, _| waiting(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: OutboxKey = (GroupId(3), SubscriptionId(7), LogId::from_u128(9));

    /// Fails every due attempt for `seconds`. Returns the number of attempts and of warnings.
    fn tried(retryable: bool, seconds: u64) -> (u32, u32) {
        let (begun, mut delays) = (Instant::now(), Backoffs::default());
        let (mut tries, mut warnings) = (0, 0);
        for ms in (0..seconds * 1_000).step_by(250) {
            let now = begun + Duration::from_millis(ms);
            if delays.is_due(&KEY, now) {
                tries += 1;
                warnings += u32::from(delays.failed(KEY, retryable, now));
            }
        }
        (tries, warnings)
    }

    #[test]
    fn permanent_failure_is_retried_and_logged_once_a_minute() {
        assert_eq!(tried(false, 64), (9, 2), "at 0, 0.25, 0.75, 1.75, .. 63.75 s");
        assert_eq!(tried(false, 3_600), (67, 60));
    }

    #[test]
    fn retryable_failure_is_retried_within_seconds_and_logged_once_a_minute() {
        let (tries, warnings) = tried(true, 600);
        assert!((120..140).contains(&tries), "{tries}");
        assert_eq!(warnings, 10);
    }

    #[test]
    fn backoff_resets_after_success() {
        let (now, mut delays) = (Instant::now(), Backoffs::default());
        assert!(delays.failed(KEY, false, now));
        assert!(!delays.is_due(&KEY, now));
        delays.moved(&KEY);
        assert!(delays.is_due(&KEY, now));
        assert!(delays.failed(KEY, false, now), "a new failure is logged at once");
        delays.retain(|_| false);
        assert!(delays.is_due(&KEY, now));
    }
}
