//! Routes data from other regions to the partition's leader, on this node or another.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_api::Origins;
use meridian_cluster::routing::Routing;
use meridian_cluster::routing::{Leader, RouteError};
use meridian_control::ControlMachine;
use meridian_geo_link::{
    AckMessage, AckReplyKind, AckSource, IngestContext, IngestHandle, Ingress, MetadataMessage,
    PartitionName, Refusal, open_ingest,
};
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{TenantAsk, TopicClaim};
use meridian_model::{GroupId, NodeId, Region};
use meridian_raft::PeerClocks;

use crate::homes::Homes;
use crate::peer_service::LocalIngest;
use crate::tunnel::Tunnels;

/// Timeout of the linearizable control group read that answers a probe.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// The replicated subscriptions of this node: the source of outgoing acks and the target of incoming ones.
#[async_trait]
pub trait ReplicatedSubscriptions: AckSource {
    /// Applies another region's acks, and creates the subscription if it does not exist here yet.
    async fn join(&self, acks: AckMessage) -> Option<AckReplyKind>;
}

/// Opens ingest handles to this region's partitions, and dispatches incoming acks and metadata.
pub(crate) struct RegionIngress {
    pub(super) routing: Arc<Routing>,
    pub(super) origins: Arc<dyn Origins>,
    pub(super) clocks: Arc<PeerClocks>,
    pub(super) tunnels: Tunnels,
    pub(super) homes: Homes,
    pub(super) shared: Arc<dyn ReplicatedSubscriptions>,
}

impl RegionIngress {
    fn open(&self, group: GroupId, upstream: Region) -> IngestHandle {
        let (clocks, registry) = (Arc::clone(&self.clocks), Arc::clone(&self.routing.registry));
        let full = move || {
            let nodes = registry.get(group).map(|group| group.members().0.into_values().collect::<Vec<_>>());
            clocks.any_disk_full(nodes.unwrap_or_default())
        };
        open_ingest(IngestContext {
            origins: Arc::clone(&self.origins),
            group,
            upstream,
            full: Arc::new(full),
        })
    }
}

impl LocalIngest for RegionIngress {
    fn local(&self, group: GroupId, upstream: Region) -> Result<IngestHandle, Option<NodeId>> {
        match self.elsewhere(group) {
            None => Ok(self.open(group, upstream)),
            Some(leader) => Err(leader),
        }
    }

    fn elsewhere(&self, group: GroupId) -> Option<Option<NodeId>> {
        match self.routing.registry.get(group) {
            Some(group) if group.is_leader() => None,
            Some(group) => Some(group.leader().filter(|leader| *leader != self.routing.own)),
            None => Some(None),
        }
    }
}

#[async_trait]
impl Ingress for RegionIngress {
    async fn open_handle(
        &self,
        place: &PartitionName,
        claim: Option<&TopicClaim>,
        upstream: &Region,
    ) -> Result<IngestHandle, Refusal> {
        let placement =
            self.routing.placement(&place.topic, place.partition).map_err(|error| match error {
                RouteError::NoTopic(_) | RouteError::Deleting(_) => Refusal::TopicMissing,
                RouteError::NoPartition { .. } => Refusal::PartitionMissing,
                _ => Refusal::NoLeader,
            })?;
        // By the group, not by the name: the topic may have been replaced since it was looked up.
        let is_other = |machine: &ControlMachine| {
            machine.group(placement.group).is_none_or(|(topic, _)| machine.is_other_topic(&topic.name, claim))
        };
        if self.routing.control.with_state(is_other).ok_or(Refusal::NoLeader)? {
            return Err(Refusal::OtherTopic);
        }
        match self.routing.leader_of(&placement) {
            Leader::Here => Ok(self.open(placement.group, upstream.clone())),
            Leader::Elsewhere(node) => self.tunnels.open_handle(node, placement.group, upstream.clone()),
            Leader::Unknown => Err(Refusal::NoLeader),
        }
    }

    async fn join(&self, acks: AckMessage) -> Option<AckReplyKind> {
        self.shared.join(acks).await
    }

    async fn probe(&self) -> bool {
        self.routing.control.linearizable(PROBE_MAX).await.is_ok()
    }

    async fn receive_metadata(
        &self,
        from: &Region,
        level: FeatureLevel,
        metadata: MetadataMessage,
    ) -> Vec<TenantAsk> {
        self.homes.receive(from, level, metadata).await
    }
}
