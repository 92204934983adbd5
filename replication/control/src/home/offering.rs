//! Accepts offers of namespaces and topics that the home does not know, and adopts or deletes orphans.

use meridian_machine::Effect;
use meridian_model::home::{
    NamespaceRevision, NamespaceTold, TenantOffer, TopicIdentity, TopicRevision, TopicTold,
};
use meridian_model::{Region, TopicName};

use super::super::{ControlDone, ControlMachine, ControlRefusal};
use super::{HomeStatus, Revision, Subject};

impl ControlMachine {
    /// Applies as much of an offer as possible. The home adopts it; any other region passes it on.
    pub(crate) fn take_offer(
        &mut self,
        from: &Region,
        (offer, revisions): (&TenantOffer, &[NamespaceRevision]),
        drawn: (u32, u128),
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        self.here()?;
        if !self.is_current(from, offer) {
            let why = format!(
                "the offer of {from} for tenant {} is stale or meant for another region",
                offer.tenant
            );
            return Err(ControlRefusal::conflict(why));
        }
        let own = self.is_home_of(&offer.tenant);
        for (at, namespace) in offer.namespaces.iter().enumerate() {
            if self.take_namespace(from, &offer.tenant, (own, namespace), effects).is_err() {
                continue;
            }
            let revision = revisions.get(at);
            if let Some(revision) = revision {
                self.take_newer_policy(&offer.tenant, (namespace, revision), effects);
            }
            for (position, topic) in namespace.topics.iter().enumerate() {
                let revision = revision.and_then(|of| of.topics.get(position)).copied().unwrap_or_default();
                if let Ok(name) = TopicName::new(&offer.tenant, &namespace.namespace, &topic.topic) {
                    // A topic that cannot be created stays offered, and is visible in the region that has it.
                    drop(self.take_topic(own, &name, (topic, revision), drawn, effects));
                }
            }
        }
        if own {
            self.changed_at_home(&offer.tenant, effects);
        }
        Ok(ControlDone::Changed)
    }

    /// Whether an offered namespace, or a topic of it, has settings that are newer than those here.
    pub(super) fn has_newer_settings(
        &self,
        tenant: &str,
        offered: &NamespaceTold,
        revision: &NamespaceRevision,
    ) -> bool {
        let newer = |(topic, revision): (&TopicTold, &TopicRevision)| {
            let name = TopicName::new(tenant, &offered.namespace, &topic.topic);
            name.is_ok_and(|name| self.is_newer(&name, topic, *revision))
        };
        let known = self.revision(&Subject::namespace(tenant, &offered.namespace));
        revision.settings_at > known.settings_at || offered.topics.iter().zip(&revision.topics).any(newer)
    }

    fn is_newer(&self, name: &TopicName, offered: &TopicTold, revision: TopicRevision) -> bool {
        let identity = TopicIdentity { birth: offered.birth.clone(), id: revision.id };
        let same =
            self.topic(name).is_some_and(|here| !here.deleting && self.identity(here).matches(&identity));
        same && revision.settings_at > self.revision(&Subject::topic(name)).settings_at
    }

    /// An offered policy can only make the namespace keep more.
    fn take_newer_policy(
        &mut self,
        tenant: &str,
        (offered, revision): (&NamespaceTold, &NamespaceRevision),
        effects: &mut Vec<Effect>,
    ) {
        let known = self.revision(&Subject::namespace(tenant, &offered.namespace));
        if revision.settings_at <= known.settings_at {
            return;
        }
        let widened = self.widened_namespace(tenant, offered);
        if self.set_namespace_policy((tenant, &offered.namespace), widened, None, effects).is_ok() {
            let ahead = !self.is_home_of(tenant);
            self.put_revision(Revision { settings_at: revision.settings_at, ahead, ..known }, effects);
        }
    }

    fn take_namespace(
        &mut self,
        from: &Region,
        tenant: &str,
        (own, offered): (bool, &NamespaceTold),
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let name = &offered.namespace;
        if let Some(settings) = self.namespace_regions(tenant, name) {
            let why = || format!("the namespace {tenant}/{name} does not replicate to {from}");
            return if settings.regions.contains(from) {
                Ok(())
            } else {
                Err(ControlRefusal::conflict(why()))
            };
        }
        let regions = self.within_reach(&offered.regions);
        self.reachability(self.here()?).check_regions(&regions).map_err(ControlRefusal::conflict)?;
        if self.require_namespace(tenant, name).is_err() {
            self.create_namespace(tenant, name, effects)?;
        }
        self.set_namespace_regions((tenant, name), (&regions, &offered.allowed), None, effects)?;
        self.follow_policy(tenant, offered, effects)?;
        if !own {
            self.set_home_status(Subject::namespace(tenant, name), HomeStatus::Offered, effects);
        }
        Ok(())
    }

    fn take_topic(
        &mut self,
        own: bool,
        name: &TopicName,
        (offered, revision): (&TopicTold, TopicRevision),
        (replica_count, seed): (u32, u128),
        effects: &mut Vec<Effect>,
    ) -> Result<(), ControlRefusal> {
        let TopicTold { partitions, retention, delivery, .. } = *offered;
        let known = self.revision(&Subject::topic(name));
        let taken = Revision { settings_at: revision.settings_at, ahead: !own, ..known };
        if self.is_newer(name, offered, revision) {
            let (retention, delivery) = self.widened_topic(name, offered);
            self.configure_topic(name, retention, delivery, None, effects)?;
            self.put_revision(taken.clone(), effects);
        }
        if let Some(known) = self.topics.get(name) {
            return match known.partitions.len() as u32 {
                fewer if fewer < partitions => self.add_partitions(name, partitions, seed, effects).map(drop),
                _ => Ok(()),
            };
        }
        self.create_topic(name, partitions, replica_count, retention, seed, effects)?;
        // The topic keeps its identity, so that regions which have it as an orphan recognize it.
        let minted = self.topic(name).filter(|_| own).and_then(|created| self.local_identity(created).id);
        let identity = TopicIdentity { birth: offered.birth.clone(), id: revision.id.or(minted) };
        self.put_revision(Revision { identity: Some(identity), ..taken }, effects);
        if delivery != self.own_delivery(name) {
            self.configure_topic(name, retention, delivery, None, effects)?;
        }
        if !own {
            self.set_home_status(Subject::topic(name), HomeStatus::Offered, effects);
        }
        Ok(())
    }

    /// Adopts or deletes an orphaned topic, as an operator decided.
    pub(crate) fn settle_orphan(
        &mut self,
        name: &TopicName,
        adopt: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let subject = Subject::topic(name);
        if !self.is_orphan(name) || (self.is_held(name) && !self.has_topic_ids()) {
            return Err(ControlRefusal::conflict(format!("{name} is no orphaned topic")));
        }
        let own = self.is_home_of(name.tenant());
        let dropped = (!adopt).then(|| self.delete_topic(name, effects)).transpose()?;
        if !own {
            // The home may list another topic of this name, which can be followed now.
            self.update_ledger(name.tenant(), effects, |ledger| ledger.changed_at = None);
        }
        if let Some(done) = dropped {
            return Ok(done);
        }
        self.pin_identities(name.tenant(), name.namespace(), effects);
        let namespace = Subject::namespace(name.tenant(), name.namespace());
        let orphaned = self.home_status(&namespace) == Some(&HomeStatus::Orphaned);
        for subject in [Some(subject), orphaned.then_some(namespace)].into_iter().flatten() {
            match own {
                true => self.forget_home_status(subject, effects),
                false => self.set_home_status(subject, HomeStatus::Offered, effects),
            }
        }
        if own {
            self.changed_at_home(name.tenant(), effects);
        }
        Ok(ControlDone::Changed)
    }
}
