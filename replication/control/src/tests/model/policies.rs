//! The model of namespace policies.

use meridian_model::TopicName;
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, NamespacePolicy};

use super::{Model, Refused, Verdict, refuse};
use crate::ControlDone;
use crate::tests::coverage::{Coverage, Met};

impl Model {
    pub(super) fn set_policy(
        &mut self,
        (tenant, namespace): (&str, &str),
        (delivery, backlog): (DeliveryPolicy, BacklogPolicy),
        expected: Option<u64>,
        met: &mut Coverage,
    ) -> Verdict {
        const LONGEST: u64 = 366 * 24 * 3_600 * 1_000;
        let is_wrong = |ms: Option<u64>| ms.is_some_and(|ms| ms == 0 || ms > LONGEST);
        if is_wrong(delivery.delay_ms_max) {
            return refuse(met, Met::PolicyBadDelay, Refused::Invalid("delay_ms_max"));
        }
        if is_wrong(delivery.ttl_ms) {
            return refuse(met, Met::PolicyBadTtl, Refused::Invalid("ttl_ms"));
        }
        let key = (tenant.to_owned(), namespace.to_owned());
        if !self.namespaces.contains_key(&key) {
            let refused = Refused::NotFound(format!("tenants/{tenant}/namespaces/{namespace}"));
            return refuse(met, Met::PolicyOfUnknownNamespace, refused);
        }
        let known = self.policies.get(&key).map(|policy| policy.version);
        if expected.is_some_and(|expected| expected != known.unwrap_or(0)) {
            return refuse(met, Met::PolicyOtherVersion, Refused::Conflict);
        }
        met.met(match (known, expected) {
            (None, None) => Met::PolicySaid,
            (None, Some(_)) => Met::PolicySaidAsFirst,
            (Some(_), None) => Met::PolicyChanged,
            (Some(_), Some(_)) => Met::PolicyChangedAsExpected,
        });
        self.policies.insert(key, NamespacePolicy { delivery, backlog, version: self.at.index });
        Ok(ControlDone::Changed)
    }

    pub(super) fn end_policy_of(&mut self, key: &(String, String), met: &mut Coverage) {
        if self.policies.remove(key).is_some() {
            met.met(Met::NamespaceDeletedWithPolicy);
        }
    }

    /// What holds for a topic: longest delay, and life of messages that say nothing.
    pub(in crate::tests) fn holds(&self, name: &TopicName, met: &mut Coverage) -> [Option<u64>; 2] {
        let own = self.deliveries.get(name).copied().unwrap_or_default();
        let key = (name.tenant().to_owned(), name.namespace().to_owned());
        let settings = self.policies.get(&key).copied().unwrap_or_default().delivery;
        let both = [(own.delay_ms_max, settings.delay_ms_max), (own.ttl_ms, settings.ttl_ms)];
        both.map(|(own, settings)| match (own, settings) {
            (Some(own), Some(settings)) if own != settings => {
                met.met(Met::TopicOverrules);
                Some(own)
            }
            (None, Some(settings)) => {
                met.met(Met::TopicInherits);
                Some(settings)
            }
            (own, _) => own,
        })
    }
}
