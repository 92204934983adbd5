//! Tracks, on the control leader, which nodes are reachable and since when.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_model::NodeId;
use tokio::time::Instant;

use super::Reconciler;

/// Minimum silence after which a node counts as unreachable. Every node answers heartbeats, but a busy one may be late.
const SILENT_AFTER: Duration = Duration::from_secs(2);
/// How long a returning node must be reachable before it gets replicas and leaderships again.
const STEADY_AFTER: Duration = Duration::from_secs(5);

/// For each node, whether it is reachable and since when that has been so.
#[derive(Default)]
pub(super) struct NodeLiveness(BTreeMap<NodeId, (bool, Instant)>);

impl NodeLiveness {
    pub(super) fn update(&mut self, reconciler: &Reconciler) {
        if !reconciler.control.is_leader() {
            // A new leader starts counting from zero: silence counts only while a leader observes it.
            self.0.clear();
            return;
        }
        let nodes =
            reconciler.control.with_state(|machine| machine.nodes().map(|record| record.node).collect());
        let nodes: Vec<NodeId> = nodes.unwrap_or_default();
        let now = Instant::now();
        let silent_after =
            SILENT_AFTER.max(Duration::from_millis(reconciler.parts.config.election_ms_max * 2));
        self.0.retain(|node, _| nodes.contains(node));
        for node in nodes {
            let silence = reconciler.parts.clocks.silence_of(node);
            let heard = silence.is_some_and(|silence| silence < silent_after);
            let entry = self.0.entry(node).or_insert((heard, now));
            if entry.0 != heard {
                let silent = silence.filter(|_| !heard).unwrap_or_default();
                *entry = (heard, now.checked_sub(silent).unwrap_or(now));
            }
        }
    }

    pub(super) fn is_steady(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|(heard, since)| *heard && since.elapsed() >= STEADY_AFTER)
    }

    pub(super) fn is_silent(&self, node: NodeId, dead_after: Duration) -> bool {
        let silent = |(heard, since): &(bool, Instant)| !heard && since.elapsed() >= dead_after;
        !dead_after.is_zero() && self.0.get(&node).is_some_and(silent)
    }

    pub(super) fn hears_a_majority(&self) -> bool {
        self.0.values().filter(|(heard, _)| *heard).count() * 2 > self.0.len()
    }
}
