//! Applies a home region's metadata locally. Only what the home knew and deleted is deleted here.

use meridian_machine::Effect;
use meridian_model::TopicName;
use meridian_model::home::{Deletion, HomeVersion, NamespaceTold, TenantTold, TopicTold};
use meridian_model::{Region, RegionSet, UnixMs, limits};

use super::super::{ControlDone, ControlMachine, ControlRefusal};
use super::{HomeStatus, Subject, TenantHome};

/// How an earlier listing by a home relates to the metadata now received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// The home knew the earlier listing, so it has deleted whatever it no longer lists.
    Known,
    /// Two regions were promoted without knowing of each other. What only this region has is offered to the home.
    Rival,
    /// Another region became the home without knowing the listing. An operator must decide.
    Lost,
}

impl Past {
    /// `since` is the version at which the subject was listed. After failed attempts, it may belong to a much earlier
    /// home.
    pub(super) fn of(since: &HomeVersion, told: &TenantTold) -> Self {
        let contains = |base: &HomeVersion| base.is_of_one_reign(since) && base.version >= since.version;
        let contained = told.base.as_ref().is_some_and(contains);
        match told.at.is_of_one_reign(since) || contained || planted!(HomeDeletesUnknown) {
            true => Past::Known,
            false if told.at.epoch == since.epoch => Past::Rival,
            false => Past::Lost,
        }
    }

    /// The status of a subject that the current home does not list. `None` means that it is deleted.
    fn home_status(self) -> Option<HomeStatus> {
        match self {
            Past::Known => None,
            Past::Rival => Some(HomeStatus::Offered),
            Past::Lost => Some(HomeStatus::Orphaned),
        }
    }
}

/// The state of applying one metadata update.
struct Round<'a> {
    told: &'a TenantTold,
    /// The home's deletion records. `None` at feature level 1.
    deletions: Option<&'a [Deletion]>,
    /// The replication factor of new partitions.
    replica_count: u32,
    seed: u128,
    misfits: Vec<String>,
}

impl Round<'_> {
    /// A rolled-back home repeats version numbers, so they prove no deletion when deletion records are available.
    fn past(&self, since: &HomeVersion) -> Past {
        match Past::of(since, self.told) {
            Past::Known if self.deletions.is_some() => Past::Lost,
            past => past,
        }
    }

    fn deletes_namespace(&self, namespace: &str) -> bool {
        self.deletions.into_iter().flatten().any(|it| it.topic.is_none() && it.namespace == namespace)
    }

    fn misfit(&mut self, what: &str, refusal: &ControlRefusal) {
        if self.misfits.len() < limits::HOME_MISFITS_MAX {
            self.misfits.push(format!("{what}: {}", refusal.stored_text()));
        }
    }
}

impl ControlMachine {
    /// Applies the metadata of a tenant whose home is another region, at feature level 1.
    pub(crate) fn follow(
        &mut self,
        from: &Region,
        told: &TenantTold,
        drawn: (u32, u128),
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if self.has_topic_ids() {
            return Err(ControlRefusal::conflict(
                "the feature level was raised after this change was proposed: retry",
            ));
        }
        let here = self.admit_metadata(from, told, UnixMs(0))?;
        self.step_down(&told.tenant, effects);
        self.apply_metadata(&here, told, None, drawn, effects);
        Ok(ControlDone::Changed)
    }

    /// Refuses metadata from the wrong sender, and metadata that is not new. Returns the local region.
    pub(super) fn admit_metadata(
        &self,
        from: &Region,
        told: &TenantTold,
        changed_at: UnixMs,
    ) -> Result<Region, ControlRefusal> {
        let here = self.here()?.clone();
        if self.metadata_source(&told.at.home, &here) != Some(from) && !planted!(HomeBelievesAnyone) {
            let why = format!(
                "by the route table, {from} is not the metadata source for the home region {}",
                told.at.home
            );
            return Err(ControlRefusal::conflict(why));
        }
        let is_new = |row: &TenantHome| row.takes(&told.at) || self.is_refresh(row, &told.at, changed_at);
        if !self.home(&told.tenant).is_none_or(is_new) {
            return Err(ControlRefusal::conflict(format!(
                "the metadata of tenant {} is already up to date",
                told.tenant
            )));
        }
        if let Some(namespace) = self.uncovered_namespace(told) {
            let why =
                format!("namespace {namespace} became replicated after the metadata was requested: retry");
            return Err(ControlRefusal::conflict(why));
        }
        Ok(here)
    }

    /// Applies the received metadata. Parts that cannot be applied are recorded as misfits, and the rest is still
    /// applied. With `deletions`, the absence of a topic or namespace deletes nothing.
    pub(super) fn apply_metadata(
        &mut self,
        here: &Region,
        told: &TenantTold,
        deletions: Option<&[Deletion]>,
        (replica_count, seed): (u32, u128),
        effects: &mut Vec<Effect>,
    ) {
        let known = self.homes.get(&told.tenant).cloned();
        let mut round = Round { told, deletions, replica_count, seed, misfits: Vec::new() };
        if !(told.namespaces.is_empty() || self.tenants.contains_key(&told.tenant))
            && let Err(refusal) = self.create_tenant(&told.tenant, effects)
        {
            round.misfit("the tenant", &refusal);
        } else {
            told.namespaces
                .iter()
                .for_each(|namespace| self.follow_namespace(&mut round, namespace, effects));
            self.follow_absence(&mut round, effects);
        }
        self.followed(here, known, round, effects);
    }

    /// A namespace that the update does not cover, because it was not yet shared here when the update was requested.
    fn uncovered_namespace(&self, told: &TenantTold) -> Option<String> {
        let known = |name: &String| {
            told.asked.contains(name) || told.namespaces.iter().any(|listed| listed.namespace == *name)
        };
        self.shared_of(&told.tenant).into_iter().find(|name| !known(name))
    }

    /// Records the applied version, and takes over as the home if this region is the heir and has applied everything.
    fn followed(
        &mut self,
        here: &Region,
        known: Option<TenantHome>,
        round: Round<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let Round { told, misfits, .. } = round;
        let takes_over = misfits.is_empty() && told.heir.as_ref() == Some(here);
        let mut row = TenantHome {
            tenant: told.tenant.clone(),
            at: told.at.clone(),
            base: told.base.clone(),
            heir: told.heir.clone(),
            reach: known.map(|row| row.reach).unwrap_or_default(),
            misfits,
            tried: self.core.applied_index,
        };
        self.extend_reach(&mut row);
        let epoch = row.at.epoch + 1;
        self.put_home(row, effects);
        if takes_over {
            self.begin_home(&told.tenant, here, epoch, effects);
        }
    }

    /// If this region was the home, marks everything shared as listed under its own last version.
    pub(super) fn step_down(&mut self, tenant: &str, effects: &mut Vec<Effect>) {
        let own = self.home(tenant).filter(|_| self.is_home_of(tenant));
        let Some(at) = own.map(|row| row.at.clone()) else { return };
        for namespace in self.shared_of(tenant) {
            let topics = self.live_topics(tenant, &namespace);
            let topics: Vec<_> = topics
                .filter(|topic| self.home_status(&Subject::topic(&topic.name)) != Some(&HomeStatus::Orphaned))
                .map(|topic| {
                    (Subject::topic(&topic.name), Some(self.identity(topic).birth), topic.partitions.len())
                })
                .collect();
            let itself = (Subject::namespace(tenant, &namespace), None, 0);
            for (subject, birth, partitions) in topics.into_iter().chain([itself]) {
                if self.home_status(&subject) != Some(&HomeStatus::Orphaned) {
                    let (partitions, since) = (partitions as u32, at.clone());
                    self.set_home_status(subject, HomeStatus::Listed { birth, partitions, since }, effects);
                }
            }
        }
    }

    fn follow_namespace(&mut self, round: &mut Round<'_>, told: &NamespaceTold, effects: &mut Vec<Effect>) {
        let (tenant, namespace) = (round.told.tenant.as_str(), told.namespace.as_str());
        if let Err(refusal) = self.share(tenant, (told, &round.told.at), effects) {
            return round.misfit(&format!("namespace {namespace}"), &refusal);
        }
        for topic in &told.topics {
            if let Err(refusal) = self.follow_topic(round, namespace, topic, effects) {
                round.misfit(&format!("topic {namespace}/{}", topic.topic), &refusal);
            }
        }
        let listed = |name: &TopicName| told.topics.iter().any(|topic| topic.topic == name.topic());
        let absent: Vec<TopicName> =
            self.live_topics(tenant, namespace).map(|topic| topic.name.clone()).collect();
        for name in absent.into_iter().filter(|name| !listed(name)) {
            self.unlisted(round, &name, effects);
        }
    }

    /// Applies a namespace's replication settings from the home, if links and the local residency rule allow it.
    fn share(
        &mut self,
        tenant: &str,
        (told, at): (&NamespaceTold, &HomeVersion),
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let (namespace, subject) = (&told.namespace, Subject::namespace(tenant, &told.namespace));
        let regions = self.within_reach(&told.regions);
        self.reachability(self.here()?).check_regions(&regions).map_err(ControlRefusal::conflict)?;
        if self.require_namespace(tenant, namespace).is_err() {
            self.create_namespace(tenant, namespace, effects)?;
        }
        let settings = self.namespace_regions(tenant, namespace);
        if settings.is_none_or(|settings| (&settings.regions, &settings.allowed) != (&regions, &told.allowed))
        {
            let bound =
                settings.filter(|_| self.home_status(&subject).is_none() && !planted!(HomeWidensResidency));
            if let (Some(settings), RegionSet::Only(named)) = (bound, &regions)
                && let Some(region) = named.iter().find(|region| !settings.allowed.contains(region))
            {
                let why = format!("its messages may not be in {region}, as was said here: allow that first");
                return Err(ControlRefusal::conflict(why));
            }
            self.set_namespace_regions((tenant, namespace), (&regions, &told.allowed), None, effects)?;
        }
        self.follow_policy(tenant, told, effects)?;
        self.list(subject, (None, 0), at, effects);
        Ok(())
    }

    /// Applies a namespace policy from another region.
    pub(super) fn follow_policy(
        &mut self,
        tenant: &str,
        told: &NamespaceTold,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let known = self.namespace_policy(tenant, &told.namespace);
        let settings = (told.delivery, told.backlog);
        if (known.delivery, known.backlog) != settings {
            self.set_namespace_policy((tenant, &told.namespace), settings, None, effects)?;
        }
        Ok(())
    }

    fn follow_topic(
        &mut self,
        round: &Round<'_>,
        namespace: &str,
        told: &TopicTold,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let name = TopicName::new(&round.told.tenant, namespace, &told.topic)?;
        let (retention, delivery) = (told.retention, told.delivery);
        let present = match self.topics.get(&name) {
            None => {
                self.create_topic(
                    &name,
                    told.partitions,
                    round.replica_count,
                    retention,
                    round.seed,
                    effects,
                )?;
                told.partitions
            }
            Some(topic) if topic.deleting => {
                return Err(ControlRefusal::conflict("a topic of this name is being deleted"));
            }
            Some(topic) => topic.partitions.len() as u32,
        };
        let other = match self.home_status(&Subject::topic(&name)) {
            Some(HomeStatus::Listed { birth, since, .. }) => {
                birth.as_ref() != Some(&told.birth) && round.past(since) == Past::Known
            }
            _ => false,
        };
        if other && !planted!(HomeForgetsBirth) {
            self.delete_topic(&name, effects)?;
            return Err(ControlRefusal::conflict("its home deleted it and created another one of this name"));
        }
        if told.partitions > present {
            self.add_partitions(&name, told.partitions, round.seed, effects)?;
        }
        let same_retention = self.topics.get(&name).is_some_and(|topic| topic.retention == retention);
        if !same_retention || self.own_delivery(&name) != delivery {
            self.configure_topic(&name, retention, delivery, None, effects)?;
        }
        let listed = (Some(told.birth.clone()), told.partitions);
        self.list(Subject::topic(&name), listed, &round.told.at, effects);
        Ok(())
    }

    /// Handles a topic that the home does not list.
    fn unlisted(&mut self, round: &Round<'_>, name: &TopicName, effects: &mut Vec<Effect>) {
        let subject = Subject::topic(name);
        match self.home_status(&subject) {
            Some(HomeStatus::Listed { since, .. }) => match round.past(since).home_status() {
                Some(home_status) => self.set_home_status(subject, home_status, effects),
                // The topic is live, so this cannot be refused.
                None => drop(self.delete_topic(name, effects)),
            },
            None => self.set_home_status(subject, HomeStatus::Offered, effects),
            Some(HomeStatus::Offered | HomeStatus::Orphaned) => {}
        }
    }

    /// Handles namespaces that are shared here but that the home does not list.
    fn follow_absence(&mut self, round: &mut Round<'_>, effects: &mut Vec<Effect>) {
        let told = round.told;
        for namespace in self.shared_of(&told.tenant) {
            let listed = told.namespaces.iter().any(|known| known.namespace == namespace);
            let regions = self.namespace_regions(&told.tenant, &namespace).map(|settings| &settings.regions);
            let home_status = self.home_status(&Subject::namespace(&told.tenant, &namespace)).cloned();
            let past = match &home_status {
                Some(HomeStatus::Listed { since, .. }) => Some(round.past(since)),
                _ => None,
            };
            if listed {
                continue;
            }
            if !regions.is_some_and(|regions| regions.contains(&told.at.home)) {
                // The home is not one of this namespace's regions, so it never lists it.
                self.forget_home_statuses_of(&told.tenant, &namespace, effects);
            } else if past.is_some() && told.elsewhere.contains(&namespace) {
                self.make_namespace_local(&told.tenant, &namespace, effects);
            } else if matches!(home_status, Some(HomeStatus::Listed { .. } | HomeStatus::Orphaned))
                && round.deletes_namespace(&namespace)
                && self.live_topics(&told.tenant, &namespace).next().is_none()
            {
                self.follow_namespace_deletion(round, &namespace, effects);
            } else if !matches!(home_status, Some(HomeStatus::Orphaned)) {
                self.unlisted_namespace(round, &namespace, past, effects);
            }
        }
    }

    fn unlisted_namespace(
        &mut self,
        round: &mut Round<'_>,
        namespace: &str,
        past: Option<Past>,
        effects: &mut Vec<Effect>,
    ) {
        let tenant = round.told.tenant.as_str();
        let topics: Vec<TopicName> =
            self.live_topics(tenant, namespace).map(|topic| topic.name.clone()).collect();
        topics.iter().for_each(|name| self.unlisted(round, name, effects));
        let lives = self.live_topics(tenant, namespace).next().is_some();
        let subject = Subject::namespace(tenant, namespace);
        match past.and_then(Past::home_status) {
            Some(home_status) => self.set_home_status(subject, home_status, effects),
            // The home never knew the namespace, or one of its topics.
            None if lives || past.is_none() => self.set_home_status(subject, HomeStatus::Offered, effects),
            None => self.follow_namespace_deletion(round, namespace, effects),
        }
    }

    /// Records a misfit until the namespace's deleted topics are gone.
    fn follow_namespace_deletion(
        &mut self,
        round: &mut Round<'_>,
        namespace: &str,
        effects: &mut Vec<Effect>,
    ) {
        if let Err(refusal) = self.delete_namespace(&round.told.tenant, namespace, effects) {
            round.misfit(&format!("namespace {namespace}, which its home deleted"), &refusal);
        }
    }

    /// Makes a namespace local after it stops replicating to this region. Its data is kept.
    fn make_namespace_local(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        let Some(here) = self.region.clone() else { return };
        let only = RegionSet::only([&here]);
        // No other region is involved, so this cannot be refused.
        drop(self.set_namespace_regions((tenant, namespace), (&only, &RegionSet::Everywhere), None, effects));
        self.forget_home_statuses_of(tenant, namespace, effects);
        self.detach_identities(tenant, namespace, effects);
    }

    /// Makes a namespace and its topics local to this region again.
    pub(super) fn forget_home_statuses_of(
        &mut self,
        tenant: &str,
        namespace: &str,
        effects: &mut Vec<Effect>,
    ) {
        self.pin_identities(tenant, namespace, effects);
        let topics: Vec<Subject> =
            self.live_topics(tenant, namespace).map(|topic| Subject::topic(&topic.name)).collect();
        let itself = Subject::namespace(tenant, namespace);
        topics.into_iter().chain([itself]).for_each(|subject| self.forget_home_status(subject, effects));
    }
}
