//! The home of a tenant's metadata: the one region that changes what is shared, and how it passes to another.
//!
//! Only namespaces that replicate are shared. What a tenant has beside them is each region's own, as are subscriptions,
//! producers, nodes and links.

mod following;
mod history;
mod inference;
mod ledger;
mod offering;
mod revision;
mod settings;
mod subject;
mod telling;

use std::collections::BTreeSet;

use meridian_model::home::{Birth, HomeVersion};
use meridian_model::{Region, TopicName, limits};
use serde::{Deserialize, Serialize};

pub use self::inference::Received;
pub(super) use self::ledger::Ledger;
pub(super) use self::revision::Revision;
pub(super) use self::subject::Subject;
use super::row::{Stored, join_key};
use super::{ControlChange, ControlDone, ControlMachine, ControlRefusal};
use crate::{Effect, Table};

/// What is known here of a tenant's home. A tenant that never shared anything has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantHome {
    /// The tenant.
    pub tenant: String,
    /// Whose word holds, and how much of it is here.
    pub at: HomeVersion,
    /// The last version of the home before that it knew when it took over.
    pub base: Option<HomeVersion>,
    /// To whom it hands over. Until that one has everything, nobody makes changes.
    pub heir: Option<Region>,
    /// Every region with which it ever shared something: they are told also that they share nothing any more.
    pub reach: BTreeSet<Region>,
    /// What does not fit here, in words. While there is anything, the rest is tried again, and told to nobody.
    pub misfits: Vec<String>,
    /// The control index of the last attempt.
    pub tried: u64,
}

impl Stored for TenantHome {
    const TABLE: Table = Table::TenantHome;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant])
    }
}

impl TenantHome {
    /// Whether a version is news: a newer one, or the same one where not all of it fitted.
    fn takes(&self, at: &HomeVersion) -> bool {
        *at > self.at || (*at == self.at && !self.misfits.is_empty()) || planted!(HomeBelievesOld)
    }
}

/// How a shared namespace or topic stands with its home, where that is or was elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// The home lists it.
    Listed {
        /// Which topic of that name. `None`: a namespace.
        birth: Option<Birth>,
        /// How many partitions the home says. There may be more here.
        partitions: u32,
        /// The first version of the home's reign that listed it so: homes that knew this one knew of it.
        since: HomeVersion,
    },
    /// It was here before the home knew of it, and is offered to it.
    Offered,
    /// The home does not know it, because it took over without it or was rolled back: an operator decides.
    Orphaned,
}

/// A standing as kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StandingRow {
    pub(super) subject: Subject,
    pub(super) standing: Standing,
}

impl Stored for StandingRow {
    const TABLE: Table = Table::Standing;

    fn key(&self) -> Vec<u8> {
        self.subject.key()
    }
}

/// What an operator says of a tenant's home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeAct {
    /// The present home hands over to another region, which begins once it has everything.
    HandTo(Region),
    /// This region becomes the home, whatever the present one does.
    Promote,
}

impl ControlMachine {
    /// What is known of every tenant that shares something.
    pub fn homes(&self) -> impl Iterator<Item = &TenantHome> {
        self.homes.values()
    }

    /// What is known of a tenant's home. `None`: it shares nothing.
    pub fn home(&self, tenant: &str) -> Option<&TenantHome> {
        self.homes.get(tenant)
    }

    fn is_home_of(&self, tenant: &str) -> bool {
        self.home(tenant).is_some_and(|row| Some(&row.at.home) == self.region())
    }

    /// Topics of a tenant that its home does not know, and did not delete.
    pub fn orphans<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = &'a TopicName> {
        self.topics.keys().filter(move |name| name.tenant() == tenant && self.is_orphan(name))
    }

    fn is_orphan(&self, name: &TopicName) -> bool {
        self.standing(&Subject::topic(name)) == Some(&Standing::Orphaned) || self.is_held(name)
    }

    /// The home that does not know a topic, which was created here while that region became the home. `None`: it is known,
    /// or no business of others.
    pub fn orphaned_from(&self, name: &TopicName) -> Option<&Region> {
        // Of most tenants nothing is said, and this is asked for each batch.
        let home = self.home(name.tenant())?;
        let orphaned = self.standing(&Subject::topic(name)) == Some(&Standing::Orphaned);
        orphaned.then_some(&home.at.home)
    }

    fn standing(&self, subject: &Subject) -> Option<&Standing> {
        self.standings.get(subject)
    }

    /// The home lists it. Where it did before, in the same reign and as the same, nothing changes.
    fn list(
        &mut self,
        subject: Subject,
        (birth, partitions): (Option<Birth>, u32),
        at: &HomeVersion,
        effects: &mut Vec<Effect>,
    ) {
        let since = match self.standing(&subject) {
            Some(Standing::Listed { birth: known, since, .. })
                if *known == birth && since.is_of_one_reign(at) =>
            {
                since.clone()
            }
            _ => at.clone(),
        };
        self.set_standing(subject, Standing::Listed { birth, partitions, since }, effects);
    }

    fn set_standing(&mut self, subject: Subject, standing: Standing, effects: &mut Vec<Effect>) {
        if self.standing(&subject) != Some(&standing) {
            let row = StandingRow { subject, standing };
            effects.push(row.put());
            self.standings.insert(row.subject, row.standing);
        }
    }

    /// The subject is gone, or is this region's own again.
    pub(super) fn forget_standing(&mut self, subject: Subject, effects: &mut Vec<Effect>) {
        if let Some(standing) = self.standings.remove(&subject) {
            effects.push(StandingRow { subject, standing }.delete());
        }
    }

    fn put_home(&mut self, row: TenantHome, effects: &mut Vec<Effect>) {
        effects.push(row.put());
        self.homes.insert(row.tenant.clone(), row);
        // Of tenants that were deleted as much is remembered, so that other regions hear of it.
        if self.homes.len() > 2 * self.bounds.tenants_max {
            let gone = self.homes.values().filter(|row| !self.tenants.contains_key(&row.tenant));
            if let Some(oldest) = gone.min_by_key(|row| row.at.version).cloned() {
                effects.push(oldest.delete());
                self.homes.remove(&oldest.tenant);
                self.forget_ledger(&oldest.tenant, effects);
            }
        }
    }

    /// Whether the messages of a namespace go to another region.
    pub(super) fn is_shared(&self, tenant: &str, namespace: &str) -> bool {
        let others = |said: &meridian_model::link::NamespaceRegions| {
            self.region().is_some_and(|here| names_other(&said.regions, here))
        };
        self.namespace_regions(tenant, namespace).is_some_and(others)
    }

    /// The shared namespaces of a tenant, by name.
    fn shared_of(&self, tenant: &str) -> Vec<String> {
        let of_it = self.all_namespace_regions().filter(|(of, _, _)| *of == tenant);
        of_it
            .filter(|(_, name, _)| self.is_shared(tenant, name))
            .map(|(_, name, _)| name.to_owned())
            .collect()
    }

    /// Makes a change, unless it is another region's to make.
    pub(super) fn change_at_home(
        &mut self,
        change: &ControlChange,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let Some((tenant, namespace)) = subject::changed_by(change) else {
            return self.change(change, effects);
        };
        if self.says_already(change) {
            return Ok(ControlDone::Changed);
        }
        self.check_home(change, (tenant, namespace))?;
        let shared = self.is_shared(tenant, namespace);
        let done = self.change(change, effects)?;
        let stays_shared = self.is_shared(tenant, namespace);
        if shared {
            self.record(change, effects);
        } else if stays_shared {
            self.stamp_settings(&Subject::namespace(tenant, namespace), effects);
        }
        if shared && !stays_shared {
            self.forget_standings_of(tenant, namespace, effects);
        }
        if shared || stays_shared {
            self.changed_at_home(tenant, effects);
        }
        Ok(done)
    }

    /// Repeating in each region what the home said is no mistake.
    fn says_already(&self, change: &ControlChange) -> bool {
        let ControlChange::SetNamespaceRegions { tenant, namespace, regions, allowed, .. } = change else {
            return false;
        };
        let elsewhere = self.home(tenant).is_some_and(|row| Some(&row.at.home) != self.region());
        let known = self.namespace_regions(tenant, namespace);
        elsewhere && known.is_some_and(|said| (&said.regions, &said.allowed) == (regions, allowed))
    }

    /// Refuses what only another region may change.
    fn check_home(
        &self,
        change: &ControlChange,
        (tenant, namespace): (&str, &str),
    ) -> Result<(), ControlRefusal> {
        let (Some(here), Some(row)) = (self.region(), self.home(tenant)) else { return Ok(()) };
        let (asked, gives_up) = match change {
            ControlChange::SetNamespaceRegions { regions, .. } => (Some(regions), true),
            ControlChange::DeleteNamespace { .. } => (None, true),
            _ => (None, false),
        };
        // What the home does not know can be taken back.
        let orphaned = self.standing(&Subject::namespace(tenant, namespace)) == Some(&Standing::Orphaned);
        let present = self.namespace_regions(tenant, namespace).map(|said| &said.regions);
        let present = present.filter(|_| !(orphaned && gives_up));
        let mut sets = asked.into_iter().chain(present);
        let (home, bound) = match &row.heir {
            _ if row.at.home != *here => (&row.at.home, sets.any(|set| set.contains(&row.at.home))),
            Some(heir) => {
                (heir, sets.any(|set| names_other(set, here)) && !planted!(HomeChangesAfterHandover))
            }
            None => return Ok(()),
        };
        match bound {
            true => Err(ControlRefusal::OtherHome { tenant: tenant.into(), home: home.clone() }),
            false => Ok(()),
        }
    }

    /// Something shared was changed here, which is its home, or becomes it with the first thing that is shared.
    fn changed_at_home(&mut self, tenant: &str, effects: &mut Vec<Effect>) {
        let Some(here) = self.region.clone() else { return };
        let version = self.next_version(tenant);
        let mut row = self.homes.get(tenant).cloned().unwrap_or_else(|| TenantHome {
            tenant: tenant.into(),
            at: HomeVersion { epoch: 1, home: here.clone(), version },
            base: None,
            heir: None,
            reach: BTreeSet::new(),
            misfits: Vec::new(),
            tried: 0,
        });
        if row.at.home != here {
            return;
        }
        if !planted!(HomeVersionStays) {
            row.at.version = version;
        }
        self.extend_reach(&mut row);
        let now = self.core.last_stamp;
        self.update_ledger(tenant, effects, |ledger| ledger.changed_at = Some(now));
        self.put_home(row, effects);
    }

    /// The version of a change made now: its control index, unless a lost version of this home was higher.
    fn next_version(&self, tenant: &str) -> u64 {
        let last = self.home(tenant).map_or(0, |row| row.at.version);
        self.core.applied_index.max(last.saturating_add(1))
    }

    /// Regions that share something now are remembered.
    fn extend_reach(&self, row: &mut TenantHome) {
        let mut present = BTreeSet::new();
        for namespace in self.shared_of(&row.tenant) {
            if let Some(meridian_model::RegionSet::Only(named)) =
                self.namespace_regions(&row.tenant, &namespace).map(|said| &said.regions)
            {
                present.extend(named.iter().cloned());
            }
        }
        row.reach.extend(present.iter().cloned());
        if row.reach.len() > limits::HOME_REACH_MAX {
            row.reach = present;
        }
    }

    pub(super) fn act_on_home(
        &mut self,
        tenant: &str,
        act: &HomeAct,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let here = self.here()?.clone();
        if !self.tenants.contains_key(tenant) {
            return Err(ControlRefusal::not_found(super::tenant::tenant_resource(tenant)));
        }
        match act {
            HomeAct::HandTo(heir) => self.hand_over(&here, tenant, heir, effects)?,
            HomeAct::Promote if self.shared_of(tenant).is_empty() => {
                return Err(ControlRefusal::conflict(
                    "the tenant shares no namespace here: there is nothing to decide",
                ));
            }
            HomeAct::Promote => {
                let known = self.homes.get(tenant).cloned();
                // Whoever was to take over may have begun under the next epoch.
                let steps = if known.as_ref().is_some_and(|row| row.heir.is_some()) { 2 } else { 1 };
                let epoch = known.as_ref().map_or(0, |row| row.at.epoch) + steps;
                self.begin_home(tenant, &here, epoch, effects);
            }
        }
        Ok(ControlDone::Changed)
    }

    fn hand_over(
        &mut self,
        here: &Region,
        tenant: &str,
        heir: &Region,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let nothing =
            || ControlRefusal::conflict("the tenant shares no namespace: there is nothing to hand over");
        let mut row = self.homes.get(tenant).cloned().ok_or_else(nothing)?;
        let elsewhere =
            |home: &Region| ControlRefusal::OtherHome { tenant: tenant.into(), home: home.clone() };
        if row.at.home != *here {
            return Err(elsewhere(&row.at.home));
        }
        match &row.heir {
            Some(known) if known == heir => return Ok(()),
            Some(known) => return Err(elsewhere(known)),
            None if heir == here => return Ok(()),
            None => {}
        }
        let lacks = |name: &String| {
            !self.namespace_regions(tenant, name).is_some_and(|said| said.regions.contains(heir))
        };
        if let Some(namespace) = self.shared_of(tenant).into_iter().find(lacks) {
            let why =
                format!("the namespace {tenant}/{namespace} does not replicate to {heir}: let it first");
            return Err(ControlRefusal::conflict(why));
        }
        row.heir = Some(heir.clone());
        row.at.version = self.next_version(tenant);
        self.put_home(row, effects);
        Ok(())
    }

    /// This region is the home from now on, with what it has.
    fn begin_home(&mut self, tenant: &str, here: &Region, epoch: u64, effects: &mut Vec<Effect>) {
        let known = self.homes.get(tenant).cloned();
        // It knows all that is offered. Of orphans an operator still decides, topic by topic.
        let own = |(subject, standing): &(&Subject, &Standing)| {
            let orphaned = subject.topic.is_empty() && **standing == Standing::Orphaned;
            subject.tenant == tenant && (orphaned || **standing == Standing::Offered)
        };
        let own: Vec<Subject> =
            self.standings.iter().filter(own).map(|(subject, _)| subject.clone()).collect();
        own.into_iter().for_each(|subject| self.forget_standing(subject, effects));
        // A home that was rolled back does not know all versions below its present one.
        let base = self.restored_from(tenant).or(known.as_ref().map(|row| &row.at)).cloned();
        let now = self.core.last_stamp;
        self.update_ledger(tenant, effects, |ledger| {
            (ledger.changed_at, ledger.restored_from) = (Some(now), None)
        });
        let mut row = TenantHome {
            tenant: tenant.into(),
            at: HomeVersion { epoch, home: here.clone(), version: self.core.applied_index },
            base,
            heir: None,
            reach: known.map(|row| row.reach).unwrap_or_default(),
            misfits: Vec::new(),
            tried: 0,
        };
        self.extend_reach(&mut row);
        self.put_home(row, effects);
    }
}

/// Whether a set names a region beside this one.
fn names_other(set: &meridian_model::RegionSet, here: &Region) -> bool {
    match set {
        meridian_model::RegionSet::Everywhere => true,
        meridian_model::RegionSet::Only(named) => named.iter().any(|region| region != here),
    }
}
