//! Updates the address book from the control state, locates nodes that have moved, and records fenced nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_control::{ControlChange, ControlMachine, NodeState};
use meridian_model::feature::Feature;
use meridian_model::{Incarnation, NodeId};
use meridian_raft::transport::AddressSource;
use meridian_raft::unsafe_recovery::Fence;
use tokio::time::Instant;

use super::Reconciler;
use crate::probe::ProbeError;

/// How often the address book is checked for new nodes and addresses, and the first backoff after a failed probe.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The longest interval between two probes of a node. Each probe also exchanges addresses with that node.
const PROBE_EVERY: Duration = Duration::from_secs(3);
/// How long one proposal to fence a node waits for a control group leader.
const PROPOSE_MAX: Duration = Duration::from_secs(10);

/// Runs the address reconciler. Never returns.
pub(super) async fn run(reconciler: Reconciler) {
    tokio::join!(follow_control_state(&reconciler), record_fence(&reconciler), track_nodes(&reconciler));
}

/// Copies the cluster id and the registered addresses into the address book, and unfences nodes that have registered
/// with a new incarnation.
async fn follow_control_state(reconciler: &Reconciler) {
    // If the fence cannot be read, the one that was loaded at startup stays in force.
    let fence = Fence::load(&reconciler.parts.disk).await.ok();
    // Wait only for the local control replica: without a quorum, its addresses are the only way to reach the peers.
    while reconciler.control.group().is_none() {
        tokio::time::sleep(POLL_EVERY / 10).await;
    }
    let mut seen = None;
    loop {
        let book = reconciler.parts.links.addresses();
        if let Some(cluster) = reconciler.control.cluster_id() {
            book.set_cluster(cluster);
        }
        reconciler.control.with_state(|machine| {
            for record in machine.nodes() {
                book.offer(record.node, AddressSource::Registered, &record.addresses.raft);
            }
            if let Some(Fence { lives }) = &fence {
                let still = lives.iter().filter(|(node, life)| {
                    machine.node(**node).is_none_or(|record| record.incarnation == **life)
                });
                book.fence(still.map(|(node, _)| *node).collect());
            }
        });
        seen = reconciler.control_moved(seen).await;
    }
}

/// Marks the incarnations in this node's stored fence as fenced in the control state, so that placement avoids them.
///
/// It keeps watching, because the feature level can rise and a decommission can be undone.
async fn record_fence(reconciler: &Reconciler) {
    let fence = match Fence::load(&reconciler.parts.disk).await {
        Ok(fence) if fence.lives.is_empty() => return,
        Ok(fence) => fence,
        Err(error) => return tracing::warn!(%error, "cannot read the list of fenced nodes"),
    };
    while reconciler.control.group().is_none() {
        tokio::time::sleep(POLL_EVERY / 10).await;
    }
    let mut seen = None;
    loop {
        for (&node, &incarnation) in &fence.lives {
            if reconciler.control.with_state(|machine| needs_fencing(machine, node, incarnation))
                != Some(true)
            {
                continue;
            }
            let change = ControlChange::SetNodeState { node, node_state: NodeState::Fenced { incarnation } };
            match reconciler.control.change(change, PROPOSE_MAX).await {
                Ok(_) => tracing::info!(%node, "marked the node as fenced"),
                Err(error) => {
                    tracing::debug!(%node, %error, "cannot mark the node as fenced yet");
                    tokio::time::sleep(POLL_EVERY).await;
                }
            }
        }
        seen = reconciler.control_moved(seen).await;
    }
}

/// Whether a lost incarnation can still get new replicas, and the feature level allows marking it as fenced.
fn needs_fencing(machine: &ControlMachine, node: NodeId, incarnation: Incarnation) -> bool {
    machine.feature_level().allows(Feature::FencedNodes)
        && machine.node(node).is_some_and(|record| record.incarnation == incarnation)
        && matches!(machine.node_state(node), NodeState::Serving | NodeState::Draining)
}

/// Tracks each node in the address book concurrently, so that a hanging probe delays no other.
async fn track_nodes(reconciler: &Reconciler) {
    let (mut known, mut tracking) = (BTreeSet::from([reconciler.own]), FuturesUnordered::new());
    loop {
        let added = reconciler.parts.links.addresses().nodes().into_iter().filter(|node| known.insert(*node));
        tracking.extend(added.map(|node| track(reconciler, node)));
        tokio::select! {
            biased;
            Some(()) = tracking.next() => {}
            () = tokio::time::sleep(POLL_EVERY) => {}
        }
    }
}

/// Probes a node periodically, and sooner when it stops responding or its candidate addresses change.
async fn track(reconciler: &Reconciler, node: NodeId) {
    let links = &reconciler.parts.links;
    let (mut pause, mut was_foreign) = (POLL_EVERY, false);
    loop {
        let candidates = links.addresses().candidates(node);
        let gone = reconciler
            .control
            .with_state(|machine| matches!(machine.node_state(node), NodeState::Gone { .. }));
        let located = if gone == Some(true) { None } else { Some(reconciler.prober.locate(node).await) };
        if let Some(Err(ProbeError::OtherCluster(why))) = &located
            && !std::mem::replace(&mut was_foreign, true)
        {
            tracing::warn!(%node, why, "the address of this peer leads to another cluster");
        }
        let answered = matches!(located, Some(Ok(())));
        let next = Instant::now() + if answered { PROBE_EVERY } else { pause };
        pause = if answered { POLL_EVERY } else { PROBE_EVERY.min(2 * pause) };
        was_foreign &= !answered;
        while Instant::now() < next {
            tokio::time::sleep(POLL_EVERY).await;
            if (answered && links.failure_detector().is_lost(node))
                || links.addresses().candidates(node) != candidates
            {
                break;
            }
        }
    }
}
