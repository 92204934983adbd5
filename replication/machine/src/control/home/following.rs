//! Following the home: what it says becomes so here. Nothing is destroyed that the home did not know and delete.

use meridian_model::TopicName;
use meridian_model::home::{Deletion, HomeVersion, NamespaceTold, TenantTold, TopicTold};
use meridian_model::{Region, RegionSet, UnixMs, limits};

use super::super::{ControlDone, ControlMachine, ControlRefusal};
use super::{Standing, Subject, TenantHome};
use crate::Effect;

/// How something that a home listed relates to what is told now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// The home knew it: what it does not list any more, it deleted.
    Known,
    /// Two regions made themselves home without knowing of each other: what only this one has is offered.
    Rival,
    /// Another region became the home without knowing it: an operator decides.
    Lost,
}

impl Past {
    /// `since`: when it was listed. What did not fit here may come from a home long before the last one that was heard.
    pub(super) fn of(since: &HomeVersion, told: &TenantTold) -> Self {
        let contains = |base: &HomeVersion| base.is_of_one_reign(since) && base.version >= since.version;
        let contained = told.base.as_ref().is_some_and(contains);
        match told.at.is_of_one_reign(since) || contained || planted!(HomeDeletesUnknown) {
            true => Past::Known,
            false if told.at.epoch == since.epoch => Past::Rival,
            false => Past::Lost,
        }
    }

    /// What becomes of it where the present home does not list it. `None`: it is deleted.
    fn standing(self) -> Option<Standing> {
        match self {
            Past::Known => None,
            Past::Rival => Some(Standing::Offered),
            Past::Lost => Some(Standing::Orphaned),
        }
    }
}

/// One time of following.
struct Round<'a> {
    told: &'a TenantTold,
    /// The home's deletion records. `None` at feature level 1.
    deletions: Option<&'a [Deletion]>,
    /// Of each new partition.
    copies: u32,
    seed: u128,
    misfits: Vec<String>,
}

impl Round<'_> {
    /// A home that was rolled back repeats version numbers, so where there are deletion records these prove nothing.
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
            self.misfits.push(format!("{what}: {refusal}"));
        }
    }
}

impl ControlMachine {
    /// Takes what a region says of a tenant whose home is elsewhere, at feature level 1.
    pub(in crate::control) fn follow(
        &mut self,
        from: &Region,
        told: &TenantTold,
        drawn: (u32, u128),
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if self.has_topic_ids() {
            return Err(ControlRefusal::conflict(
                "the feature level rose since this was proposed: ask again",
            ));
        }
        let here = self.admit_told(from, told, UnixMs(0))?;
        self.step_down(&told.tenant, effects);
        self.apply_told(&here, told, None, drawn, effects);
        Ok(ControlDone::Changed)
    }

    /// Refuses what the sender may not say, or what is not new. Returns this region.
    pub(super) fn admit_told(
        &self,
        from: &Region,
        told: &TenantTold,
        changed_at: UnixMs,
    ) -> Result<Region, ControlRefusal> {
        let here = self.here()?.clone();
        if self.teller(&told.at.home, &here) != Some(from) && !planted!(HomeBelievesAnyone) {
            let why = format!("by the routes {from} does not speak for {}", told.at.home);
            return Err(ControlRefusal::conflict(why));
        }
        let is_new = |row: &TenantHome| row.takes(&told.at) || self.is_refresh(row, &told.at, changed_at);
        if !self.home(&told.tenant).is_none_or(is_new) {
            return Err(ControlRefusal::conflict("what is known here is as new"));
        }
        if let Some(namespace) = self.not_asked(told) {
            let why = format!("{namespace} is shared since this was asked for: ask again");
            return Err(ControlRefusal::conflict(why));
        }
        Ok(here)
    }

    /// Makes what is told hold here. What does not fit is noted, and the rest is done all the same. With `deletions`, the
    /// absence of a topic or a namespace deletes nothing.
    pub(super) fn apply_told(
        &mut self,
        here: &Region,
        told: &TenantTold,
        deletions: Option<&[Deletion]>,
        (copies, seed): (u32, u128),
        effects: &mut Vec<Effect>,
    ) {
        let known = self.homes.get(&told.tenant).cloned();
        let mut round = Round { told, deletions, copies, seed, misfits: Vec::new() };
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

    /// A namespace of which nothing is told, because it was not shared here when this was asked for.
    fn not_asked(&self, told: &TenantTold) -> Option<String> {
        let known = |name: &String| {
            told.asked.contains(name) || told.namespaces.iter().any(|listed| listed.namespace == *name)
        };
        self.shared_of(&told.tenant).into_iter().find(|name| !known(name))
    }

    /// Notes how far this region is, and takes over where it should and has everything.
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

    /// If this region was the home: everything that is shared was listed, by itself.
    pub(super) fn step_down(&mut self, tenant: &str, effects: &mut Vec<Effect>) {
        let own = self.home(tenant).filter(|_| self.is_home_of(tenant));
        let Some(at) = own.map(|row| row.at.clone()) else { return };
        for namespace in self.shared_of(tenant) {
            let topics = self.live_topics(tenant, &namespace);
            let topics: Vec<_> = topics
                .filter(|topic| self.standing(&Subject::topic(&topic.name)) != Some(&Standing::Orphaned))
                .map(|topic| {
                    (Subject::topic(&topic.name), Some(self.identity(topic).birth), topic.partitions.len())
                })
                .collect();
            let itself = (Subject::namespace(tenant, &namespace), None, 0);
            for (subject, birth, partitions) in topics.into_iter().chain([itself]) {
                if self.standing(&subject) != Some(&Standing::Orphaned) {
                    let (partitions, since) = (partitions as u32, at.clone());
                    self.set_standing(subject, Standing::Listed { birth, partitions, since }, effects);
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

    /// Lets a namespace replicate as its home says, where that is possible and allowed here.
    fn share(
        &mut self,
        tenant: &str,
        (told, at): (&NamespaceTold, &HomeVersion),
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let (namespace, subject) = (&told.namespace, Subject::namespace(tenant, &told.namespace));
        let regions = self.within_reach(&told.regions);
        self.ways(self.here()?).carry(&regions).map_err(ControlRefusal::conflict)?;
        if self.require_namespace(tenant, namespace).is_err() {
            self.create_namespace(tenant, namespace, effects)?;
        }
        let said = self.namespace_regions(tenant, namespace);
        if said.is_none_or(|said| (&said.regions, &said.allowed) != (&regions, &told.allowed)) {
            let bound = said.filter(|_| self.standing(&subject).is_none() && !planted!(HomeWidensResidency));
            if let (Some(said), RegionSet::Only(named)) = (bound, &regions)
                && let Some(region) = named.iter().find(|region| !said.allowed.contains(region))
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

    /// Lets a namespace say of the messages in its topics what another region says.
    pub(super) fn follow_policy(
        &mut self,
        tenant: &str,
        told: &NamespaceTold,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let known = self.namespace_policy(tenant, &told.namespace);
        let said = (told.delivery, told.backlog);
        if (known.delivery, known.backlog) != said {
            self.set_namespace_policy((tenant, &told.namespace), said, None, effects)?;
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
                self.create_topic(&name, told.partitions, round.copies, retention, round.seed, effects)?;
                told.partitions
            }
            Some(topic) if topic.deleting => {
                return Err(ControlRefusal::conflict("a topic of this name is being deleted"));
            }
            Some(topic) => topic.partitions.len() as u32,
        };
        let other = match self.standing(&Subject::topic(&name)) {
            Some(Standing::Listed { birth, since, .. }) => {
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
        let as_told = self.topics.get(&name).is_some_and(|topic| topic.retention == retention);
        if !as_told || self.own_delivery(&name) != delivery {
            self.configure_topic(&name, retention, delivery, None, effects)?;
        }
        let listed = (Some(told.birth.clone()), told.partitions);
        self.list(Subject::topic(&name), listed, &round.told.at, effects);
        Ok(())
    }

    /// A topic that the home does not list.
    fn unlisted(&mut self, round: &Round<'_>, name: &TopicName, effects: &mut Vec<Effect>) {
        let subject = Subject::topic(name);
        match self.standing(&subject) {
            Some(Standing::Listed { since, .. }) => match round.past(since).standing() {
                Some(standing) => self.set_standing(subject, standing, effects),
                // It lives, so nothing refuses this.
                None => drop(self.delete_topic(name, effects)),
            },
            None => self.set_standing(subject, Standing::Offered, effects),
            Some(Standing::Offered | Standing::Orphaned) => {}
        }
    }

    /// Namespaces that are shared here, and that the home does not list.
    fn follow_absence(&mut self, round: &mut Round<'_>, effects: &mut Vec<Effect>) {
        let told = round.told;
        for namespace in self.shared_of(&told.tenant) {
            let listed = told.namespaces.iter().any(|known| known.namespace == namespace);
            let regions = self.namespace_regions(&told.tenant, &namespace).map(|said| &said.regions);
            let standing = self.standing(&Subject::namespace(&told.tenant, &namespace)).cloned();
            let past = match &standing {
                Some(Standing::Listed { since, .. }) => Some(round.past(since)),
                _ => None,
            };
            if listed {
                continue;
            }
            if !regions.is_some_and(|regions| regions.contains(&told.at.home)) {
                // In this the home has no part, and says nothing of it.
                self.forget_standings_of(&told.tenant, &namespace, effects);
            } else if past.is_some() && told.elsewhere.contains(&namespace) {
                self.keep_to_itself(&told.tenant, &namespace, effects);
            } else if matches!(standing, Some(Standing::Listed { .. } | Standing::Orphaned))
                && round.deletes_namespace(&namespace)
                && self.live_topics(&told.tenant, &namespace).next().is_none()
            {
                self.follow_namespace_deletion(round, &namespace, effects);
            } else if !matches!(standing, Some(Standing::Orphaned)) {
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
        match past.and_then(Past::standing) {
            Some(standing) => self.set_standing(subject, standing, effects),
            // Something in it was never known to the home.
            None if lives || past.is_none() => self.set_standing(subject, Standing::Offered, effects),
            None => self.follow_namespace_deletion(round, namespace, effects),
        }
    }

    /// Does not fit until the namespace's deleted topics are gone.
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

    /// A namespace does not replicate to this region any more: what is here stays, and is its own.
    fn keep_to_itself(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        let Some(here) = self.region.clone() else { return };
        let only = RegionSet::only([&here]);
        // Nothing is asked of other regions, so nothing refuses this.
        drop(self.set_namespace_regions((tenant, namespace), (&only, &RegionSet::Everywhere), None, effects));
        self.forget_standings_of(tenant, namespace, effects);
        self.detach_identities(tenant, namespace, effects);
    }

    /// What is in a namespace is this region's own again.
    pub(super) fn forget_standings_of(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        self.pin_identities(tenant, namespace, effects);
        let topics: Vec<Subject> =
            self.live_topics(tenant, namespace).map(|topic| Subject::topic(&topic.name)).collect();
        let itself = Subject::namespace(tenant, namespace);
        topics.into_iter().chain([itself]).for_each(|subject| self.forget_standing(subject, effects));
    }
}
