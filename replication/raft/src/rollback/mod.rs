//! Detects that this node's disk was rolled back to an older state, before the node votes or acknowledges with it.
//!
//! Every synced write of log entries or votes also stores a count of such writes. Each frame to a peer carries the
//! count, and the peer stores the highest one. When a stream opens, each end tells the other what it remembers of it.
//! A node whose disk has never been in that state takes no further part in Raft, and reports [`RolledBack`].

mod marks;
mod stored;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_model::{Incarnation, NodeId};
use meridian_proto::internal as pb;
use meridian_storage::keys::meta::MetaKey;
use meridian_storage::{Disk, Durability, Trailer, WriteSet, WriterHandle};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub(crate) use marks::DiskMark;
pub use marks::RolledBack;
use marks::{Peers, Runs, Seen};
use stored::Stored;
pub use stored::note_unsafe_recovery;

use crate::runtime::next_random;

/// How long the peers' marks wait for a synced write to join before they get one of their own.
const STORE_PEERS_WITHIN: Duration = Duration::from_millis(100);

/// The rollback detection of one node. Until [`RollbackDetector::start`] it checks nothing and holds nothing back.
#[derive(Default)]
pub struct RollbackDetector {
    ledger: OnceLock<Arc<Ledger>>,
    /// The peers have not been asked yet since the start.
    unchecked: watch::Sender<bool>,
    found: watch::Sender<Option<RolledBack>>,
    /// Set with `found`, for the paths that every frame takes.
    rolled_back: AtomicBool,
    /// A replica has been opened: the cluster knows this incarnation.
    has_replica: AtomicBool,
}

/// The state of this disk and the memory of the peers' disks.
struct Ledger {
    incarnation: Incarnation,
    run: u64,
    runs: Runs,
    /// False where syncs are switched off: then a power loss rolls the disk back, and peers are told nothing.
    syncs: bool,
    /// The count in the latest write that has begun, and in the latest that is on disk.
    begun: AtomicU64,
    synced: AtomicU64,
    peers: Mutex<Peers>,
    peers_changed: Notify,
    /// The next synced write is to store `peers`.
    peers_due: AtomicBool,
}

impl Trailer for Ledger {
    fn rows(&self, changes_log: bool) -> WriteSet {
        let mut set = WriteSet::default();
        if changes_log {
            stored::put(&mut set, MetaKey::DiskWrites, &(self.begun.fetch_add(1, Ordering::Relaxed) + 1));
        }
        if self.peers_due.swap(false, Ordering::SeqCst) {
            stored::put(&mut set, MetaKey::PeerDisks, &*self.peers.lock());
        }
        set
    }

    fn log_synced(&self) {
        self.synced.fetch_add(1, Ordering::SeqCst);
    }
}

impl Ledger {
    fn mark(&self) -> DiskMark {
        DiskMark { incarnation: self.incarnation, run: self.run, writes: self.synced.load(Ordering::SeqCst) }
    }
}

impl RollbackDetector {
    /// Stores the beginning of a run, and holds Raft's calls back until [`RollbackDetector::peers_checked`]. To be
    /// called once, before any replica is opened. `syncs`: whether the engine really syncs.
    pub async fn start(
        &self,
        disk: &Disk,
        writer: &WriterHandle,
        incarnation: Incarnation,
        syncs: bool,
    ) -> io::Result<()> {
        let Stored { writes, mut runs, peers } = disk.read(|engine| Stored::read(&**engine)).await?;
        let (writes, run) = (writes + 1, next_random());
        runs.begin(writes, run);
        let mut set = WriteSet::default();
        stored::put(&mut set, MetaKey::DiskWrites, &writes);
        stored::put(&mut set, MetaKey::DiskRuns, &runs);
        writer.write(set, Durability::Synced).await?;
        let ledger = self.ledger.get_or_init(|| {
            Arc::new(Ledger {
                incarnation,
                run,
                runs,
                syncs,
                begun: AtomicU64::new(writes),
                synced: AtomicU64::new(writes),
                peers: Mutex::new(peers),
                peers_changed: Notify::new(),
                peers_due: AtomicBool::new(false),
            })
        });
        writer.set_trailer(Arc::clone(ledger) as _);
        self.unchecked.send_replace(true);
        Ok(())
    }

    /// Every peer that could be reached has compared its memory with this disk: Raft's calls may flow.
    pub fn peers_checked(&self) {
        self.unchecked.send_replace(false);
    }

    /// Waits until the peers were checked. Returns the rollback if one was found. Cancel safe.
    pub async fn cleared(&self) -> Result<(), RolledBack> {
        // The sender is a field of `self`, so the channel stays open.
        let _ = self.unchecked.subscribe().wait_for(|unchecked| !unchecked).await;
        self.intact()
    }

    /// Waits until a rollback is found. Cancel safe.
    pub async fn found(&self) -> RolledBack {
        let found = self.found.subscribe().wait_for(Option::is_some).await.ok().and_then(|found| *found);
        match found {
            Some(found) => found,
            None => std::future::pending().await,
        }
    }

    /// Stores the peers' marks as they change. Never returns.
    pub async fn store_peer_marks(&self, writer: &WriterHandle) {
        let Some(ledger) = self.ledger.get() else { return std::future::pending().await };
        loop {
            ledger.peers_changed.notified().await;
            ledger.peers_due.store(true, Ordering::SeqCst);
            tokio::time::sleep(STORE_PEERS_WITHIN).await;
            if ledger.peers_due.load(Ordering::SeqCst) {
                // An empty write is not counted, or idle nodes would keep storing each other's counts. Its failure
                // stops the node through the writer.
                let _ = writer.write(WriteSet::default(), Durability::Ahead).await;
            }
        }
    }

    /// The rollback, if one was found so far.
    pub(crate) fn intact(&self) -> Result<(), RolledBack> {
        match self.rolled_back.load(Ordering::SeqCst) {
            true => (*self.found.borrow()).map_or(Ok(()), Err),
            false => Ok(()),
        }
    }

    /// From now on peers learn of this incarnation, and take it to have replaced the one before.
    pub(crate) fn replica_opened(&self) {
        self.has_replica.store(true, Ordering::SeqCst);
    }

    /// The count for an outgoing frame; 0 where peers are to remember nothing.
    pub(crate) fn writes(&self) -> u64 {
        let ledger =
            self.ledger.get().filter(|ledger| ledger.syncs && self.has_replica.load(Ordering::SeqCst));
        ledger.map_or(0, |ledger| ledger.mark().writes)
    }

    /// What this node sends when a stream with `peer` opens.
    pub(crate) fn greeting(&self, peer: NodeId) -> Option<pb::DiskGreeting> {
        let ledger = self.ledger.get()?;
        let seen = ledger.peers.lock().of(peer);
        Some(pb::DiskGreeting {
            own: Some(mark_to_wire(&DiskMark { writes: self.writes(), ..ledger.mark() })),
            remembered: seen.latest.as_ref().map(mark_to_wire),
            replaced_incarnations: seen.replaced.iter().map(|life| life.0.to_vec().into()).collect(),
        })
    }

    /// Checks this disk against a peer's greeting. Returns the peer's own mark, if it sent one.
    pub(crate) fn check(
        &self,
        peer: NodeId,
        greeting: Option<pb::DiskGreeting>,
    ) -> Result<Option<DiskMark>, RolledBack> {
        self.intact()?;
        let (Some(ledger), Some(greeting)) = (self.ledger.get(), greeting) else { return Ok(None) };
        let replaced = greeting.replaced_incarnations.iter().filter_map(|bytes| incarnation_from_wire(bytes));
        let seen =
            Seen { latest: greeting.remembered.and_then(mark_from_wire), replaced: replaced.collect() };
        if let Err(found) = ledger.runs.check(&ledger.mark(), peer, &seen) {
            self.found.send_replace(Some(found));
            self.rolled_back.store(true, Ordering::SeqCst);
            return Err(found);
        }
        Ok(greeting.own.and_then(mark_from_wire))
    }

    /// Records the count in a frame from a peer that greeted with `greeted` and has passed its own check.
    pub(crate) fn observe(&self, peer: NodeId, greeted: Option<DiskMark>, writes: u64) {
        let (Some(ledger), Some(greeted), 1..) = (self.ledger.get(), greeted, writes) else { return };
        if ledger.peers.lock().observe(peer, DiskMark { writes, ..greeted }) {
            ledger.peers_changed.notify_one();
        }
    }
}

fn mark_to_wire(mark: &DiskMark) -> pb::DiskMark {
    pb::DiskMark { incarnation: mark.incarnation.0.to_vec().into(), run: mark.run, writes: mark.writes }
}

fn mark_from_wire(mark: pb::DiskMark) -> Option<DiskMark> {
    Some(DiskMark {
        incarnation: incarnation_from_wire(&mark.incarnation)?,
        run: mark.run,
        writes: mark.writes,
    })
}

fn incarnation_from_wire(bytes: &[u8]) -> Option<Incarnation> {
    Some(Incarnation(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests;
