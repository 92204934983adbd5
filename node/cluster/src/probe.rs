//! Probes other nodes for their identity and addresses, and for the groups that have a quorum without this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::{GroupId, Incarnation, NodeId};
use meridian_proto::internal as pb;
use meridian_proto::internal::peer_service_client::PeerServiceClient;
use meridian_raft::transport::{AddressSource, Links};
use tonic::{Code, Response, Status};

const PROBE_MAX: Duration = Duration::from_secs(2);

/// Why a probe failed.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// The address leads to a node of another cluster.
    #[error("this node was not admitted because another cluster answered: {0}")]
    OtherCluster(String),
    /// The node is unreachable or cannot answer yet.
    #[error("{0}")]
    Unavailable(String),
}

fn unavailable(why: impl ToString) -> ProbeError {
    ProbeError::Unavailable(why.to_string())
}

/// Sends probes on behalf of this node.
#[derive(Clone)]
pub struct Prober {
    /// This node's id.
    pub own: NodeId,
    /// The incarnation of this node's data directory.
    pub incarnation: Incarnation,
    /// The configured cluster name.
    pub cluster_name: String,
    /// The connections to the other nodes.
    pub links: Arc<Links>,
}

/// The state of groups as the other nodes report it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerQuorums {
    /// Groups whose leader is another node and has just confirmed its quorum, so that this node's vote is not needed.
    pub(crate) led: BTreeSet<GroupId>,
    /// Groups with a replica placed on this node.
    pub(crate) held: BTreeSet<GroupId>,
}

impl PeerQuorums {
    /// Groups with a replica placed on this node that have no quorum without it.
    pub(crate) fn lacking(&self) -> impl Iterator<Item = GroupId> {
        self.held.difference(&self.led).copied()
    }
}

impl Prober {
    /// Probes one node.
    pub async fn ask(&self, node: NodeId) -> Result<pb::ProbeResponse, ProbeError> {
        self.ask_for(node, false).await
    }

    /// The feature levels that a node's binary supports. With `prepare`, the node first raises its storage format.
    pub async fn levels(&self, node: NodeId, prepare: Option<FeatureLevel>) -> Result<LevelRange, String> {
        let prepare_level = prepare.map_or(0, |level| level.0);
        let answer = self.send(node, pb::ProbeRequest { prepare_level, ..self.request() }).await;
        let answer = answer.map_err(|error| error.to_string())?;
        Ok(LevelRange::from_wire(answer.level_min, answer.level_max))
    }

    /// Probes a node. If it does not answer on the shared connection, tries a new connection to each of its candidate
    /// addresses, and uses the first on which it answers. Fails with the shared connection's error.
    pub(crate) async fn locate(&self, node: NodeId) -> Result<(), ProbeError> {
        let Err(error) = self.ask(node).await else { return Ok(()) };
        let attempt = |address: String| async move {
            let channel = self.links.dial(node, &address).ok()?;
            let mut client = PeerServiceClient::new(channel.clone());
            self.answer_of(node, client.probe(self.request())).await.ok()?;
            Some((address, channel))
        };
        let book = self.links.addresses();
        let mut attempts: FuturesUnordered<_> = book.candidates(node).into_iter().map(attempt).collect();
        while let Some(answered) = attempts.next().await {
            let Some((address, channel)) = answered else { continue };
            if book.get(node).as_ref() != Some(&address) {
                tracing::info!(%node, address, "peer found at a new address");
            }
            self.links.confirm(node, &address, channel);
            return Ok(());
        }
        Err(error)
    }

    async fn ask_for(&self, node: NodeId, with_groups: bool) -> Result<pb::ProbeResponse, ProbeError> {
        self.send(node, pb::ProbeRequest { with_groups, ..self.request() }).await
    }

    fn request(&self) -> pb::ProbeRequest {
        let book = self.links.addresses();
        let cluster = book.cluster();
        pb::ProbeRequest {
            from_node: self.own.0,
            cluster_name: self.cluster_name.clone(),
            incarnation: self.incarnation.0.to_vec().into(),
            cluster_id: if cluster.is_nil() { Default::default() } else { cluster.0.to_vec().into() },
            raft_address: book.get(self.own).unwrap_or_default(),
            ..Default::default()
        }
    }

    async fn send(&self, node: NodeId, request: pb::ProbeRequest) -> Result<pb::ProbeResponse, ProbeError> {
        let mut client = self.links.client(node).map_err(unavailable)?;
        self.answer_of(node, client.probe(request)).await
    }

    /// Waits for a response, checks that it comes from `node` of this cluster, and records the addresses in it.
    async fn answer_of(
        &self,
        node: NodeId,
        probe: impl Future<Output = Result<Response<pb::ProbeResponse>, Status>>,
    ) -> Result<pb::ProbeResponse, ProbeError> {
        let answer = match tokio::time::timeout(PROBE_MAX, probe).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                return Err(ProbeError::OtherCluster(status.message().into()));
            }
            Ok(Err(status)) => return Err(unavailable(status.message())),
            Err(_) => return Err(unavailable("the probe timed out")),
        };
        let book = self.links.addresses();
        // Release 0.1 compares only the cluster's name.
        if book.is_other_cluster(&answer.cluster_id) {
            return Err(ProbeError::OtherCluster("it has the same name but a different cluster id".into()));
        }
        if answer.node != node.0 {
            return Err(unavailable(format!("node {} answered at its address", answer.node)));
        }
        for (other, address) in &answer.raft_addresses {
            book.offer(NodeId(*other), AddressSource::ReportedBy(node), address);
        }
        Ok(answer)
    }

    /// Probes these nodes, and transitively every node that they know, for the groups that they lead.
    pub(crate) async fn quorums(&self, nodes: impl IntoIterator<Item = NodeId>) -> PeerQuorums {
        let mut quorums = PeerQuorums::default();
        let mut asked = BTreeSet::from([self.own]);
        let mut next: BTreeSet<NodeId> = nodes.into_iter().collect();
        while !next.is_empty() {
            let now = std::mem::take(&mut next);
            let now: Vec<NodeId> = now.into_iter().filter(|node| asked.insert(*node)).collect();
            let answers =
                futures::future::join_all(now.into_iter().map(|node| self.ask_for(node, true))).await;
            for answer in answers.into_iter().flatten() {
                quorums.led.extend(answer.led_groups.into_iter().map(GroupId));
                quorums.held.extend(answer.held_groups.into_iter().map(GroupId));
                next.extend(answer.raft_addresses.into_keys().map(NodeId));
            }
        }
        quorums
    }
}
