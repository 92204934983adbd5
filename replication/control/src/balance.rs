//! Plans replica and leader moves as a pure function of the current placement.
//!
//! In order of priority, it empties nodes that must be vacated, spreads replicas over zones, evens out replicas over
//! nodes, and evens out leaders. The result is a bounded list of moves, identical for every caller.
//!
//! Each step reduces a measure that no other step increases, so planning terminates: see the tests.

use std::collections::BTreeMap;

use meridian_model::{GroupId, NodeId};

/// A node, as the balancer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalanceNode {
    /// The node.
    pub node: NodeId,
    /// Its failure zone.
    pub zone: String,
    /// Whether it may receive replicas.
    pub receives: bool,
    /// Whether its replicas must be moved away.
    pub must_be_left: bool,
    /// Whether it may lead.
    pub leads: bool,
}

/// The placement of one partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionPlacement {
    /// The partition.
    pub group: GroupId,
    /// The distinct nodes of its replicas.
    pub nodes: Vec<NodeId>,
    /// The node that should lead.
    pub leader: NodeId,
    /// The nodes of replicas that are being removed. While there is one, a replica moves only off a node that must be
    /// vacated.
    pub leaving: Vec<NodeId>,
}

/// One step toward balance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BalanceStep {
    /// Moves a replica.
    Replica {
        /// The partition's group.
        group: GroupId,
        /// The source node.
        from: NodeId,
        /// The target node, which has no replica of the partition.
        to: NodeId,
    },
    /// Changes the preferred leader.
    Leader {
        /// The partition's group.
        group: GroupId,
        /// The node that should lead.
        to: NodeId,
    },
}

/// The tolerated difference in replicas between nodes, because a move costs bandwidth.
const SLACK_REPLICAS: u64 = 1;

/// Plans the next steps, most urgent first: at most `replicas_max` replica moves and `leaders_max` leader changes. A
/// move whose target must itself be vacated is redirected regardless of `replicas_max`, because it is already counted.
pub fn next_steps(
    nodes: &[BalanceNode],
    placed: &[PartitionPlacement],
    replicas_max: usize,
    leaders_max: usize,
) -> Vec<BalanceStep> {
    let mut board = Board::of(nodes, placed);
    let mut steps = Vec::new();
    while let Some(step) = board.elsewhere() {
        board.carry_out(step);
        steps.push(step);
    }
    let replicas_max = steps.len() + replicas_max;
    while steps.len() < replicas_max {
        let found = board.away().or_else(|| board.apart()).or_else(|| board.even());
        let Some(step) = found else { break };
        board.carry_out(step);
        steps.push(step);
    }
    let replica_count = steps.len();
    while steps.len() - replica_count < leaders_max {
        let Some(step) = board.lead() else { break };
        board.carry_out(step);
        steps.push(step);
    }
    steps
}

struct Board<'a> {
    nodes: BTreeMap<NodeId, &'a BalanceNode>,
    placed: Vec<PartitionPlacement>,
    replica_count: BTreeMap<NodeId, u64>,
}

impl<'a> Board<'a> {
    fn of(nodes: &'a [BalanceNode], placed: &[PartitionPlacement]) -> Self {
        let nodes: BTreeMap<NodeId, &BalanceNode> = nodes.iter().map(|node| (node.node, node)).collect();
        let mut replica_count: BTreeMap<NodeId, u64> = nodes.keys().map(|node| (*node, 0)).collect();
        for node in placed.iter().flat_map(|placed| &placed.nodes) {
            *replica_count.entry(*node).or_default() += 1;
        }
        Self { nodes, placed: placed.to_vec(), replica_count }
    }

    /// Moves a replica off a node that must be vacated while another is still being removed. Usually it has just moved
    /// there.
    fn elsewhere(&self) -> Option<BalanceStep> {
        self.placed.iter().filter(|placed| placed.leaving.len() == 1).find_map(|placed| self.out_of(placed))
    }

    /// Moves a replica off a node that must be vacated or is unknown.
    fn away(&self) -> Option<BalanceStep> {
        self.still().find_map(|placed| self.out_of(placed))
    }

    fn out_of(&self, placed: &PartitionPlacement) -> Option<BalanceStep> {
        let left = |node: &&NodeId| self.nodes.get(*node).is_none_or(|info| info.must_be_left);
        let from = *placed.nodes.iter().find(left)?;
        let to = self.best_for(placed, from)?;
        Some(BalanceStep::Replica { group: placed.group, from, to })
    }

    /// Moves a replica from a zone that has another one to a zone that has none.
    fn apart(&self) -> Option<BalanceStep> {
        self.still().find_map(|placed| {
            let crowded = |node: &&NodeId| self.in_zone_of(placed, **node) > 1;
            let from = *placed.nodes.iter().filter(crowded).max_by_key(|node| self.replica_count[*node])?;
            let to = self.best_for(placed, from)?;
            let alone = self.in_zone_of(placed, to) == 0;
            alone.then_some(BalanceStep::Replica { group: placed.group, from, to })
        })
    }

    /// Moves a replica to a node that has at least two fewer, without worsening the spread over zones.
    fn even(&self) -> Option<BalanceStep> {
        let mut pairs: Vec<(NodeId, NodeId)> = Vec::new();
        for from in self.nodes.keys() {
            for to in self.nodes.values().filter(|info| info.receives && !info.must_be_left) {
                if self.replica_count[from] > self.replica_count[&to.node] + SLACK_REPLICAS {
                    pairs.push((*from, to.node));
                }
            }
        }
        pairs.sort_by_key(|(from, to)| {
            (std::cmp::Reverse(self.replica_count[from] - self.replica_count[to]), *from, *to)
        });
        pairs.into_iter().find_map(|(from, to)| {
            let fits = |placed: &&PartitionPlacement| {
                placed.nodes.contains(&from) && !placed.nodes.contains(&to) && {
                    let same_zone = self.zone(from) == self.zone(to);
                    same_zone || self.in_zone_of(placed, to) < self.in_zone_of(placed, from)
                }
            };
            let placed = self.still().find(fits)?;
            Some(BalanceStep::Replica { group: placed.group, from, to })
        })
    }

    /// Moves leadership off a node that may not lead, or to a node that leads at least two fewer partitions.
    fn lead(&self) -> Option<BalanceStep> {
        let mut led: BTreeMap<NodeId, u64> = self.nodes.keys().map(|node| (*node, 0)).collect();
        for placed in &self.placed {
            *led.entry(placed.leader).or_default() += 1;
        }
        let may = |node: &NodeId| self.nodes.get(node).is_some_and(|info| info.leads);
        let best = |placed: &PartitionPlacement| {
            let others = placed.nodes.iter().filter(|node| **node != placed.leader && may(node));
            others.min_by_key(|node| (led[*node], **node)).copied()
        };
        let must = self.placed.iter().filter(|placed| !may(&placed.leader));
        let forced =
            must.filter_map(|placed| Some(BalanceStep::Leader { group: placed.group, to: best(placed)? }));
        let even = self.placed.iter().filter_map(|placed| {
            let to = best(placed).filter(|to| led[&placed.leader] > led[to] + 1)?;
            Some((led[&placed.leader] - led[&to], BalanceStep::Leader { group: placed.group, to }))
        });
        forced.into_iter().next().or_else(|| even.max_by_key(|(gain, _)| *gain).map(|(_, step)| step))
    }

    /// Partitions without a move in progress.
    fn still(&self) -> impl Iterator<Item = &PartitionPlacement> {
        self.placed.iter().filter(|placed| placed.leaving.is_empty())
    }

    /// The best target for the replica on `from`: the zone with the fewest other replicas, then the emptiest node.
    fn best_for(&self, placed: &PartitionPlacement, from: NodeId) -> Option<NodeId> {
        let free = self.nodes.values().filter(|info| {
            let has_one = placed.nodes.contains(&info.node) || placed.leaving.contains(&info.node);
            info.receives && !info.must_be_left && !has_one
        });
        let cost = |info: &&&BalanceNode| {
            let others = placed.nodes.iter().filter(|node| **node != from);
            let crowd = others.filter(|node| self.zone(**node) == Some(info.zone.as_str())).count();
            (crowd, self.replica_count[&info.node], info.node)
        };
        free.min_by_key(cost).map(|info| info.node)
    }

    fn zone(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).map(|info| info.zone.as_str())
    }

    /// The number of the partition's replicas in the zone of a node.
    fn in_zone_of(&self, placed: &PartitionPlacement, node: NodeId) -> usize {
        let zone = self.zone(node);
        placed.nodes.iter().filter(|other| self.zone(**other) == zone).count()
    }

    fn carry_out(&mut self, step: BalanceStep) {
        match step {
            BalanceStep::Replica { group, from, to } => {
                for placed in self.placed.iter_mut().filter(|placed| placed.group == group) {
                    placed.nodes.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
                    placed.leaving.push(from);
                    if placed.leader == from {
                        placed.leader = to;
                    }
                }
                self.replica_count.entry(from).and_modify(|replica_count| *replica_count -= 1);
                *self.replica_count.entry(to).or_default() += 1;
            }
            BalanceStep::Leader { group, to } => {
                for placed in self.placed.iter_mut().filter(|placed| placed.group == group) {
                    placed.leader = to;
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "balance_tests.rs"]
mod tests;
