//! A node's token bucket for one rate limit: its lease, its tokens and its demand.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_model::quota::Share;
use tokio::time::Instant;

use crate::limits::Limit;
use crate::protocol::{BURST_SECONDS, LEASE, REPORT_EVERY, RateClaim, RateGrant};

/// A node that does not wait asks for this multiple of its recent rate. The excess is lost to the other nodes.
const HEADROOM: f64 = 1.05;
/// How long a shortage adds to the demand after it was last seen.
const SHORTAGE_HOLD: Duration = Duration::from_millis(350);
/// A shortage that lasts this long counts as a backlog even if it concerns a single batch.
const BACKLOG_AFTER: Duration = Duration::from_millis(750);
/// The longest estimate of a wait.
const ESTIMATE_SECONDS_MAX: f64 = 3_600.0;

#[derive(Clone, Copy, Debug)]
struct Lease {
    share: Share,
    region: Share,
    until: Instant,
}

/// An unbroken period in which batches lacked tokens.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    since: Instant,
    seen: Instant,
    /// The size of the last batch that lacked tokens.
    amount: u64,
    /// Whether a batch has been admitted since then.
    served: bool,
    /// Whether more work waits than the bucket can see. A stream offers only its next batch.
    backlog: bool,
}

/// Call [`Bucket::refill`] before the methods that take no time.
#[derive(Debug)]
pub(crate) struct Bucket {
    limit: Limit,
    lease: Option<Lease>,
    tokens: f64,
    refilled: Instant,
    /// The size and ticket of each batch that waits, for this limit or another.
    waiting: BTreeSet<(u64, u64)>,
    shortage: Option<Shortage>,
    /// Tokens to return to the coordinator, in seconds of the region's rate.
    returned: f64,
}

impl Bucket {
    /// A bucket without a lease, and full at the fallback share.
    pub(crate) fn new(limit: Limit, now: Instant) -> Self {
        let (tokens, waiting) =
            (limit.region.of(limit.value) * limit.fallback * BURST_SECONDS, BTreeSet::new());
        Self { limit, lease: None, tokens, refilled: now, waiting, shortage: None, returned: 0.0 }
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit.value
    }

    pub(crate) fn set_limit(&mut self, limit: Limit, now: Instant) {
        self.refill(now);
        self.limit = limit;
        self.spill();
    }

    /// The region's rate per second. The lease carries it too, in case this node's control state lags.
    fn region_rate(&self) -> f64 {
        let region = self.lease.map_or(self.limit.region, |lease| lease.region.min(self.limit.region));
        region.of(self.limit.value)
    }

    fn held(&self) -> Share {
        self.lease.map_or(Share(0), |lease| lease.share)
    }

    fn rate(&self) -> f64 {
        self.region_rate() * self.held().of(1).max(self.limit.fallback)
    }

    /// Removes and returns the tokens beyond the capacity. The capacity includes one batch, so that a batch of any size
    /// can be paid in full.
    fn spill(&mut self) -> f64 {
        let batch = self.waiting.last().map_or(0, |(amount, _)| *amount).max(1);
        let capacity = self.rate() * BURST_SECONDS + batch as f64;
        let spilled = (self.tokens - capacity).max(0.0);
        self.tokens = self.tokens.min(capacity);
        spilled
    }

    fn accrue(&mut self, until: Instant) {
        self.tokens += self.rate() * until.saturating_duration_since(self.refilled).as_secs_f64();
        self.refilled = self.refilled.max(until);
        self.spill();
    }

    pub(crate) fn refill(&mut self, now: Instant) {
        if let Some(lease) = self.lease.filter(|lease| lease.until <= now) {
            self.accrue(lease.until);
            self.lease = None;
        }
        self.accrue(now);
    }

    pub(crate) fn covers(&self, amount: u64) -> bool {
        self.tokens >= amount as f64
    }

    /// The time until there are `amount` tokens, at the current share.
    pub(crate) fn wait(&self, amount: u64) -> Duration {
        self.wait_at(amount, self.rate())
    }

    /// Like [`Self::wait`], at the share that the node can expect once it has asked for more.
    pub(crate) fn estimate(&self, amount: u64) -> Duration {
        let nodes = if self.lease.is_some() { self.limit.nodes } else { 1 };
        self.wait_at(amount, self.rate().max(self.region_rate() / f64::from(nodes)))
    }

    fn wait_at(&self, amount: u64, rate: f64) -> Duration {
        match self.covers(amount) {
            true => Duration::ZERO,
            false => {
                Duration::from_secs_f64(((amount as f64 - self.tokens) / rate).min(ESTIMATE_SECONDS_MAX))
            }
        }
    }

    /// Pays for a batch that the bucket covers.
    pub(crate) fn take(&mut self, amount: u64, now: Instant) {
        self.tokens -= amount as f64;
        if let Some(shortage) = self.shortage_at(now).filter(|shortage| !shortage.served) {
            self.shortage = Some(Shortage { seen: now, served: true, ..shortage });
        }
    }

    /// Lets tokens accumulate for a waiting batch. Repeating it changes nothing.
    pub(crate) fn add_waiter(&mut self, amount: u64, ticket: u64) {
        self.waiting.insert((amount, ticket));
    }

    /// Drops the tokens that only this batch had room for.
    pub(crate) fn remove_waiter(&mut self, amount: u64, ticket: u64) {
        self.waiting.remove(&(amount, ticket));
        self.spill();
    }

    fn shortage_at(&self, now: Instant) -> Option<Shortage> {
        self.shortage.filter(|shortage| now < shortage.seen + SHORTAGE_HOLD)
    }

    /// Notes that a batch lacks tokens. Returns whether that raises the demand.
    pub(crate) fn lacks(&mut self, amount: u64, now: Instant) -> bool {
        let last = self.shortage_at(now);
        let since = last.map_or(now, |last| last.since);
        let backlog = last.is_some_and(|last| last.backlog || last.served) || now >= since + BACKLOG_AFTER;
        self.shortage = Some(Shortage { since, seen: now, amount, served: false, backlog });
        last.is_none_or(|last| last.backlog != backlog)
    }

    /// The claim for the next report, given the recently admitted units per second.
    pub(crate) fn claim(&mut self, recent: f64, now: Instant) -> RateClaim {
        let needed = match self.shortage_at(now) {
            Some(shortage) if shortage.backlog => f64::INFINITY,
            Some(shortage) => recent * HEADROOM + shortage.amount as f64 / REPORT_EVERY.as_secs_f64(),
            None => recent * HEADROOM,
        };
        let fraction = (needed / self.limit.value as f64).min(1.0);
        let demand = Some(Share((fraction * f64::from(Share::WHOLE.0)).ceil() as u32));
        let returned_us = (std::mem::take(&mut self.returned) * 1e6) as u32;
        RateClaim { usage: 0.0, demand, held: self.held(), returned_us }
    }

    /// Applies the response to the report that was sent at `sent`.
    pub(crate) fn grant(&mut self, grant: &RateGrant, sent: Instant, now: Instant) {
        self.refill(now);
        if grant.unverified && self.lease.is_none() {
            return;
        }
        let lowered = grant.share < self.held();
        self.lease = Some(Lease { share: grant.share, region: grant.region, until: sent + LEASE });
        let region_rate = self.region_rate();
        self.tokens += f64::from(grant.credit_us) / 1e6 * region_rate;
        let spilled = self.spill();
        if lowered && region_rate > 0.0 {
            self.returned += spilled / region_rate;
        }
    }

    /// Gives up the lease.
    pub(crate) fn release(&mut self) {
        self.lease = None;
        self.spill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole() -> RateGrant {
        RateGrant { share: Share::WHOLE, region: Share::WHOLE, credit_us: 0, unverified: false }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn expired_lease_leaves_the_fallback_share() {
        let start = Instant::now();
        let mut bucket = Bucket::new(Limit::new(10_000, 4), start);
        bucket.grant(&whole(), start, start);
        bucket.refill(start + ms(2_999));
        assert!(bucket.covers(9_600) && !bucket.covers(9_700));
        bucket.refill(start + ms(3_001));
        assert!(bucket.covers(96) && !bucket.covers(100));
    }

    #[test]
    fn unverified_grant_does_not_revive_a_lease() {
        let start = Instant::now();
        let mut bucket = Bucket::new(Limit::new(1_000, 1), start);
        bucket.grant(&whole(), start, start);
        let late = start + LEASE;
        bucket.grant(&RateGrant { unverified: true, ..whole() }, late - ms(500), late);
        assert_eq!(bucket.claim(0.0, late).held, Share(0));
    }

    #[test]
    fn lowered_lease_returns_its_tokens() {
        let start = Instant::now();
        let mut bucket = Bucket::new(Limit::new(1_000, 1), start);
        bucket.grant(&whole(), start, start);
        let later = start + ms(2_000);
        bucket.grant(&RateGrant { share: Share(500_000), ..whole() }, later, later);
        assert!(bucket.claim(0.0, later).returned_us.abs_diff(480_000) <= 1);
        assert_eq!(bucket.claim(0.0, later).returned_us, 0);
    }

    #[test]
    fn only_consecutive_waits_demand_the_whole_limit() {
        let now = Instant::now();
        let mut bucket = Bucket::new(Limit::new(1_024, 1), now);
        assert!(bucket.lacks(16, now) && !bucket.lacks(16, now));
        assert_eq!(bucket.claim(0.0, now).demand, Some(Share(62_500)));
        bucket.take(16, now);
        assert!(bucket.lacks(16, now));
        assert_eq!(bucket.claim(0.0, now).demand, Some(Share::WHOLE));
        assert_eq!(bucket.claim(0.0, now + SHORTAGE_HOLD).demand, Some(Share(0)));
    }
}
