//! The shares of global limits: what this region holds and, at a tenant's home, what it has lent to the others.
//!
//! The control leaders decide the shares (`geo/replicator/src/shares`). This state machine stores them, and refuses a
//! decision that is outdated or lends too much.

use std::collections::{BTreeMap, BTreeSet};

use meridian_machine::{CorruptState, Effect, Row, Table};
use meridian_model::quota::{QuotaKey, QuotaScope, Share};
use meridian_model::{Region, RegionSet, limits};
use serde::{Deserialize, Serialize};

use crate::row::{Stored, join_key};
use crate::{ControlChange, ControlDone, ControlMachine, ControlRefusal};

/// What a region may use without a lease. A region may not know all regions of a tenant, so this is sized for the most:
/// together they stay below 1 % of a limit, which with the nodes' own 4 % is the promised 5 %.
const FIXED_SHARE: Share = Share(9_600 / limits::REGIONS_MAX as u32);

/// One period in which a region is a tenant's home. Leases and reports count only within their term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeTerm {
    /// The home's epoch.
    pub epoch: u64,
    /// The home region.
    pub home: Region,
}

/// The home's record of what another region may be using.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loan {
    /// The most that the region may be using.
    pub share: Share,
    /// Rises whenever the region is allowed more than it has reported.
    pub serial: u64,
}

/// This region's state of one global limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionShare {
    /// The limit.
    pub key: QuotaKey,
    /// The term to which `serial`, `capacity` and `loans` belong.
    pub term: HomeTerm,
    /// The control index of the last change, or 0. In a command, the revision that is to be replaced.
    pub revision: u64,
    /// What this region may use.
    pub held: Share,
    /// Outside the home: the serial of the last lease that was accepted.
    pub serial: u64,
    /// At the home: the part of the limit that it has accounted for, and may divide. Elsewhere the same as `held`.
    pub capacity: Share,
    /// At the home: the other regions that have reported in this term.
    pub loans: BTreeMap<Region, Loan>,
}

impl RegionShare {
    /// A region's state at the start of a term, in which a home may divide only what it holds.
    fn starting(key: &QuotaKey, term: HomeTerm, revision: u64, held: Share) -> Self {
        Self { key: key.clone(), term, revision, held, serial: 0, capacity: held, loans: BTreeMap::new() }
    }

    /// Whether the shares fit into the capacity, and that into the whole.
    fn is_within_limit(&self) -> bool {
        let lent: u64 = self.loans.values().map(|loan| u64::from(loan.share.0)).sum();
        self.capacity <= Share::WHOLE && u64::from(self.held.0) + lent <= u64::from(self.capacity.0)
    }
}

impl Stored for RegionShare {
    const TABLE: Table = Table::RegionShare;

    fn key(&self) -> Vec<u8> {
        let names = self.key.resource.names().iter().map(String::as_str);
        join_key(&names.chain([self.key.kind.name()]).collect::<Vec<_>>())
    }
}

impl ControlMachine {
    /// The part of a limit that this region may use: the whole, unless the limit is global and its tenant replicates.
    pub fn region_share(&self, key: &QuotaKey) -> Share {
        self.divided_limit(key).map_or(Share::WHOLE, |state| state.held)
    }

    /// [`Self::region_share`], or a small fixed share if that is more, so that a region without a lease is slow but
    /// never stops. Nodes enforce this one.
    pub fn enforced_share(&self, key: &QuotaKey) -> Share {
        self.region_share(key).max(FIXED_SHARE)
    }

    /// What divides a node's fixed part of its region's share. A node that is cut off may believe in an earlier and
    /// larger share, in every region at once.
    pub fn fixed_share_divisor(&self, key: &QuotaKey) -> u32 {
        if self.dividing_term(key).is_some() { limits::REGIONS_MAX as u32 } else { 1 }
    }

    /// The state of a limit in the present term. `None` unless it is global and its tenant replicates.
    pub fn divided_limit(&self, key: &QuotaKey) -> Option<RegionShare> {
        let term = self.dividing_term(key)?;
        Some(match self.region_shares.get(key) {
            Some(stored) if stored.term == term => stored.clone(),
            Some(stored) => RegionShare::starting(key, term, stored.revision, stored.held),
            None => {
                // The limit is older than the tenant's first home, which has had it to itself so far.
                let is_first_home = term.epoch == 1 && self.region() == Some(&term.home);
                RegionShare::starting(key, term, 0, if is_first_home { Share::WHOLE } else { Share(0) })
            }
        })
    }

    /// The state of every limit that is divided among regions.
    pub fn divided_limits(&self) -> impl Iterator<Item = RegionShare> {
        let global = self.quotas().filter(|(_, quota)| quota.scope == QuotaScope::Global);
        global.filter_map(|(key, _)| self.divided_limit(key))
    }

    /// The regions of the namespaces that a tenant's home replicates, as far as they are known here.
    pub fn tenant_regions(&self, tenant: &str) -> BTreeSet<&Region> {
        let Some(row) = self.home(tenant) else { return BTreeSet::new() };
        let mut regions = BTreeSet::new();
        for ((owner, _), settings) in self.namespace_regions.range((tenant.to_owned(), String::new())..) {
            if owner != tenant {
                break;
            }
            if let RegionSet::Only(named) = &settings.regions
                && settings.regions.contains(&row.at.home)
            {
                regions.extend(named.iter());
            }
        }
        regions
    }

    /// The region to which `from` sends its requests for `home`: the one from which it gets that home's metadata.
    pub fn next_hop<'a>(&'a self, from: &'a Region, home: &'a Region) -> Option<&'a Region> {
        self.metadata_source(home, from)
    }

    fn is_global_limit(&self, key: &QuotaKey) -> bool {
        key.resource.tenant().is_some()
            && self.quota(key).is_some_and(|quota| quota.scope == QuotaScope::Global)
    }

    fn home_term(&self, key: &QuotaKey) -> Option<HomeTerm> {
        let at = &self.home(key.resource.tenant()?)?.at;
        Some(HomeTerm { epoch: at.epoch, home: at.home.clone() })
    }

    fn dividing_term(&self, key: &QuotaKey) -> Option<HomeTerm> {
        let (term, tenant) = (self.home_term(key)?, key.resource.tenant()?);
        (self.is_global_limit(key) && self.tenant_regions(tenant).len() > 1).then_some(term)
    }

    /// Stores the states that are based on the present ones, and ignores the rest.
    pub(crate) fn store_shares(
        &mut self,
        shares: &[RegionShare],
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if let Some(excessive) = shares.iter().find(|state| !state.is_within_limit()) {
            let why = format!("the shares of {} exceed the limit", excessive.key);
            return Err(ControlRefusal::invalid("shares", why));
        }
        for state in shares {
            let is_current = self
                .divided_limit(&state.key)
                .is_some_and(|present| present.term == state.term && present.revision == state.revision);
            if is_current {
                self.put_share(state.clone(), effects);
            }
        }
        Ok(ControlDone::Changed)
    }

    fn put_share(&mut self, state: RegionShare, effects: &mut Vec<Effect>) {
        let state = RegionShare { revision: self.core.applied_index, ..state };
        effects.push(state.put());
        self.region_shares.insert(state.key.clone(), state);
    }

    /// Applies a change, and then gives the home the whole of each new global limit and removes the shares of limits
    /// that are gone.
    pub(crate) fn change_with_shares(
        &mut self,
        change: &ControlChange,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let candidates: Vec<QuotaKey> = match change {
            ControlChange::SetQuotas { resource, changes, .. } => {
                let keys =
                    changes.iter().map(|(kind, _)| QuotaKey { resource: resource.clone(), kind: *kind });
                keys.filter(|key| !self.is_global_limit(key)).collect()
            }
            ControlChange::DeleteTenant { .. } | ControlChange::FollowWithAccess { .. } => Vec::new(),
            _ => return self.change_at_home(change, effects),
        };
        let done = self.change_at_home(change, effects)?;
        for key in candidates {
            if let Some(term) = self.home_term(&key)
                && self.region() == Some(&term.home)
                && self.is_global_limit(&key)
            {
                self.put_share(RegionShare::starting(&key, term, 0, Share::WHOLE), effects);
            }
        }
        let gone: Vec<QuotaKey> =
            self.region_shares.keys().filter(|key| !self.is_global_limit(key)).cloned().collect();
        effects.extend(gone.iter().filter_map(|key| self.region_shares.remove(key)).map(|row| row.delete()));
        Ok(done)
    }

    pub(crate) fn load_share(&mut self, row: &Row) -> Result<(), CorruptState> {
        let state = RegionShare::decode(row)?;
        if !state.is_within_limit() {
            return Err(CorruptState::row(Table::RegionShare, "the shares exceed the limit"));
        }
        self.region_shares.insert(state.key.clone(), state);
        Ok(())
    }
}
