//! The default idle timeout of a namespace's subscriptions.
//!
//! Each region sets its own, because a consumer connects to only one region.

use meridian_machine::{Effect, Table};
use serde::{Deserialize, Serialize};

use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal, Subscription};

/// The row of one namespace. A namespace without this setting has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NamespaceIdleTimeout {
    pub(super) tenant: String,
    pub(super) namespace: String,
    pub(super) idle_ms_max: u64,
}

impl Stored for NamespaceIdleTimeout {
    const TABLE: Table = Table::NamespaceIdling;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant, &self.namespace])
    }
}

impl ControlMachine {
    /// A namespace's default idle timeout for subscriptions, in milliseconds. `None` means no timeout.
    pub fn namespace_idle_ms_max(&self, tenant: &str, namespace: &str) -> Option<u64> {
        self.namespace_idle_timeouts.get(&(tenant.to_owned(), namespace.to_owned())).copied()
    }

    /// A subscription's idle timeout in milliseconds: its own, or else its namespace's. `None` means no timeout.
    pub fn idle_ms_max(&self, subscription: &Subscription) -> Option<u64> {
        let topic = &subscription.topic;
        let own = subscription.settings.idle_ms_max;
        own.or_else(|| self.namespace_idle_ms_max(topic.tenant(), topic.namespace()))
    }

    /// Idempotent.
    pub(super) fn set_namespace_idle_timeout(
        &mut self,
        (tenant, namespace): (&str, &str),
        idle_ms_max: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        self.require_namespace(tenant, namespace)?;
        match idle_ms_max {
            None => self.remove_idle_timeout(tenant, namespace, effects),
            Some(0) => {
                let why = "must be greater than 0; omit it to keep idle subscriptions";
                return Err(ControlRefusal::invalid("subscription_idle_ms_max", why));
            }
            Some(idle_ms_max) => {
                let row =
                    NamespaceIdleTimeout { tenant: tenant.into(), namespace: namespace.into(), idle_ms_max };
                effects.push(row.put());
                self.namespace_idle_timeouts.insert((row.tenant, row.namespace), row.idle_ms_max);
            }
        }
        Ok(ControlDone::Changed)
    }

    pub(super) fn remove_idle_timeout(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        let key = (tenant.to_owned(), namespace.to_owned());
        if let Some(idle_ms_max) = self.namespace_idle_timeouts.remove(&key) {
            effects.push(NamespaceIdleTimeout { tenant: key.0, namespace: key.1, idle_ms_max }.delete());
        }
    }
}
