//! The read window: the log read position, and how far it is ahead of the consumers.

use meridian_model::Offset;

use crate::subscription::{DispatchBounds, FetchId};

/// The read position and the size of the read-ahead. The messages themselves are queued in the `Kind`.
#[derive(Debug)]
pub(in crate::subscription) struct ReadWindow {
    /// The next offset to fetch.
    pub(in crate::subscription) next: Offset,
    /// The log end (exclusive).
    pub(in crate::subscription) end: Offset,
    /// The fetch in flight.
    pub(in crate::subscription) fetch: Option<FetchId>,
    /// The number of messages, ordinary and delayed, that are fetched but not delivered.
    pub(in crate::subscription) waiting: usize,
    /// Their size in credit bytes.
    bytes: u64,
    messages_max: usize,
    bytes_max: u64,
    /// The next batch is delayed, and passing it would exceed the limit on acked ranges.
    pub(in crate::subscription) stuck: bool,
}

impl ReadWindow {
    pub(in crate::subscription) fn new(next: Offset, end: Offset, bounds: &DispatchBounds) -> Self {
        let (messages_max, bytes_max) = (bounds.window_messages_max, bounds.window_bytes_max);
        Self { next, end, fetch: None, waiting: 0, bytes: 0, messages_max, bytes_max, stuck: false }
    }

    /// Counts a message that entered the window.
    pub(in crate::subscription) fn entered(&mut self, bytes: u32) {
        self.waiting += 1;
        self.bytes += u64::from(bytes);
    }

    /// Counts a message that left the window.
    pub(in crate::subscription) fn left(&mut self, bytes: u32) {
        self.waiting = self.waiting.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(u64::from(bytes));
    }

    /// Whether another fetch may start. The window must be half empty, so that fetches are not tiny.
    pub(in crate::subscription) fn has_room(&self) -> bool {
        self.waiting <= self.messages_max / 2 && self.bytes <= self.bytes_max / 2
    }

    pub(in crate::subscription) fn wants_fetch(&self) -> bool {
        self.fetch.is_none() && self.next < self.end && self.has_room()
    }
}
