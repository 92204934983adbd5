//! The leases of one rate limit. Shares are parts of the region's rate, so a change of that rate moves no lease.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_model::quota::Share;
use tokio::time::Instant;

use super::HANDOVER_POLL;
use crate::allocation::allocate;
use crate::protocol::{BURST_SECONDS, Holder, RateClaim, RateGrant};

/// A smaller unmet demand waits for the regular reports.
const URGENT_SHORTFALL: u32 = 20_000;

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// The most that the holder may be using, whether or not the last response reached it.
    reserved: u32,
    /// A part of the whole limit.
    demand: Share,
}

/// The present time, and since when the coordinator has known all leases, if it does.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) now: Instant,
    pub(super) recovered: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    leases: BTreeMap<Holder, Lease>,
    /// The tokens of the share that nobody holds, in microseconds of the region's rate. They move with the share, so
    /// that a handover loses nothing and a node's first batch need not wait for a bucket to fill.
    tokens_us: f64,
    accrued: Option<Instant>,
}

/// The capacity of a share's bucket, in microseconds of the region's rate.
fn capacity_us(share: u32) -> f64 {
    f64::from(share) * BURST_SECONDS
}

impl Leases {
    fn free(&self) -> u32 {
        Share::WHOLE.0.saturating_sub(self.leases.values().map(|lease| lease.reserved).sum())
    }

    /// Must precede every change of a reservation.
    fn accrue(&mut self, times: Times) {
        let Some(recovered) = times.recovered else { return };
        let elapsed = times.now.saturating_duration_since(self.accrued.unwrap_or(recovered));
        let free = self.free();
        self.tokens_us = (self.tokens_us + f64::from(free) * elapsed.as_secs_f64()).min(capacity_us(free));
        self.accrued = Some(times.now);
    }

    /// Ends the leases of the holders that fail `keep`. Returns false if the state then equals that of an unused limit.
    pub(super) fn retain(&mut self, times: Times, keep: impl Fn(&Holder) -> bool) -> bool {
        self.accrue(times);
        self.leases.retain(|holder, _| keep(holder));
        !self.leases.is_empty() || self.tokens_us < capacity_us(Share::WHOLE.0)
    }

    /// The sum of the demands, as a part of the whole limit. `None` without holders.
    pub(super) fn demand(&self) -> Option<Share> {
        let sum: u32 = self.leases.values().map(|lease| lease.demand.0).sum();
        (!self.leases.is_empty()).then_some(Share(sum.min(Share::WHOLE.0)))
    }

    /// Each holder's fair share, and the part of it that it demands.
    fn targets(&self, region: Share) -> BTreeMap<Holder, (u32, u32)> {
        let whole = u64::from(Share::WHOLE.0);
        let of_region = |lease: &Lease| u64::from(lease.demand.0) * whole / u64::from(region.0.max(1));
        let demands: Vec<Share> =
            self.leases.values().map(|lease| Share(of_region(lease).min(whole) as u32)).collect();
        let shares = allocate(Share::WHOLE, &demands).into_iter().zip(demands);
        self.leases
            .keys()
            .copied()
            .zip(shares.map(|(share, demand)| (share.0, share.min(demand).0)))
            .collect()
    }

    /// Renews a lease. Also returns how soon the holder should report again, if a share is changing hands.
    pub(super) fn renew(
        &mut self,
        holder: Holder,
        claim: &RateClaim,
        region: Share,
        times: Times,
    ) -> (RateGrant, Option<Duration>) {
        self.accrue(times);
        let (claimed, demand) =
            (claim.held.min(Share::WHOLE), claim.demand.unwrap_or_default().min(Share::WHOLE));
        if times.recovered.is_none() {
            self.leases.insert(holder, Lease { reserved: claimed.0, demand });
            return (RateGrant { share: claimed, region, credit_us: 0, unverified: true }, None);
        }
        // A delayed report may claim a lease that has ended.
        let before = self.leases.get(&holder).map_or(0, |lease| lease.reserved);
        let held = claimed.0.min(before);
        self.leases.insert(holder, Lease { reserved: held, demand });
        self.tokens_us += f64::from(claim.returned_us).min(capacity_us(before - held));

        let targets = self.targets(region);
        let (target, needed) = targets.get(&holder).copied().unwrap_or_default();
        let share = target.min(held + self.free());
        let credit_us = self.tokens_us.min(capacity_us(share.saturating_sub(held)));
        self.tokens_us -= credit_us;
        self.leases.insert(holder, Lease { reserved: share.max(held), demand });

        let mut all = self.leases.values().zip(targets.values());
        let is_awaited = all.any(|(lease, (_, needed))| lease.reserved + URGENT_SHORTFALL < *needed);
        let next_report = if share < held && is_awaited {
            Some(Duration::ZERO)
        } else {
            (share + URGENT_SHORTFALL < needed).then_some(HANDOVER_POLL)
        };
        (
            RateGrant { share: Share(share), region, credit_us: credit_us as u32, unverified: false },
            next_report,
        )
    }
}
