//! On the control leader, moves replicas off leaving or dead nodes and balances replicas and leaders.
//!
//! Only a few moves run at a time.

use std::time::Duration;

use meridian_control::balance::{BalanceNode, BalanceStep, next_steps};
use meridian_control::{ControlChange, NodeState};

use super::Reconciler;
use super::node_liveness::NodeLiveness;

/// The interval between balancing passes.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Maximum changes of preferred leaders in one pass.
const LEADERS_MAX: usize = 32;

pub(super) async fn run(reconciler: Reconciler) {
    let mut liveness = NodeLiveness::default();
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        liveness.update(&reconciler);
        if !reconciler.control.is_leader() {
            continue;
        }
        reconciler.balance(&liveness).await;
        reconciler.remove_decommissioned_nodes().await;
    }
}

impl Reconciler {
    async fn balance(&self, liveness: &NodeLiveness) {
        // A leader that hears from no majority may itself be partitioned away.
        if !liveness.hears_a_majority() {
            return;
        }
        let dead_after = Duration::from_millis(self.membership.dead_after_ms);
        let planned = self.control.with_state(|machine| {
            let to_balance_node = |record: &meridian_model::topology::NodeRecord| {
                let (node, state) = (record.node, machine.node_state(record.node));
                let (steady, dead) = (liveness.is_steady(node), liveness.is_silent(node, dead_after));
                BalanceNode {
                    node,
                    zone: record.zone.clone(),
                    receives: state == NodeState::Serving && steady,
                    must_be_left: state == NodeState::Leaving || dead,
                    // A briefly unreachable node stays the preferred leader, because it is expected back.
                    leads: state == NodeState::Serving && !dead,
                }
            };
            let nodes: Vec<BalanceNode> = machine.nodes().map(to_balance_node).collect();
            let board = machine.board();
            let moving = board.iter().filter(|placed| !placed.leaving.is_empty()).count();
            let replicas_max = self.membership.moves_max.saturating_sub(moving);
            let leaders_max = if self.membership.rebalance_leaders { LEADERS_MAX } else { 0 };
            next_steps(&nodes, &board, replicas_max, leaders_max)
        });
        for step in planned.unwrap_or_default() {
            let change = match step {
                BalanceStep::Replica { group, from, to } => ControlChange::MoveReplica { group, from, to },
                BalanceStep::Leader { group, to } => ControlChange::PreferLeader { group, node: to },
            };
            match self.control.propose_here(change).await.map(|reply| reply.result) {
                Ok(Ok(_)) => {
                    if let BalanceStep::Replica { group, from, to } = step {
                        tracing::info!(%group, %from, %to, "moving a replica");
                    }
                }
                Ok(Err(refusal)) => tracing::debug!(%refusal, ?step, "a balancing step was refused"),
                Err(error) => {
                    tracing::debug!(%error, "cannot propose a balancing step");
                    return;
                }
            }
        }
    }

    async fn remove_decommissioned_nodes(&self) {
        let Some(group) = self.control.group() else { return };
        let empty = self.control.with_state(|machine| {
            let leaving =
                machine.nodes().filter(|record| machine.node_state(record.node) == NodeState::Leaving);
            let empty = leaving.filter(|record| machine.carries(record.node) == 0);
            empty.map(|record| (record.node, record.control_replica)).collect::<Vec<_>>()
        });
        for (node, replica) in empty.unwrap_or_default() {
            // The node must no longer be a voter in the control group. If it is reachable, it should also have learned
            // that its replicas are no longer needed.
            let is_unreachable = self.parts.clocks.clock_of(node).is_none();
            let has_heard = is_unreachable || group.lag(replica) == Some(0);
            if group.members().0.contains_key(&replica) || !has_heard {
                continue;
            }
            let reply = self.control.propose_here(ControlChange::ForgetNode { node }).await;
            match reply.map(|reply| reply.result) {
                Ok(Ok(_)) => tracing::info!(%node, "node removed from the cluster"),
                Ok(Err(refusal)) => tracing::debug!(%refusal, %node, "the node's removal was refused"),
                Err(error) => tracing::debug!(%error, %node, "cannot remove the decommissioned node"),
            }
        }
    }
}
