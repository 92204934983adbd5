//! Runs a node's rollback detection: asks the peers at the start, stores their marks, and reports a rollback.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::bootstrap::StoredReplica;
use meridian_cluster::control_plane::ControlPlane;
use meridian_model::GroupId;
use meridian_net::servers::Lifecycle;
use meridian_raft::GroupParts;
use meridian_raft::transport::AddressSource;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::node::NodeError;
use crate::wiring::Wiring;

/// Interval for polling at startup until the control replica is open.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Records the start of this run and spawns the detection task. Call it before the node serves or opens a replica.
pub(crate) async fn start(
    wiring: &Wiring,
    lifecycle: &Lifecycle,
    failed: mpsc::Sender<NodeError>,
) -> Result<JoinHandle<()>, NodeError> {
    let (parts, syncs) = (wiring.parts.clone(), !wiring.config.storage.unsafe_no_sync);
    let started = wiring.links.rollback().start(&parts.disk, &parts.writer, wiring.incarnation, syncs);
    started.await.map_err(NodeError::Control)?;
    Ok(lifecycle.supervisor.spawn("rollback detection", run(parts, Arc::clone(&wiring.control), failed)))
}

async fn run(parts: GroupParts, control: Arc<ControlPlane>, failed: mpsc::Sender<NodeError>) {
    let detector = parts.links.rollback();
    let report = async {
        // The receiver lives as long as the node.
        let _ = failed.send(detector.found().await.into()).await;
    };
    tokio::join!(check_with_peers(&parts, &control), report, detector.store_peer_marks(&parts.writer));
}

/// Tries to open a stream to every known node before this node takes part in any group.
async fn check_with_peers(parts: &GroupParts, control: &ControlPlane) {
    // An empty disk cannot have been rolled back. An unreadable one stops the node when the replica is opened.
    if !matches!(StoredReplica::load(parts, GroupId::CONTROL).await, Ok(None)) {
        while control.group().is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let book = parts.links.addresses();
        control.with_state(|machine| {
            for record in machine.nodes() {
                book.offer(record.node, AddressSource::Registered, &record.addresses.raft);
            }
        });
        parts.links.greet_all().await;
    }
    parts.links.rollback().peers_checked();
}
