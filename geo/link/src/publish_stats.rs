//! Publish throughput and latency counters, which senders use to throttle their backlog.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Counts the acked publishes of this node. The publish path records them, and the link senders sample them.
#[derive(Debug, Default)]
pub struct PublishStats {
    acks: AtomicU64,
    bytes: AtomicU64,
    waited_us: AtomicU64,
}

/// Totals since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Acked {
    pub(crate) acks: u64,
    pub(crate) bytes: u64,
    pub(crate) waited_us: u64,
}

impl PublishStats {
    /// Records that a batch of `bytes` bytes was acked after `waited`.
    pub fn acked(&self, bytes: usize, waited: Duration) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.waited_us.fetch_add(waited.as_micros() as u64, Ordering::Relaxed);
        self.acks.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn acked_so_far(&self) -> Acked {
        let of = |sum: &AtomicU64| sum.load(Ordering::Relaxed);
        Acked { acks: of(&self.acks), bytes: of(&self.bytes), waited_us: of(&self.waited_us) }
    }
}
