//! Applies a home region's metadata at feature level 2.
//!
//! A topic is deleted only by a deletion record that names its identity. A topic that the home does not list, or lists
//! with another identity, becomes an orphan.

use std::collections::BTreeMap;

use meridian_machine::Effect;
use meridian_model::home::{
    Deletion, NamespaceRevision, NamespaceTold, TenantHistory, TenantTold, TopicIdentity, TopicRevision,
    TopicTold,
};
use meridian_model::{Region, TopicName, UnixMs};

use super::super::{ControlDone, ControlMachine, ControlRefusal};
use super::following::Past;
use super::{HomeStatus, Revision, Subject};

/// The identity of every listed topic, by namespace and name.
type Listed<'a> = BTreeMap<(&'a str, &'a str), TopicIdentity>;

fn listed<'a>(told: &'a TenantTold, history: &TenantHistory) -> Listed<'a> {
    let mut listed = Listed::new();
    for (at, namespace) in told.namespaces.iter().enumerate() {
        for (position, topic) in namespace.topics.iter().enumerate() {
            let id = history.revisions.get(at).and_then(|of| of.topics.get(position)?.id);
            let identity = TopicIdentity { birth: topic.birth.clone(), id };
            listed.insert((namespace.namespace.as_str(), topic.topic.as_str()), identity);
        }
    }
    listed
}

/// Whether the home lists what a record says was deleted: it was restored from before the deletion, or took over
/// without knowing of it.
fn is_relisted(deletion: &Deletion, told: &TenantTold, listed: &Listed<'_>) -> bool {
    let namespace = deletion.namespace.as_str();
    match &deletion.topic {
        Some((topic, identity)) => {
            listed.get(&(namespace, topic.as_str())).is_some_and(|it| it.matches(identity))
        }
        None => told.namespaces.iter().any(|listed| listed.namespace == namespace),
    }
}

/// The revision after the home's settings of `told_at` were taken, or, if `ahead`, widened by those here.
fn revised(known: Revision, received_settings_at: UnixMs, ahead: bool) -> Revision {
    let settings_at = if ahead {
        known.settings_at.max(UnixMs(received_settings_at.0.saturating_add(1)))
    } else {
        received_settings_at
    };
    Revision { settings_at, ahead, ..known }
}

impl ControlMachine {
    pub(super) fn follow_with_history(
        &mut self,
        from: &Region,
        (told, history): (&TenantTold, &TenantHistory),
        drawn: (u32, u128),
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let here = self.admit_metadata(from, told, history.changed_at)?;
        for namespace in self.shared_of(&told.tenant) {
            self.pin_identities(&told.tenant, &namespace, effects);
        }
        self.step_down(&told.tenant, effects);

        let listed = listed(told, history);
        let holds = |deletion: &&Deletion| !is_relisted(deletion, told, &listed);
        let deletions: Vec<Deletion> = history.deletions.iter().filter(holds).cloned().collect();
        deletions.iter().for_each(|deletion| self.apply_deletion(told, deletion, effects));
        let again = self.home(&told.tenant).is_some_and(|row| row.at == told.at);
        self.update_ledger(&told.tenant, effects, |ledger| {
            ledger.refreshes = if again { ledger.refreshes.saturating_add(1) } else { 0 };
            ledger.deletions.retain(|known| holds(&known) && !deletions.contains(known));
            ledger.deletions.extend(deletions.iter().cloned());
            (ledger.changed_at, ledger.restored_from) =
                (Some(history.changed_at), history.restored_from.clone());
        });

        let (mut taken, mut revisions) = (told.clone(), Vec::new());
        for (at, namespace) in taken.namespaces.iter_mut().enumerate() {
            self.reconcile_namespace(told, namespace, history.revisions.get(at), &mut revisions);
        }
        self.apply_metadata(&here, &taken, Some(&deletions), drawn, effects);
        for revision in revisions {
            if matches!(self.home_status(&revision.subject), Some(HomeStatus::Listed { .. })) {
                self.put_revision(revision, effects);
            }
        }
        Ok(ControlDone::Changed)
    }

    /// Deletes the topic that a record names, unless it is this region's own or is about to become so.
    fn apply_deletion(&mut self, told: &TenantTold, deletion: &Deletion, effects: &mut Vec<Effect>) {
        let Some((topic, identity)) = &deletion.topic else { return };
        let Ok(name) = TopicName::new(&told.tenant, &deletion.namespace, topic) else { return };
        let shared = self.home_status(&Subject::topic(&name)).is_some()
            && !told.elsewhere.contains(&deletion.namespace);
        if shared && self.topic(&name).is_some_and(|topic| self.identity(topic).matches(identity)) {
            // Refused only if it is being deleted already.
            drop(self.delete_topic(&name, effects));
        }
    }

    /// Rewrites a listed namespace to the settings that should apply here, and collects the resulting revisions.
    fn reconcile_namespace(
        &self,
        told: &TenantTold,
        namespace: &mut NamespaceTold,
        revision: Option<&NamespaceRevision>,
        revisions: &mut Vec<Revision>,
    ) {
        let known = self.revision(&Subject::namespace(&told.tenant, &namespace.namespace));
        let received_settings_at = revision.map(|revision| revision.settings_at);
        let stale = self.home_status(&known.subject).is_some()
            && received_settings_at.is_some_and(|at| at < known.settings_at);
        let widened = self.widened_namespace(&told.tenant, namespace);
        let ahead = stale && widened != (namespace.delivery, namespace.backlog);
        if ahead {
            (namespace.delivery, namespace.backlog) = widened;
        }
        revisions.push(revised(known, received_settings_at.unwrap_or_default(), ahead));

        let mut of_topics = revision.into_iter().flat_map(|revision| &revision.topics);
        let NamespaceTold { namespace, topics, .. } = namespace;
        topics.retain_mut(|topic| {
            let revision = of_topics.next();
            // A name that is not valid stays listed, and is reported as a misfit.
            let Ok(name) = TopicName::new(&told.tenant, namespace, &topic.topic) else { return true };
            self.reconcile_topic(told, (&name, topic), revision, revisions)
        });
    }

    /// The same for a topic. Returns `false` if a different topic has its name here, so that it does not count as
    /// listed.
    fn reconcile_topic(
        &self,
        told: &TenantTold,
        (name, topic): (&TopicName, &mut TopicTold),
        revision: Option<&TopicRevision>,
        revisions: &mut Vec<Revision>,
    ) -> bool {
        let known = self.revision(&Subject::topic(name));
        let mut identity = TopicIdentity { birth: topic.birth.clone(), id: revision.and_then(|of| of.id) };
        let received_settings_at = revision.map(|revision| revision.settings_at);
        let older = received_settings_at.is_some_and(|at| at < known.settings_at);
        let stale = match (self.topic(name), self.home_status(&known.subject)) {
            (Some(here), _) if here.deleting => return true,
            (None, _) => false,
            // It was shared before, if it has a revision.
            (_, None) => older,
            (Some(here), Some(_)) if self.identity(here).matches(&identity) => {
                identity.id = identity.id.or(self.identity(here).id);
                older
            }
            // Topics of one name that two regions had before they shared a home become one.
            (_, Some(HomeStatus::Offered)) => true,
            (_, Some(HomeStatus::Listed { since, .. })) if Past::of(since, told) == Past::Rival => true,
            (_, Some(HomeStatus::Listed { .. } | HomeStatus::Orphaned)) => return false,
        };
        let widened = self.widened_topic(name, topic);
        let ahead = stale && received_settings_at.is_some() && widened != (topic.retention, topic.delivery);
        if ahead {
            (topic.retention, topic.delivery) = widened;
        }
        revisions.push(revised(
            Revision { identity: Some(identity), ..known },
            received_settings_at.unwrap_or_default(),
            ahead,
        ));
        true
    }
}
