//! Administers the policies that a namespace sets for its topics.

use futures::FutureExt;
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy};
use meridian_proto::admin as wire;
use meridian_proto::requests::{delivery, delivery_to_wire};

use super::{Admin, service};
use crate::Error;

/// The policies of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespacePolicyInfo {
    /// The tenant.
    pub tenant: String,
    /// The name of the namespace within the tenant.
    pub namespace: String,
    /// The default TTL and delay limit, for topics without their own.
    pub delivery: DeliveryPolicy,
    /// What retention does with messages that a durable subscription has not settled.
    pub backlog: BacklogPolicy,
    /// The version of the policies, for [`Admin::set_namespace_policy`].
    pub etag: String,
    /// The default idle timeout of subscriptions in this region, in milliseconds: one without its own timeout is
    /// deleted after this long without a consumer. `None` means never.
    pub subscription_idle_ms_max: Option<u64>,
}

impl NamespacePolicyInfo {
    fn from_wire(policy: Option<wire::NamespacePolicy>) -> Result<Self, Error> {
        let policy = policy.ok_or_else(|| Error::internal("the response lacks the namespace's policy"))?;
        let backlog = match policy.backlog() {
            wire::BacklogPolicy::Drop => BacklogPolicy::Drop,
            wire::BacklogPolicy::Hold | wire::BacklogPolicy::Unspecified => BacklogPolicy::Hold,
        };
        Ok(Self {
            tenant: policy.tenant,
            namespace: policy.namespace,
            delivery: delivery(policy.delivery),
            backlog,
            etag: policy.etag,
            subscription_idle_ms_max: policy.subscription_idle_ms_max,
        })
    }
}

impl Admin {
    /// Sets the policies of a namespace. An argument of `None` leaves that policy unchanged. Partitions apply the
    /// change within a second or two.
    ///
    /// With an `etag`, the call fails if the policies have changed since they were read. Without one, it fails only on
    /// a concurrent change.
    pub async fn set_namespace_policy(
        &self,
        tenant: &str,
        namespace: &str,
        delivery: Option<DeliveryPolicy>,
        backlog: Option<BacklogPolicy>,
        etag: Option<&str>,
    ) -> Result<NamespacePolicyInfo, Error> {
        let backlog = match backlog {
            None => wire::BacklogPolicy::Unspecified,
            Some(BacklogPolicy::Hold) => wire::BacklogPolicy::Hold,
            Some(BacklogPolicy::Drop) => wire::BacklogPolicy::Drop,
        };
        let request = wire::SetNamespacePolicyRequest {
            tenant: tenant.into(),
            namespace: namespace.into(),
            delivery: delivery.map(delivery_to_wire),
            backlog: backlog as i32,
            etag: etag.unwrap_or_default().into(),
            request_id: self.request_id(),
            subscription_idle_ms_max: None,
        };
        self.change_policy(request).await
    }

    /// Sets the default idle timeout of a namespace's subscriptions in this region, in milliseconds. A subscription
    /// without its own timeout is deleted after this long without a consumer, and soon if it has already been idle that
    /// long. `None` means never.
    pub async fn set_subscription_idle(
        &self,
        tenant: &str,
        namespace: &str,
        idle_ms_max: Option<u64>,
    ) -> Result<NamespacePolicyInfo, Error> {
        let request = wire::SetNamespacePolicyRequest {
            tenant: tenant.into(),
            namespace: namespace.into(),
            request_id: self.request_id(),
            subscription_idle_ms_max: Some(idle_ms_max.unwrap_or(0)),
            ..wire::SetNamespacePolicyRequest::default()
        };
        self.change_policy(request).await
    }

    async fn change_policy(
        &self,
        request: wire::SetNamespacePolicyRequest,
    ) -> Result<NamespacePolicyInfo, Error> {
        let what = format!("set the policy of namespace {}/{}", request.tenant, request.namespace);
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).set_namespace_policy(request).await }.boxed()
        });
        NamespacePolicyInfo::from_wire(call.await?.policy)
    }

    /// Returns the policies of a namespace.
    pub async fn get_namespace_policy(
        &self,
        tenant: &str,
        namespace: &str,
    ) -> Result<NamespacePolicyInfo, Error> {
        let what = format!("get the policy of namespace {tenant}/{namespace}");
        let request = wire::GetNamespacePolicyRequest { tenant: tenant.into(), namespace: namespace.into() };
        let call = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { service(channel).get_namespace_policy(request).await }.boxed()
        });
        NamespacePolicyInfo::from_wire(call.await?.policy)
    }
}
