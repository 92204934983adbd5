//! Asking other nodes who and where they are, and which groups have a quorum without this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::{GroupId, Incarnation, NodeId};
use meridian_proto::internal as pb;
use meridian_proto::internal::peer_service_client::PeerServiceClient;
use meridian_raft::network::{AddressSource, Links};
use tonic::{Code, Response, Status};

const PROBE_MAX: Duration = Duration::from_secs(2);

/// Why a probe has no usable answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProbeError {
    /// The address leads to a node of another cluster.
    #[error("this node is not let in, another cluster answered: {0}")]
    OtherCluster(String),
    /// The node is not there, or cannot answer yet.
    #[error("{0}")]
    Unavailable(String),
}

fn unavailable(why: impl ToString) -> ProbeError {
    ProbeError::Unavailable(why.to_string())
}

/// Asks in the name of this node.
#[derive(Clone)]
pub(crate) struct Prober {
    pub(crate) own: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) cluster_name: String,
    pub(crate) links: Arc<Links>,
}

/// What the other nodes say of groups.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Elsewhere {
    /// Those with a leader elsewhere whose quorum has just confirmed it: no vote from here is needed.
    pub(crate) led: BTreeSet<GroupId>,
    /// The groups of which this node should hold a copy.
    pub(crate) held: BTreeSet<GroupId>,
}

impl Elsewhere {
    /// Groups of which this node should hold a copy, and that nobody can serve without it.
    pub(crate) fn lacking(&self) -> impl Iterator<Item = GroupId> {
        self.held.difference(&self.led).copied()
    }
}

impl Prober {
    /// Asks one node, or says why it does not answer.
    pub(crate) async fn ask(&self, node: NodeId) -> Result<pb::ProbeResponse, ProbeError> {
        self.ask_for(node, false).await
    }

    /// The feature levels that a node's binary supports. With `prepare`, the node first raises its storage format.
    pub(crate) async fn levels(
        &self,
        node: NodeId,
        prepare: Option<FeatureLevel>,
    ) -> Result<LevelRange, String> {
        let prepare_level = prepare.map_or(0, |level| level.0);
        let answer = self.send(node, pb::ProbeRequest { prepare_level, ..self.request() }).await;
        let answer = answer.map_err(|error| error.to_string())?;
        Ok(LevelRange::from_wire(answer.level_min, answer.level_max))
    }

    /// Probes a node. If it does not answer on the shared connection, tries a new connection to each of its candidate
    /// addresses, and uses the first on which it answers. Fails with what the shared connection met.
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
                tracing::info!(%node, address, "this peer answers at another address");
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

    /// Waits for an answer, checks that it comes from `node` of this cluster, and notes the addresses in it.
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
            Err(_) => return Err(unavailable("no answer")),
        };
        let book = self.links.addresses();
        // Release 0.1 compares only the cluster's name.
        if book.is_other_cluster(&answer.cluster_id) {
            return Err(ProbeError::OtherCluster("it has the same name and another id".into()));
        }
        if answer.node != node.0 {
            return Err(unavailable(format!("node {} answered at its address", answer.node)));
        }
        for (other, address) in &answer.raft_addresses {
            book.offer(NodeId(*other), AddressSource::ReportedBy(node), address);
        }
        Ok(answer)
    }

    /// Asks these nodes and every node that they know.
    pub(crate) async fn elsewhere(&self, nodes: impl IntoIterator<Item = NodeId>) -> Elsewhere {
        let mut elsewhere = Elsewhere::default();
        let mut asked = BTreeSet::from([self.own]);
        let mut next: BTreeSet<NodeId> = nodes.into_iter().collect();
        while !next.is_empty() {
            let now = std::mem::take(&mut next);
            let now: Vec<NodeId> = now.into_iter().filter(|node| asked.insert(*node)).collect();
            let answers =
                futures::future::join_all(now.into_iter().map(|node| self.ask_for(node, true))).await;
            for answer in answers.into_iter().flatten() {
                elsewhere.led.extend(answer.led_groups.into_iter().map(GroupId));
                elsewhere.held.extend(answer.held_groups.into_iter().map(GroupId));
                next.extend(answer.raft_addresses.into_keys().map(NodeId));
            }
        }
        elsewhere
    }
}
