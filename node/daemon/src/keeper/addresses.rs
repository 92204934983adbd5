//! Keeps the address book current: takes in what the control group says, and finds nodes that have moved.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_machine::control::Duty;
use meridian_model::NodeId;
use meridian_raft::alone::Fence;
use meridian_raft::network::AddressSource;
use tokio::time::Instant;

use super::Keeper;
use crate::probe::ProbeError;

/// How often the book is examined for new nodes and candidates, and the first pause after a failed probe.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The longest pause between two probes of a node. Each probe also exchanges addresses with that node.
const PROBE_EVERY: Duration = Duration::from_secs(3);

pub(super) async fn keep(keeper: Keeper) {
    tokio::join!(follow_control_state(&keeper), track_nodes(&keeper));
}

async fn follow_control_state(keeper: &Keeper) {
    // What cannot be read stays in force as it was read at the start.
    let fence = Fence::load(&keeper.parts.disk).await.ok();
    // Without a quorum these addresses are all that this node has of the others, so it waits only for the replica.
    while keeper.control.group().is_none() {
        tokio::time::sleep(POLL_EVERY / 10).await;
    }
    let mut seen = None;
    loop {
        let book = keeper.parts.links.addresses();
        if let Some(cluster) = keeper.control.cluster_id() {
            book.set_cluster(cluster);
        }
        keeper.control.look(|machine| {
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
        seen = keeper.control_moved(seen).await;
    }
}

/// Tracks every node of the book separately, so that one that hangs delays no other.
async fn track_nodes(keeper: &Keeper) {
    let (mut known, mut tracking) = (BTreeSet::from([keeper.own]), FuturesUnordered::new());
    loop {
        let added = keeper.parts.links.addresses().nodes().into_iter().filter(|node| known.insert(*node));
        tracking.extend(added.map(|node| track(keeper, node)));
        tokio::select! {
            biased;
            Some(()) = tracking.next() => {}
            () = tokio::time::sleep(POLL_EVERY) => {}
        }
    }
}

/// Probes a node now and then, and sooner when it falls silent or gets a new candidate address.
async fn track(keeper: &Keeper, node: NodeId) {
    let links = &keeper.parts.links;
    let (mut pause, mut was_foreign) = (POLL_EVERY, false);
    loop {
        let candidates = links.addresses().candidates(node);
        let gone = keeper.control.look(|machine| matches!(machine.duty(node), Duty::Gone { .. }));
        let located = if gone == Some(true) { None } else { Some(keeper.prober.locate(node).await) };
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
            if (answered && links.signs().is_lost(node)) || links.addresses().candidates(node) != candidates {
                break;
            }
        }
    }
}
