//! `QuotaService`: sets quotas, and reports them with their usage.

use std::sync::Arc;

use meridian_access::Caller;
use meridian_control::ControlChange;
use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKind, QuotaScope};
use meridian_proto::admin as pb;
use meridian_proto::admin::quota_service_server::QuotaService;
use meridian_proto::v1::Failure;
use meridian_quota::Quotas;
use tonic::{Request, Response, Status};

use super::Admin;
use super::visibility::Visibility;

/// A quota with its new limit and scope, or with `None` if it is removed.
type Change = (QuotaKind, Option<(u64, QuotaScope)>);

/// Handles `QuotaService`.
#[derive(Clone)]
pub(crate) struct QuotaAdmin {
    pub(crate) admin: Admin,
    pub(crate) quotas: Arc<Quotas>,
}

impl QuotaAdmin {
    async fn set(&self, request: pb::SetQuotasRequest) -> Result<pb::SetQuotasResponse, Failure> {
        let resource: Resource = request.resource.parse()?;
        let (changes, request_id) = (parse_changes(&request.changes)?, request.request_id);
        let changed = self.admin.change(ControlChange::SetQuotas { resource, changes, request_id }).await?;
        Ok(pb::SetQuotasResponse { control_index: changed.index })
    }

    async fn get(&self, caller: &Caller, resource: &str) -> Result<pb::GetQuotasResponse, Failure> {
        let resource: Resource = resource.parse()?;
        // Usage includes everything in a resource, so a grant on a part of it reveals only the limits.
        let looking = self.admin.look_now(|machine| {
            let visible = Visibility::new(caller, machine);
            let covered = resource.path().filter(|level| visible.sees_all_of(level));
            covered.map(|level| level.to_string()).collect::<Vec<_>>()
        });
        let (covered, _) = looking.await?;
        let mut quotas = self.quotas.status(&resource).await?;
        for status in quotas.iter_mut().filter(|status| !covered.contains(&status.resource)) {
            (status.usage, status.region_limit) = (None, None);
        }
        Ok(pb::GetQuotasResponse { quotas })
    }
}

/// Parses a list that names each quota at most once. The control group checks the limits.
fn parse_changes(wire: &[pb::QuotaChange]) -> Result<Vec<Change>, Failure> {
    if wire.is_empty() {
        return Err(Failure::invalid("changes", "must set or remove at least one quota"));
    }
    let mut changes: Vec<Change> = Vec::new();
    for change in wire {
        let kind: QuotaKind = change.quota.parse()?;
        if changes.iter().any(|(earlier, _)| *earlier == kind) {
            return Err(Failure::invalid("changes", format!("the {kind} quota is named twice")));
        }
        let scope = match pb::QuotaScope::try_from(change.scope) {
            Ok(pb::QuotaScope::Unspecified | pb::QuotaScope::Region) => QuotaScope::Region,
            Ok(pb::QuotaScope::Global) => QuotaScope::Global,
            Err(_) => return Err(Failure::invalid("scope", "must be region or global")),
        };
        changes.push((kind, change.limit.map(|limit| (limit, scope))));
    }
    Ok(changes)
}

#[tonic::async_trait]
impl QuotaService for QuotaAdmin {
    async fn set_quotas(
        &self,
        request: Request<pb::SetQuotasRequest>,
    ) -> Result<Response<pb::SetQuotasResponse>, Status> {
        Ok(Response::new(self.set(request.into_inner()).await?))
    }

    async fn get_quotas(
        &self,
        request: Request<pb::GetQuotasRequest>,
    ) -> Result<Response<pb::GetQuotasResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(self.get(&caller, &request.get_ref().resource).await?))
    }
}
