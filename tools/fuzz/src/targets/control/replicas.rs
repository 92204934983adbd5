//! Invariants of replica placement and replica ids.

use std::collections::BTreeSet;

use meridian_control::ControlMachine;
use meridian_model::{NodeId, ReplicaId};

/// Panics if two replicas of a partition share a node, none is the preferred leader, or two replicas share an id.
pub(super) fn assert_sound(machine: &ControlMachine) {
    for placed in machine.board() {
        let nodes: BTreeSet<NodeId> = placed.nodes.iter().copied().collect();
        let apart = nodes.len() == placed.nodes.len();
        assert!(apart && nodes.contains(&placed.leader), "{placed:?}");
    }
    let placed = machine.topics().flat_map(|topic| &topic.partitions);
    let replicas = placed.flat_map(|placement| &placement.replicas);
    let replicas = replicas.chain(machine.all_leaving().map(|(_, copy)| copy)).map(|copy| copy.replica);
    let control = machine.nodes().map(|record| record.control_replica);
    let ids: Vec<ReplicaId> = replicas.chain(control).collect();
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "two replicas have one id: {ids:?}");
}
