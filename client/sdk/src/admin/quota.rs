//! Administers quotas.

use std::collections::BTreeMap;

use futures::FutureExt;
use meridian_model::limits;
use meridian_proto::admin as wire;
use meridian_proto::admin::quota_service_client::QuotaServiceClient;

use super::{Admin, QuotaKind, QuotaScope, QuotaSource};
use crate::Error;
use crate::node_channel::NodeChannel;

/// The changes of one [`Admin::set_quotas`] call. A later change of a quota replaces an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "the changes are applied by `Admin::set_quotas`"]
pub struct QuotaChanges(BTreeMap<QuotaKind, Option<(u64, QuotaScope)>>);

impl QuotaChanges {
    /// No changes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a limit that applies in each of the tenant's regions separately.
    pub fn set(self, kind: impl Into<QuotaKind>, limit: u64) -> Self {
        self.with(kind.into(), Some((limit, QuotaScope::Region)))
    }

    /// Sets a rate that applies to all of the tenant's regions together.
    pub fn set_global(self, kind: impl Into<QuotaKind>, limit: u64) -> Self {
        self.with(kind.into(), Some((limit, QuotaScope::Global)))
    }

    /// Removes a limit.
    pub fn remove(self, kind: impl Into<QuotaKind>) -> Self {
        self.with(kind.into(), None)
    }

    fn with(mut self, kind: QuotaKind, value: Option<(u64, QuotaScope)>) -> Self {
        self.0.insert(kind, value);
        self
    }
}

/// A limit and its usage.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaInfo {
    /// What is limited.
    pub kind: QuotaKind,
    /// The resource that has the limit and the usage: the requested one, or one that contains it.
    pub resource: String,
    /// The limit, inclusive. `None` if there is none.
    pub limit: Option<u64>,
    /// Where the limit applies.
    pub scope: QuotaScope,
    /// Where the limit comes from. `None` if there is none.
    pub source: Option<QuotaSource>,
    /// The usage in this region, at most a few seconds old. `None` if it is not measured.
    pub usage: Option<u64>,
    /// For a global limit, the part of it that this region has leased.
    pub region_limit: Option<u64>,
}

impl Admin {
    /// Sets and removes quotas of `TENANT[/NAMESPACE[/TOPIC]]` atomically, and leaves its others as they are. The
    /// resource `*` holds the defaults for new tenants. Returns the control index of the change.
    pub async fn set_quotas(&self, resource: &str, changes: QuotaChanges) -> Result<u64, Error> {
        let what = format!("set the quotas of {resource}");
        let changes = changes.0.into_iter().map(|(kind, value)| {
            let scope = match value {
                Some((_, QuotaScope::Global)) => wire::QuotaScope::Global,
                Some((_, QuotaScope::Region)) => wire::QuotaScope::Region,
                None => wire::QuotaScope::Unspecified,
            };
            let limit = value.map(|(limit, _)| limit);
            wire::QuotaChange { quota: kind.name().into(), limit, scope: scope as i32 }
        });
        let changes = changes.collect();
        let request =
            wire::SetQuotasRequest { resource: resource.into(), changes, request_id: self.request_id() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).set_quotas(request).await }.boxed()
        });
        call.await.map(|response| response.control_index)
    }

    /// Returns each quota of a resource, limited or not, followed by the limits of the resources that contain it.
    /// Kinds of quota that this release does not know are omitted.
    pub async fn quotas(&self, resource: &str) -> Result<Vec<QuotaInfo>, Error> {
        let what = format!("get the quotas of {resource}");
        let request = wire::GetQuotasRequest { resource: resource.into() };
        let call = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { service(channel).get_quotas(request).await }.boxed()
        });
        Ok(call.await?.quotas.into_iter().filter_map(quota_from_wire).collect())
    }
}

fn service(channel: NodeChannel) -> QuotaServiceClient<NodeChannel> {
    QuotaServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX)
}

fn quota_from_wire(status: wire::QuotaStatus) -> Option<QuotaInfo> {
    let kind = status.quota.parse().ok()?;
    let scope = match status.scope() {
        wire::QuotaScope::Global => QuotaScope::Global,
        wire::QuotaScope::Region | wire::QuotaScope::Unspecified => QuotaScope::Region,
    };
    let source = match status.source() {
        wire::QuotaSource::Set => Some(QuotaSource::Set),
        wire::QuotaSource::Default => Some(QuotaSource::Default),
        wire::QuotaSource::BuiltIn => Some(QuotaSource::BuiltIn),
        wire::QuotaSource::Unspecified => None,
    };
    let wire::QuotaStatus { resource, limit, usage, region_limit, .. } = status;
    Some(QuotaInfo { kind, resource, limit, scope, source, usage, region_limit })
}
