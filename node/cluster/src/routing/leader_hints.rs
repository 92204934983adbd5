//! Leader hints for groups without a local replica: the same node is tried until it fails or redirects.

use std::collections::BTreeMap;

use meridian_model::limits::GROUPS_MAX;
use meridian_model::{GroupId, NodeId};
use parking_lot::Mutex;

/// The node to try for each group. Holds at most `GROUPS_MAX` entries.
#[derive(Default)]
pub(super) struct LeaderHints(Mutex<BTreeMap<GroupId, Hint>>);

#[derive(Clone, Copy)]
enum Hint {
    Try(NodeId),
    /// This node failed: try the next one in the order of node ids.
    TryAfter(NodeId),
}

impl LeaderHints {
    /// Picks one of the candidates and keeps to it. Prefers `first` if the group has no hint.
    pub(super) fn pick(&self, group: GroupId, first: NodeId, candidates: &[NodeId]) -> Option<NodeId> {
        let mut hints = self.0.lock();
        match hints.get(&group).copied().unwrap_or(Hint::Try(first)) {
            Hint::Try(node) if candidates.contains(&node) => Some(node),
            Hint::Try(node) | Hint::TryAfter(node) => {
                let later = candidates.iter().filter(|candidate| **candidate > node).min();
                let chosen = later.or(candidates.iter().min()).copied()?;
                set_hint(&mut hints, group, Hint::Try(chosen));
                Some(chosen)
            }
        }
    }

    pub(super) fn redirected(&self, group: GroupId, leader: NodeId) {
        set_hint(&mut self.0.lock(), group, Hint::Try(leader));
    }

    /// Skips `node` from now on. Does nothing if the hint has already moved on.
    pub(super) fn failed(&self, group: GroupId, node: NodeId) {
        let mut hints = self.0.lock();
        let known = hints.get(&group).copied();
        if known.is_none_or(|known| matches!(known, Hint::Try(asked) if asked == node)) {
            set_hint(&mut hints, group, Hint::TryAfter(node));
        }
    }
}

fn set_hint(hints: &mut BTreeMap<GroupId, Hint>, group: GroupId, hint: Hint) {
    // Deleted groups leave their hints behind. Clearing is safe, because hints are learned again.
    if hints.len() as u64 >= GROUPS_MAX && !hints.contains_key(&group) {
        hints.clear();
    }
    hints.insert(group, hint);
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(3);
    const NODES: [NodeId; 3] = [NodeId(2), NodeId(5), NodeId(7)];

    #[test]
    fn hint_is_kept_until_the_node_fails_or_redirects() {
        let hints = LeaderHints::default();
        let ask = || hints.pick(GROUP, NodeId(5), &NODES);
        assert_eq!([ask(), ask(), ask()], [Some(NodeId(5)); 3], "the preferred leader");
        hints.redirected(GROUP, NodeId(2));
        assert_eq!([ask(), ask()], [Some(NodeId(2)); 2]);
        for next in [5, 7, 2] {
            let asked = ask().expect("a node");
            hints.failed(GROUP, asked);
            hints.failed(GROUP, asked);
            assert_eq!(ask(), Some(NodeId(next)), "after two requests to {asked} failed");
            hints.failed(GROUP, asked);
            assert_eq!(ask(), Some(NodeId(next)), "a late third failure of {asked} changes nothing");
        }
    }

    #[test]
    fn hint_is_ignored_for_a_node_without_a_replica() {
        let hints = LeaderHints::default();
        hints.redirected(GROUP, NodeId(6));
        assert_eq!(hints.pick(GROUP, NodeId(5), &NODES), Some(NodeId(7)));
        assert_eq!(hints.pick(GROUP, NodeId(5), &[]), None);
    }
}
