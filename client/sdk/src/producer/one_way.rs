//! Counters of one-way (fire-and-forget) messages.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters of the one-way messages sent by a producer and its clones. After [`Producer::flush`], the messages that
/// were taken and did not fail are stored; before it, some may still be in flight.
///
/// [`Producer::flush`]: super::Producer::flush
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OneWay {
    /// Messages accepted into the buffer.
    pub taken: u64,
    /// Messages dropped because the buffer was full.
    pub no_room: u64,
    /// Accepted messages that are not known to be stored: rejected, or not acked within the delivery timeout.
    pub failed: u64,
}

/// The live counters behind [`OneWay`].
#[derive(Debug, Default)]
pub(super) struct Counts {
    taken: AtomicU64,
    no_room: AtomicU64,
    failed: AtomicU64,
}

impl Counts {
    pub(super) fn took(&self) {
        self.taken.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn had_no_room(&self) {
        self.no_room.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn failed(&self, messages: u64) {
        self.failed.fetch_add(messages, Ordering::Relaxed);
    }

    pub(super) fn now(&self) -> OneWay {
        OneWay {
            taken: self.taken.load(Ordering::Relaxed),
            no_room: self.no_room.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }
}
