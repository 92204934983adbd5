//! Identifies the namespace or topic that a home status or a change refers to.

use meridian_model::TopicName;
use serde::{Deserialize, Serialize};

use super::super::ControlChange;
use super::super::row::join_key;

/// A namespace, or a topic of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(super) tenant: String,
    pub(super) namespace: String,
    /// Empty: the namespace itself. No topic has such a name.
    pub(super) topic: String,
}

impl Subject {
    pub(crate) fn topic(name: &TopicName) -> Self {
        let [tenant, namespace, topic] = [name.tenant(), name.namespace(), name.topic()].map(str::to_owned);
        Self { tenant, namespace, topic }
    }

    pub(crate) fn namespace(tenant: &str, namespace: &str) -> Self {
        Self { tenant: tenant.into(), namespace: namespace.into(), topic: String::new() }
    }

    pub(super) fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant, &self.namespace, &self.topic])
    }
}

/// The tenant and namespace whose shared metadata a change affects. `None` if it affects only local state.
pub(super) fn changed_by(change: &ControlChange) -> Option<(&str, &str)> {
    match change {
        ControlChange::CreateTopic { name, .. }
        | ControlChange::UpdateTopic { name, .. }
        | ControlChange::ConfigureTopic { name, .. }
        | ControlChange::AddPartitions { name, .. }
        | ControlChange::DeleteTopic { name, .. } => Some((name.tenant(), name.namespace())),
        ControlChange::DeleteNamespace { tenant, name, .. } => Some((tenant, name)),
        ControlChange::SetNamespaceRegions { tenant, namespace, .. }
        | ControlChange::SetNamespacePolicy { tenant, namespace, .. } => Some((tenant, namespace)),
        _ => None,
    }
}
