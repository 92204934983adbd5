//! Sets and reads namespace policies.

use meridian_control::{ControlChange, ControlMachine};
use meridian_model::topology::BacklogPolicy;
use meridian_proto::admin as pb;
use meridian_proto::requests::{self, expected_version};
use meridian_proto::v1::{ErrorReason, Failure};

use super::{Admin, or_default};

impl Admin {
    pub(super) async fn set_policy(
        &self,
        request: pb::SetNamespacePolicyRequest,
    ) -> Result<pb::SetNamespacePolicyResponse, Failure> {
        let (backlog, etag) = (request.backlog(), expected_version(&request.etag)?);
        let of = (or_default(request.tenant), or_default(request.namespace));
        let (tenant, namespace) = of.clone();
        let idle_ms_max = request.subscription_idle_ms_max;
        if let (None, pb::BacklogPolicy::Unspecified, None, Some(idle_ms_max)) =
            (request.delivery, backlog, etag, idle_ms_max)
        {
            return self.set_idle_limit(of, idle_ms_max).await;
        }
        let (known, _) = self.look_now(|machine| machine.namespace_policy(&tenant, &namespace)).await?;
        let change = ControlChange::SetNamespacePolicy {
            tenant,
            namespace,
            delivery: request.delivery.map_or(known.delivery, |value| requests::delivery(Some(value))),
            backlog: match backlog {
                pb::BacklogPolicy::Unspecified => known.backlog,
                pb::BacklogPolicy::Hold => BacklogPolicy::Hold,
                pb::BacklogPolicy::Drop => BacklogPolicy::Drop,
            },
            // Omitted fields keep the values that were read; the version check protects a concurrent change.
            expected_version: etag.or(Some(known.version)),
            request_id: request.request_id,
        };
        let control_index = self.change(change).await?.index;
        match idle_ms_max {
            Some(idle_ms_max) => self.set_idle_limit(of, idle_ms_max).await,
            None => self.changed_policy(&of, control_index),
        }
    }

    /// Sets how long subscriptions may be without consumers. 0 means no limit.
    async fn set_idle_limit(
        &self,
        of: (String, String),
        idle_ms_max: u64,
    ) -> Result<pb::SetNamespacePolicyResponse, Failure> {
        let ((tenant, namespace), idle_ms_max) = (of.clone(), Some(idle_ms_max).filter(|ms| *ms > 0));
        let change = ControlChange::SetNamespaceIdling { tenant, namespace, idle_ms_max };
        let control_index = self.change(change).await?.index;
        self.changed_policy(&of, control_index)
    }

    fn changed_policy(
        &self,
        (tenant, namespace): &(String, String),
        control_index: u64,
    ) -> Result<pb::SetNamespacePolicyResponse, Failure> {
        let policy = Some(self.with_state(|machine| to_wire(machine, tenant, namespace))?);
        Ok(pb::SetNamespacePolicyResponse { policy, control_index })
    }

    pub(super) async fn policy(
        &self,
        request: pb::GetNamespacePolicyRequest,
    ) -> Result<pb::GetNamespacePolicyResponse, Failure> {
        let (tenant, namespace) = (or_default(request.tenant), or_default(request.namespace));
        let looking = self.look_now(|machine| {
            let exists = machine.namespaces(&tenant).any(|known| known.name == namespace);
            exists.then(|| to_wire(machine, &tenant, &namespace))
        });
        let (found, control_index) = looking.await?;
        let missing = || {
            let why = format!("namespace {tenant}/{namespace} does not exist");
            Failure::new(ErrorReason::NotFound, why).with("field", "namespace")
        };
        Ok(pb::GetNamespacePolicyResponse { policy: Some(found.ok_or_else(missing)?), control_index })
    }
}

fn to_wire(machine: &ControlMachine, tenant: &str, namespace: &str) -> pb::NamespacePolicy {
    let policy = machine.namespace_policy(tenant, namespace);
    let backlog = match policy.backlog {
        BacklogPolicy::Hold => pb::BacklogPolicy::Hold,
        BacklogPolicy::Drop => pb::BacklogPolicy::Drop,
    };
    pb::NamespacePolicy {
        tenant: tenant.to_owned(),
        namespace: namespace.to_owned(),
        delivery: Some(requests::delivery_to_wire(policy.delivery)),
        backlog: backlog as i32,
        etag: policy.version.to_string(),
        subscription_idle_ms_max: machine.namespace_idle_ms_max(tenant, namespace),
    }
}
