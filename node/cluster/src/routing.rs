//! Locates partitions and their leaders, using the locally applied control state and the local replicas.

mod leader_hints;
mod lookup;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_control::{ControlMachine, OmitsHop};
use meridian_model::topology::{Placement, Replica};
use meridian_model::{GroupId, LogId, NodeId, TopicName};
use meridian_raft::{FailureDetector, Group, PeerClocks};
use meridian_replica::Replicas;
use tokio::time::Instant;

use crate::control_plane::ControlPlane;
use leader_hints::LeaderHints;
pub use lookup::{Leader, RegionsError, Route, RouteError, Routes};

/// The routing table of a node.
pub struct Routing {
    /// This node's id.
    pub own: NodeId,
    /// The control group client.
    pub control: Arc<ControlPlane>,
    /// The replicas running on this node.
    pub registry: Arc<Replicas>,
    /// The clocks and disk states that peers report.
    pub clocks: Arc<PeerClocks>,
    /// The failure detector.
    pub failure_detector: Arc<FailureDetector>,
    /// The presumed leaders of partitions without a local replica.
    hints: LeaderHints,
    /// Round-robin counter for the node that clients are sent to for such a partition.
    turn: AtomicUsize,
}

/// The error for an unknown topic. A node that joins with an empty disk has no metadata yet, so it is not ready.
fn missing(machine: &ControlMachine, topic: &TopicName) -> RouteError {
    match machine.cluster_id() {
        Some(_) => RouteError::NoTopic(topic.clone()),
        None => RouteError::NotReady,
    }
}

fn find<'a>(
    machine: &'a ControlMachine,
    topic: &TopicName,
    partition: u32,
) -> Result<&'a Placement, RouteError> {
    let found = machine.topic(topic).ok_or_else(|| missing(machine, topic))?;
    if found.deleting {
        return Err(RouteError::Deleting(topic.clone()));
    }
    let partitions = found.partitions.len() as u32;
    let placement = found.partitions.get(partition as usize);
    placement.ok_or_else(|| RouteError::NoPartition { topic: topic.clone(), partition, partitions })
}

impl Routing {
    /// Creates the routing table of node `own`.
    pub fn new(
        own: NodeId,
        control: Arc<ControlPlane>,
        registry: Arc<Replicas>,
        clocks: Arc<PeerClocks>,
        failure_detector: Arc<FailureDetector>,
    ) -> Self {
        let (hints, turn) = (LeaderHints::default(), AtomicUsize::new(0));
        Self { own, control, registry, clocks, failure_detector, hints, turn }
    }

    /// Where to send a request for a partition: its leader, or a guess if there is no local replica.
    pub fn leader_of(&self, placement: &Placement) -> Leader {
        self.known_leader(placement).unwrap_or_else(|| {
            // A node with a replica knows the leader. Start with the preferred leader.
            let candidates = self.remote_replicas(placement);
            let asked = self.hints.pick(placement.group, placement.preferred_leader, &candidates);
            asked.map_or(Leader::Unknown, Leader::Elsewhere)
        })
    }

    /// The id of the log that new messages are appended to, or `None` without a local replica.
    pub fn present_log(&self, placement: &Placement) -> Option<LogId> {
        self.registry.get(placement.group).map(|group| group.view().applied().log)
    }

    /// Like [`Self::leader_of`], for a client's metadata request. Without a local replica it rotates through the
    /// replicas' nodes, because this node never learns whether the client reached the previous one.
    pub fn leader_for_clients(&self, placement: &Placement) -> Leader {
        self.known_leader(placement).unwrap_or_else(|| {
            let candidates = self.remote_replicas(placement);
            let turn = self.turn.fetch_add(1, Ordering::Relaxed);
            match candidates.get(turn % candidates.len().max(1)) {
                Some(node) => Leader::Elsewhere(*node),
                None => Leader::Unknown,
            }
        })
    }

    /// The leader according to the local replica, or `None` without one.
    fn known_leader(&self, placement: &Placement) -> Option<Leader> {
        let group = self.registry.get(placement.group)?;
        Some(match group.is_leader() {
            true => Leader::Here,
            // A failed leader remains the Raft leader until another is elected, but answers nothing. A busy leader can
            // also be silent for a while, so a suspected leader is used until its lease ends.
            false => match group.leader() {
                Some(node) if node != self.own && !self.is_given_up(node, &group) => Leader::Elsewhere(node),
                _ => Leader::Unknown,
            },
        })
    }

    fn is_given_up(&self, leader: NodeId, group: &Group) -> bool {
        self.failure_detector.is_lost(leader) && group.lease_ends() <= Instant::now()
    }

    /// Whether `node` is suspected and, according to the local replicas, is not a usable leader of at least one of
    /// `groups`.
    pub fn gives_up(&self, node: NodeId, mut groups: impl Iterator<Item = GroupId>) -> bool {
        let leads = |group: Arc<Group>| group.leader() == Some(node) && !self.is_given_up(node, &group);
        self.failure_detector.is_lost(node)
            && groups.any(|group| !self.registry.get(group).is_some_and(leads))
    }

    /// The other nodes with a replica, restricted to those heard from recently if there are any.
    fn remote_replicas(&self, placement: &Placement) -> Vec<NodeId> {
        let elsewhere = |replica: &&Replica| replica.node != self.own;
        let heard = |replica: &&Replica| elsewhere(replica) && self.clocks.clock_of(replica.node).is_some();
        let nodes: Vec<NodeId> =
            placement.replicas.iter().filter(heard).map(|replica| replica.node).collect();
        match nodes.is_empty() {
            true => placement.replicas.iter().filter(elsewhere).map(|replica| replica.node).collect(),
            false => nodes,
        }
    }

    /// Records that a peer named `leader` as the leader of `group`.
    pub fn set_leader_hint(&self, group: GroupId, leader: NodeId) {
        self.hints.redirected(group, leader);
    }

    /// Records that `node` was unreachable or did not know the leader of `group`.
    pub fn failed(&self, group: GroupId, node: NodeId) {
        self.hints.failed(group, node);
    }

    /// Whether the partition's namespace is replicated but the partition has never received its regions.
    fn lacks_regions(&self, machine: &ControlMachine, topic: &TopicName, placement: &Placement) -> bool {
        let replicates = || machine.namespace_regions(topic.tenant(), topic.namespace()).is_some();
        let has_regions =
            |group: Arc<Group>| group.view().partition(|machine| machine.regions_control_index() > 0);
        let configured = self.registry.get(placement.group).and_then(has_regions);
        configured == Some(false) && replicates()
    }

    /// The placement of a partition.
    pub fn placement(&self, topic: &TopicName, partition: u32) -> Result<Placement, RouteError> {
        let found = self.control.with_state(|machine| find(machine, topic, partition).cloned());
        found.unwrap_or(Err(RouteError::NotReady))
    }

    /// Whether this node has loaded the cluster metadata and the partition is not in it.
    pub(crate) fn is_unknown(&self, topic: &TopicName, partition: u32) -> bool {
        let unknown = |machine: &ControlMachine| {
            let found = find(machine, topic, partition);
            matches!(found, Err(RouteError::NoTopic(_) | RouteError::NoPartition { .. }))
        };
        self.control.with_state(unknown).unwrap_or(false)
    }

    /// The address of a node's client listener.
    pub fn client_address(&self, node: NodeId) -> Option<String> {
        self.control
            .with_state(|machine| machine.node(node).map(|record| record.addresses.client.clone()))
            .flatten()
    }
}

impl Routes for Routing {
    fn route(&self, topic: &TopicName, partition: u32) -> Result<Route, RouteError> {
        let found = self.control.with_state(|machine| {
            let placement = find(machine, topic, partition)?;
            if let Some(home) = machine.orphaned_from(topic).cloned() {
                return Err(RouteError::Orphaned { topic: topic.clone(), home });
            }
            let disk_full = self.clocks.any_disk_full(placement.replicas.iter().map(|replica| replica.node));
            let leader = match self.leader_of(placement) {
                // Messages stored now would never be replicated. The leader's reconciler sets the regions shortly.
                Leader::Here if self.lacks_regions(machine, topic, placement) => Leader::Unknown,
                leader => leader,
            };
            let log = self.present_log(placement).unwrap_or(placement.log);
            Ok(Route { group: placement.group, log, leader, disk_full })
        });
        found.unwrap_or(Err(RouteError::NotReady))
    }

    fn partitions(&self, topic: &TopicName) -> Result<u32, RouteError> {
        let found = self.control.with_state(|machine| {
            let found = machine.topic(topic).ok_or_else(|| missing(machine, topic))?;
            Ok(found.partitions.len() as u32)
        });
        found.unwrap_or(Err(RouteError::NotReady))
    }

    fn check_regions(&self, topic: &TopicName, named: &[String]) -> Result<(), RegionsError> {
        let (tenant, namespace) = (topic.tenant(), topic.namespace());
        let checked = self.control.with_state(|machine| machine.check_named(tenant, namespace, named));
        checked.ok_or(RegionsError::NotReady)?.map_err(|error| match error {
            meridian_control::RegionsError::NotReplicated(region) => {
                let (tenant, namespace) = (tenant.to_owned(), namespace.to_owned());
                RegionsError::NotReplicated { tenant, namespace, region }
            }
            meridian_control::RegionsError::OmitsHop(OmitsHop { destination, hop }) => {
                RegionsError::OmitsHop { destination: destination.to_string(), hop: hop.to_string() }
            }
        })
    }
}
