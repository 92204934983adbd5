//! Replica moves: the new replica is placed at once, and the old one stays until it has left the Raft membership.

use meridian_machine::{Effect, Table};
use meridian_model::topology::{Placement, Replica, Topic};
use meridian_model::{GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use super::balance::PartitionPlacement;
use super::node_state::NodeState;
use super::row::Stored;
use super::{ControlDone, ControlMachine, ControlRefusal};

/// Replicas of one partition that may be leaving at once: the original, and its replacement if that is lost before the
/// original could be removed.
const LEAVING_MAX: usize = 2;

/// A replica that is no longer in the placement but may still be needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Leaving {
    pub(super) group: GroupId,
    pub(super) member: Replica,
}

impl Stored for Leaving {
    const TABLE: Table = Table::Move;

    fn key(&self) -> Vec<u8> {
        [self.group.0.to_be_bytes(), self.member.replica.0.to_be_bytes()].concat()
    }
}

fn name_of(group: GroupId) -> String {
    format!("groups/{}", group.0)
}

impl ControlMachine {
    /// The replicas of a group that are being removed.
    pub fn leaving(&self, group: GroupId) -> impl Iterator<Item = &Replica> {
        self.moves.range((group, ReplicaId(0))..=(group, ReplicaId(u64::MAX))).map(|(_, member)| member)
    }

    /// Every replica that is being removed, with its group.
    pub fn all_leaving(&self) -> impl Iterator<Item = (GroupId, &Replica)> {
        self.moves.iter().map(|((group, _), member)| (*group, member))
    }

    /// The groups of which a node should hold a replica, including the control group if the node is registered.
    pub fn held_by(&self, node: NodeId) -> impl Iterator<Item = GroupId> {
        let control = self.nodes.contains_key(&node).then_some(GroupId::CONTROL);
        let placed = self.topics.values().flat_map(|topic| &topic.partitions);
        let held =
            placed.filter(move |placement| placement.replicas.iter().any(|member| member.node == node));
        control.into_iter().chain(held.map(|placement| placement.group))
    }

    /// The number of replicas moving off or onto a node. The incoming replica of a moving partition is its newest.
    pub fn moving_at(&self, node: NodeId) -> usize {
        let given_up = self.moves.values().filter(|member| member.node == node).count();
        let placed = self.topics.values().flat_map(|topic| &topic.partitions);
        let moving = placed.filter(|placement| self.leaving(placement.group).next().is_some());
        let newest =
            moving.filter_map(|placement| placement.replicas.iter().max_by_key(|member| member.replica));
        given_up + newest.filter(|member| member.node == node).count()
    }

    /// The placement of all live partitions, as input for the balancer.
    pub fn board(&self) -> Vec<PartitionPlacement> {
        let live = self.topics.values().filter(|topic| !topic.deleting);
        let placed = live.flat_map(|topic| &topic.partitions).map(|placement| PartitionPlacement {
            group: placement.group,
            nodes: placement.replicas.iter().map(|member| member.node).collect(),
            leader: placement.preferred_leader,
            leaving: self.leaving(placement.group).map(|member| member.node).collect(),
        });
        placed.collect()
    }

    pub(super) fn move_replica(
        &mut self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let target =
            self.nodes.get(&to).ok_or_else(|| ControlRefusal::not_found(format!("nodes/{}", to.0)))?;
        let incarnation = target.incarnation;
        let renewed = from == to;
        let refuse = |why: String| ControlRefusal::conflict(format!("{}: {why}", name_of(group)));
        if !renewed && self.node_state(to) != NodeState::Serving {
            return Err(refuse(format!("the target node {} is not serving", to.0)));
        }
        if self.leaving(group).count() >= LEAVING_MAX && !planted!(MovesTooMany) {
            return Err(refuse("other replicas of the partition are being moved".into()));
        }
        if !renewed && self.leaving(group).any(|member| member.node == to) && !planted!(MovesBack) {
            return Err(refuse(format!("node {} has a replica that is being removed", to.0)));
        }
        let placement = self.placement(group)?;
        if !renewed && placement.replicas.iter().any(|member| member.node == to) {
            return Err(refuse(format!("node {} already has a replica", to.0)));
        }
        if placement.replicas.iter().all(|member| member.node != from) {
            return Err(refuse(format!("the source node {} has no replica", from.0)));
        }
        let minted = Replica { replica: self.core.mint_replica(), node: to, incarnation };
        let mut left = None;
        self.change_placement(group, effects, |placement| {
            for member in placement.replicas.iter_mut().filter(|member| member.node == from) {
                left = Some(std::mem::replace(member, minted));
            }
            if planted!(MovedFounds) {
                placement.founders.push(minted.replica);
            }
            if placement.preferred_leader == from {
                placement.preferred_leader = to;
            }
        });
        if let Some(member) = left {
            if !planted!(LosesMoveRow) {
                effects.push(Leaving { group, member }.put());
            }
            self.moves.insert((group, member.replica), member);
        }
        Ok(ControlDone::Changed)
    }

    /// Records that the old replica has left the Raft membership, so that its node may delete it.
    pub(super) fn finish_move(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let any = self.leaving(group).next().filter(|_| planted!(FinishesOtherMove));
        let replica = any.map_or(replica, |member| member.replica);
        let member =
            self.moves.remove(&(group, replica)).ok_or_else(|| ControlRefusal::not_found(name_of(group)))?;
        effects.push(Leaving { group, member }.delete());
        Ok(ControlDone::Changed)
    }

    pub(super) fn prefer_leader(
        &mut self,
        group: GroupId,
        node: NodeId,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if self.placement(group)?.replicas.iter().all(|member| member.node != node) {
            return Err(ControlRefusal::conflict(format!(
                "node {} has no replica of {}",
                node.0,
                name_of(group)
            )));
        }
        self.change_placement(group, effects, |placement| placement.preferred_leader = node);
        Ok(ControlDone::Changed)
    }

    /// Removes the moves of a deleted topic.
    pub(super) fn forget_moves_of(&mut self, topic: &Topic, effects: &mut Vec<Effect>) {
        for Placement { group, .. } in &topic.partitions {
            let leaving: Vec<Replica> = self.leaving(*group).copied().collect();
            for member in leaving.into_iter().filter(|_| !planted!(KeepsMoveOfDeleted)) {
                self.moves.remove(&(*group, member.replica));
                effects.push(Leaving { group: *group, member }.delete());
            }
        }
    }

    /// The placement of a partition that may be changed.
    fn placement(&self, group: GroupId) -> Result<&Placement, ControlRefusal> {
        let (topic, partition) =
            self.group(group).ok_or_else(|| ControlRefusal::not_found(name_of(group)))?;
        if topic.deleting {
            return Err(ControlRefusal::conflict(format!("topic {} is being deleted", topic.name)));
        }
        topic.partitions.get(partition as usize).ok_or_else(|| ControlRefusal::not_found(name_of(group)))
    }

    fn change_placement(
        &mut self,
        group: GroupId,
        effects: &mut Vec<Effect>,
        change: impl FnOnce(&mut Placement),
    ) {
        let version = self.core.applied_index;
        let Some((name, partition)) = self.groups.get(&group) else { return };
        let Some(topic) = self.topics.get_mut(name) else { return };
        let Some(placement) = topic.partitions.get_mut(*partition as usize) else { return };
        change(placement);
        topic.version = version;
        effects.push(topic.put());
    }
}
