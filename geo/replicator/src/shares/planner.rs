//! Decides what a region's control leader stores and reports about global limits. It does no I/O and reads no clock.
//!
//! Safety rests on stored state alone. A planner that starts empty, after a leader change, only has to wait.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_control::{ControlChange, ControlMachine, HomeTerm, RegionShare};
use meridian_model::Region;
use meridian_model::limits::GLOBAL_LIMITS_BATCH_MAX;
use meridian_model::quota::{QuotaKey, Share};
use tokio::time::Instant;

use super::lender::{Lender, OwnUse};
use super::{Lease, Report};

/// How long the nodes may go on using a share after the region has stored a lower one: their leases, and a margin.
const SETTLE_TIME: Duration = Duration::from_millis(3_500);
/// A region's demand is the highest of this many rounds, so that a short lull does not cost it its share.
const DEMAND_ROUNDS: usize = 5;
/// The shortest time between two control entries.
pub(super) const ENTRY_INTERVAL: Duration = Duration::from_secs(2);

/// The outcome of one round.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// To be proposed to the control group.
    pub(super) change: Option<ControlChange>,
    /// To be sent, by home.
    pub(super) reports: BTreeMap<Region, Vec<Report>>,
}

/// The control leader's memory of all global limits.
#[derive(Default)]
pub(super) struct Planner {
    /// The control group's Raft term, and the time of the first round in it.
    started: Option<(u64, Instant)>,
    proposed_at: Option<Instant>,
    limits: BTreeMap<QuotaKey, Limit>,
}

/// The memory of one limit.
struct Limit {
    usage: Usage,
    /// This region's demand in the last rounds, newest first.
    demands: [Share; DEMAND_ROUNDS],
    /// The term of `lease` and `lender`.
    term: HomeTerm,
    /// Outside the home: the last response.
    lease: Option<Lease>,
    /// At the home.
    lender: Lender,
}

/// Follows the share that this region's nodes may be using, which lags behind a decrease.
struct Usage {
    held: Share,
    /// When `held` last fell.
    since: Instant,
    in_use: Share,
}

impl Usage {
    fn observe(&mut self, held: Share, now: Instant) {
        if held < std::mem::replace(&mut self.held, held) {
            self.since = now;
        }
        if held > self.in_use || now >= self.since + SETTLE_TIME {
            self.in_use = held;
        }
    }
}

impl Limit {
    fn new(state: &RegionShare, now: Instant) -> Self {
        let usage = Usage { held: state.held, since: now, in_use: state.held };
        let demands = [Share(0); DEMAND_ROUNDS];
        Self { usage, demands, term: state.term.clone(), lease: None, lender: Lender::default() }
    }

    /// Notes this round's demand, and returns the highest recent one.
    fn peak_demand(&mut self, demand: Share) -> Share {
        self.demands.rotate_right(1);
        self.demands[0] = demand;
        self.demands.into_iter().fold(demand, Share::max)
    }

    fn observe(&mut self, state: &RegionShare, now: Instant) {
        self.usage.observe(state.held, now);
        if self.term != state.term {
            (self.term, self.lease, self.lender) = (state.term.clone(), None, Lender::default());
        }
    }
}

impl Planner {
    /// Runs one round. `demands` are this region's.
    pub(super) fn plan(
        &mut self,
        machine: &ControlMachine,
        demands: &BTreeMap<QuotaKey, Share>,
        now: Instant,
    ) -> Plan {
        let states: Vec<RegionShare> = machine.divided_limits().collect();
        let started_at = self.observe(machine.last_applied().term, &states, now);
        let mut plan = Plan::default();
        // The previous leader may have stored a decrease that has not taken effect yet.
        let Some(here) = machine.region().filter(|_| now >= started_at + SETTLE_TIME) else { return plan };
        let mut shares = Vec::new();
        for state in states {
            let Some(limit) = self.limits.get_mut(&state.key) else { continue };
            let demand = limit.peak_demand(demands.get(&state.key).copied().unwrap_or_default());
            let in_use = limit.usage.in_use;
            let next = if state.term.home == *here {
                let mut borrowers = machine.tenant_regions(state.key.resource.tenant().unwrap_or_default());
                borrowers.retain(|region| {
                    let is_gone = machine.lost_since(region).is_some() && limit.lender.is_silent(region, now);
                    *region != here && !is_gone
                });
                limit.lender.plan(&state, &borrowers, OwnUse { in_use, demand }, now)
            } else {
                let (key, epoch, serial) = (state.key.clone(), state.term.epoch, state.serial);
                let report = Report { key, epoch, serial, in_use, demand };
                plan.reports.entry(state.term.home.clone()).or_default().push(report);
                accept(&state, limit.lease.as_ref())
            };
            if next != state {
                shares.push(next);
            }
        }
        if !shares.is_empty() && self.proposed_at.is_none_or(|at| now >= at + ENTRY_INTERVAL) {
            // The limits that were stored longest ago go first, so that none starves.
            shares.sort_by_key(|state| state.revision);
            shares.truncate(GLOBAL_LIMITS_BATCH_MAX);
            self.proposed_at = Some(now);
            plan.change = Some(ControlChange::StoreShares { shares });
        }
        plan
    }

    /// Brings the memory in line with the stored state. Returns the time of the first round in this Raft term.
    fn observe(&mut self, raft_term: u64, states: &[RegionShare], now: Instant) -> Instant {
        let started_at = match self.started {
            Some((term, at)) if term == raft_term => at,
            _ => {
                *self = Self { started: Some((raft_term, now)), ..Self::default() };
                now
            }
        };
        let mut known = std::mem::take(&mut self.limits);
        for state in states {
            let mut limit = known.remove(&state.key).unwrap_or_else(|| Limit::new(state, now));
            limit.observe(state, now);
            self.limits.insert(state.key.clone(), limit);
        }
        started_at
    }

    /// Notes the reports that `region` addressed to this one, and returns its leases. A report is ignored unless this
    /// is the home in the same term, and `region` is one of the tenant's.
    pub(super) fn respond(
        &mut self,
        machine: &ControlMachine,
        region: &Region,
        reports: Vec<Report>,
        now: Instant,
    ) -> Vec<Lease> {
        let lease = |report: Report| {
            let state = machine.divided_limit(&report.key)?;
            let is_home = machine.region() == Some(&state.term.home) && state.term.epoch == report.epoch;
            if !is_home || !machine.tenant_regions(state.key.resource.tenant()?).contains(region) {
                return None;
            }
            let limit = self.limits.get_mut(&state.key).filter(|limit| limit.term == state.term)?;
            limit.lender.respond(&state, region, report, now)
        };
        reports.into_iter().filter_map(lease).collect()
    }

    /// Notes the leases that `home` returned. The next round stores them.
    pub(super) fn receive(&mut self, home: &Region, leases: impl IntoIterator<Item = Lease>) {
        for lease in leases {
            if let Some(limit) = self.limits.get_mut(&lease.key)
                && limit.term.home == *home
                && limit.term.epoch == lease.epoch
            {
                limit.lease = Some(lease);
            }
        }
    }
}

/// The state of a region that has accepted `lease`. Only a new serial raises its share, so a late or repeated response
/// cannot give back what the region has reported as released.
fn accept(state: &RegionShare, lease: Option<&Lease>) -> RegionShare {
    let (held, serial) = match lease {
        Some(lease) if lease.serial > state.serial => (lease.share, lease.serial),
        Some(lease) if lease.serial == state.serial => (lease.share.min(state.held), state.serial),
        _ => (state.held, state.serial),
    };
    RegionShare { held, serial, capacity: held, ..state.clone() }
}
