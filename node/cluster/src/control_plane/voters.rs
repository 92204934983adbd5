//! Chooses the control group's voters, and checks that it keeps a quorum when one is decommissioned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_control::{ControlChange, ControlRefusal, NodeState};
use meridian_model::{NodeId, ReplicaId};
use meridian_raft::Group;
use tokio::time::Instant;

use super::ControlPlane;

/// Maximum number of voters in the control group. The other nodes are learners.
const VOTERS_MAX: usize = 5;
/// Silence after which a node counts as unreachable. Nodes send several messages a second, but a busy one may be late.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A node that may vote.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    /// Whether it is a voter now.
    pub(crate) votes: bool,
    /// Whether it was heard from recently.
    pub(crate) is_reachable: bool,
    /// Whether it has been silent long enough to be considered dead.
    pub(crate) is_dead: bool,
}

/// Chooses an odd number of voters, or two if there are only two nodes. Current voters stay even if they are briefly
/// silent. When the set has to change, reachable nodes come first and dead nodes last.
pub(crate) fn choose(mut nodes: Vec<Candidate>) -> BTreeSet<NodeId> {
    let most = nodes.len().min(VOTERS_MAX);
    let count = if most > 2 && most.is_multiple_of(2) { most - 1 } else { most };
    let remains = |node: &Candidate| node.votes && !node.is_dead;
    if nodes.iter().filter(|node| remains(node)).count() == count {
        nodes.retain(remains);
    }
    nodes.sort_by_key(|node| (node.is_dead, !node.is_reachable, !node.votes, node.node));
    nodes.into_iter().take(count).map(|node| node.node).collect()
}

impl ControlPlane {
    /// Whether `node` is this node, or has a stream to it and was heard from recently. A group's leader hears from all
    /// of its members.
    pub fn is_there(&self, node: NodeId) -> bool {
        let heard_at = self.links.failure_detector().heard_at(node);
        node == self.own || heard_at.is_some_and(|at| at.elapsed() < SILENT_AFTER)
    }

    /// Whether a majority of these voters was heard from after `since`.
    pub(crate) fn heard_a_majority(&self, voters: &BTreeMap<ReplicaId, NodeId>, since: Instant) -> bool {
        let detector = self.links.failure_detector();
        let heard =
            |node: &&NodeId| **node == self.own || detector.heard_at(**node).is_some_and(|at| at > since);
        voters.values().filter(heard).count() * 2 > voters.len()
    }

    /// Refuses to decommission a reachable voter if the remaining voters would have no reachable majority. Runs on the
    /// leader, because the state machine does not know which nodes are reachable.
    pub(super) fn check_quorum(&self, group: &Group, change: &ControlChange) -> Result<(), ControlRefusal> {
        let ControlChange::SetNodeState { node: leaver, node_state: NodeState::Leaving } = change else {
            return Ok(());
        };
        let votes: BTreeSet<NodeId> = group.members().0.into_values().collect();
        if !votes.contains(leaver) || !self.is_there(*leaver) {
            return Ok(());
        }
        let candidate = |node: NodeId| Candidate {
            node,
            votes: votes.contains(&node),
            is_reachable: self.is_there(node),
            is_dead: false,
        };
        let others = self.with_state(|machine| {
            let stays = |node: &NodeId| node != leaver && machine.node_state(*node) != NodeState::Leaving;
            let others = machine.nodes().map(|record| record.node).filter(stays);
            // Repeating the request for a node that is already leaving succeeds.
            (machine.node_state(*leaver) != NodeState::Leaving).then(|| others.map(candidate).collect())
        });
        let then = choose(others.flatten().unwrap_or_default());
        let silent: Vec<NodeId> = then.iter().copied().filter(|node| !self.is_there(*node)).collect();
        match silent.len() * 2 < then.len() || then.is_empty() {
            true => Ok(()),
            false => Err(ControlRefusal::Conflict { why: no_quorum_message(*leaver, &silent, then.len()) }),
        }
    }
}

fn no_quorum_message(leaver: NodeId, silent: &[NodeId], voters: usize) -> String {
    let names: Vec<String> = silent.iter().map(|node| node.0.to_string()).collect();
    format!(
        "without node {} the control group would have no quorum: of its {voters} voters, {} are silent ({}); \
         bring them back or decommission them first",
        leaver.0,
        silent.len(),
        names.join(", "),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One character per node, from node 1: `V` is a voter and `.` a learner, `v` and `,` are the same but silent, and
    /// `x` is a dead voter.
    fn chosen(nodes: &str) -> Vec<u64> {
        let candidate = |(at, sign): (usize, char)| Candidate {
            node: NodeId(at as u64 + 1),
            votes: matches!(sign, 'V' | 'v' | 'x'),
            is_reachable: matches!(sign, 'V' | '.'),
            is_dead: sign == 'x',
        };
        choose(nodes.chars().enumerate().map(candidate).collect()).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn voter_count_is_odd_and_at_most_five() {
        assert_eq!(chosen("V"), [1]);
        assert_eq!(chosen("V."), [1, 2]);
        assert_eq!(chosen("VVV."), [1, 2, 3]);
        assert_eq!(chosen("VVV.."), [1, 2, 3, 4, 5]);
        assert_eq!(chosen("VVVVV..."), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn dead_voter_is_replaced_and_silent_voter_is_kept() {
        assert_eq!(chosen("vVV."), [1, 2, 3]);
        assert_eq!(chosen("xVV."), [2, 3, 4]);
        assert_eq!(chosen("xVVVV,."), [2, 3, 4, 5, 7]);
        assert_eq!(chosen("xVV"), [1, 2, 3], "no replacement exists");
        assert_eq!(chosen(".VVV"), [2, 3, 4], "a node that returns stays a learner");
    }

    #[test]
    fn shrinking_voter_set_keeps_reachable_voters() {
        assert_eq!(chosen("vvVV"), [1, 3, 4]);
    }
}
