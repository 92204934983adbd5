//! The progress of a node's disk, its peers' memory of it, and the check that compares the two.

use std::collections::BTreeMap;

use meridian_model::limits::{DISK_RUNS_MAX, NODES_MAX, REPLACED_INCARNATIONS_MAX};
use meridian_model::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// A state that a node's disk has durably reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskMark {
    pub(crate) incarnation: Incarnation,
    /// The run of the process that reached it: a random number, drawn at each start.
    pub(crate) run: u64,
    /// Starts of the process and synced writes of log entries or votes, over all runs.
    pub(crate) writes: u64,
}

/// The evidence that this node's disk has lost state that a peer has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RolledBack {
    /// The disk never reached the state that the peer remembers.
    #[error("the data directory was rolled back: {peer} has seen its write {writes}, which it no longer has")]
    LostWrites {
        /// The peer.
        peer: NodeId,
        /// The count of synced writes that the peer remembers.
        writes: u64,
    },
    /// The node has joined with another data directory since this one was in use.
    #[error("the data directory was rolled back: {peer} has seen a later incarnation of this node")]
    Replaced {
        /// The peer.
        peer: NodeId,
    },
}

/// The latest runs on this disk, oldest first: the count of writes at which each began, and its id.
///
/// The count alone would not do: a rolled-back node may write until it passes what an absent peer remembers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Runs(Vec<(u64, u64)>);

impl Runs {
    pub(super) fn begin(&mut self, writes: u64, run: u64) {
        self.0.push((writes, run));
        self.0.drain(..self.0.len().saturating_sub(DISK_RUNS_MAX));
    }

    /// Whether a disk that is at `writes` now has been at `mark`. A mark from before the oldest run passes.
    fn reached(&self, writes: u64, mark: &DiskMark) -> bool {
        let run_then = self.0.iter().rev().find(|(began_at, _)| *began_at <= mark.writes);
        mark.writes <= writes && run_then.is_none_or(|(_, run)| *run == mark.run)
    }

    /// Checks this disk, which is at `own`, against what `peer` remembers of this node.
    pub(super) fn check(&self, own: &DiskMark, peer: NodeId, seen: &Seen) -> Result<(), RolledBack> {
        if seen.replaced.contains(&own.incarnation) {
            return Err(RolledBack::Replaced { peer });
        }
        match seen.latest.filter(|mark| mark.incarnation == own.incarnation) {
            Some(mark) if !self.reached(own.writes, &mark) => {
                Err(RolledBack::LostWrites { peer, writes: mark.writes })
            }
            _ => Ok(()),
        }
    }
}

/// What a node remembers of one peer's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    pub(super) latest: Option<DiskMark>,
    /// The peer's earlier incarnations, oldest first.
    pub(super) replaced: Vec<Incarnation>,
}

/// What a node remembers of all its peers' disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Peers(BTreeMap<NodeId, Seen>);

impl Peers {
    pub(super) fn of(&self, peer: NodeId) -> Seen {
        self.0.get(&peer).cloned().unwrap_or_default()
    }

    pub(super) fn forget(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// Records a mark unless a later one is known, as for a delayed frame. Returns whether anything changed.
    pub(super) fn observe(&mut self, peer: NodeId, mark: DiskMark) -> bool {
        // Twice a region's limit, because nodes that left stay here. The lowest id is evicted.
        if self.0.len() >= 2 * NODES_MAX && !self.0.contains_key(&peer) {
            self.0.pop_first();
        }
        let seen = self.0.entry(peer).or_default();
        match seen.latest {
            Some(latest) if latest.incarnation == mark.incarnation && latest.writes >= mark.writes => {
                return false;
            }
            _ if seen.replaced.contains(&mark.incarnation) => return false,
            Some(latest) if latest.incarnation != mark.incarnation => {
                seen.replaced.push(latest.incarnation);
                seen.replaced.drain(..seen.replaced.len().saturating_sub(REPLACED_INCARNATIONS_MAX));
            }
            _ => {}
        }
        seen.latest = Some(mark);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn mark(incarnation: u128, run: u64, writes: u64) -> DiskMark {
        DiskMark { incarnation: Incarnation::from_u128(incarnation), run, writes }
    }

    fn check(runs: &[(u64, u64)], own: DiskMark, observed: &[DiskMark]) -> Result<(), RolledBack> {
        let (mut history, mut peers) = (Runs::default(), Peers::default());
        runs.iter().for_each(|(writes, run)| history.begin(*writes, *run));
        for mark in observed {
            peers.observe(PEER, *mark);
        }
        history.check(&own, PEER, &peers.of(PEER))
    }

    #[test]
    fn marks_of_this_and_earlier_runs_pass() {
        for seen in [mark(1, 70, 1), mark(1, 70, 9), mark(1, 71, 10), mark(1, 71, 12)] {
            assert_eq!(check(&[(1, 70), (10, 71)], mark(1, 71, 12), &[seen]), Ok(()), "{seen:?}");
        }
    }

    #[test]
    fn one_lost_write_is_a_rollback() {
        let found = check(&[(1, 70), (10, 71)], mark(1, 71, 10), &[mark(1, 70, 10)]);
        assert_eq!(found, Err(RolledBack::LostWrites { peer: PEER, writes: 10 }));
    }

    #[test]
    fn rollback_is_found_after_the_count_has_passed_the_mark_again() {
        let runs = [(1, 70), (10, 72), (400, 73)];
        for lost in [mark(1, 70, 50), mark(1, 71, 50)] {
            assert!(check(&runs, mark(1, 73, 500), &[lost]).is_err(), "{lost:?}");
        }
    }

    #[test]
    fn mark_older_than_the_kept_runs_passes() {
        let runs: Vec<_> = (1..=DISK_RUNS_MAX as u64 + 5).map(|run| (run * 10, run)).collect();
        assert_eq!(check(&runs, mark(1, 0, u64::MAX), &[mark(1, 1, 15)]), Ok(()));
    }

    #[test]
    fn new_incarnation_passes_and_the_replaced_one_does_not() {
        let (old, new) = (mark(1, 70, 500), mark(2, 80, 3));
        assert_eq!(check(&[(1, 80)], new, &[old]), Ok(()));
        assert_eq!(check(&[(1, 70)], old, &[old, new]), Err(RolledBack::Replaced { peer: PEER }));
    }

    #[test]
    fn delayed_frames_do_not_move_the_memory_back() {
        let mut peers = Peers::default();
        let frames = [mark(1, 70, 5), mark(1, 70, 4), mark(2, 80, 2), mark(1, 70, 6)];
        assert_eq!(frames.map(|frame| peers.observe(PEER, frame)), [true, false, true, false]);
        assert_eq!(peers.of(PEER).latest, Some(mark(2, 80, 2)));
    }
}
