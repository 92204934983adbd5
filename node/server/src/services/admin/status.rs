//! The state of the cluster as this node sees it.

use meridian_control::NodeState;
use meridian_control::balance::PartitionPlacement;
use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_proto::admin as pb;
use meridian_raft::Group;

use super::Admin;

impl Admin {
    /// The state of the cluster, from local information only. Never waits for another node.
    pub(super) fn status(&self, groups: bool) -> pb::GetClusterResponse {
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

fn node_state_to_wire(state: NodeState) -> pb::NodeDuty {
    match state {
        NodeState::Serving => pb::NodeDuty::Serving,
        NodeState::Draining | NodeState::Fenced { .. } => pb::NodeDuty::Draining,
        NodeState::Leaving | NodeState::Gone { .. } => pb::NodeDuty::Leaving,
    }
}
