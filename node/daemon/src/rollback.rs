//! Runs a node's rollback detection: asks the peers at the start, stores their marks, and reports a rollback.

use std::sync::Arc;
use std::time::Duration;

use meridian_model::GroupId;
use meridian_raft::GroupParts;
use meridian_raft::network::AddressSource;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::control_plane::ControlPlane;
use crate::formation::StoredReplica;
use crate::node::NodeError;
use crate::rooms::Rooms;
use crate::server::Life;

/// How often the start looks whether the control replica is open.
const POLL_EVERY: Duration = Duration::from_millis(5);

/// Stores the beginning of this run and starts the task. To be called before the node serves or opens a replica.
pub(crate) async fn start(rooms: &Rooms, life: &Life) -> Result<JoinHandle<()>, NodeError> {
    let (parts, syncs) = (rooms.parts.clone(), !rooms.config.storage.unsafe_no_sync);
    let started = rooms.links.rollback().start(&parts.disk, &parts.writer, rooms.incarnation, syncs);
    started.await.map_err(NodeError::Control)?;
    Ok(life
        .supervisor
        .spawn("rollback detection", run(parts, Arc::clone(&rooms.control), life.failed.clone())))
}

async fn run(parts: GroupParts, control: Arc<ControlPlane>, failed: mpsc::Sender<NodeError>) {
    let detector = parts.links.rollback();
    let report = async {
        // The receiver lives as long as the node.
        let _ = failed.send(detector.found().await.into()).await;
    };
    tokio::join!(check_with_peers(&parts, &control), report, detector.store_peer_marks(&parts.writer));
}

/// Opens a stream to every known node, or fails to, before this node takes part in any group.
async fn check_with_peers(parts: &GroupParts, control: &ControlPlane) {
    // An empty disk has nothing to lose. One that cannot be read stops the node when the replica is opened.
    if !matches!(StoredReplica::load(parts, GroupId::CONTROL).await, Ok(None)) {
        while control.group().is_none() {
            tokio::time::sleep(POLL_EVERY).await;
        }
        let book = parts.links.addresses();
        control.look(|machine| {
            for record in machine.nodes() {
                book.offer(record.node, AddressSource::Registered, &record.addresses.raft);
            }
        });
        parts.links.greet_all().await;
    }
    parts.links.rollback().peers_checked();
}
