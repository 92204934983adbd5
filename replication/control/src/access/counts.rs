//! Exact counts of what each tenant has, and the quotas that limit them.
//!
//! A topic counts, with everything in it, until its deletion has finished.

use std::collections::BTreeMap;

use meridian_model::TopicName;
use meridian_model::access::Resource;
use meridian_model::quota::{Quota, QuotaKey, QuotaKind, QuotaScope, QuotaSource};

use crate::{ControlChange, ControlMachine, ControlRefusal};

/// A cluster-wide table whose rows are counted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Counted {
    Topics,
    Partitions,
    Subscriptions,
    NamedProducers,
}

impl Counted {
    fn of(kind: QuotaKind) -> Option<Self> {
        match kind {
            QuotaKind::Topics => Some(Self::Topics),
            QuotaKind::Partitions => Some(Self::Partitions),
            QuotaKind::Subscriptions => Some(Self::Subscriptions),
            _ => None,
        }
    }
}

/// The counts of every tenant, namespace and topic that has any, by its names. Derived from the tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts(BTreeMap<Vec<String>, [u64; 4]>);

impl Counts {
    /// Adds `delta` to the count of a topic, of its namespace and of its tenant.
    pub(crate) fn add(&mut self, topic: &TopicName, counted: Counted, delta: i64) {
        let names = [topic.tenant(), topic.namespace(), topic.topic()].map(str::to_owned);
        for depth in 1..=names.len() {
            let key = &names[..depth];
            let counts = self.0.entry(key.to_vec()).or_default();
            counts[counted as usize] = counts[counted as usize].saturating_add_signed(delta);
            if *counts == [0; 4] {
                self.0.remove(key);
            }
        }
    }

    fn get(&self, names: &[String], counted: Counted) -> u64 {
        self.0.get(names).map_or(0, |counts| counts[counted as usize])
    }
}

impl ControlMachine {
    /// The number of topics, partitions or subscriptions in a resource. `None` for other kinds.
    pub fn count(&self, key: &QuotaKey) -> Option<u64> {
        let counted = Counted::of(key.kind)?;
        Some(match (key.resource.names(), counted) {
            ([], Counted::Topics) => self.topics.len() as u64,
            ([], Counted::Partitions) => self.groups.len() as u64,
            ([], Counted::Subscriptions) => self.subscriptions.len() as u64,
            (names, _) => self.counts.get(names, counted),
        })
    }

    /// Derives the counts from restored tables.
    pub(crate) fn recount(&mut self) {
        for topic in self.topics.values() {
            self.counts.add(&topic.name, Counted::Topics, 1);
            self.counts.add(&topic.name, Counted::Partitions, topic.partitions.len() as i64);
        }
        for (topic, _) in self.subscriptions.keys() {
            self.counts.add(topic, Counted::Subscriptions, 1);
        }
        for (topic, _) in self.producers.keys() {
            self.counts.add(topic, Counted::NamedProducers, 1);
        }
    }

    /// Half of a cluster-wide table, for a tenant that has no quota on it.
    pub(super) fn built_in_quota(&self, key: &QuotaKey) -> Option<Quota> {
        let table_max = match key.kind {
            QuotaKind::Topics => self.bounds.topics_max as u64,
            QuotaKind::Partitions => self.bounds.groups_max,
            QuotaKind::Subscriptions => self.bounds.subscriptions_max as u64,
            _ => return None,
        };
        let quota = Quota { limit: table_max / 2, scope: QuotaScope::Region, source: QuotaSource::BuiltIn };
        (self.uses_tenancy() && key.resource.names().len() == 1).then_some(quota)
    }

    /// Refuses a client's change that would exceed a quota. What comes from another region is never refused, and
    /// neither is a change whose target exists already or lacks its parent: that one gets its own refusal.
    pub(crate) fn check_counts(&self, change: &ControlChange) -> Result<(), ControlRefusal> {
        if !self.uses_tenancy() {
            return Ok(());
        }
        let live = |name: &TopicName| self.topic(name).filter(|topic| !topic.deleting);
        let partitions_max = self.bounds.topic_partitions_max;
        match change {
            ControlChange::CreateNamespace { tenant, name, .. }
                if self.require_namespace(tenant, name).is_err() =>
            {
                let have = self.namespaces(tenant).count();
                ControlRefusal::at_limit("namespaces of a tenant", have, self.bounds.namespaces_max / 2)
            }
            ControlChange::CreateTopic { name, partitions, .. }
                if *partitions <= partitions_max
                    && self.topic(name).is_none()
                    && self.require_namespace(name.tenant(), name.namespace()).is_ok() =>
            {
                self.check_count(name, QuotaKind::Topics, 1)?;
                self.check_count(name, QuotaKind::Partitions, u64::from(*partitions))
            }
            ControlChange::AddPartitions { name, total, .. } if *total <= partitions_max => {
                let added = live(name).map(|topic| total.saturating_sub(topic.partitions.len() as u32));
                self.check_count(name, QuotaKind::Partitions, u64::from(added.unwrap_or(0)))
            }
            ControlChange::CreateSubscription { topic, name, .. }
            | ControlChange::ShareSubscription { topic, name, birth: None, .. }
                if live(topic).is_some() && self.subscription(topic, name).is_none() =>
            {
                self.check_count(topic, QuotaKind::Subscriptions, 1)
            }
            ControlChange::OpenProducer { topic, name, .. }
                if live(topic).is_some() && !self.producers.contains_key(&(topic.clone(), name.clone())) =>
            {
                let have = self.counts.get(&[topic.tenant().to_owned()], Counted::NamedProducers) as usize;
                ControlRefusal::at_limit("named producers of a tenant", have, self.bounds.producers_max / 2)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the quotas of a topic's tenant, of its namespace and of the topic itself have room for `added` more.
    fn check_count(&self, topic: &TopicName, kind: QuotaKind, added: u64) -> Result<(), ControlRefusal> {
        let topic = Resource::from(topic);
        // The quotas of the cluster are only defaults.
        for resource in topic.path().skip(1) {
            let key = QuotaKey { resource, kind };
            if let Some((quota, count)) = self.quota(&key).zip(self.count(&key))
                && added > quota.limit.saturating_sub(count)
            {
                return Err(ControlRefusal::Quota { key, limit: quota.limit });
            }
        }
        Ok(())
    }
}
