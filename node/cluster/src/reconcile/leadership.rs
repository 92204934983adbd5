//! Transfers the leadership of groups that this node should not lead.
//!
//! Leadership moves to another voter if this node's clock is skewed, or if the node or its replica is being drained. It
//! also moves back to the preferred leader, so that leaders stay balanced after restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_control::NodeState;
use meridian_model::limits::CLOCK_SKEW_MS_MAX;
use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_raft::{Group, PeerClocks};
use meridian_replica::Replicas;
use tokio::time::Instant;

use super::Reconciler;

/// The interval between leadership checks.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// How long a preferred leader must be continuously reachable before it gets its groups back.
const STEADY_AFTER: Duration = Duration::from_secs(5);
/// Maximum transfers in one pass. Each leaves its group without a leader for a few milliseconds.
const HANDOVERS_MAX: usize = 64;
/// How long the successor may take to catch up before a transfer.
const HANDOVER_MAX: Duration = Duration::from_secs(1);

pub(super) async fn run(reconciler: Reconciler) {
    let mut seen = Observations::default();
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        seen.update(&reconciler);
        let led: Vec<_> = reconciler.registry.all().into_iter().filter(|group| group.is_leader()).collect();
        // If this node leads a group again later, the skew must again be seen twice.
        seen.skewed.retain(|skewed| led.iter().any(|group| group.id() == *skewed));
        let due = led.into_iter().filter_map(|group| Some((reconciler.successor(&group, &mut seen)?, group)));
        let due: Vec<_> = due.take(HANDOVERS_MAX).collect();
        let handovers = due.into_iter().map(|((replica, why), group)| hand_over(group, replica, why));
        futures::future::join_all(handovers).await;
    }
}

/// Observations from earlier passes.
#[derive(Default)]
struct Observations {
    /// Since when each node has been continuously eligible to lead.
    steady: BTreeMap<NodeId, Instant>,
    /// Groups led here in which this node's clock was skewed against the voters' clocks.
    skewed: BTreeSet<GroupId>,
}

impl Observations {
    fn update(&mut self, reconciler: &Reconciler) {
        let nodes =
            reconciler.control.with_state(|machine| machine.nodes().map(|record| record.node).collect());
        let nodes: Vec<NodeId> = nodes.unwrap_or_default();
        let heard = |node: &NodeId| reconciler.parts.clocks.may_lead(*node);
        self.steady.retain(|node, _| heard(node));
        let now = Instant::now();
        for node in nodes.into_iter().filter(heard) {
            self.steady.entry(node).or_insert(now);
        }
    }

    fn is_steady(&self, node: NodeId) -> bool {
        self.steady.get(&node).is_some_and(|since| since.elapsed() >= STEADY_AFTER)
    }
}

impl Reconciler {
    /// The replica that should lead the group instead, and the reason. `None` if this node may keep leading.
    fn successor(&self, group: &Group, seen: &mut Observations) -> Option<(ReplicaId, &'static str)> {
        let voters = group.members().0;
        let nodes: Vec<NodeId> = voters.values().copied().collect();
        let time = self.parts.clocks.quorum_time(&nodes)?;
        let agrees = |node: NodeId| {
            let clock = self.parts.clocks.clock_of(node);
            clock.is_some_and(|clock| clock.0.abs_diff(time.upper.0) <= CLOCK_SKEW_MS_MAX)
        };
        let fit = |node: NodeId| node != self.own && agrees(node) && self.parts.clocks.may_lead(node);
        let others = || voters.iter().filter(|(_, node)| fit(**node));
        if !agrees(self.own) {
            // Ignore the first observation: the other clocks may have jumped too, with their reports still in flight.
            if seen.skewed.insert(group.id()) {
                return None;
            }
            let nearest = others().min_by_key(|(replica, _)| group.lag(**replica).unwrap_or(u64::MAX))?;
            return Some((*nearest.0, "this node's clock is skewed"));
        }
        seen.skewed.remove(&group.id());
        if let Some(successor) = self.successor_if_drained(group, &voters) {
            return Some((successor, "this node is drained or its replica is being moved"));
        }
        let preferred = self.preferred(group.id()).filter(|_| self.membership.rebalance_leaders)?;
        let mut waiting = others().filter(|(_, node)| **node == preferred && seen.is_steady(preferred));
        waiting.next().map(|(replica, _)| (*replica, "the preferred leader is available again"))
    }

    /// If this node or its replica is being drained, the successor: the preferred leader, or else the voter with the
    /// least lag.
    fn successor_if_drained(&self, group: &Group, voters: &BTreeMap<ReplicaId, NodeId>) -> Option<ReplicaId> {
        let serves = self.control.with_state(|machine| {
            let leaves = machine.leaving(group.id()).any(|old| old.node == self.own);
            if machine.node_state(self.own) == NodeState::Serving && !leaves {
                return None;
            }
            let stays = |replica| machine.leaving(group.id()).all(|old| old.replica != replica);
            let fit = voters.iter().filter(|(replica, node)| {
                **node != self.own && stays(**replica) && machine.node_state(**node) == NodeState::Serving
            });
            Some(fit.map(|(replica, node)| (*replica, *node)).collect::<Vec<_>>())
        })??;
        let preferred = self.preferred(group.id());
        let heard = serves.into_iter().filter(|(_, node)| self.parts.clocks.may_lead(*node));
        let order = |(replica, node): &(ReplicaId, NodeId)| {
            (Some(*node) != preferred, group.lag(*replica).unwrap_or(u64::MAX))
        };
        heard.min_by_key(order).map(|(replica, _)| replica)
    }

    fn preferred(&self, group: GroupId) -> Option<NodeId> {
        self.control.with_state(|machine| {
            let (topic, partition) = machine.group(group)?;
            topic.partitions.get(partition as usize).map(|placement| placement.preferred_leader)
        })?
    }
}

/// Concurrently transfers every leadership of this node that another voter can take. Used when the node is about to
/// stop or cannot lead. Returns once it leads none of those groups, or after `within`.
pub async fn hand_over_all(registry: &Replicas, clocks: &PeerClocks, why: &'static str, within: Duration) {
    let leave = registry.all().into_iter().filter(|group| group.is_leader()).filter_map(|group| {
        let others = group.members().0.into_iter().filter(|(_, node)| *node != clocks.own());
        let heard = others.filter(|(_, node)| clocks.may_lead(*node));
        let (successor, _) = heard.min_by_key(|(replica, _)| group.lag(*replica).unwrap_or(u64::MAX))?;
        Some(async move {
            hand_over(Arc::clone(&group), successor, why).await;
            while group.is_leader() {
                group.changed().await;
            }
        })
    });
    let all = futures::future::join_all(leave);
    if tokio::time::timeout(within, all).await.is_err() {
        tracing::warn!("leadership transfer timed out for some groups; they will hold elections");
    }
}

async fn hand_over(group: Arc<Group>, replica: ReplicaId, why: &'static str) {
    // A successor that lacks entries refuses the transfer, and the group would have to wait for an election.
    if tokio::time::timeout(HANDOVER_MAX, group.caught_up(replica)).await != Ok(true) {
        let lag = group.lag(replica);
        tracing::debug!(group = %group.id(), %replica, lag, "leadership transfer skipped: the successor lags");
        return;
    }
    tracing::info!(group = %group.id(), %replica, why, "transferring leadership");
    if let Err(error) = group.transfer_leader(replica).await {
        tracing::warn!(group = %group.id(), %error, "leadership transfer failed");
    }
}
