//! The traffic of one resource in one direction: its byte and message rates, and the queue in front of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::quota::QuotaKind;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::IDLE_AFTER;
use crate::bucket::Bucket;
use crate::limits::Limit;
use crate::protocol::{RateClaim, RateGrant};

/// The time constants, in seconds, of the moving averages behind the demand and the reported usage.
const RECENT_SECONDS: f64 = 0.5;
const USAGE_SECONDS: f64 = 1.5;
/// The bounds of a waiter's sleep. It is woken earlier when its turn comes or a share changes.
const SLEEP_MIN: Duration = Duration::from_millis(1);
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Bytes and messages.
pub(super) type Amounts = [u64; 2];

/// A batch that waits, as its queues know it.
#[derive(Clone)]
pub(super) struct Queued {
    pub(super) ticket: u64,
    pub(super) amounts: Amounts,
    pub(super) wake: Arc<Notify>,
}

struct Rate {
    kind: QuotaKind,
    /// `None` without a limit.
    bucket: Option<Bucket>,
    /// Units admitted since the last sample.
    admitted: u64,
    /// Units in the queue.
    queued: u64,
    recent: f64,
    usage: f64,
}

/// Call [`Flow::touch`] first whenever a batch is offered.
pub(super) struct Flow {
    rates: [Rate; 2],
    /// By order of arrival. Empty without a limit.
    queue: BTreeMap<u64, Queued>,
    /// `None` while the flow is idle.
    touched: Option<Instant>,
    sampled: Instant,
}

impl Flow {
    pub(super) fn new(kinds: [QuotaKind; 2], now: Instant) -> Self {
        let rate = |kind| Rate { kind, bucket: None, admitted: 0, queued: 0, recent: 0.0, usage: 0.0 };
        Self { rates: kinds.map(rate), queue: BTreeMap::new(), touched: None, sampled: now }
    }

    /// Applies changed quotas, and makes all waiters look again.
    pub(super) fn configure(&mut self, limit_of: impl Fn(QuotaKind) -> Option<Limit>, now: Instant) {
        for rate in &mut self.rates {
            match (limit_of(rate.kind), rate.bucket.as_mut()) {
                (Some(limit), Some(bucket)) => bucket.set_limit(limit, now),
                (limit, _) => rate.bucket = limit.map(|limit| Bucket::new(limit, now)),
            }
        }
        self.queue.values().for_each(|queued| queued.wake.notify_one());
        if !self.is_limited() {
            self.queue.clear();
            self.rates.iter_mut().for_each(|rate| rate.queued = 0);
        }
    }

    fn is_limited(&self) -> bool {
        self.rates.iter().any(|rate| rate.bucket.is_some())
    }

    pub(super) fn limits(&self) -> [Option<u64>; 2] {
        self.rates.each_ref().map(|rate| rate.bucket.as_ref().map(Bucket::limit))
    }

    /// Each bucket with its part of `amounts`.
    fn buckets(&mut self, amounts: Amounts) -> impl Iterator<Item = (&mut Bucket, u64)> {
        self.rates.iter_mut().zip(amounts).filter_map(|(rate, amount)| Some((rate.bucket.as_mut()?, amount)))
    }

    fn refill(&mut self, now: Instant) {
        self.buckets([0; 2]).for_each(|(bucket, _)| bucket.refill(now));
    }

    /// Refills the buckets and keeps the flow active. An idle flow asks for leases at once.
    pub(super) fn touch(&mut self, now: Instant, reporter: &Notify) {
        self.refill(now);
        if self.touched.replace(now).is_none() {
            self.sampled = now;
            if self.is_limited() {
                reporter.notify_one();
            }
        }
    }

    /// The time until the buckets cover `amounts`, or `None` if they do. A shortage raises the demand.
    fn shortage(&mut self, amounts: Amounts, now: Instant, reporter: &Notify) -> Option<Duration> {
        let mut wait = None;
        for (bucket, amount) in self.buckets(amounts).filter(|(bucket, amount)| !bucket.covers(*amount)) {
            if bucket.lacks(amount, now) {
                reporter.notify_one();
            }
            wait = wait.max(Some(bucket.wait(amount)));
        }
        wait
    }

    /// Whether a batch that is not queued may pass now.
    pub(super) fn admits(&mut self, amounts: Amounts, now: Instant, reporter: &Notify) -> bool {
        self.queue.is_empty() && self.shortage(amounts, now, reporter).is_none()
    }

    /// The longest wait that a new batch can expect, with the kind and value of the limit that causes it.
    pub(super) fn estimate(&self, amounts: Amounts) -> Option<(Duration, QuotaKind, u64)> {
        let estimates = self.rates.iter().zip(amounts).filter_map(|(rate, amount)| {
            let bucket = rate.bucket.as_ref()?;
            Some((bucket.estimate(rate.queued.saturating_add(amount)), rate.kind, bucket.limit()))
        });
        estimates.max()
    }

    /// Pays for an admitted batch.
    pub(super) fn take(&mut self, amounts: Amounts, now: Instant) {
        self.buckets(amounts).for_each(|(bucket, amount)| bucket.take(amount, now));
        for (rate, amount) in self.rates.iter_mut().zip(amounts) {
            rate.admitted = rate.admitted.saturating_add(amount);
        }
    }

    /// Lets tokens accumulate for a batch, without holding up others.
    pub(super) fn save_for(&mut self, batch: &Queued) {
        self.buckets(batch.amounts).for_each(|(bucket, amount)| bucket.add_waiter(amount, batch.ticket));
    }

    pub(super) fn stop_saving_for(&mut self, batch: &Queued, now: Instant) {
        self.refill(now);
        self.buckets(batch.amounts).for_each(|(bucket, amount)| bucket.remove_waiter(amount, batch.ticket));
    }

    /// Queues a batch at `next`, unless it still has its `position`. Returns how long it should sleep, or `None` if it
    /// is first and the buckets cover it.
    pub(super) fn queue(
        &mut self,
        batch: &Queued,
        (position, next): (&mut Option<u64>, u64),
        now: Instant,
        reporter: &Notify,
    ) -> Option<Duration> {
        if !self.is_limited() {
            return None;
        }
        if position.is_none_or(|position| !self.queue.contains_key(&position)) {
            *position = Some(next);
            self.queue.insert(next, batch.clone());
            for (rate, amount) in self.rates.iter_mut().zip(batch.amounts) {
                rate.queued = rate.queued.saturating_add(amount);
            }
        }
        if self.queue.keys().next().copied() != *position {
            return Some(SLEEP_MAX);
        }
        self.shortage(batch.amounts, now, reporter).map(|wait| wait.clamp(SLEEP_MIN, SLEEP_MAX))
    }

    pub(super) fn leave(&mut self, position: Option<u64>) {
        let was_first = self.queue.keys().next().copied() == position;
        let Some(left) = position.and_then(|position| self.queue.remove(&position)) else { return };
        for (rate, amount) in self.rates.iter_mut().zip(left.amounts) {
            rate.queued = rate.queued.saturating_sub(amount);
        }
        if was_first {
            self.wake_first();
        }
    }

    fn wake_first(&self) {
        if let Some(first) = self.queue.values().next() {
            first.wake.notify_one();
        }
    }

    /// The claims for the next report. An idle flow has none, and gives up its leases.
    pub(super) fn claims(&mut self, now: Instant) -> Option<[(QuotaKind, RateClaim); 2]> {
        let touched = self.touched?;
        self.refill(now);
        if self.queue.is_empty() && now >= touched + IDLE_AFTER {
            self.touched = None;
            self.buckets([0; 2]).for_each(|(bucket, _)| bucket.release());
            self.rates.iter_mut().for_each(|rate| (rate.admitted, rate.recent, rate.usage) = (0, 0.0, 0.0));
            return None;
        }
        // The first waiter may have slept since its shortage was last noted.
        if let Some(amounts) = self.queue.values().next().map(|first| first.amounts) {
            for (bucket, amount) in self.buckets(amounts).filter(|(bucket, amount)| !bucket.covers(*amount)) {
                bucket.lacks(amount, now);
            }
        }
        let elapsed = now.saturating_duration_since(self.sampled).as_secs_f64();
        self.sampled = now;
        Some(self.rates.each_mut().map(|rate| {
            let admitted = std::mem::take(&mut rate.admitted) as f64;
            let average = |old: f64, seconds: f64| (old * seconds + admitted) / (seconds + elapsed);
            let (recent, usage) = (average(rate.recent, RECENT_SECONDS), average(rate.usage, USAGE_SECONDS));
            (rate.recent, rate.usage) = (recent, usage);
            let claim = rate.bucket.as_mut().map(|bucket| bucket.claim(recent, now)).unwrap_or_default();
            (rate.kind, RateClaim { usage, ..claim })
        }))
    }

    /// Applies a grant if its kind is one of this flow's.
    pub(super) fn grant(&mut self, kind: QuotaKind, grant: &RateGrant, sent: Instant, now: Instant) {
        let rate = self.rates.iter_mut().find(|rate| rate.kind == kind);
        if let Some(bucket) = rate.and_then(|rate| rate.bucket.as_mut()) {
            bucket.grant(grant, sent, now);
            self.wake_first();
        }
    }
}
