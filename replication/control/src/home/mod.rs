//! A tenant's home: the one region that may change its shared metadata, and the handover of that role.
//!
//! Only namespaces that replicate are shared. A tenant's other namespaces are local to each region, as are
//! subscriptions, producers, nodes and links. Its tokens, grants and quotas are shared whole.

mod access;
mod following;
mod history;
mod inference;
mod ledger;
mod offering;
mod outbound;
mod revision;
mod settings;
mod subject;

use std::collections::BTreeSet;

use meridian_machine::{Effect, Table};
use meridian_model::home::{Birth, HomeVersion};
use meridian_model::{Region, TopicName, limits};
use serde::{Deserialize, Serialize};

pub(super) use self::access::CopiedAccess;
pub use self::inference::ReceivedMetadata;
pub(super) use self::ledger::Ledger;
pub(super) use self::revision::Revision;
pub(super) use self::subject::Subject;
use super::row::{Stored, join_key};
use super::{ControlChange, ControlDone, ControlMachine, ControlRefusal};

/// The local record of a tenant's home. A tenant that never shared anything has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantHome {
    /// The tenant.
    pub tenant: String,
    /// The home region, its epoch, and the version that was applied here.
    pub at: HomeVersion,
    /// The last version of the previous home that the current one knew when it took over.
    pub base: Option<HomeVersion>,
    /// The target of a handover in progress. No changes are accepted until it has caught up.
    pub heir: Option<Region>,
    /// Every region with which the tenant ever shared something. They must also learn when nothing is shared any more.
    pub reach: BTreeSet<Region>,
    /// The parts that could not be applied here, as stored text; see [`Self::misfit_messages`]. While there are any,
    /// the update is retried and is not forwarded.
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
    /// Returns `misfits` in the wording that is shown to users.
    pub fn misfit_messages(&self) -> Vec<String> {
        self.misfits.iter().map(|stored| super::wording::for_display(stored)).collect()
    }

    /// Whether a version should be applied: a newer one, or the same one if parts of it failed.
    fn takes(&self, at: &HomeVersion) -> bool {
        *at > self.at || (*at == self.at && !self.misfits.is_empty()) || planted!(HomeBelievesOld)
    }
}

/// The status of a shared namespace or topic with respect to a home that is or was another region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeStatus {
    /// The home lists it.
    Listed {
        /// The identity of the topic, or `None` for a namespace.
        birth: Option<Birth>,
        /// The partition count according to the home. There may be more here.
        partitions: u32,
        /// The first version of this home and epoch that listed it. Any home that knew that version knew the subject.
        since: HomeVersion,
    },
    /// It was here before the home knew of it, and is offered to it.
    Offered,
    /// The home does not know it, because it took over without it or was rolled back: an operator decides.
    Orphaned,
}

/// The row of one status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HomeStatusRow {
    pub(super) subject: Subject,
    pub(super) home_status: HomeStatus,
}

impl Stored for HomeStatusRow {
    const TABLE: Table = Table::HomeStatus;

    fn key(&self) -> Vec<u8> {
        self.subject.key()
    }
}

/// An operator's change of a tenant's home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeAction {
    /// The current home hands over to another region, which takes over once it has caught up.
    HandTo(Region),
    /// This region becomes the home without the current home's cooperation.
    Promote,
}

impl ControlMachine {
    /// The home of every tenant that shares something.
    pub fn homes(&self) -> impl Iterator<Item = &TenantHome> {
        self.homes.values()
    }

    /// A tenant's home, or `None` if it shares nothing.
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
        self.home_status(&Subject::topic(name)) == Some(&HomeStatus::Orphaned) || self.is_held(name)
    }

    /// If the topic is an orphan, the home region that does not know it. `None` for a known or purely local topic.
    pub fn orphaned_from(&self, name: &TopicName) -> Option<&Region> {
        // This runs for each batch, and most tenants have no home.
        let home = self.home(name.tenant())?;
        let orphaned = self.home_status(&Subject::topic(name)) == Some(&HomeStatus::Orphaned);
        orphaned.then_some(&home.at.home)
    }

    fn home_status(&self, subject: &Subject) -> Option<&HomeStatus> {
        self.home_statuses.get(subject)
    }

    /// Marks a subject as listed. `since` is kept if the same home and epoch already listed the same subject.
    fn list(
        &mut self,
        subject: Subject,
        (birth, partitions): (Option<Birth>, u32),
        at: &HomeVersion,
        effects: &mut Vec<Effect>,
    ) {
        let since = match self.home_status(&subject) {
            Some(HomeStatus::Listed { birth: known, since, .. })
                if *known == birth && since.is_of_one_reign(at) =>
            {
                since.clone()
            }
            _ => at.clone(),
        };
        self.set_home_status(subject, HomeStatus::Listed { birth, partitions, since }, effects);
    }

    fn set_home_status(&mut self, subject: Subject, home_status: HomeStatus, effects: &mut Vec<Effect>) {
        if self.home_status(&subject) != Some(&home_status) {
            let row = HomeStatusRow { subject, home_status };
            effects.push(row.put());
            self.home_statuses.insert(row.subject, row.home_status);
        }
    }

    /// Removes the status of a subject that was deleted or became local.
    pub(super) fn forget_home_status(&mut self, subject: Subject, effects: &mut Vec<Effect>) {
        if let Some(home_status) = self.home_statuses.remove(&subject) {
            effects.push(HomeStatusRow { subject, home_status }.delete());
        }
    }

    fn put_home(&mut self, row: TenantHome, effects: &mut Vec<Effect>) {
        effects.push(row.put());
        self.homes.insert(row.tenant.clone(), row);
        // Rows of deleted tenants are kept, up to a limit, so that other regions learn of the deletion.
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
        let others = |settings: &meridian_model::link::NamespaceRegions| {
            self.region().is_some_and(|here| includes_other_region(&settings.regions, here))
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

    /// Applies a change, unless only another region may make it.
    pub(super) fn change_at_home(
        &mut self,
        change: &ControlChange,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let Some((tenant, namespace)) = subject::changed_by(change) else {
            return self.change(change, effects);
        };
        if self.repeats_home_settings(change) {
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
            self.forget_home_statuses_of(tenant, namespace, effects);
        }
        if shared || stays_shared {
            self.changed_at_home(tenant, effects);
        }
        Ok(done)
    }

    /// Whether the change only repeats the home's settings, which is allowed in any region.
    fn repeats_home_settings(&self, change: &ControlChange) -> bool {
        let ControlChange::SetNamespaceRegions { tenant, namespace, regions, allowed, .. } = change else {
            return false;
        };
        let elsewhere = self.home(tenant).is_some_and(|row| Some(&row.at.home) != self.region());
        let known = self.namespace_regions(tenant, namespace);
        elsewhere
            && known.is_some_and(|settings| (&settings.regions, &settings.allowed) == (regions, allowed))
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
        // A namespace that the home does not know may be unshared or deleted locally.
        let orphaned =
            self.home_status(&Subject::namespace(tenant, namespace)) == Some(&HomeStatus::Orphaned);
        let present = self.namespace_regions(tenant, namespace).map(|settings| &settings.regions);
        let present = present.filter(|_| !(orphaned && gives_up));
        let mut sets = asked.into_iter().chain(present);
        let (home, bound) = match &row.heir {
            _ if row.at.home != *here => (&row.at.home, sets.any(|set| set.contains(&row.at.home))),
            Some(heir) => (
                heir,
                sets.any(|set| includes_other_region(set, here)) && !planted!(HomeChangesAfterHandover),
            ),
            None => return Ok(()),
        };
        match bound {
            true => Err(ControlRefusal::OtherHome { tenant: tenant.into(), home: home.clone() }),
            false => Ok(()),
        }
    }

    /// Advances the version after a local change to shared metadata. The first such change makes this region the home.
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

    /// Adds the regions that currently share something to `reach`.
    fn extend_reach(&self, row: &mut TenantHome) {
        let mut present = BTreeSet::new();
        for namespace in self.shared_of(&row.tenant) {
            if let Some(meridian_model::RegionSet::Only(named)) =
                self.namespace_regions(&row.tenant, &namespace).map(|settings| &settings.regions)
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
        act: &HomeAction,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let here = self.here()?.clone();
        if !self.tenants.contains_key(tenant) {
            return Err(ControlRefusal::not_found(super::tenant::tenant_resource(tenant)));
        }
        match act {
            HomeAction::HandTo(heir) => self.hand_over(&here, tenant, heir, effects)?,
            HomeAction::Promote if self.shared_of(tenant).is_empty() => {
                return Err(ControlRefusal::conflict(
                    "the tenant shares no namespace here: there is nothing to decide",
                ));
            }
            HomeAction::Promote => {
                let known = self.homes.get(tenant).cloned();
                // The heir of a handover may already have begun the next epoch.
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
            !self.namespace_regions(tenant, name).is_some_and(|settings| settings.regions.contains(heir))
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

    /// Makes this region the home, with its current state.
    fn begin_home(&mut self, tenant: &str, here: &Region, epoch: u64, effects: &mut Vec<Effect>) {
        let known = self.homes.get(tenant).cloned();
        // As the home it knows everything that it offered. An operator still decides about each orphaned topic.
        let own = |(subject, home_status): &(&Subject, &HomeStatus)| {
            let orphaned = subject.topic.is_empty() && **home_status == HomeStatus::Orphaned;
            subject.tenant == tenant && (orphaned || **home_status == HomeStatus::Offered)
        };
        let own: Vec<Subject> =
            self.home_statuses.iter().filter(own).map(|(subject, _)| subject.clone()).collect();
        own.into_iter().for_each(|subject| self.forget_home_status(subject, effects));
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

/// Whether a set includes a region other than this one.
fn includes_other_region(set: &meridian_model::RegionSet, here: &Region) -> bool {
    match set {
        meridian_model::RegionSet::Everywhere => true,
        meridian_model::RegionSet::Only(named) => named.iter().any(|region| region != here),
    }
}
