//! Node states: serving, draining, leaving, gone or fenced.

use meridian_machine::{Effect, Table};
use meridian_model::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

use super::row::Stored;
use super::{ControlDone, ControlMachine, ControlRefusal};

/// The administrative state of a node. A node without a row is serving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The node holds replicas and leads.
    #[default]
    Serving,
    /// The node keeps its replicas, gets no new ones, and leads only what no other node can.
    Draining,
    /// The node's replicas are moving to other nodes, after which it is removed.
    Leaving,
    /// The node was decommissioned and may not return with the same data directory.
    Gone {
        /// The incarnation that was decommissioned.
        incarnation: Incarnation,
    },
    /// An unsafe recovery gave up the node's disk, so its replicas never run. It serves again when it registers with
    /// an empty data directory. Needs feature level 2.
    Fenced {
        /// The incarnation that was given up, which is the registered one.
        incarnation: Incarnation,
    },
}

/// The row of a node that is not serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeStateRow {
    pub(super) node: NodeId,
    pub(super) node_state: NodeState,
}

impl Stored for NodeStateRow {
    const TABLE: Table = Table::NodeState;

    fn key(&self) -> Vec<u8> {
        self.node.0.to_be_bytes().to_vec()
    }
}

fn name_of(node: NodeId) -> String {
    format!("nodes/{}", node.0)
}

impl ControlMachine {
    /// The state of a node.
    pub fn node_state(&self, node: NodeId) -> NodeState {
        self.node_states.get(&node).copied().unwrap_or_default()
    }

    /// Whether an unsafe recovery gave up the node's registered incarnation.
    pub fn is_fenced(&self, node: NodeId) -> bool {
        matches!(self.node_state(node), NodeState::Fenced { .. })
    }

    pub(super) fn set_node_state(
        &mut self,
        node: NodeId,
        node_state: NodeState,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let record = self.nodes.get(&node).ok_or_else(|| ControlRefusal::not_found(name_of(node)))?;
        let present = self.node_state(node);
        match node_state {
            NodeState::Gone { .. } => {
                return Err(ControlRefusal::invalid("duty", "decommission the node to remove it"));
            }
            NodeState::Leaving => self.check_enough_nodes_without(node)?,
            NodeState::Fenced { incarnation } if incarnation != record.incarnation => {
                let why = format!("node {} has registered with another data directory", node.0);
                return Err(ControlRefusal::conflict(why));
            }
            // Fencing must not cancel a decommission.
            NodeState::Fenced { .. } if present == NodeState::Leaving => {
                return Err(ControlRefusal::conflict(format!("node {} is being decommissioned", node.0)));
            }
            NodeState::Serving if self.is_fenced(node) => {
                return Err(ControlRefusal::conflict(format!(
                    "node {} was fenced by an unsafe recovery: start it with an empty data directory, or \
                     decommission it",
                    node.0
                )));
            }
            // A fenced node leads nothing, so it counts as drained and stays fenced.
            NodeState::Draining if self.is_fenced(node) => return Ok(ControlDone::Changed),
            NodeState::Draining if present != NodeState::Draining => self.others_can_lead(node)?,
            NodeState::Serving | NodeState::Draining | NodeState::Fenced { .. } => {}
        }
        self.note_node_state(node, node_state, effects);
        Ok(ControlDone::Changed)
    }

    /// Checks that every replica can have its own node without this one.
    fn check_enough_nodes_without(&self, node: NodeId) -> Result<(), ControlRefusal> {
        let stays = |other: &&NodeId| {
            **other != node && (self.node_state(**other) != NodeState::Leaving || planted!(LeavesTooFew))
        };
        let have = self.nodes.keys().filter(stays).count() as u32;
        let need = self.topics.values().map(|topic| topic.replication).max().unwrap_or(1).max(1);
        if have < need { Err(ControlRefusal::NotEnoughNodes { need, have }) } else { Ok(()) }
    }

    /// Checks that the region, and each partition on this node, has another serving node that can lead.
    fn others_can_lead(&self, node: NodeId) -> Result<(), ControlRefusal> {
        let serves = |other: NodeId| {
            other != node && self.nodes.contains_key(&other) && self.node_state(other) == NodeState::Serving
        };
        if !self.nodes.keys().any(|other| serves(*other)) && !planted!(DrainsTheLast) {
            return Err(ControlRefusal::LastToLead { what: "the region".into() });
        }
        let live = self.topics.values().filter(|topic| !topic.deleting);
        for (topic, placement) in live.flat_map(|topic| topic.partitions.iter().map(move |of| (topic, of))) {
            let held = || placement.replicas.iter().map(|member| member.node);
            if held().any(|member| member == node) && !held().any(serves) && !planted!(DrainsLastReplica) {
                let partition = self.groups.get(&placement.group).map_or(0, |(_, partition)| *partition);
                let what = format!("partition {partition} of {}", topic.name.resource());
                return Err(ControlRefusal::LastToLead { what });
            }
        }
        Ok(())
    }

    /// Removes a leaving node that has no replicas left. Its id may return with an empty disk.
    pub(super) fn forget_node(
        &mut self,
        node: NodeId,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let record = self.nodes.get(&node).ok_or_else(|| ControlRefusal::not_found(name_of(node)))?;
        if self.node_state(node) != NodeState::Leaving {
            return Err(ControlRefusal::conflict(format!("node {} is not being decommissioned", node.0)));
        }
        if self.carries(node) > 0 {
            return Err(ControlRefusal::conflict(format!("node {} still holds partition replicas", node.0)));
        }
        let incarnation = record.incarnation;
        effects.push(record.delete());
        self.nodes.remove(&node);
        self.note_node_state(node, NodeState::Gone { incarnation }, effects);
        Ok(ControlDone::Changed)
    }

    /// The number of replicas on a node, including those being removed.
    pub fn carries(&self, node: NodeId) -> usize {
        let placed = self.topics.values().flat_map(|topic| &topic.partitions);
        let held = placed.flat_map(|placement| &placement.replicas).filter(|member| member.node == node);
        let leaving = self.moves.values().filter(|leaving| leaving.node == node);
        held.count() + if planted!(ForgetsReplicaOnItsWay) { 0 } else { leaving.count() }
    }

    /// Refuses an incarnation that was decommissioned.
    pub(super) fn admit_incarnation(
        &self,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Result<(), ControlRefusal> {
        match self.node_state(node) {
            NodeState::Gone { incarnation: gone } if gone == incarnation && !planted!(GoneLifeReturns) => {
                Err(ControlRefusal::conflict(format!(
                    "node {} was decommissioned: give it an empty data directory to let it join again",
                    node.0
                )))
            }
            _ => Ok(()),
        }
    }

    /// Sets a decommissioned or fenced node id back to serving when it registers with a new incarnation.
    pub(super) fn begin_incarnation(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        effects: &mut Vec<Effect>,
    ) {
        let renewed = match self.node_state(node) {
            NodeState::Gone { .. } => true,
            NodeState::Fenced { incarnation: fenced } => fenced != incarnation,
            NodeState::Serving | NodeState::Draining | NodeState::Leaving => false,
        };
        if renewed {
            self.note_node_state(node, NodeState::Serving, effects);
        }
    }

    fn note_node_state(&mut self, node: NodeId, node_state: NodeState, effects: &mut Vec<Effect>) {
        let row = NodeStateRow { node, node_state };
        match node_state {
            NodeState::Serving if self.node_states.remove(&node).is_some() => effects.push(row.delete()),
            NodeState::Serving => {}
            _ if self.node_states.insert(node, node_state) == Some(node_state) => {}
            _ => effects.push(row.put()),
        }
    }
}
