//! Decides how a home divides one global limit. It does no I/O and reads no clock.
//!
//! Each region has a target. A decrease is sent at once and leaves the stored loan as it is, until the region reports
//! the lower use. An increase is paid from what is free, and is sent only once it is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_control::{Loan, RegionShare};
use meridian_model::Region;
use meridian_model::quota::Share;
use tokio::time::Instant;

use super::{Lease, Report};

/// A region that has not reported for this long keeps its loan, and the others divide the rest.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// The part of a limit that is divided evenly whatever the demand, so that a region that is cut off while it is idle
/// can still work.
pub(super) const RESERVE: Share = Share(50_000);
/// Targets are multiples of this many millionths, except the home's.
pub(super) const QUANTUM: u32 = 1_000;
/// Targets change only when a region needs more than its own plus this fraction (1/20) of it.
const TOLERANCE_DIVISOR: u32 = 20;

/// The home's own use of the limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnUse {
    pub(super) in_use: Share,
    pub(super) demand: Share,
}

type Shares = BTreeMap<Region, Share>;

/// The home's memory of one limit in one term.
#[derive(Default)]
pub(super) struct Lender {
    /// The last report of each region that is not silent, and when it arrived.
    reports: BTreeMap<Region, (Report, Instant)>,
    /// Of the home and the regions that are not silent.
    targets: Shares,
}

impl Lender {
    /// Notes a report, and returns the region's lease if a loan is stored for it.
    pub(super) fn respond(
        &mut self,
        state: &RegionShare,
        region: &Region,
        report: Report,
        now: Instant,
    ) -> Option<Lease> {
        self.reports.insert(region.clone(), (report, now));
        let loan = state.loans.get(region)?;
        let share = self.targets.get(region).map_or(loan.share, |target| loan.share.min(*target));
        Some(Lease { key: state.key.clone(), epoch: state.term.epoch, serial: loan.serial, share })
    }

    pub(super) fn is_silent(&self, region: &Region, now: Instant) -> bool {
        self.reports.get(region).is_none_or(|(_, at)| now >= *at + SILENCE_MAX)
    }

    /// Returns the state that should be stored. `borrowers` are the tenant's other regions, except those that are lost
    /// and silent.
    pub(super) fn plan(
        &mut self,
        state: &RegionShare,
        borrowers: &BTreeSet<&Region>,
        own: OwnUse,
        now: Instant,
    ) -> RegionShare {
        self.reports.retain(|region, (_, at)| borrowers.contains(region) && now < *at + SILENCE_MAX);
        let mut next = state.clone();
        self.account(&mut next, borrowers);
        self.update_targets(&next, own.demand);
        self.lend(&mut next, own.in_use);
        next
    }

    /// Updates the loans and the capacity from the reports.
    fn account(&self, state: &mut RegionShare, borrowers: &BTreeSet<&Region>) {
        let gone = state.loans.iter().filter(|(region, _)| !borrowers.contains(*region));
        let reclaimed: u32 = gone.map(|(_, loan)| loan.share.0).sum();
        state.loans.retain(|region, _| borrowers.contains(region));
        if state.capacity < Share::WHOLE {
            // If such a region returns, its first report adds to the capacity again.
            state.capacity.0 -= reclaimed;
        }
        for (region, (report, _)) in &self.reports {
            match state.loans.get_mut(region) {
                Some(loan) if report.serial == loan.serial => loan.share = loan.share.min(report.in_use),
                // The home was restored from a backup, or the limit was removed and set again.
                Some(loan) if report.serial > loan.serial => loan.serial = report.serial.saturating_add(1),
                Some(_) => {}
                None => {
                    // The region accepts no lease of an earlier home any more, so this one can divide what it holds.
                    let share = report.in_use.min(Share(Share::WHOLE.0 - state.capacity.0));
                    state.capacity.0 += share.0;
                    state.loans.insert(region.clone(), Loan { share, serial: report.serial });
                }
            }
        }
        if state.loans.len() == borrowers.len() {
            state.capacity = Share::WHOLE;
        }
    }

    /// Keeps the present targets, or else the present shares, while they serve the demand well enough.
    fn update_targets(&mut self, state: &RegionShare, own_demand: Share) {
        let home = &state.term.home;
        let mut demands = Shares::from([(home.clone(), own_demand)]);
        let mut present = Shares::from([(home.clone(), state.held)]);
        let mut available = state.capacity.0;
        for (region, loan) in &state.loans {
            match self.reports.get(region) {
                Some((report, _)) => {
                    demands.insert(region.clone(), report.demand);
                    present.insert(region.clone(), loan.share);
                }
                None => available -= loan.share.0,
            }
        }
        let minimum = Share(RESERVE.0.min(available) / demands.len() as u32);
        let ideal = divide(available, minimum, &demands, home);
        let is_adequate = |shares: &Shares| {
            let is_enough = |(region, share): (&Region, &Share)| {
                let needed = ideal[region].min(demands[region].max(minimum));
                needed.0 <= share.0 + share.0 / TOLERANCE_DIVISOR + QUANTUM
            };
            shares.keys().eq(ideal.keys()) && sum(shares) == available && shares.iter().all(is_enough)
        };
        if !is_adequate(&self.targets) {
            self.targets = if is_adequate(&present) { present } else { ideal };
        }
    }

    /// Lowers the home's own share to its target, and raises shares towards theirs with the part that is not in use.
    fn lend(&self, state: &mut RegionShare, own_in_use: Share) {
        let lent: u32 = state.loans.values().map(|loan| loan.share.0).sum();
        let mut free = state.capacity.0.saturating_sub(lent + own_in_use.max(state.held).0);
        let mut raise = |share: &mut Share, target: Share| {
            let increase = target.0.saturating_sub(share.0).min(free);
            free -= increase;
            share.0 += increase;
            increase > 0
        };
        for (region, target) in &self.targets {
            match state.loans.get_mut(region) {
                Some(loan) => {
                    let raised = raise(&mut loan.share, *target);
                    loan.serial = loan.serial.saturating_add(u64::from(raised));
                }
                None => {
                    raise(&mut state.held, *target);
                    state.held = state.held.min(*target);
                }
            }
        }
    }
}

/// Gives each region `minimum` and divides the rest by demand. The home gets what rounding leaves over.
fn divide(available: u32, minimum: Share, demands: &Shares, home: &Region) -> Shares {
    let beyond: Vec<Share> =
        demands.values().map(|demand| Share(demand.0.saturating_sub(minimum.0))).collect();
    let extras = meridian_quota::allocate(Share(available - minimum.0 * demands.len() as u32), &beyond);
    let rounded = extras.into_iter().map(|extra| Share((minimum.0 + extra.0) / QUANTUM * QUANTUM));
    let mut shares: Shares = demands.keys().cloned().zip(rounded).collect();
    let left = available - sum(&shares);
    shares.entry(home.clone()).or_default().0 += left;
    shares
}

fn sum(shares: &Shares) -> u32 {
    shares.values().map(|share| share.0).sum()
}
