//! Tracks the rate quota that slows a producer, and keeps its batches small relative to that rate.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_proto::v1::{ErrorReason, PublishThrottled};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::settings::{BatchLimits, Settings};
use crate::{Error, QuotaKind};

/// A node repeats its report at least this often while batches wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A batch holds at most one part in this many of a second's quota, so that acks arrive evenly.
const BATCHES_PER_SECOND: u64 = 8;
/// The smallest limits of a batch. Below these, its header would take much of the quota and of the buffer's memory.
const BATCH_LIMITS_MIN: BatchLimits = BatchLimits { bytes: 1024, messages: 8 };
/// How long a rate limits batches after it was last reported. The quota may have been raised or removed since.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// The value of a rate that is not limited.
const UNLIMITED: u64 = u64::MAX;

/// A rate quota that delays a producer. See [`Producer::throttled`](super::Producer::throttled).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Throttled {
    /// The quota's name, such as `publish-bytes`.
    pub quota: String,
    /// The tenant, namespace or topic that has the quota.
    pub resource: String,
    /// The limit, per second.
    pub limit: u64,
    /// How long the oldest batch has waited at the node, or must wait before it is sent again.
    pub delay: Duration,
}

impl Throttled {
    pub(super) fn from_wire(report: PublishThrottled) -> Self {
        let PublishThrottled { quota, resource, limit, delay_ms } = report;
        Self { quota, resource, limit, delay: Duration::from_millis(delay_ms) }
    }

    /// The quota that a `THROTTLED` failure names. An overloaded node names none.
    pub(super) fn named_by(error: &Error) -> Option<Self> {
        let Error::Refused(refused) = error else { return None };
        let quota = refused.metadata.get("quota").filter(|_| refused.reason == ErrorReason::Throttled)?;
        Some(Self {
            quota: quota.clone(),
            resource: refused.metadata.get("resource").cloned().unwrap_or_default(),
            limit: refused.number("limit").unwrap_or_default(),
            delay: refused.retry_after,
        })
    }
}

impl fmt::Display for Throttled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} quota of {} ({} per second)", self.quota, self.resource, self.limit)
    }
}

/// What a producer knows about its rate quotas.
pub(super) struct Throttle {
    bytes_per_second: AtomicU64,
    messages_per_second: AtomicU64,
    state: Mutex<State>,
}

struct State {
    /// The last report, and when the next one is due.
    last: Option<(Throttled, Instant)>,
    /// When a rate was last learned.
    learned_at: Instant,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self {
            bytes_per_second: AtomicU64::new(UNLIMITED),
            messages_per_second: AtomicU64::new(UNLIMITED),
            state: Mutex::new(State { last: None, learned_at: Instant::now() }),
        }
    }

    /// Records the topic's lowest rates, which are known before the first message is buffered.
    pub(super) fn learn(&self, bytes_per_second: Option<u64>, messages_per_second: Option<u64>) {
        self.state.lock().learned_at = Instant::now();
        self.bytes_per_second.store(bytes_per_second.unwrap_or(UNLIMITED), Ordering::Relaxed);
        self.messages_per_second.store(messages_per_second.unwrap_or(UNLIMITED), Ordering::Relaxed);
    }

    /// Records a report, after which the producer sends nothing for `pause`. Returns when the next report is due, which
    /// is when timeouts start again.
    pub(super) fn report(&self, throttled: Throttled, pause: Duration) -> Instant {
        let rate = match throttled.quota.parse::<QuotaKind>() {
            Ok(QuotaKind::PublishBytes) => Some(&self.bytes_per_second),
            Ok(QuotaKind::PublishMessages) => Some(&self.messages_per_second),
            _ => None,
        };
        if let Some(rate) = rate.filter(|_| throttled.limit > 0) {
            rate.store(throttled.limit, Ordering::Relaxed);
        }
        let now = Instant::now();
        let due = now + pause + REPORT_INTERVAL;
        *self.state.lock() = State { last: Some((throttled, due)), learned_at: now };
        due
    }

    /// The last report, unless the next one is long overdue.
    pub(super) fn current(&self) -> Option<Throttled> {
        let state = self.state.lock();
        let (throttled, due) = state.last.as_ref()?;
        (Instant::now() < *due + REPORT_INTERVAL).then(|| throttled.clone())
    }

    /// The limits of a batch: the configured ones, or lower under a low rate.
    pub(super) fn batch_limits(&self, settings: &Settings) -> BatchLimits {
        let part = |rate: &AtomicU64| {
            u32::try_from(rate.load(Ordering::Relaxed) / BATCHES_PER_SECOND).unwrap_or(u32::MAX)
        };
        let bytes = (part(&self.bytes_per_second) as usize).max(BATCH_LIMITS_MIN.bytes);
        let messages = part(&self.messages_per_second).max(BATCH_LIMITS_MIN.messages);
        BatchLimits {
            bytes: bytes.min(settings.batch_bytes_max),
            messages: messages.min(settings.batch_messages_max),
        }
    }

    /// Forgets rates that have not been reported for a long time.
    pub(super) fn forget_old_rates(&self) {
        let rates = [&self.bytes_per_second, &self.messages_per_second];
        if rates.iter().any(|rate| rate.load(Ordering::Relaxed) != UNLIMITED)
            && self.state.lock().learned_at.elapsed() >= REMEMBERED_FOR
        {
            rates.iter().for_each(|rate| rate.store(UNLIMITED, Ordering::Relaxed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(quota: &str, limit: u64) -> Throttled {
        Throttled { quota: quota.into(), resource: "acme".into(), limit, delay: Duration::ZERO }
    }

    #[tokio::test(start_paused = true)]
    async fn low_rate_limits_batches_until_it_is_forgotten() {
        let (throttle, settings) = (Throttle::new(), Settings::default());
        let configured = throttle.batch_limits(&settings);
        assert_eq!(configured, BatchLimits { bytes: 512 * 1024, messages: 8_192 });
        throttle.report(report("publish-bytes", 80_000), Duration::ZERO);
        assert_eq!(throttle.batch_limits(&settings), BatchLimits { bytes: 10_000, ..configured });
        throttle.learn(Some(1), Some(1));
        throttle.forget_old_rates();
        assert_eq!(throttle.batch_limits(&settings), BATCH_LIMITS_MIN);
        tokio::time::advance(REMEMBERED_FOR).await;
        throttle.forget_old_rates();
        assert_eq!(throttle.batch_limits(&settings), configured);
    }

    #[tokio::test(start_paused = true)]
    async fn report_is_current_until_the_next_is_overdue() {
        let throttle = Throttle::new();
        assert_eq!(throttle.current(), None);
        throttle.report(report("publish-messages", 10), Duration::ZERO);
        tokio::time::advance(REPORT_INTERVAL).await;
        assert_eq!(throttle.current(), Some(report("publish-messages", 10)));
        tokio::time::advance(REPORT_INTERVAL).await;
        assert_eq!(throttle.current(), None);
    }
}
