//! Rollback detection between two nodes on in-memory engines, without Raft.

use std::collections::BTreeSet;

use meridian_storage::{Engine, Family, MemoryEngine, Writer};

use super::*;

const NODE: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);

/// One run of a node.
struct Run {
    detector: Arc<RollbackDetector>,
    writer: WriterHandle,
}

impl Run {
    async fn start(engine: &Arc<MemoryEngine>, syncs: bool) -> Self {
        let engine: Arc<dyn Engine> = Arc::clone(engine) as _;
        let (writing, writer) = Writer::new(Arc::clone(&engine));
        tokio::spawn(writing.run());
        let detector = Arc::<RollbackDetector>::default();
        detector.start(&Disk::inline(engine), &writer, Incarnation::from_u128(7), syncs).await.unwrap();
        detector.replica_opened();
        let (storing, handle) = (Arc::clone(&detector), writer.clone());
        tokio::spawn(async move { storing.store_peer_marks(&handle).await });
        Self { detector, writer }
    }

    async fn append(&self) {
        let mut set = WriteSet::default();
        set.put(Family::Log, b"key".to_vec(), b"entry".to_vec());
        self.writer.write(set, Durability::Ahead).await.unwrap();
    }

    /// Opens a stream with the peer and sends it one frame, then gives the peer time to store the mark.
    async fn meet(&self, peer: &Run) -> Result<(), RolledBack> {
        self.detector.check(PEER, peer.detector.greeting(NODE))?;
        let greeted = peer.detector.check(NODE, self.detector.greeting(PEER)).unwrap();
        peer.detector.observe(NODE, greeted, self.detector.writes());
        tokio::time::sleep(2 * STORE_PEERS_WITHIN).await;
        Ok(())
    }
}

/// A node that has lost its last synced write, and the disk of a peer that saw it; both have lost power.
async fn after_a_lost_write(syncs: bool) -> (Arc<MemoryEngine>, Arc<MemoryEngine>) {
    let (disk, peer_disk) = (Arc::<MemoryEngine>::default(), Arc::<MemoryEngine>::default());
    let (node, peer) = (Run::start(&disk, syncs).await, Run::start(&peer_disk, true).await);
    node.append().await;
    disk.lie_about_sync();
    node.append().await;
    node.meet(&peer).await.unwrap();
    disk.crash();
    peer_disk.crash();
    (disk, peer_disk)
}

#[tokio::test(start_paused = true)]
async fn restarted_peer_reveals_one_lost_write() {
    let (disk, peer_disk) = after_a_lost_write(true).await;
    let (node, peer) = (Run::start(&disk, true).await, Run::start(&peer_disk, true).await);
    let found = RolledBack::LostWrites { peer: PEER, writes: 3 };
    assert_eq!(node.meet(&peer).await, Err(found));
    node.detector.peers_checked();
    assert_eq!((node.detector.cleared().await, node.detector.found().await), (Err(found), found));
}

#[tokio::test(start_paused = true)]
async fn power_loss_without_syncs_is_not_reported() {
    let (disk, peer_disk) = after_a_lost_write(false).await;
    let (node, peer) = (Run::start(&disk, false).await, Run::start(&peer_disk, true).await);
    assert_eq!(node.meet(&peer).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn disk_chosen_by_unsafe_recovery_is_not_reported() {
    let (disk, peer_disk) = after_a_lost_write(true).await;
    let mut set = WriteSet::default();
    note_unsafe_recovery(&*disk, &BTreeSet::new(), true, &mut set).unwrap();
    disk.write(&[set], true).unwrap();
    let (node, peer) = (Run::start(&disk, true).await, Run::start(&peer_disk, true).await);
    assert_eq!(node.meet(&peer).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn storing_a_peers_mark_takes_one_sync_and_is_not_counted() {
    let (disk, peer_disk) = (Arc::<MemoryEngine>::default(), Arc::<MemoryEngine>::default());
    let (node, peer) = (Run::start(&disk, true).await, Run::start(&peer_disk, true).await);
    let (syncs, writes) = (disk.counts().1, peer.detector.writes());
    node.append().await;
    assert_eq!(disk.counts().1, syncs + 1, "the count shares the sync of the entry");
    for _ in 0..3 {
        node.meet(&peer).await.unwrap();
    }
    assert_eq!((peer_disk.counts().1, peer.detector.writes()), (syncs + 1, writes));
}
