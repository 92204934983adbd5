//! Quiesced groups, in which nothing was proposed for a while and every member has every entry.
//!
//! A quiesced group costs almost nothing: its leader rarely sends heartbeats, and its replicas run no election timer.
//! The leader stays in office as long as its node is alive, which the failure detector tracks for all groups at once. A
//! proposal wakes the group, and so do a heartbeat that no quorum answers and the loss of the leader's node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_model::{NodeId, ReplicaId};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, RaftMetrics};

use crate::GroupConfig;
use crate::instance::{InUse, Instance};
use crate::liveness::FailureDetector;
use crate::types::TypeConfig;

/// A group is quiesced after this long without a proposal.
pub(crate) const QUIESCE_AFTER: Duration = Duration::from_secs(3);
/// The heartbeat interval of a quiesced group.
pub(crate) const QUIESCED_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// A follower of a quiesced group enables its election timer again after this long without a heartbeat.
pub(crate) const QUIESCED_SILENCE_MAX: Duration = Duration::from_millis(7_500);

/// Whether this replica knows its group to be quiesced. Clones share the flag.
#[derive(Clone, Default)]
pub(crate) struct QuiesceFlag(Arc<AtomicBool>);

impl QuiesceFlag {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, quiet: bool) {
        self.0.store(quiet, Ordering::Relaxed);
    }
}

/// Whether a leader last heard `silence` ago is active enough for the election timer to stay disabled. This is
/// checked once per heartbeat interval, and the timer expires no earlier than a lease plus `election_ms_min` after
/// the leader's last message.
pub(crate) fn leader_is_active(quiet: &QuiesceFlag, silence: Duration, config: &GroupConfig) -> bool {
    quiet.is_set() || silence <= config.lease()
}

/// The leader's lease, which proposers renew: openraft refuses writes without one, and a quiesced group's lease has
/// expired.
#[derive(Clone)]
pub(crate) struct Lease {
    pub(crate) instance: Instance,
    pub(crate) quiet: QuiesceFlag,
    pub(crate) length: Duration,
}

impl Lease {
    /// Wakes the group and waits, for at most one lease, until a quorum has recently answered. The instance may still
    /// refuse the next request. Cancel safe.
    pub(crate) async fn renew(&self) -> InUse<'_> {
        let raft = self.instance.get().await;
        self.quiet.set(false);
        let mut metrics = raft.metrics();
        if self.is_fresh(&metrics.borrow_watched()) || raft.trigger().heartbeat().await.is_err() {
            return raft;
        }
        let answered =
            async { while !self.is_fresh(&metrics.borrow_watched()) && metrics.changed().await.is_ok() {} };
        // After a timeout, openraft refuses the request with its own error.
        let _ = tokio::time::timeout(self.length, answered).await;
        raft
    }

    /// Whether the lease needs no renewal yet. Only leaders have one.
    fn is_fresh(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let leads = metrics.current_leader == Some(metrics.id);
        !leads || is_sole_voter(metrics) || ack_age(metrics).is_some_and(|age| age < self.length * 3 / 4)
    }
}

/// The time since a quorum last answered the leader. `None` if none ever did.
pub(crate) fn ack_age(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    metrics.last_quorum_acked.map(|acked| acked.into_inner().elapsed())
}

/// Whether this replica is the only voter, and so needs no answers.
pub(crate) fn is_sole_voter(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.membership_config.membership().voter_ids().all(|id| id == metrics.id)
}

/// Whether a majority of the voters is alive, counting this node and those heard from within `silence`.
pub(crate) fn majority_is_there(
    metrics: &RaftMetrics<TypeConfig>,
    failure_detector: &FailureDetector,
    silence: Duration,
) -> bool {
    let membership = metrics.membership_config.membership();
    let node = |id: &u64| membership.get_node(id).map(|node| node.node);
    let there =
        |id: &u64| *id == metrics.id || node(id).is_some_and(|node| failure_detector.is_there(node, silence));
    let of_config = |voters: &std::collections::BTreeSet<u64>| {
        2 * voters.iter().filter(|id| there(id)).count() > voters.len()
    };
    membership.get_joint_config().iter().all(of_config)
}

/// Whether a quiesced group's leader stays in office after its lease expired, because its node is alive. If the
/// leader itself is the candidate, it no longer leads.
pub(crate) fn leader_is_there(
    metrics: &RaftMetrics<TypeConfig>,
    failure_detector: &FailureDetector,
    candidate: ReplicaId,
    lease: Duration,
) -> bool {
    let Some(leader) = metrics.current_leader.filter(|leader| *leader != candidate.0) else { return false };
    let node = metrics.membership_config.get_node(&leader).map(|node| node.node);
    match leader == metrics.id {
        true => majority_is_there(metrics, failure_detector, lease),
        false => node.is_some_and(|node: NodeId| failure_detector.is_there(node, lease)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timer_is_enabled_before_it_expires() {
        let config = GroupConfig::default();
        let heartbeat = Duration::from_millis(config.heartbeat_ms);
        let runs_out = config.lease() + Duration::from_millis(config.election_ms_min);
        let (quiet, at_work) = (QuiesceFlag::default(), QuiesceFlag::default());
        quiet.set(true);
        assert!(leader_is_active(&at_work, 2 * heartbeat, &config), "one heartbeat was late");
        // The last check before the timer expires is at most one heartbeat interval earlier.
        assert!(!leader_is_active(&at_work, runs_out - heartbeat, &config));
        assert!(leader_is_active(&quiet, runs_out, &config), "a quiesced leader rarely sends heartbeats");
    }
}
