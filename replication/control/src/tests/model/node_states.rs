//! The model of node states, including decommissioned incarnations.

use std::collections::BTreeSet;

use meridian_model::topology::NodeRecord;
use meridian_model::{Incarnation, NodeId};

use super::{Model, Refused, Verdict, refuse};
use crate::tests::coverage::{Coverage, Met};
use crate::{ControlDone, NodeState};

fn unknown(node: u64) -> Refused {
    Refused::NotFound(format!("nodes/{node}"))
}

impl Model {
    pub(super) fn set_node_state(&mut self, node: u64, node_state: NodeState, met: &mut Coverage) -> Verdict {
        if !self.nodes.contains_key(&node) {
            return refuse(met, Met::NodeStateOfUnknownNode, unknown(node));
        }
        let (draining, leaving) = (self.draining.contains(&node), self.leaving.contains(&node));
        let what = match node_state {
            NodeState::Gone { .. } => return refuse(met, Met::GoneStateRequested, Refused::Invalid("duty")),
            NodeState::Fenced { .. } => unreachable!("not generated: `tests/fencing.rs` covers it"),
            NodeState::Leaving => {
                let have = self.staying().filter(|other| *other != node).count() as u32;
                let need = self.topics.values().map(|topic| topic.replication).max().unwrap_or(1);
                if have < need {
                    let refused = Refused::NotEnoughNodes(need, have);
                    return refuse(met, Met::LeavesTooFewNodes, refused);
                }
                match self.replicas_on(node) + self.replicas_leaving(node) {
                    _ if leaving => Met::NodeStateUnchanged,
                    0 => Met::NodeLeavesIdle,
                    _ => Met::NodeLeavesWithReplicas,
                }
            }
            NodeState::Draining if draining => Met::NodeStateUnchanged,
            NodeState::Draining if self.others_serving(node).is_empty() => {
                return refuse(met, Met::DrainOfLastServing, Refused::LastToLead);
            }
            NodeState::Draining if self.has_last_serving_replica(node) => {
                return refuse(met, Met::DrainOfLastReplica, Refused::LastToLead);
            }
            NodeState::Draining if leaving => Met::NodeStaysDrained,
            NodeState::Draining => Met::NodeDrained,
            NodeState::Serving if draining => Met::NodeServesAgain,
            NodeState::Serving if leaving => Met::NodeStays,
            NodeState::Serving => Met::NodeStateUnchanged,
        };
        met.met(what);
        self.draining.remove(&node);
        self.leaving.remove(&node);
        match node_state {
            NodeState::Draining => drop(self.draining.insert(node)),
            NodeState::Leaving => drop(self.leaving.insert(node)),
            _ => {}
        }
        Ok(ControlDone::Changed)
    }

    pub(super) fn forget(&mut self, node: u64, met: &mut Coverage) -> Verdict {
        let Some(record) = self.nodes.get(&node) else {
            let again = self.gone.contains_key(&node);
            return refuse(met, if again { Met::ForgetGone } else { Met::ForgetUnknown }, unknown(node));
        };
        let in_the_way = match () {
            () if self.draining.contains(&node) => Met::ForgetDraining,
            () if !self.leaving.contains(&node) => Met::ForgetServing,
            () if self.replicas_on(node) > 0 => Met::ForgetWithReplicas,
            () if self.replicas_leaving(node) > 0 => Met::ForgetWithReplicaOnItsWay,
            () => {
                met.met(Met::NodeForgotten);
                self.gone.insert(node, record.incarnation);
                self.leaving.remove(&node);
                self.nodes.remove(&node);
                return Ok(ControlDone::Changed);
            }
        };
        refuse(met, in_the_way, Refused::Conflict)
    }

    /// Whether a life that wants in has left for good.
    pub(super) fn has_left(&self, registration: &NodeRecord) -> bool {
        self.gone.get(&registration.node.0) == Some(&registration.incarnation)
    }

    /// Says what was going on with a node whose disk was found wiped.
    pub(super) fn meet_wiped(&self, node: u64, met: &mut Coverage) {
        if self.draining.contains(&node) {
            met.met(Met::WipedWhileDrained);
        }
        if self.leaving.contains(&node) {
            met.met(Met::WipedWhileLeaving);
        }
        if self.replicas_leaving(node) > 0 {
            met.met(Met::WipedWhileReplicaMovesOut);
        }
        if self.moving.values().any(|moving| moving.to == node) {
            met.met(Met::WipedWhileReplicaMovesIn);
        }
    }

    fn others_serving(&self, node: u64) -> BTreeSet<u64> {
        let serve = self.staying().filter(|other| !self.draining.contains(other) && *other != node);
        serve.collect()
    }

    fn has_last_serving_replica(&self, node: u64) -> bool {
        let others = self.others_serving(node);
        let live = self.topics.values().filter(|topic| !topic.deleting);
        let mut homes = live
            .flat_map(|topic| &topic.partitions)
            .map(|placed| placed.replicas.iter().map(|copy| copy.node.0).collect::<BTreeSet<u64>>());
        homes.any(|homes| homes.contains(&node) && homes.is_disjoint(&others))
    }

    /// Nodes that are not about to leave.
    pub(super) fn staying(&self) -> impl Iterator<Item = u64> {
        self.nodes.keys().copied().filter(|node| !self.leaving.contains(node))
    }

    pub(in crate::tests) fn node_state(&self, node: u64) -> NodeState {
        let gone = self.gone.get(&node).map(|life: &Incarnation| NodeState::Gone { incarnation: *life });
        match () {
            () if self.draining.contains(&node) => NodeState::Draining,
            () if self.leaving.contains(&node) => NodeState::Leaving,
            () => gone.unwrap_or(NodeState::Serving),
        }
    }

    pub(in crate::tests) fn replicas_on(&self, node: u64) -> usize {
        let placed = self.topics.values().flat_map(|topic| &topic.partitions);
        placed.filter(|p| p.replicas.iter().any(|copy| copy.node == NodeId(node))).count()
    }

    pub(in crate::tests) fn replicas_leaving(&self, node: u64) -> usize {
        self.moving.values().filter(|moving| moving.old.node == NodeId(node)).count()
    }
}
