//! Identities of shared topics, and the age of shared settings. Rows are written from feature level 2 on.

use meridian_machine::{Effect, Table};
use meridian_model::feature::Feature;
use meridian_model::home::{
    Birth, NamespaceRevision, NamespaceTold, TopicClaim, TopicIdentity, TopicRevision,
};
use meridian_model::topology::Topic;
use meridian_model::{TopicId, TopicName, UnixMs};
use serde::{Deserialize, Serialize};

use super::super::ControlMachine;
use super::super::row::Stored;
use super::{HomeStatus, Subject};

/// Which incarnation a shared topic is, and how old the settings of a topic or a namespace are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revision {
    pub(crate) subject: Subject,
    /// `None` for a namespace, and where [`ControlMachine::identity`] derives it.
    pub(super) identity: Option<TopicIdentity>,
    /// When an operator last changed the settings, by the clock of the home of that time.
    pub(super) settings_at: UnixMs,
    /// The settings here keep more than the home's older ones, and are offered to it.
    pub(super) ahead: bool,
}

impl Stored for Revision {
    const TABLE: Table = Table::Revision;

    fn key(&self) -> Vec<u8> {
        self.subject.key()
    }
}

impl ControlMachine {
    pub(crate) fn has_topic_ids(&self) -> bool {
        self.feature_level().allows(Feature::TopicIds)
    }

    /// The identity that is stored, or else the birth that the home listed, or else that of a topic created here.
    pub(super) fn identity(&self, topic: &Topic) -> TopicIdentity {
        let subject = Subject::topic(&topic.name);
        if let Some(stored) = self.revisions.get(&subject).and_then(|row| row.identity.as_ref()) {
            return stored.clone();
        }
        match self.home_status(&subject) {
            Some(HomeStatus::Listed { birth: Some(birth), .. }) => {
                TopicIdentity { birth: birth.clone(), id: None }
            }
            _ => self.local_identity(topic),
        }
    }

    /// The identity with which this region names a topic to others. `None` if no home governs its namespace: each
    /// region then creates the topic itself, and they share only the name.
    pub fn claim(&self, topic: &Topic) -> Option<TopicClaim> {
        let at = &self.home(topic.name.tenant())?.at;
        let settings = self.namespace_regions(topic.name.tenant(), topic.name.namespace())?;
        let claim = || TopicClaim { identity: self.identity(topic), home: at.home.clone(), epoch: at.epoch };
        settings.regions.contains(&at.home).then(claim)
    }

    /// Whether the local topic of this name differs from the one that another region claims. Without a claim, it does
    /// not.
    pub fn is_other_topic(&self, name: &TopicName, claimed: Option<&TopicClaim>) -> bool {
        let own = self.topic(name).and_then(|topic| self.claim(topic));
        own.zip(claimed).is_some_and(|(own, claimed)| own.contradicts(claimed))
    }

    /// The identity of a topic that was created in this region.
    pub(super) fn local_identity(&self, topic: &Topic) -> TopicIdentity {
        let first = topic.partitions.first();
        let birth = Birth {
            region: self.region().cloned().unwrap_or_else(|| unreachable!("only regions share topics")),
            group: first.map(|placement| placement.group).unwrap_or_default(),
        };
        TopicIdentity { birth, id: first.map(|placement| TopicId(placement.log.0)) }
    }

    /// The stored revision, or a blank one.
    pub(super) fn revision(&self, subject: &Subject) -> Revision {
        let blank =
            || Revision { subject: subject.clone(), identity: None, settings_at: UnixMs(0), ahead: false };
        self.revisions.get(subject).cloned().unwrap_or_else(blank)
    }

    /// The revisions of namespaces that are listed or offered from here.
    pub(super) fn revisions_of(&self, tenant: &str, namespaces: &[NamespaceTold]) -> Vec<NamespaceRevision> {
        let of_topic = |namespace: &str, topic: &str| {
            let name = TopicName::new(tenant, namespace, topic).ok()?;
            let settings_at = self.revision(&Subject::topic(&name)).settings_at;
            Some(TopicRevision { id: self.identity(self.topic(&name)?).id, settings_at })
        };
        let of_namespace = |NamespaceTold { namespace, topics, .. }: &NamespaceTold| NamespaceRevision {
            settings_at: self.revision(&Subject::namespace(tenant, namespace)).settings_at,
            topics: topics.iter().map(|told| of_topic(namespace, &told.topic).unwrap_or_default()).collect(),
        };
        namespaces.iter().map(of_namespace).collect()
    }

    /// Stores a revision. Below feature level 2 there are none.
    pub(super) fn put_revision(&mut self, row: Revision, effects: &mut Vec<Effect>) {
        if self.has_topic_ids() && self.revision(&row.subject) != row {
            effects.push(row.put());
            self.revisions.insert(row.subject.clone(), row);
        }
    }

    /// Removes the revision of a deleted topic or namespace.
    pub(crate) fn forget_revision(&mut self, subject: &Subject, effects: &mut Vec<Effect>) {
        if let Some(row) = self.revisions.remove(subject) {
            effects.push(row.delete());
        }
    }

    /// Records the time at which an operator changed shared settings.
    pub(super) fn stamp_settings(&mut self, subject: &Subject, effects: &mut Vec<Effect>) {
        let known = self.revision(subject);
        let settings_at = self.core.last_stamp.max(UnixMs(known.settings_at.0.saturating_add(1)));
        self.put_revision(Revision { settings_at, ahead: false, ..known }, effects);
    }

    /// Stores the identities of a namespace's topics, so that they do not change with the topics' home statuses.
    pub(super) fn pin_identities(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        self.assign_identities((tenant, namespace), Self::identity, effects);
    }

    /// Makes the topics of a namespace that left this region topics of its own: a later deletion of the shared topics
    /// does not name them.
    pub(super) fn detach_identities(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        let detached = |machine: &Self, topic: &Topic| {
            let local = machine.local_identity(topic);
            let index = u128::from(machine.core.applied_index);
            TopicIdentity { id: local.id.map(|id| TopicId::from_u128(id.as_u128() ^ index)), ..local }
        };
        self.assign_identities((tenant, namespace), detached, effects);
    }

    fn assign_identities(
        &mut self,
        (tenant, namespace): (&str, &str),
        identity: impl Fn(&Self, &Topic) -> TopicIdentity,
        effects: &mut Vec<Effect>,
    ) {
        let row = |topic: &Topic| Revision {
            identity: Some(identity(self, topic)),
            ..self.revision(&Subject::topic(&topic.name))
        };
        let rows: Vec<Revision> = self.live_topics(tenant, namespace).map(row).collect();
        rows.into_iter().for_each(|row| self.put_revision(row, effects));
    }
}
