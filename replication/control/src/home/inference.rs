//! Chooses the command that applies a home region's metadata, without changing any state.
//!
//! A link at feature level 1 carries no deletion records, so a deletion is inferred from a topic's absence, but only
//! while nothing shows that the home was rolled back. A cluster that is itself at level 1 must apply `Follow` as the
//! previous release does, which deletes every absent topic. It *holds* a topic by adding it to the proposed listing
//! with zero partitions: a count that no home lists, and that marks the topic as an orphan from then on.

use meridian_model::home::{
    Deletion, HomeVersion, TenantAccess, TenantDigest, TenantHistory, TenantTold, TopicTold,
};
use meridian_model::topology::Topic;
use meridian_model::{Region, TopicName, UnixMs};

use super::super::{ControlChange, ControlMachine};
use super::following::Past;
use super::{HomeStatus, Subject};

/// A tenant's shared state, as a link delivered it.
#[derive(Clone, Debug)]
pub struct ReceivedMetadata {
    /// The region that sent it.
    pub from: Region,
    /// The state.
    pub told: TenantTold,
    /// `None` on a link at feature level 1.
    pub history: Option<TenantHistory>,
    /// See [`ControlMachine::access_for`].
    pub access: Option<TenantAccess>,
    /// A digest was [behind](ControlMachine::is_behind) since the tenant was last followed.
    pub seen_behind: bool,
}

fn find<'a>(told: &'a TenantTold, name: &TopicName) -> Option<&'a TopicTold> {
    let namespace = told.namespaces.iter().find(|listed| listed.namespace == name.namespace())?;
    namespace.topics.iter().find(|listed| listed.topic == name.topic())
}

impl ControlMachine {
    /// Whether a digest is older than what is known here of the same home.
    pub fn is_behind(&self, from: &Region, digest: &TenantDigest) -> bool {
        let speaks =
            self.region().is_some_and(|here| self.metadata_source(&digest.at.home, here) == Some(from));
        speaks
            && self
                .home(&digest.tenant)
                .is_some_and(|row| row.at.home == digest.at.home && digest.at < row.at)
    }

    /// Whether a topic is an orphan that was held at feature level 1.
    pub fn is_held(&self, name: &TopicName) -> bool {
        let marked =
            matches!(self.home_status(&Subject::topic(name)), Some(HomeStatus::Listed { partitions: 0, .. }));
        marked && !self.is_home_of(name.tenant())
    }

    /// Builds the command that applies `received`. New partitions get `replica_count` replicas, and log ids from
    /// `seed`.
    pub fn follow_command(
        &self,
        received: ReceivedMetadata,
        replica_count: u32,
        seed: u128,
    ) -> ControlChange {
        let ReceivedMetadata { from, mut told, mut history, access, seen_behind } = received;
        if history.is_none() {
            let (held, absent): (Vec<&Topic>, Vec<&Topic>) =
                self.absent_topics(&told).into_iter().partition(|topic| self.is_held(&topic.name));
            let rolled_back =
                seen_behind || self.reissues_groups(&told, &absent) || self.level_regressed(&told);
            if self.has_topic_ids() {
                let deletions =
                    if rolled_back { Vec::new() } else { self.inferred_deletions(&told, &absent) };
                history = Some(TenantHistory { deletions, ..TenantHistory::default() });
            } else {
                let kept = held.into_iter().chain(absent.into_iter().filter(|_| rolled_back));
                kept.for_each(|topic| self.hold(&mut told, topic));
            }
        }
        let told = Box::new(told);
        match (history.map(Box::new), access.map(Box::new)) {
            (Some(history), Some(access)) => {
                ControlChange::FollowWithAccess { from, told, history, access, replica_count, seed }
            }
            (Some(history), None) => {
                ControlChange::FollowWithHistory { from, told, history, replica_count, seed }
            }
            (None, _) => ControlChange::Follow { from, told, replica_count, seed },
        }
    }

    /// Whether the home of `told` once listed the subject, going by version numbers.
    fn was_known(&self, told: &TenantTold, subject: &Subject) -> bool {
        let own = self.home(&told.tenant).filter(|_| self.is_home_of(&told.tenant));
        let since: Option<&HomeVersion> = match (self.home_status(subject), own) {
            (Some(HomeStatus::Orphaned), _) => None,
            (_, Some(own)) => Some(&own.at),
            (Some(HomeStatus::Listed { since, .. }), None) => Some(since),
            _ => None,
        };
        since.is_some_and(|since| Past::of(since, told) == Past::Known)
    }

    /// The namespaces that are shared here and that `told` covers.
    fn governed(&self, told: &TenantTold) -> Vec<String> {
        let mut shared = self.shared_of(&told.tenant);
        shared.retain(|name| {
            let regions = self.namespace_regions(&told.tenant, name).map(|settings| &settings.regions);
            regions.is_some_and(|regions| regions.contains(&told.at.home)) && !told.elsewhere.contains(name)
        });
        shared
    }

    /// Topics that the home once listed, and lists no longer or with another birth.
    fn absent_topics(&self, told: &TenantTold) -> Vec<&Topic> {
        let governed = self.governed(told);
        let absent = |topic: &&Topic| {
            let name = &topic.name;
            (!topic.deleting
                && name.tenant() == told.tenant
                && governed.iter().any(|it| it == name.namespace()))
                && self.was_known(told, &Subject::topic(name))
                && find(told, name).is_none_or(|listed| listed.birth != self.identity(topic).birth)
        };
        self.topics().filter(absent).collect()
    }

    /// Whether the home lists a new topic under a group id no higher than that of an absent one. Group ids only rise,
    /// so the home was rolled back.
    fn reissues_groups(&self, told: &TenantTold, absent: &[&Topic]) -> bool {
        let births = absent.iter().map(|topic| self.identity(topic).birth);
        let highest = births.filter(|birth| birth.region == told.at.home).map(|birth| birth.group).max();
        let is_new = |name: TopicName| self.topic(&name).is_none() || absent.iter().any(|it| it.name == name);
        told.namespaces.iter().any(|namespace| {
            namespace.topics.iter().any(|topic| {
                (topic.birth.region == told.at.home && Some(topic.birth.group) <= highest)
                    && TopicName::new(&told.tenant, &namespace.namespace, &topic.topic).is_ok_and(is_new)
            })
        })
    }

    /// Whether the same home previously sent level 2 metadata. A level never falls, so the home was rolled back.
    fn level_regressed(&self, told: &TenantTold) -> bool {
        let changed_at = self.ledgers.get(&told.tenant).and_then(|ledger| ledger.changed_at);
        changed_at > Some(UnixMs(0)) && self.home(&told.tenant).is_some_and(|row| row.at.home == told.at.home)
    }

    fn inferred_deletions(&self, told: &TenantTold, absent: &[&Topic]) -> Vec<Deletion> {
        let topics = absent.iter().map(|topic| Deletion {
            namespace: topic.name.namespace().to_owned(),
            topic: Some((topic.name.topic().to_owned(), self.identity(topic))),
        });
        let namespaces = self.governed(told).into_iter().filter(|name| {
            !told.namespaces.iter().any(|listed| listed.namespace == *name)
                && self.was_known(told, &Subject::namespace(&told.tenant, name))
        });
        topics.chain(namespaces.map(|namespace| Deletion { namespace, topic: None })).collect()
    }

    /// Lists a topic as it is here, in place of any other of its name.
    fn hold(&self, told: &mut TenantTold, topic: &Topic) {
        let (tenant, name) = (topic.name.tenant(), topic.name.namespace());
        let held = TopicTold { partitions: 0, ..self.describe(topic) };
        if let Some(namespace) = told.namespaces.iter_mut().find(|listed| listed.namespace == name) {
            namespace.topics.retain(|listed| listed.topic != held.topic);
            namespace.topics.push(held);
        } else if let Some(settings) = self.namespace_regions(tenant, name) {
            told.namespaces.push(self.describe_namespace((tenant, name), settings, vec![held]));
        }
    }
}
