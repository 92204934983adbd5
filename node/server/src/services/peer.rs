//! `PeerService`: Raft streams and the other calls between the nodes of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::bootstrap::BootstrapState;
use meridian_cluster::control_plane::ControlPlane;
use meridian_cluster::storage_format::StorageFormat;
use meridian_consume::attach::{self, AttachStream};
use meridian_consume::cursors::PartitionCursors;
use meridian_consume_runtime::DispatchRuntime;
use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::{GroupId, Incarnation, NodeId};
use meridian_net::peer_identity::peer_identity;
use meridian_proto::internal as pb;
use meridian_proto::internal::peer_service_server::PeerService;
use meridian_proto::requests;
use meridian_publish::producers::Producers;
use meridian_raft::transport::{AddressSource, Links, RaftService};
use meridian_replica::Replicas;
use tonic::{Request, Response, Status, Streaming};

/// How long a quorum may take to confirm a leader when a probe asks which groups this node leads.
const CONFIRM_MAX: Duration = Duration::from_secs(1);

/// Handles calls from other nodes.
pub(crate) struct Peer {
    pub(crate) own: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) raft: RaftService,
    pub(crate) links: Arc<Links>,
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) bootstrap: Arc<BootstrapState>,
    pub(crate) format: Arc<StorageFormat>,
    pub(crate) producers: Arc<Producers>,
    pub(crate) registry: Arc<Replicas>,
    pub(crate) cursors: Arc<PartitionCursors>,
    pub(crate) dispatch: Arc<DispatchRuntime>,
}

impl Peer {
    /// The subset of `groups` that this node leads, each confirmed by a quorum during the call.
    async fn led(&self, groups: &[u64]) -> Vec<u64> {
        let here = groups.iter().filter_map(|id| self.registry.get(GroupId(*id)));
        let led = here
            .filter(|group| group.is_leader())
            .map(|group| async move { group.linearizable(CONFIRM_MAX).await.ok().map(|_| group.id().0) });
        futures::future::join_all(led).await.into_iter().flatten().collect()
    }

    /// The members' addresses as this node uses them, which may be newer than the registered ones.
    fn addresses(&self) -> BTreeMap<u64, String> {
        let in_use = |node: NodeId| Some((node.0, self.links.addresses().get(node)?));
        let known = self
            .control
            .with_state(|machine| machine.nodes().filter_map(|record| in_use(record.node)).collect());
        known.unwrap_or_default()
    }

    fn held_by(&self, node: NodeId) -> Vec<u64> {
        let held = self.control.with_state(|machine| machine.held_by(node).map(|group| group.0).collect());
        held.unwrap_or_default()
    }
}

#[tonic::async_trait]
impl PeerService for Peer {
    type AttachStream = AttachStream;
    type ExchangeStream = meridian_raft::transport::ExchangeStream;

    async fn attach(
        &self,
        request: Request<Streaming<pb::AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let peer = peer_identity(&request);
        let mut requests = request.into_inner();
        let open = attach::opening(&mut requests).await?;
        peer.check(open.from_node)?;
        Ok(Response::new(attach::attach(&self.dispatch, open, requests)?))
    }

    async fn exchange(
        &self,
        request: Request<Streaming<pb::ExchangeRequest>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        self.raft.exchange(&peer_identity(&request), request.into_inner()).await
    }

    async fn send_snapshot(
        &self,
        request: Request<Streaming<pb::SendSnapshotRequest>>,
    ) -> Result<Response<pb::SendSnapshotResponse>, Status> {
        self.raft.send_snapshot(&peer_identity(&request), request.into_inner()).await
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Result<Response<pb::ProbeResponse>, Status> {
        let peer = peer_identity(&request);
        let request = request.into_inner();
        peer.check(request.from_node)?;
        let (cluster_name, cluster_id) = (request.cluster_name, request.cluster_id);
        let has_cluster = !cluster_id.is_empty();
        self.control.admit(&pb::Membership { cluster_name, cluster_id, ..Default::default() })?;
        if has_cluster {
            let sender = NodeId(request.from_node);
            self.links.addresses().offer(sender, AddressSource::Announced, &request.raft_address);
        }
        let formation = self.bootstrap.report(self.control.cluster_id())?;
        let prepare = FeatureLevel(request.prepare_level);
        if LevelRange::SUPPORTED.contains(prepare) {
            self.format.raise(prepare).await.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        let pb::Membership { cluster_name, level_min, level_max, .. } = self.control.membership();
        let held = if request.with_groups { self.held_by(NodeId(request.from_node)) } else { Vec::new() };
        Ok(Response::new(pb::ProbeResponse {
            node: self.own.0,
            incarnation: self.incarnation.0.to_vec().into(),
            cluster_name,
            clock_ms: self.links.clocks().now().0,
            led_groups: self.led(&held).await,
            held_groups: held,
            raft_addresses: self.addresses(),
            leads: self.registry.all().iter().filter(|group| group.is_leader()).count() as u64,
            level_min,
            level_max,
            ..formation
        }))
    }

    async fn propose_control(
        &self,
        request: Request<pb::ProposeControlRequest>,
    ) -> Result<Response<pb::ProposeControlResponse>, Status> {
        peer_identity(&request).check(request.get_ref().from_node)?;
        Ok(Response::new(self.control.serve(request.into_inner()).await?))
    }

    async fn read_control_index(
        &self,
        request: Request<pb::ReadControlIndexRequest>,
    ) -> Result<Response<pb::ReadControlIndexResponse>, Status> {
        peer_identity(&request).check(request.get_ref().from_node)?;
        Ok(Response::new(self.control.serve_read_index(request.into_inner()).await?))
    }

    async fn fence(&self, request: Request<pb::FenceRequest>) -> Result<Response<pb::FenceResponse>, Status> {
        let request = request.into_inner();
        let producer = requests::producer(&request.producer_id)?;
        Ok(Response::new(self.producers.serve(request.group, producer, request.epoch).await))
    }

    async fn get_standing(
        &self,
        request: Request<pb::GetStandingRequest>,
    ) -> Result<Response<pb::GetStandingResponse>, Status> {
        peer_identity(&request).check(request.get_ref().from_node)?;
        Ok(Response::new(self.cursors.serve_status(request.get_ref()).await))
    }

    async fn move_subscription(
        &self,
        request: Request<pb::MoveSubscriptionRequest>,
    ) -> Result<Response<pb::MoveSubscriptionResponse>, Status> {
        peer_identity(&request).check(request.get_ref().from_node)?;
        Ok(Response::new(self.cursors.serve_move(request.into_inner()).await))
    }

    async fn state_digests(
        &self,
        request: Request<pb::StateDigestsRequest>,
    ) -> Result<Response<pb::StateDigestsResponse>, Status> {
        peer_identity(&request).check(request.get_ref().from_node)?;
        let groups = self.registry.all();
        let of = |group: &Arc<meridian_raft::Group>| {
            let id = group.id().0;
            let digests = group.view().digests().into_iter();
            digests.map(move |taken| pb::StateDigest {
                group: id,
                index: taken.index,
                digest: taken.digest.to_vec().into(),
            })
        };
        Ok(Response::new(pb::StateDigestsResponse { digests: groups.iter().flat_map(of).collect() }))
    }
}
