//! The watermarks that other regions have confirmed for the logs that this node sends.

use std::collections::BTreeMap;

use meridian_model::{LogId, Offset, Region};
use parking_lot::Mutex;
use tokio::sync::watch;

/// The latest confirmed watermarks, for callers that wait until a message is replicated.
pub struct RemoteWatermarks {
    /// The watermark by log and destination region.
    reached: Mutex<BTreeMap<(LogId, Region), Offset>>,
    /// Incremented on every confirmation.
    count: watch::Sender<u64>,
}

impl RemoteWatermarks {
    pub(crate) fn new() -> Self {
        Self { reached: Mutex::default(), count: watch::Sender::new(0) }
    }

    pub(crate) fn reached(&self, log: LogId, region: &Region, watermark: Offset) {
        self.reached.lock().insert((log, region.clone()), watermark);
        self.count.send_modify(|count| *count += 1);
    }

    /// Removes a log that this node no longer sends. Its new sender gets the confirmations.
    pub(crate) fn forget(&self, log: LogId, region: &Region) {
        self.reached.lock().remove(&(log, region.clone()));
    }

    /// Returns the watermark (exclusive) that `region` confirmed for `log`, or `None` if it has confirmed nothing to
    /// this node.
    pub fn of(&self, log: LogId, region: &Region) -> Option<Offset> {
        self.reached.lock().get(&(log, region.clone())).copied()
    }

    /// Returns a receiver that is notified on every confirmation.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.count.subscribe()
    }
}
