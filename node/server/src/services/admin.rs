//! `AdminService`: manages a region's metadata and reports the state of its cluster.

mod access;
mod geo;
mod paging;
mod policies;
mod quotas;
mod status;
mod subscriptions;
mod topics;
mod upgrade;
mod visibility;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_access::Caller;
use meridian_cluster::control_plane::{Changed, ControlPlane};
use meridian_cluster::failures::of_control;
use meridian_cluster::probe::Prober;
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Routing;
use meridian_cluster::storage_format::StorageFormat;
use meridian_control::{ControlChange, ControlMachine, NodeState};
use meridian_model::NodeId;
use meridian_proto::admin as pb;
use meridian_proto::admin::admin_service_server::AdminService;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::{Request, Response, Status};

pub(crate) use self::access::AccessAdmin;
pub(crate) use self::geo::GeoAdmin;
pub(crate) use self::quotas::QuotaAdmin;
pub(crate) use self::subscriptions::Subscriptions;
use self::visibility::Visibility;

/// How long a change or a linearizable read of the control state may take.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of names in a page.
const PAGE_MAX: usize = 1_000;

/// Handles `AdminService`.
#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) cluster_name: String,
    pub(crate) prober: Prober,
    pub(crate) format: Arc<StorageFormat>,
}

impl Admin {
    async fn change(&self, change: ControlChange) -> Result<Changed, Failure> {
        self.control.change(change, CONTROL_TIMEOUT).await.map_err(|error| of_control(&error))
    }

    /// Reads the control state linearizably. Returns the result and the control index at which it was read.
    async fn look_now<R>(&self, look: impl FnOnce(&ControlMachine) -> R) -> Result<(R, u64), Failure> {
        self.control.linearizable(CONTROL_TIMEOUT).await.map_err(|error| of_control(&error))?;
        // More entries may have been applied since the wait, so take the index from the state that is read.
        self.with_state(|machine| (look(machine), machine.last_applied().index))
    }

    /// Drains a node or returns it to service, unless it is draining already. Returns the control index of that state.
    async fn serve_or_drain(&self, node: NodeId, state: NodeState) -> Result<u64, Failure> {
        let (current, index) = self.look_now(|machine| machine.node_state(node)).await?;
        match current {
            // Draining or undoing a drain must not cancel a decommission.
            NodeState::Leaving => {}
            // Clients repeat the call while they wait for the drain, so do not write an entry each time.
            NodeState::Draining if state == current => return Ok(index),
            _ => {
                return Ok(self.change(ControlChange::SetNodeState { node, node_state: state }).await?.index);
            }
        }
        let NodeId(node) = node;
        let why = format!(
            "node {node} is being decommissioned: run `meridian decommission {node} --undo` to cancel that"
        );
        Err(Failure::new(ErrorReason::Conflict, why))
    }

    fn with_state<R>(&self, read: impl FnOnce(&ControlMachine) -> R) -> Result<R, Failure> {
        let not_ready = || {
            let why = format!("node {} has not loaded the cluster metadata yet", self.routing.own.0);
            Failure::new(ErrorReason::Unavailable, why)
        };
        self.control.with_state(read).ok_or_else(not_ready)
    }
}

/// Returns the page of the sorted `names` that follows `token`, and the token of the next page.
fn page(mut names: Vec<String>, size: u32, token: &str) -> (Vec<String>, String) {
    names.retain(|name| name.as_str() > token);
    let size = if size == 0 { PAGE_MAX } else { (size as usize).min(PAGE_MAX) };
    let more = names.len() > size;
    names.truncate(size);
    let next = if more { names.last().cloned().unwrap_or_default() } else { String::new() };
    (names, next)
}

/// Like [`page`], for items that are sorted by a key.
fn page_of<T>(mut items: BTreeMap<String, T>, size: u32, token: &str) -> (Vec<T>, String) {
    let (keys, next) = page(items.keys().cloned().collect(), size, token);
    (keys.iter().filter_map(|key| items.remove(key)).collect(), next)
}

#[tonic::async_trait]
impl AdminService for Admin {
    async fn create_tenant(
        &self,
        request: Request<pb::CreateTenantRequest>,
    ) -> Result<Response<pb::CreateTenantResponse>, Status> {
        let pb::CreateTenantRequest { tenant: name, request_id } = request.into_inner();
        let changed = self.change(ControlChange::CreateTenant { name, request_id }).await?;
        Ok(Response::new(pb::CreateTenantResponse { control_index: changed.index }))
    }

    async fn delete_tenant(
        &self,
        request: Request<pb::DeleteTenantRequest>,
    ) -> Result<Response<pb::DeleteTenantResponse>, Status> {
        let pb::DeleteTenantRequest { tenant: name, request_id } = request.into_inner();
        let changed = self.change(ControlChange::DeleteTenant { name, request_id }).await?;
        Ok(Response::new(pb::DeleteTenantResponse { control_index: changed.index }))
    }

    async fn list_tenants(
        &self,
        request: Request<pb::ListTenantsRequest>,
    ) -> Result<Response<pb::ListTenantsResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let looked = self.look_now(|machine| {
            let mut visible = Visibility::new(&caller, machine);
            let listed = machine.tenants().filter(|tenant| visible.sees(&[tenant.name.as_str()]));
            listed.map(|tenant| tenant.name.clone()).collect()
        });
        let (names, control_index) = looked.await?;
        let (tenants, next_page_token) = page(names, request.page_size, &request.page_token);
        Ok(Response::new(pb::ListTenantsResponse { tenants, next_page_token, control_index }))
    }

    async fn create_namespace(
        &self,
        request: Request<pb::CreateNamespaceRequest>,
    ) -> Result<Response<pb::CreateNamespaceResponse>, Status> {
        let pb::CreateNamespaceRequest { tenant, namespace: name, request_id } = request.into_inner();
        let tenant = or_default(tenant);
        let changed = self.change(ControlChange::CreateNamespace { tenant, name, request_id }).await?;
        Ok(Response::new(pb::CreateNamespaceResponse { control_index: changed.index }))
    }

    async fn delete_namespace(
        &self,
        request: Request<pb::DeleteNamespaceRequest>,
    ) -> Result<Response<pb::DeleteNamespaceResponse>, Status> {
        let pb::DeleteNamespaceRequest { tenant, namespace: name, request_id } = request.into_inner();
        let tenant = or_default(tenant);
        let changed = self.change(ControlChange::DeleteNamespace { tenant, name, request_id }).await?;
        Ok(Response::new(pb::DeleteNamespaceResponse { control_index: changed.index }))
    }

    async fn list_namespaces(
        &self,
        request: Request<pb::ListNamespacesRequest>,
    ) -> Result<Response<pb::ListNamespacesResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let tenant = or_default(request.tenant);
        let looked = self.look_now(|machine| {
            let mut visible = Visibility::new(&caller, machine);
            let names = machine.namespaces(&tenant).map(|namespace| namespace.name.clone());
            names.filter(|name| visible.sees(&[tenant.as_str(), name.as_str()])).collect()
        });
        let (names, control_index) = looked.await?;
        let (namespaces, next_page_token) = page(names, request.page_size, &request.page_token);
        Ok(Response::new(pb::ListNamespacesResponse { namespaces, next_page_token, control_index }))
    }

    async fn set_namespace_policy(
        &self,
        request: Request<pb::SetNamespacePolicyRequest>,
    ) -> Result<Response<pb::SetNamespacePolicyResponse>, Status> {
        Ok(Response::new(self.set_policy(request.into_inner()).await?))
    }

    async fn get_namespace_policy(
        &self,
        request: Request<pb::GetNamespacePolicyRequest>,
    ) -> Result<Response<pb::GetNamespacePolicyResponse>, Status> {
        Ok(Response::new(self.policy(request.into_inner()).await?))
    }

    async fn create_topic(
        &self,
        request: Request<pb::CreateTopicRequest>,
    ) -> Result<Response<pb::CreateTopicResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        resource.respond(self.create(request.into_inner()).await)
    }

    async fn get_topic(
        &self,
        request: Request<pb::GetTopicRequest>,
    ) -> Result<Response<pb::GetTopicResponse>, Status> {
        let topic = request.into_inner().topic;
        Resource::topic(&topic).respond(self.describe(&topic).await)
    }

    async fn list_topics(
        &self,
        request: Request<pb::ListTopicsRequest>,
    ) -> Result<Response<pb::ListTopicsResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(paging::topics(self.list(&caller, request.into_inner()).await?)))
    }

    async fn update_topic(
        &self,
        request: Request<pb::UpdateTopicRequest>,
    ) -> Result<Response<pb::UpdateTopicResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        resource.respond(self.update(request.into_inner()).await)
    }

    async fn add_partitions(
        &self,
        request: Request<pb::AddPartitionsRequest>,
    ) -> Result<Response<pb::AddPartitionsResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        resource.respond(self.grow(request.into_inner()).await)
    }

    async fn delete_topic(
        &self,
        request: Request<pb::DeleteTopicRequest>,
    ) -> Result<Response<pb::DeleteTopicResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        resource.respond(self.delete(request.into_inner()).await)
    }

    async fn drain_node(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Result<Response<pb::DrainNodeResponse>, Status> {
        let pb::DrainNodeRequest { node, undo } = request.into_inner();
        let state = if undo { NodeState::Serving } else { NodeState::Draining };
        let control_index = self.serve_or_drain(NodeId(node), state).await?;
        Ok(Response::new(pb::DrainNodeResponse { control_index, leads: self.led_by(NodeId(node)).await }))
    }

    async fn decommission_node(
        &self,
        request: Request<pb::DecommissionNodeRequest>,
    ) -> Result<Response<pb::DecommissionNodeResponse>, Status> {
        let pb::DecommissionNodeRequest { node, undo } = request.into_inner();
        let state = if undo { NodeState::Serving } else { NodeState::Leaving };
        let changed =
            self.change(ControlChange::SetNodeState { node: NodeId(node), node_state: state }).await?;
        Ok(Response::new(pb::DecommissionNodeResponse { control_index: changed.index }))
    }

    async fn get_cluster(
        &self,
        request: Request<pb::GetClusterRequest>,
    ) -> Result<Response<pb::GetClusterResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        Ok(Response::new(paging::cluster(self.status(&caller, request.groups), &request.page_token)))
    }

    async fn get_upgrade_status(
        &self,
        _: Request<pb::GetUpgradeStatusRequest>,
    ) -> Result<Response<pb::GetUpgradeStatusResponse>, Status> {
        Ok(Response::new(self.upgrade_status().await?))
    }

    async fn finalize_upgrade(
        &self,
        _: Request<pb::FinalizeUpgradeRequest>,
    ) -> Result<Response<pb::FinalizeUpgradeResponse>, Status> {
        Ok(Response::new(self.finalize().await?))
    }
}

fn or_default(name: String) -> String {
    match name.is_empty() {
        true => meridian_model::name::DEFAULT.to_string(),
        false => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_cover_all_names_once() {
        let names: Vec<String> = (0..10).map(|n| format!("n{n}")).collect();
        let (mut seen, mut token) = (Vec::new(), String::new());
        loop {
            let (part, next) = page(names.clone(), 3, &token);
            seen.extend(part);
            if next.is_empty() {
                break;
            }
            token = next;
        }
        assert_eq!(seen, names);
    }
}
