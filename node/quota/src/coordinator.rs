//! The coordinator: the state machine in the control leader's memory that divides the limits among the nodes.
//!
//! There is one per term. It starts without knowing what its predecessors granted, and until it has recovered that from
//! the nodes' reports, or their leases have ended, it grants nothing new.

mod leases;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_model::access::Resource;
use meridian_model::limits::NODES_MAX;
use meridian_model::quota::{QuotaKey, QuotaKind, Share};
use meridian_model::{GroupId, NodeId};
use tokio::time::Instant;

use self::leases::{Leases, Times};
use crate::protocol::{
    Claim, Grant, Grants, Holder, LEASE, PartitionSize, Report, SlotClaim, SlotId, SpaceClaim,
};

/// How long a report is honoured. It exceeds a lease, for clocks that run at different speeds.
const SESSION: Duration = LEASE.saturating_add(Duration::from_millis(100));
/// A restarted node has two sessions until the old one ends.
const SESSIONS_MAX: usize = 4 * NODES_MAX;
/// The interval between the reports of a node that waits for other nodes' reports.
const HANDOVER_POLL: Duration = Duration::from_millis(50);
/// How long after the first of all reports the nodes have to report their partitions.
const SIZES_DUE: Duration = Duration::from_millis(300);

/// What the coordinator reads from the control state.
pub(crate) trait Catalog {
    fn node_ids(&self) -> Vec<NodeId>;
    fn limit(&self, key: &QuotaKey) -> Option<u64>;
    fn region_part(&self, key: &QuotaKey) -> Share;
    fn topic_of(&self, group: GroupId) -> Option<Resource>;
}

/// A holder's latest report, including what was granted in response.
struct Session {
    sequence: u64,
    ends: Instant,
    /// Whether it had heard from this coordinator, so that no earlier one can grant it anything afterwards.
    is_final: bool,
    claims: BTreeMap<QuotaKey, Claim>,
}

pub(crate) struct Coordinator {
    term: u64,
    started: Instant,
    /// Since when all leases are known.
    recovered: Option<Instant>,
    /// Since when there has always been a session.
    active_since: Option<Instant>,
    sessions: BTreeMap<Holder, Session>,
    rates: BTreeMap<QuotaKey, Leases>,
    /// By topic. A partition has one entry, whichever nodes report it.
    sizes: BTreeMap<Resource, BTreeMap<GroupId, PartitionSize>>,
}

impl Coordinator {
    /// `now` must not be earlier than the election for `term`.
    pub(crate) fn new(term: u64, now: Instant) -> Self {
        let (sessions, rates, sizes) = Default::default();
        Self { term, started: now, recovered: None, active_since: None, sessions, rates, sizes }
    }

    pub(crate) fn term(&self) -> u64 {
        self.term
    }

    /// Ends the sessions and leases that have run out.
    pub(crate) fn advance(&mut self, now: Instant) {
        if self.recovered.is_none() && now >= self.started + SESSION {
            self.recovered = Some(self.started + SESSION);
        }
        self.sessions.retain(|_, session| now < session.ends);
        if self.sessions.is_empty() {
            self.active_since = None;
        }
        let times = Times { now, recovered: self.recovered };
        self.rates.retain(|_, leases| leases.retain(times, |holder| self.sessions.contains_key(holder)));
    }

    /// Forgets the sizes of partitions that no longer exist.
    pub(crate) fn retain_partitions(&mut self, exists: impl Fn(GroupId) -> bool) {
        self.sizes.retain(|_, partitions| {
            partitions.retain(|group, _| exists(*group));
            !partitions.is_empty()
        });
    }

    /// Answers a report, or ignores it if it was overtaken. The caller has confirmed its leadership since it arrived.
    pub(crate) fn report(&mut self, report: Report, catalog: &impl Catalog, now: Instant) -> Option<Grants> {
        self.advance(now);
        let mut next_report = report.interval();
        let Report { holder, sequence, term, mut claims, partitions } = report;
        let known = self.sessions.get(&holder);
        if known.map_or(self.sessions.len() >= SESSIONS_MAX, |session| session.sequence >= sequence) {
            return None;
        }
        self.active_since.get_or_insert(now);
        self.sessions.remove(&holder);
        self.record(partitions, catalog);
        let times = Times { now, recovered: self.recovered };
        self.rates.retain(|key, leases| {
            let is_claimed = matches!(claims.get(key), Some(Claim::Rate(rate)) if rate.demand.is_some());
            is_claimed || leases.retain(times, |other| *other != holder)
        });
        let (nodes, mut grants) = (catalog.node_ids(), Vec::new());
        for (key, claim) in &mut claims {
            let grant = match claim {
                Claim::Rate(rate) if rate.demand.is_some() => {
                    let leases = self.rates.entry(key.clone()).or_default();
                    let (grant, early) = leases.renew(holder, rate, catalog.region_part(key), times);
                    next_report = next_report.min(early.unwrap_or(next_report));
                    Some(Grant::Rate(grant))
                }
                Claim::Space(space) if self.knows_sizes(now) => {
                    catalog.limit(key).map(|limit| self.allow(key, space, limit, nodes.len()))
                }
                Claim::Slots(slots) if self.recovered.is_some() && !slots.wanted.is_empty() => {
                    catalog.limit(key).map(|limit| self.assign(key, slots, limit))
                }
                _ => None,
            };
            grants.extend(grant.map(|grant| (key.clone(), grant)));
        }
        let is_final = term == Some(self.term);
        if !is_final || (self.recovered.is_none() && !claims.is_empty()) {
            next_report = next_report.min(HANDOVER_POLL);
        }
        self.sessions.insert(holder, Session { sequence, ends: now + SESSION, is_final, claims });
        if self.recovered.is_none() && nodes.iter().all(|node| self.has_recovered(*node)) {
            self.recovered = Some(now);
        }
        Some(Grants { term: self.term, grants, next_report })
    }

    fn has_recovered(&self, node: NodeId) -> bool {
        self.sessions.iter().any(|(holder, session)| holder.node == node && session.is_final)
    }

    fn knows_sizes(&self, now: Instant) -> bool {
        self.recovered.is_some() && self.active_since.is_some_and(|since| now >= since + SIZES_DUE)
    }

    fn record(&mut self, partitions: Vec<(GroupId, PartitionSize)>, catalog: &impl Catalog) {
        for (group, size) in partitions {
            let Some(topic) = catalog.topic_of(group) else { continue };
            let known = self.sizes.entry(topic).or_default().entry(group).or_default();
            *known = PartitionSize { storage: size.storage, backlog: size.backlog.or(known.backlog) };
        }
    }

    /// What the sessions claim of one key.
    fn claims<'a>(&'a self, key: &'a QuotaKey) -> impl Iterator<Item = &'a Claim> {
        self.sessions.values().filter_map(move |session| session.claims.get(key))
    }

    /// The storage or backlog of a resource, in bytes.
    fn bytes(&self, key: &QuotaKey) -> u64 {
        let topics =
            self.sizes.range(key.resource.clone()..).take_while(|(topic, _)| key.resource.contains(topic));
        let sizes = topics.flat_map(|(_, partitions)| partitions.values()).map(|size| match key.kind {
            QuotaKind::Backlog => size.backlog.unwrap_or(0),
            _ => size.storage,
        });
        sizes.fold(0, u64::saturating_add)
    }

    /// Gives a node its part of the room under a limit. Each node gets the same part, so that none waits for another.
    fn allow(&self, key: &QuotaKey, claim: &mut SpaceClaim, limit: u64, nodes: usize) -> Grant {
        let usage = self.bytes(key);
        let (mut room, mut promised) = (limit.saturating_sub(usage).saturating_sub(claim.pending), 0_u64);
        for other in self.claims(key) {
            if let Claim::Space(other) = other {
                room = room.saturating_sub(other.pending);
                promised = promised.saturating_add(other.allowance);
            }
        }
        let allowance = room.div_ceil(nodes.max(1) as u64).min(room.saturating_sub(promised));
        claim.allowance = claim.allowance.max(allowance);
        Grant::Space { usage, allowance }
    }

    fn taken_slots(&self, key: &QuotaKey) -> BTreeSet<SlotId> {
        let sets = self.claims(key).filter_map(|claim| match claim {
            Claim::Slots(slots) => Some(&slots.held),
            _ => None,
        });
        sets.flatten().copied().collect()
    }

    /// Decides on the slots that a node wants.
    fn assign(&self, key: &QuotaKey, claim: &mut SlotClaim, limit: u64) -> Grant {
        let mut taken = self.taken_slots(key);
        taken.extend(claim.held.iter().copied());
        let (mut granted, mut refused) = (Vec::new(), Vec::new());
        for id in std::mem::take(&mut claim.wanted) {
            if taken.contains(&id) || (taken.len() as u64) < limit {
                taken.insert(id);
                claim.held.insert(id);
                granted.push(id);
            } else {
                refused.push(id);
            }
        }
        Grant::Slots { granted, refused }
    }

    /// The region's usage of a quota that nodes report on. `None` for other kinds, and while it is not known.
    pub(crate) fn usage(&self, key: &QuotaKey, now: Instant) -> Option<u64> {
        self.recovered?;
        match key.kind {
            QuotaKind::Storage | QuotaKind::Backlog => self.knows_sizes(now).then(|| self.bytes(key)),
            QuotaKind::Producers | QuotaKind::Connections => Some(self.taken_slots(key).len() as u64),
            kind if kind.is_rate() => {
                let rates = self.claims(key).map(|claim| match claim {
                    Claim::Rate(rate) => rate.usage,
                    _ => 0.0,
                });
                Some(rates.sum::<f64>().round() as u64)
            }
            _ => None,
        }
    }

    /// The region's demand for each rate limit that has traffic, as a part of the whole limit.
    pub(crate) fn demands(&self) -> BTreeMap<QuotaKey, Share> {
        self.rates.iter().filter_map(|(key, leases)| Some((key.clone(), leases.demand()?))).collect()
    }
}
