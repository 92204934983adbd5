//! Namespace policies: defaults for delivery and backlog. A topic's own settings take precedence.

use meridian_machine::{Effect, Table};
use meridian_model::TopicName;
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, NamespacePolicy, Topic};
use serde::{Deserialize, Serialize};

use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal, delivery};

/// The row of one namespace. A namespace without this setting has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PolicyOfNamespace {
    pub(super) tenant: String,
    pub(super) namespace: String,
    pub(super) policy: NamespacePolicy,
}

impl Stored for PolicyOfNamespace {
    const TABLE: Table = Table::NamespacePolicy;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant, &self.namespace])
    }
}

/// The resource name of a namespace's policy.
pub(super) fn resource(tenant: &str, namespace: &str) -> String {
    format!("{}/policy", super::tenant::namespace_resource(tenant, namespace))
}

impl ControlMachine {
    /// A namespace's policy, or the default if none was set.
    pub fn namespace_policy(&self, tenant: &str, namespace: &str) -> NamespacePolicy {
        let key = (tenant.to_owned(), namespace.to_owned());
        self.namespace_policies.get(&key).copied().unwrap_or_default()
    }

    /// Every policy that was set, with its tenant and namespace.
    pub fn all_namespace_policies(&self) -> impl Iterator<Item = (&str, &str, &NamespacePolicy)> {
        let all = self.namespace_policies.iter();
        all.map(|((tenant, namespace), policy)| (tenant.as_str(), namespace.as_str(), policy))
    }

    /// A topic's effective delay and expiry settings: its own, or else its namespace's.
    pub fn delivery(&self, topic: &TopicName) -> DeliveryPolicy {
        let own = self.own_delivery(topic);
        let inherited = self.namespace_policy(topic.tenant(), topic.namespace()).delivery;
        match planted!(NamespaceOverrules) {
            true => inherited.or(own),
            false => own.or(inherited),
        }
    }

    /// How retention treats a topic's messages that a subscription still needs.
    pub fn backlog_policy(&self, topic: &TopicName) -> BacklogPolicy {
        self.namespace_policy(topic.tenant(), topic.namespace()).backlog
    }

    /// The control index of the last change to the topic or to its namespace's policy.
    pub fn settings_version(&self, topic: &Topic) -> u64 {
        let (tenant, namespace) = (topic.name.tenant(), topic.name.namespace());
        topic.version.max(self.namespace_policy(tenant, namespace).version)
    }

    pub(super) fn set_namespace_policy(
        &mut self,
        (tenant, namespace): (&str, &str),
        (delivery, backlog): (DeliveryPolicy, BacklogPolicy),
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        delivery::check(delivery)?;
        self.require_namespace(tenant, namespace)?;
        let present = self.namespace_policy(tenant, namespace).version;
        if expected_version.is_some_and(|expected| expected != present) && !planted!(PolicyVersionIgnored) {
            let why = format!("what the namespace says has version {present}, expected was another");
            return Err(ControlRefusal::conflict(why));
        }
        let policy = NamespacePolicy { delivery, backlog, version: self.core.applied_index };
        let row = PolicyOfNamespace { tenant: tenant.into(), namespace: namespace.into(), policy };
        effects.push(row.put());
        self.namespace_policies.insert((row.tenant, row.namespace), policy);
        Ok(ControlDone::Changed)
    }

    /// Removes the policy of a deleted namespace.
    pub(super) fn forget_policy_of(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        let key = (tenant.to_owned(), namespace.to_owned());
        let known = self.namespace_policies.remove(&key).filter(|_| !planted!(KeepsPolicyOfDeleted));
        if let Some(policy) = known {
            effects.push(PolicyOfNamespace { tenant: key.0, namespace: key.1, policy }.delete());
        }
    }
}
