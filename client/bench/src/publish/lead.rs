//! Limits how far producers run ahead of consumers, so that the measured throughput is end to end.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Counts the messages sent and the messages received by the slowest subscription.
#[derive(Debug)]
pub(crate) struct LeadLimit {
    most: u64,
    sent: AtomicU64,
    arrived: AtomicU64,
    moved: Notify,
}

impl LeadLimit {
    /// Allows producers to be at most `most` messages ahead.
    pub(crate) fn new(most: u64) -> Self {
        Self { most, sent: AtomicU64::new(0), arrived: AtomicU64::new(0), moved: Notify::new() }
    }

    /// Waits until one more message may be sent, and counts it.
    pub(super) async fn room(&self) {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        while number >= self.arrived.load(Ordering::Relaxed).saturating_add(self.most) {
            let moved = self.moved.notified();
            if number < self.arrived.load(Ordering::Relaxed).saturating_add(self.most) {
                return;
            }
            moved.await;
        }
    }

    /// Records that every subscription has received this many messages.
    pub(crate) fn arrived(&self, messages: u64) {
        if self.arrived.swap(messages, Ordering::Relaxed) != messages {
            self.moved.notify_waiters();
        }
    }

    /// Removes the limit.
    pub(crate) fn open(&self) {
        self.arrived(u64::MAX);
    }
}
