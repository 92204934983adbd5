//! The clocks and disk states that peers report with their frames, and when each was received.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_model::clock::QuorumTime;
use meridian_model::limits::CLOCK_FRESH_MS;
use meridian_model::{Clock, NodeId, UnixMs};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The latest clock and disk state of every peer.
pub struct PeerClocks {
    own: NodeId,
    clock: Arc<dyn Clock>,
    heard: Mutex<BTreeMap<NodeId, PeerReport>>,
    disk_full: AtomicBool,
    disk_stalled: AtomicBool,
}

/// The state of a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskState {
    /// Usage has reached the watermark.
    pub full: bool,
    /// A write hangs.
    pub stalled: bool,
}

#[derive(Clone, Copy)]
struct PeerReport {
    clock: UnixMs,
    disk: DiskState,
    at: Instant,
}

impl PeerClocks {
    /// The clocks of node `own`, with no peer reports yet.
    pub fn new(own: NodeId, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (disk_full, disk_stalled) = (AtomicBool::new(false), AtomicBool::new(false));
        Arc::new(Self { own, clock, heard: Mutex::default(), disk_full, disk_stalled })
    }

    /// This node.
    pub fn own(&self) -> NodeId {
        self.own
    }

    /// This node's clock.
    pub fn now(&self) -> UnixMs {
        self.clock.now()
    }

    /// Records a peer's report.
    pub fn heard(&self, node: NodeId, clock_ms: u64, disk: DiskState) {
        if clock_ms > 0 && node != self.own {
            let heard = PeerReport { clock: UnixMs(clock_ms), disk, at: Instant::now() };
            self.heard.lock().insert(node, heard);
        }
    }

    /// Records whether this node's disk is at its watermark. Peers learn it with the next frame.
    pub fn set_disk_full(&self, full: bool) {
        self.disk_full.store(full, Ordering::Relaxed);
    }

    /// Records whether a write on this node hangs. Peers learn it with the next frame.
    pub fn set_disk_stalled(&self, stalled: bool) {
        self.disk_stalled.store(stalled, Ordering::Relaxed);
    }

    /// The state of this node's disk.
    pub fn own_disk(&self) -> DiskState {
        DiskState { full: self.own_disk_full(), stalled: self.disk_stalled.load(Ordering::Relaxed) }
    }

    /// Whether this node's disk is at its watermark.
    pub fn own_disk_full(&self) -> bool {
        self.disk_full.load(Ordering::Relaxed)
    }

    /// Whether any of these nodes has recently reported a disk at its watermark.
    pub fn any_disk_full(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        let heard = self.heard.lock();
        nodes.into_iter().any(|node| self.disk_of(&heard, node).full)
    }

    /// Whether a node may lead: it has reported recently and its disk is not stalled.
    pub fn may_lead(&self, node: NodeId) -> bool {
        self.clock_of(node).is_some() && !self.disk_of(&self.heard.lock(), node).stalled
    }

    fn disk_of(&self, heard: &BTreeMap<NodeId, PeerReport>, node: NodeId) -> DiskState {
        if node == self.own {
            return self.own_disk();
        }
        heard.get(&node).filter(|heard| fresh(heard)).map_or_else(DiskState::default, |heard| heard.disk)
    }

    /// The estimated current time on a node's clock, if it has reported recently.
    pub fn clock_of(&self, node: NodeId) -> Option<UnixMs> {
        if node == self.own {
            return Some(self.now());
        }
        let heard = *self.heard.lock().get(&node)?;
        fresh(&heard).then(|| heard.clock.plus_ms(heard.at.elapsed().as_millis() as u64))
    }

    /// The time since a node's last report. `None` if it never reported.
    pub fn silence_of(&self, node: NodeId) -> Option<Duration> {
        match node == self.own {
            true => Some(Duration::ZERO),
            false => self.heard.lock().get(&node).map(|heard| heard.at.elapsed()),
        }
    }

    /// The quorum time of the voters on these nodes. `None` without recent reports from a majority.
    pub fn quorum_time(&self, voters: &[NodeId]) -> Option<QuorumTime> {
        let clocks = voters.iter().filter_map(|node| self.clock_of(*node)).collect();
        QuorumTime::of(clocks, voters.len())
    }

    /// The timestamp for a command proposed now in a group with these voters.
    pub fn stamp(&self, last: UnixMs, voters: &[NodeId]) -> UnixMs {
        match self.quorum_time(voters) {
            Some(time) => time.stamp(last, self.now()),
            None => last,
        }
    }
}

fn fresh(heard: &PeerReport) -> bool {
    heard.at.elapsed() < Duration::from_millis(CLOCK_FRESH_MS)
}
