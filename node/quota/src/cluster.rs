//! Connects the quota runtime to the control group: follows its state, and hosts or calls the coordinator.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_control::ControlMachine;
use meridian_model::access::Resource;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::quota::{QuotaKey, Share};
use meridian_model::{GroupId, NodeId};
use meridian_proto::internal::quota_peer_service_client::QuotaPeerServiceClient;
use meridian_proto::internal::quota_peer_service_server::{QuotaPeerService, QuotaPeerServiceServer};
use meridian_proto::internal::{CoordinateRequest, CoordinateResponse};
use meridian_proto::v1::Failure;
use meridian_raft::Group;
use meridian_raft::transport::Links;
use meridian_replica::Replicas;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::coordinator::{Catalog, Coordinator};
use crate::limits::Limits;
use crate::protocol::{CALL_MAX, Request, Response};
use crate::quotas::Quotas;

/// The least and the most time between two looks at the control group.
const FOLLOW_GAP: Duration = Duration::from_millis(20);
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

impl Catalog for ControlMachine {
    fn node_ids(&self) -> Vec<NodeId> {
        self.nodes().map(|record| record.node).collect()
    }

    fn limit(&self, key: &QuotaKey) -> Option<u64> {
        self.quota(key).map(|quota| quota.limit)
    }

    fn region_part(&self, key: &QuotaKey) -> Share {
        self.enforced_share(key)
    }

    fn topic_of(&self, group: GroupId) -> Option<Resource> {
        self.group(group).map(|(topic, _)| Resource::from(&topic.name))
    }
}

pub(crate) struct Cluster {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) registry: Arc<Replicas>,
    pub(crate) links: Arc<Links>,
    /// Present if this node was elected in the current term. Lock it after the control state, never before.
    coordinator: Mutex<Option<Coordinator>>,
}

impl Cluster {
    pub(crate) fn new(control: Arc<ControlPlane>, registry: Arc<Replicas>, links: Arc<Links>) -> Self {
        Self { control, registry, links, coordinator: Mutex::new(None) }
    }

    /// Starts or drops the coordinator as the leadership requires, and returns the current term.
    fn follow_leadership(&self, group: &Group) -> u64 {
        let mut coordinator = self.coordinator.lock();
        let term = group.positions().0;
        coordinator.take_if(|coordinator| coordinator.term() != term);
        if coordinator.is_none() && group.is_leader() && group.positions().0 == term {
            *coordinator = Some(Coordinator::new(term, Instant::now()));
        }
        term
    }

    /// Keeps the node's limits and the coordinator in line with the control group.
    ///
    /// The coordinator starts at the election even if there is no quota, so that a first quota finds it ready.
    pub(crate) async fn follow(self: Arc<Self>, quotas: Arc<Quotas>, limit_per_node: bool) {
        let (mut seen_term, mut seen_index) = (0, None);
        loop {
            sleep(FOLLOW_GAP).await;
            let Some(group) = self.control.group() else { continue };
            let (mut applied, term) = (group.view().watch(), self.follow_leadership(&group));
            let index = group.view().applied().index;
            drop(group);
            if std::mem::replace(&mut seen_term, term) != term {
                quotas.reporter.notify_one();
            }
            if index != seen_index && self.load_limits(&quotas, limit_per_node) {
                seen_index = index;
            }
            // A change, a closed channel and a timeout all mean: look again.
            let _ = timeout(FOLLOW_EVERY, applied.changed()).await;
        }
    }

    /// Returns false if the control state cannot be read now.
    fn load_limits(&self, quotas: &Quotas, limit_per_node: bool) -> bool {
        let loaded = self.control.with_state(|machine| {
            if let Some(coordinator) = self.coordinator.lock().as_mut() {
                coordinator.retain_partitions(|group| machine.group(group).is_some());
            }
            (Limits::of(machine, limit_per_node), machine.uses_tenancy())
        });
        let Some((limits, uses_tenancy)) = loaded else { return false };
        quotas.set_limits(limits, uses_tenancy);
        true
    }

    /// Runs `read` on the coordinator with the present time, if this node is the leader.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&Coordinator, Instant) -> R) -> Option<R> {
        if !self.control.is_leader() {
            return None;
        }
        let mut coordinator = self.coordinator.lock();
        let (coordinator, now) = (coordinator.as_mut()?, Instant::now());
        coordinator.advance(now);
        Some(read(coordinator, now))
    }

    /// Answers a request, if this node is the coordinator.
    async fn serve(&self, request: Request) -> Option<Response> {
        let report = match request {
            Request::Report(report) => report,
            Request::Usage(keys) => {
                let usage = self
                    .read(|coordinator, now| keys.iter().map(|key| coordinator.usage(key, now)).collect());
                return usage.map(Response::Usage);
            }
        };
        // A quorum confirms this leader after the report was sent. Any successor is therefore elected later than that,
        // and its wait outlasts the lease.
        let group = self.control.group()?;
        let term = self.follow_leadership(&group);
        group.linearizable(CALL_MAX).await.ok()?;
        if self.follow_leadership(&group) != term {
            return None;
        }
        let grants = self.control.with_state(|machine| {
            let mut coordinator = self.coordinator.lock();
            let coordinator = coordinator.as_mut().filter(|coordinator| coordinator.term() == term)?;
            coordinator.report(report, machine, Instant::now())
        });
        grants.flatten().map(Response::Grants)
    }

    /// Sends a request to the coordinator. Returns `None` without a response within [`CALL_MAX`].
    pub(crate) async fn call(&self, request: Request) -> Option<Response> {
        let leader = self.control.group()?.leader()?;
        let response = if leader == self.links.own() {
            timeout(CALL_MAX, self.serve(request)).await
        } else {
            timeout(CALL_MAX, self.call_peer(leader, request)).await
        };
        response.ok().flatten()
    }

    /// Follows at most one redirect.
    async fn call_peer(&self, mut node: NodeId, request: Request) -> Option<Response> {
        let request = CoordinateRequest { request: postcard::to_stdvec(&request).ok()?.into() };
        for _ in 0..2 {
            let channel = self.links.channel(node).ok()?;
            let mut client = QuotaPeerServiceClient::new(channel).max_decoding_message_size(RPC_BYTES_MAX);
            let answer = client.coordinate(request.clone()).await;
            let answer =
                answer.inspect_err(|status| tracing::debug!(%node, %status, "a quota request failed"));
            let answer = answer.ok()?.into_inner();
            if !answer.response.is_empty() {
                return postcard::from_bytes(&answer.response).ok();
            }
            node =
                answer.leader_node.map(NodeId).filter(|leader| ![node, self.links.own()].contains(leader))?;
        }
        None
    }
}

/// Handles `QuotaPeerService`.
pub struct QuotaPeer(Option<Arc<Cluster>>);

impl Quotas {
    /// The service through which other nodes reach the coordinator. It belongs on the raft listener only.
    pub fn peer_service(&self) -> QuotaPeerServiceServer<QuotaPeer> {
        QuotaPeerServiceServer::new(QuotaPeer(self.cluster.clone())).max_decoding_message_size(RPC_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl QuotaPeerService for QuotaPeer {
    async fn coordinate(
        &self,
        request: tonic::Request<CoordinateRequest>,
    ) -> Result<tonic::Response<CoordinateResponse>, Status> {
        let request: Request = postcard::from_bytes(&request.into_inner().request)
            .map_err(|error| Failure::invalid("request", error))?;
        let mut answer = CoordinateResponse::default();
        let Some(cluster) = &self.0 else { return Ok(tonic::Response::new(answer)) };
        match cluster.serve(request).await {
            Some(response) => {
                let encoded = postcard::to_stdvec(&response);
                answer.response = encoded.map_err(|error| Status::internal(error.to_string()))?.into();
            }
            None => {
                answer.leader_node =
                    cluster.control.group().and_then(|group| group.leader()).map(|node| node.0)
            }
        }
        Ok(tonic::Response::new(answer))
    }
}
