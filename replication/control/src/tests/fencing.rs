//! Nodes that an unsafe recovery gave up: their state, and the placement of new partitions.

use meridian_model::feature::FeatureLevel;
use meridian_model::topology::Placement;
use meridian_model::{Incarnation, NodeId};

use super::{Cluster, create, node, topic};
use crate::{ControlChange, ControlRefusal, NodeState};

/// The incarnation with which a node first registers.
fn first_life(number: u64) -> u128 {
    100 + u128::from(number)
}

fn set(number: u64, node_state: NodeState) -> ControlChange {
    ControlChange::SetNodeState { node: NodeId(number), node_state }
}

/// Fences the first incarnation of a node.
pub(super) fn fence(number: u64) -> ControlChange {
    set(number, NodeState::Fenced { incarnation: Incarnation::from_u128(first_life(number)) })
}

fn register(number: u64, life: u128) -> ControlChange {
    ControlChange::RegisterNode { record: node(number, life) }
}

/// A cluster of nodes 1 to `nodes` at the latest level, in which the `lost` nodes are fenced.
pub(super) fn recovered(nodes: u64, lost: &[u64]) -> Cluster {
    let mut cluster = Cluster::formed();
    for number in 4..=nodes {
        cluster.ok(register(number, first_life(number)));
    }
    let checked = cluster.machine.nodes().map(|record| (record.node, record.incarnation)).collect();
    cluster.ok(ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked });
    for number in lost {
        cluster.ok(fence(*number));
    }
    cluster
}

fn partitions(cluster: &Cluster) -> Vec<Placement> {
    cluster.machine.topic(&topic("t")).expect("the topic").partitions.clone()
}

/// The nodes of a partition's founders and of its other replicas, each sorted.
fn founders_and_others(placement: &Placement) -> (Vec<u64>, Vec<u64>) {
    let nodes = |founder: bool| {
        let members = placement.replicas.iter();
        let members = members.filter(|member| placement.founders.contains(&member.replica) == founder);
        let mut nodes: Vec<u64> = members.map(|member| member.node.0).collect();
        nodes.sort_unstable();
        nodes
    };
    (nodes(true), nodes(false))
}

#[test]
fn only_the_fenced_state_needs_level_2() {
    assert_eq!(fence(2).feature_level(), FeatureLevel(2));
    for state in [NodeState::Serving, NodeState::Draining, NodeState::Leaving] {
        assert_eq!(set(2, state).feature_level(), FeatureLevel::BASE);
    }
}

#[test]
fn single_replicas_are_placed_on_the_survivor() {
    let mut cluster = recovered(3, &[1, 3]);
    cluster.ok(create("t", 4, 1, ""));
    cluster.ok(ControlChange::AddPartitions {
        name: topic("t"),
        total: 6,
        seed: 7,
        request_id: String::new(),
    });
    for placement in partitions(&cluster) {
        assert_eq!(founders_and_others(&placement), (vec![2], vec![]));
        assert_eq!(placement.preferred_leader, NodeId(2));
    }
}

#[test]
fn fenced_nodes_only_make_up_the_replication_factor() {
    let mut cluster = recovered(5, &[1, 2, 3]);
    cluster.ok(create("t", 6, 3, ""));
    for placement in partitions(&cluster) {
        let (founders, others) = founders_and_others(&placement);
        assert_eq!((founders, others.len()), (vec![4, 5], 1));
        assert!(placement.preferred_leader.0 >= 4, "{placement:?}");
    }
    assert_eq!([1, 2, 3].map(|number| cluster.machine.carries(NodeId(number))), [2, 2, 2]);
}

#[test]
fn draining_nodes_are_used_before_fenced_ones() {
    let mut cluster = recovered(3, &[1]);
    cluster.ok(set(2, NodeState::Draining));
    cluster.ok(create("t", 3, 2, ""));
    for placement in partitions(&cluster) {
        assert_eq!(founders_and_others(&placement), (vec![2, 3], vec![]));
    }
}

#[test]
fn survivor_stays_the_only_founder_when_the_lost_nodes_return() {
    let mut cluster = recovered(3, &[1, 3]);
    cluster.ok(create("t", 3, 3, ""));
    for number in [1, 3] {
        cluster.ok(register(number, 999));
        assert_eq!(cluster.machine.node_state(NodeId(number)), NodeState::Serving);
    }
    for placement in partitions(&cluster) {
        assert_eq!(founders_and_others(&placement), (vec![2], vec![1, 3]));
        assert_eq!(placement.founders.len(), 1, "no replaced replica counts toward the founders' quorum");
    }
}

#[test]
fn placement_needs_an_unfenced_node_and_enough_nodes_in_all() {
    let mut cluster = recovered(3, &[1, 3]);
    let refusal = cluster.apply(create("t", 1, 4, "")).result;
    assert_eq!(refusal, Err(ControlRefusal::NotEnoughNodes { need: 4, have: 3 }));
    cluster.ok(set(2, NodeState::Leaving));
    let refusal = cluster.apply(create("t", 1, 1, "")).result;
    assert_eq!(refusal, Err(ControlRefusal::NotEnoughNodes { need: 1, have: 0 }));
}

#[test]
fn fence_of_a_replaced_or_unknown_incarnation_is_refused() {
    let mut cluster = recovered(3, &[]);
    cluster.ok(register(1, 999));
    assert_eq!(cluster.reason(fence(1)), "CONFLICT");
    assert_eq!(cluster.machine.node_state(NodeId(1)), NodeState::Serving);
    assert_eq!(cluster.reason(fence(9)), "NOT_FOUND");
}

#[test]
fn fence_survives_drain_undrain_and_registration_of_the_same_disk() {
    let mut cluster = recovered(3, &[1]);
    cluster.ok(fence(1));
    cluster.ok(set(1, NodeState::Draining));
    assert_eq!(cluster.reason(set(1, NodeState::Serving)), "CONFLICT");
    cluster.ok(register(1, first_life(1)));
    assert!(cluster.machine.is_fenced(NodeId(1)));
}

#[test]
fn fenced_node_is_decommissioned_and_not_fenced_again() {
    let mut cluster = recovered(3, &[1]);
    cluster.ok(set(1, NodeState::Leaving));
    assert_eq!(cluster.reason(fence(1)), "CONFLICT");
    cluster.ok(ControlChange::ForgetNode { node: NodeId(1) });
    assert_eq!(cluster.reason(register(1, first_life(1))), "CONFLICT");
}
