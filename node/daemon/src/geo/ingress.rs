//! Where what other regions ship goes inside this one: to the leader of its partition, on this node or another.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_commitlog::Origins;
use meridian_geo_link::{Acks, Door, DoorParts, Ingress, Place, Refusal, Tidings, Wanted, open_door};
use meridian_machine::control::ControlMachine;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{TenantAsk, TopicClaim};
use meridian_model::{GroupId, NodeId, Region};
use meridian_publish::{Leader, RouteError};
use meridian_raft::ClockBook;

use super::bring::LocalDoors;
use super::homes::Homes;
use super::sharing::SharedSubscriptions;
use super::tunnel::Tunnels;
use crate::routes::Routing;

/// How long the control group may take to confirm what it has applied, for a probe.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// The ways to partitions of this region.
pub(crate) struct Ways {
    pub(super) routing: Arc<Routing>,
    pub(super) origins: Arc<dyn Origins>,
    pub(super) clocks: Arc<ClockBook>,
    pub(super) tunnels: Tunnels,
    pub(super) homes: Homes,
    pub(super) shared: Arc<SharedSubscriptions>,
}

impl Ways {
    fn open(&self, group: GroupId, upstream: Region) -> Door {
        let (clocks, registry) = (Arc::clone(&self.clocks), Arc::clone(&self.routing.registry));
        let full = move || {
            let nodes = registry.get(group).map(|group| group.members().0.into_values().collect::<Vec<_>>());
            clocks.any_disk_full(nodes.unwrap_or_default())
        };
        open_door(DoorParts { origins: Arc::clone(&self.origins), group, upstream, full: Arc::new(full) })
    }
}

impl LocalDoors for Ways {
    fn local(&self, group: GroupId, upstream: Region) -> Result<Door, Option<NodeId>> {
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
impl Ingress for Ways {
    async fn door(
        &self,
        place: &Place,
        claim: Option<&TopicClaim>,
        upstream: &Region,
    ) -> Result<Door, Refusal> {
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
        if self.routing.control.look(is_other).ok_or(Refusal::NoLeader)? {
            return Err(Refusal::OtherTopic);
        }
        match self.routing.leader_of(&placement) {
            Leader::Here => Ok(self.open(placement.group, upstream.clone())),
            Leader::Elsewhere(node) => self.tunnels.door(node, placement.group, upstream.clone()),
            Leader::Unknown => Err(Refusal::NoLeader),
        }
    }

    async fn join(&self, acks: Acks) -> Option<Wanted> {
        self.shared.join(acks).await
    }

    async fn probe(&self) -> bool {
        self.routing.control.linearizable(PROBE_MAX).await.is_ok()
    }

    async fn hear(&self, from: &Region, level: FeatureLevel, tidings: Tidings) -> Vec<TenantAsk> {
        self.homes.hear(from, level, tidings).await
    }
}
