//! The state of the cluster as this node sees it.

use std::collections::BTreeMap;

use meridian_access::Caller;
use meridian_control::balance::PartitionPlacement;
use meridian_control::{ControlMachine, NodeState};
use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_proto::admin as pb;
use meridian_raft::Group;

use super::Admin;
use super::visibility::Visibility;

/// The nodes that hold a replica of each partition that a caller sees.
type VisibleGroups = BTreeMap<GroupId, Vec<NodeId>>;

impl Admin {
    /// The state of the cluster, from local information only. Never waits for another node. For a caller that is not a
    /// cluster administrator, the groups and the nodes' counts cover only the partitions that it sees.
    pub(super) fn status(&self, caller: &Caller, groups: bool) -> pb::GetClusterResponse {
        let visible = self.control.with_state(|machine| visible_groups(caller, machine));
        // Until this node has the control state, it knows of no grant.
        let visible = visible.unwrap_or_else(|| visible_groups(caller, &ControlMachine::new()));
        let mut status = self.whole_status(groups);
        let Some(visible) = visible else { return status };
        status.groups.retain(|group| visible.contains_key(&GroupId(group.group)));
        for node in &mut status.nodes {
            let id = NodeId(node.node);
            node.copies = visible.values().filter(|nodes| nodes.contains(&id)).count() as u64;
            node.leads = visible.keys().filter(|group| self.leads(**group) == Some(id)).count() as u64;
            node.moving = 0;
        }
        status
    }

    fn whole_status(&self, groups: bool) -> pb::GetClusterResponse {
        let clocks = &self.routing.clocks;
        let own = self.routing.own;
        let known = self.control.with_state(|machine| {
            let board = machine.board();
            let leads = |node| {
                let led = board.iter().filter(|placed| self.leads(placed.group) == Some(node));
                led.count() as u64
            };
            let nodes = machine.nodes().map(|record| pb::NodeStatus {
                duty: node_state_to_wire(machine.node_state(record.node)).into(),
                copies: machine.carries(record.node) as u64,
                leads: leads(record.node),
                moving: machine.moving_at(record.node) as u64,
                node: record.node.0,
                client_address: record.addresses.client.clone(),
                raft_address: record.addresses.raft.clone(),
                zone: record.zone.clone(),
                reachable: clocks.clock_of(record.node).is_some(),
                clock_offset_ms: clocks
                    .clock_of(record.node)
                    .map(|clock| clock.0 as i64 - clocks.now().0 as i64),
            });
            (machine.cluster_id(), nodes.collect::<Vec<_>>())
        });
        let (cluster, nodes) = known.unwrap_or_default();
        let states = match groups {
            true => self.routing.registry.all().iter().map(|group| self.group(group)).collect(),
            false => Vec::new(),
        };
        pb::GetClusterResponse {
            cluster_id: cluster.map(|id| id.0.to_vec().into()).unwrap_or_default(),
            name: self.cluster_name.clone(),
            answering_node: own.0,
            nodes,
            groups: states,
            version: env!("CARGO_PKG_VERSION").into(),
            next_page_token: String::new(),
        }
    }

    /// A group's leader as known locally. It is known only for groups that have a replica on this node.
    fn leads(&self, group: GroupId) -> Option<NodeId> {
        self.routing.registry.get(group)?.leader()
    }

    /// The number of groups that `node` leads, including the control group. The node itself is asked, because this node
    /// may have no replica of them. If it does not answer, a group counts if `node` is its locally known leader or,
    /// where none is known, its preferred leader.
    pub(super) async fn led_by(&self, node: NodeId) -> u64 {
        if node == self.routing.own {
            let here = self.routing.registry.all();
            return here.iter().filter(|group| group.is_leader()).count() as u64;
        }
        // A fenced node leads nothing in this cluster, whatever it reports and even where it is the preferred leader.
        if self.control.with_state(|machine| machine.is_fenced(node)) == Some(true) {
            return 0;
        }
        if let Ok(answer) = self.prober.ask(node).await {
            return answer.leads;
        }
        let board = self.control.with_state(|machine| machine.board()).unwrap_or_default();
        let led = |placed: &&PartitionPlacement| self.leads(placed.group).unwrap_or(placed.leader) == node;
        board.iter().filter(led).count() as u64
    }

    fn group(&self, group: &Group) -> pb::GroupStatus {
        let named = self.control.with_state(|machine| {
            machine.group(group.id()).map(|(topic, partition)| (topic.name.resource(), partition))
        });
        let (topic, partition) = named.flatten().unwrap_or_default();
        let (term, last_index, purged_index) = group.positions();
        let (voters, learners) = group.members();
        let applied = group.view().applied();
        // A learner that has received nothing lags by the whole retained log.
        let lag =
            |replica: &ReplicaId| group.lag(*replica).unwrap_or(last_index.saturating_sub(purged_index));
        let learner_lags = if group.is_leader() { learners.keys().map(lag).collect() } else { Vec::new() };
        let GroupId(id) = group.id();
        pb::GroupStatus {
            group: id,
            topic,
            partition,
            leader_node: group.leader().map(|node| node.0),
            term,
            last_index,
            applied_index: applied.index.unwrap_or(0),
            purged_index,
            log_start: applied.start.0,
            log_end: applied.end.0,
            log_bytes: applied.log_bytes,
            voter_nodes: voters.values().map(|node| node.0).collect(),
            learner_nodes: learners.values().map(|node| node.0).collect(),
            learner_lags,
        }
    }
}

/// `None` for a cluster administrator, who sees every group.
fn visible_groups(caller: &Caller, machine: &ControlMachine) -> Option<VisibleGroups> {
    if caller.is_cluster_administrator(machine) {
        return None;
    }
    let mut visible = Visibility::new(caller, machine);
    let topics = machine.topics().filter(|topic| visible.sees_topic(&topic.name));
    let groups = topics.flat_map(|topic| &topic.partitions).map(|placement| {
        (placement.group, placement.replicas.iter().map(|replica| replica.node).collect::<Vec<_>>())
    });
    Some(groups.collect())
}

fn node_state_to_wire(state: NodeState) -> pb::NodeDuty {
    match state {
        NodeState::Serving => pb::NodeDuty::Serving,
        NodeState::Draining | NodeState::Fenced { .. } => pb::NodeDuty::Draining,
        NodeState::Leaving | NodeState::Gone { .. } => pb::NodeDuty::Leaving,
    }
}
