//! The state of a simulated consumer.

use std::collections::BTreeMap;

use meridian_model::ConsumerId;

use crate::subscription::{Epochs, KeyRange};

/// A message that the consumer believes it holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) epochs: Epochs,
}

/// A request that awaits its response.
#[derive(Clone, Debug, Default)]
pub(super) struct Sent {
    pub(super) acked: Vec<u64>,
    /// The nacked offsets, each with its committed attempt count at the time.
    pub(super) nacked: Vec<(u64, u32)>,
    pub(super) seek_epoch: u64,
}

/// A consumer.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) id: ConsumerId,
    pub(super) connected: bool,
    /// When its stream broke.
    pub(super) lost_at: Option<u64>,
    pub(super) draining: bool,
    pub(super) priority: u32,
    pub(super) ranges: Vec<KeyRange>,
    pub(super) holds: BTreeMap<u64, Hold>,
    pub(super) sent: BTreeMap<u64, Sent>,
    /// It receives whole batches, so a batch is delivered to its end.
    pub(super) batches: bool,
    /// The last offset delivered on its stream.
    pub(super) last: Option<u64>,
    pub(super) messages: i64,
    pub(super) bytes: i64,
    pub(super) requests: u64,
}

impl Client {
    /// Resets the stream's state. The consumer keeps its messages.
    pub(super) fn disconnect(&mut self) {
        self.connected = false;
        self.draining = false;
        self.sent.clear();
        (self.messages, self.bytes, self.last) = (0, 0, None);
    }
}
