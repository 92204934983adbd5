//! Merges the settings that a rolled-back or replaced home lists with newer local ones.
//!
//! Retention, expiry and the backlog policy remove messages, so an older value never replaces a newer one that keeps
//! more.

use meridian_model::TopicName;
use meridian_model::home::{NamespaceTold, TopicTold};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention};

use super::super::ControlMachine;

/// The larger of two bounds, of which `None` is unbounded.
fn larger(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one?.max(other?))
}

impl ControlMachine {
    /// The settings of `told`, raised to those of the topic here wherever these keep more.
    pub(super) fn widened_topic(&self, name: &TopicName, told: &TopicTold) -> (Retention, DeliveryPolicy) {
        let here = self.topic(name).map_or(told.retention, |topic| topic.retention);
        let retention = Retention {
            age_ms: larger(here.age_ms, told.retention.age_ms),
            bytes: larger(here.bytes, told.retention.bytes),
        };
        // A topic without a time to live of its own has that of its namespace.
        let inherited = self.namespace_policy(name.tenant(), name.namespace()).delivery.ttl_ms;
        let (ours, theirs) = (self.own_delivery(name).ttl_ms, told.delivery.ttl_ms);
        let theirs_keeps = larger(ours.or(inherited), theirs.or(inherited)) == theirs.or(inherited);
        (retention, DeliveryPolicy { ttl_ms: if theirs_keeps { theirs } else { ours }, ..told.delivery })
    }

    /// The policy of `told`, raised to that of the namespace here wherever this keeps more.
    pub(super) fn widened_namespace(
        &self,
        tenant: &str,
        told: &NamespaceTold,
    ) -> (DeliveryPolicy, BacklogPolicy) {
        let here = self.namespace_policy(tenant, &told.namespace);
        let ttl_ms = larger(here.delivery.ttl_ms, told.delivery.ttl_ms);
        let backlog = if here.backlog == BacklogPolicy::Hold { BacklogPolicy::Hold } else { told.backlog };
        (DeliveryPolicy { ttl_ms, ..told.delivery }, backlog)
    }
}
