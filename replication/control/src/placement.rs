//! Places new replicas, spreading them over zones first and then over nodes, with leaders as even as possible.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meridian_model::NodeId;
use meridian_model::topology::NodeRecord;

/// A node that may receive replicas, with its current load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Its failure zone.
    pub zone: String,
    /// The number of partition replicas on it.
    pub replicas: u64,
    /// The number of partitions for which it is the preferred leader.
    pub leaders: u64,
}

impl Candidate {
    /// A candidate without load.
    pub fn idle(record: &NodeRecord) -> Self {
        Self { node: record.node, zone: record.zone.clone(), replicas: 0, leaders: 0 }
    }
}

/// The placement of one new partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The distinct nodes of its replicas.
    pub replicas: Vec<NodeId>,
    /// The preferred leader.
    pub leader: NodeId,
}

/// Places `partitions` new partitions with `replication` replicas each. Returns `None` if there are too few nodes. Ties
/// go to the lower node id, so every replica of the control group decides the same.
pub fn assign(candidates: &[Candidate], partitions: u32, replication: u32) -> Option<Vec<Assignment>> {
    if replication == 0 || (candidates.len() as u64) < u64::from(replication) {
        return None;
    }
    let mut replica_count: BTreeMap<NodeId, u64> = candidates.iter().map(|c| (c.node, c.replicas)).collect();
    let mut leaders: BTreeMap<NodeId, u64> = candidates.iter().map(|c| (c.node, c.leaders)).collect();
    let mut assignments = Vec::with_capacity(partitions as usize);
    for _ in 0..partitions {
        let replicas = choose_replicas(candidates, &mut replica_count, &leaders, replication)?;
        let leader = *replicas.iter().min_by_key(|node| (leaders[*node], **node))?;
        *leaders.entry(leader).or_default() += 1;
        assignments.push(Assignment { replicas, leader });
    }
    while shift_one_leader(&mut assignments, &mut leaders) {}
    Some(assignments)
}

/// Chooses nodes one by one, preferring in order: the zone with the fewest replicas of this partition, the node with
/// the fewest replicas overall, the zone with the least load per node, and the node that leads the fewest partitions.
fn choose_replicas(
    candidates: &[Candidate],
    replica_count: &mut BTreeMap<NodeId, u64>,
    leaders: &BTreeMap<NodeId, u64>,
    replication: u32,
) -> Option<Vec<NodeId>> {
    let mut chosen = Vec::with_capacity(replication as usize);
    let mut taken: BTreeMap<&str, u32> = BTreeMap::new();
    let carried = carried_per_node(candidates, replica_count);
    for _ in 0..replication {
        let free = candidates.iter().filter(|c| !chosen.contains(&c.node));
        let cost = |c: &&Candidate| {
            let zone = c.zone.as_str();
            let taken = taken.get(zone).copied().unwrap_or(0);
            (taken, replica_count[&c.node], carried[zone], leaders[&c.node], c.node)
        };
        let next = free.min_by_key(cost)?;
        *taken.entry(&next.zone).or_default() += 1;
        *replica_count.entry(next.node).or_default() += 1;
        chosen.push(next.node);
    }
    Some(chosen)
}

/// Each zone's load, in thousandths of a replica per node.
fn carried_per_node<'a>(
    candidates: &'a [Candidate],
    replica_count: &BTreeMap<NodeId, u64>,
) -> BTreeMap<&'a str, u64> {
    let mut zones: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for candidate in candidates {
        let (carried, nodes) = zones.entry(&candidate.zone).or_default();
        *carried += replica_count[&candidate.node];
        *nodes += 1;
    }
    zones.into_iter().map(|(zone, (carried, nodes))| (zone, carried * 1000 / nodes)).collect()
}

/// Moves leadership along a chain of partitions, from a node that leads the most to one that leads at least two fewer.
/// Once no such chain exists, leaders are as even as the placement allows.
fn shift_one_leader(assignments: &mut [Assignment], leaders: &mut BTreeMap<NodeId, u64>) -> bool {
    let mut led: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (partition, assignment) in assignments.iter().enumerate() {
        led.entry(assignment.leader).or_default().push(partition);
    }
    let mut sources: Vec<NodeId> = led.keys().copied().collect();
    sources.sort_by_key(|node| (std::cmp::Reverse(leaders[node]), *node));
    for source in sources {
        let Some((target, path)) = shortest_chain(assignments, &led, leaders, source) else { continue };
        for (partition, to) in path {
            assignments[partition].leader = to;
        }
        for (node, change) in [(source, -1), (target, 1)] {
            leaders.entry(node).and_modify(|n| *n = n.saturating_add_signed(change));
        }
        return true;
    }
    false
}

/// Searches breadth-first from `source`. An edge leads from a partition's leader to each of its other replicas.
fn shortest_chain(
    assignments: &[Assignment],
    led: &BTreeMap<NodeId, Vec<usize>>,
    leaders: &BTreeMap<NodeId, u64>,
    source: NodeId,
) -> Option<(NodeId, Vec<(usize, NodeId)>)> {
    let mut came_by: BTreeMap<NodeId, (NodeId, usize)> = BTreeMap::new();
    let mut seen = BTreeSet::from([source]);
    let mut queue = VecDeque::from([source]);
    while let Some(node) = queue.pop_front() {
        if leaders[&node] + 2 <= leaders[&source] {
            let mut path = Vec::new();
            let mut at = node;
            while let Some((from, partition)) = came_by.get(&at) {
                path.push((*partition, at));
                at = *from;
            }
            return Some((node, path));
        }
        for partition in led.get(&node).into_iter().flatten() {
            for next in assignments[*partition].replicas.iter().filter(|next| seen.insert(**next)) {
                came_by.insert(*next, (node, *partition));
                queue.push_back(*next);
            }
        }
    }
    None
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
