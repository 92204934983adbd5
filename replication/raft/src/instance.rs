//! The replaceable openraft instance of a replica.
//!
//! It is replaced only while nobody uses it. Callers that arrive meanwhile wait for the new instance, and readers of
//! the metrics see the last values of the old one.

use std::sync::Arc;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{WatchReceiverOf, WatchSenderOf};
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::types::{Raft, TypeConfig};

/// A receiver of openraft's metrics.
pub(crate) type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// The instance of a replica. Clones share it.
#[derive(Clone)]
pub(crate) struct Instance(Arc<Shared>);

struct Shared {
    running: parking_lot::RwLock<Running>,
    /// Read-locked by users of the instance, and write-locked during its replacement.
    in_use: RwLock<()>,
}

struct Running {
    raft: Raft,
    metrics: Metrics,
    /// The last log index when it was opened.
    opened_at: u64,
}

impl Running {
    fn new(raft: Raft, opened_at: u64) -> Self {
        Self { metrics: raft.metrics(), raft, opened_at }
    }
}

/// An instance that cannot be replaced while this is held.
pub(crate) struct InUse<'a> {
    raft: Raft,
    _stays: RwLockReadGuard<'a, ()>,
}

impl std::ops::Deref for InUse<'_> {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

impl Instance {
    /// Wraps an instance whose log currently ends at index `opened_at`.
    pub(crate) fn new(raft: Raft, opened_at: u64) -> Self {
        let running = parking_lot::RwLock::new(Running::new(raft, opened_at));
        Self(Arc::new(Shared { running, in_use: RwLock::default() }))
    }

    /// The instance. Waits while it is being replaced. Cancel safe.
    pub(crate) async fn get(&self) -> InUse<'_> {
        let stays = self.0.in_use.read().await;
        InUse { raft: self.0.running.read().raft.clone(), _stays: stays }
    }

    /// The instance, or `None` while it is being replaced.
    pub(crate) fn try_get(&self) -> Option<InUse<'_>> {
        let stays = self.0.in_use.try_read().ok()?;
        Some(InUse { raft: self.0.running.read().raft.clone(), _stays: stays })
    }

    /// The instance's metrics. The channel closes when the instance ends.
    pub(crate) fn metrics(&self) -> Metrics {
        self.0.running.read().metrics.clone()
    }

    /// Entries that were added to the log since it was opened.
    pub(crate) fn entries_taken(&self) -> u64 {
        let running = self.0.running.read();
        let last = running.metrics.borrow_watched().last_log_index.unwrap_or(0);
        last.saturating_sub(running.opened_at)
    }

    /// Begins a replacement. `None` while the instance is in use.
    pub(crate) fn try_replace(&self) -> Option<Replacing<'_>> {
        let _exclusive = self.0.in_use.try_write().ok()?;
        let raft = self.0.running.read().raft.clone();
        Some(Replacing { shared: &self.0, raft, last_metrics: None, _exclusive })
    }
}

/// A replacement in progress. Dropping it early leaves the old instance, whose metrics then show whether it stopped.
pub(crate) struct Replacing<'a> {
    shared: &'a Shared,
    raft: Raft,
    /// Serves the last metrics once the old instance has stopped. The channel closes when the replacement ends.
    last_metrics: Option<WatchSenderOf<TypeConfig, RaftMetrics<TypeConfig>>>,
    _exclusive: RwLockWriteGuard<'a, ()>,
}

impl Replacing<'_> {
    /// The old instance.
    pub(crate) fn old(&self) -> &Raft {
        &self.raft
    }

    /// Stops the old instance. Its metrics stay as they are.
    pub(crate) async fn stop(&mut self) -> std::io::Result<()> {
        let last = self.raft.metrics().borrow_watched().clone();
        let (sender, metrics) = TypeConfig::watch_channel(last);
        self.last_metrics = Some(sender);
        self.shared.running.write().metrics = metrics;
        self.raft.shutdown().await.map_err(std::io::Error::other)
    }

    /// Installs the new instance.
    pub(crate) fn put(mut self, raft: Raft, opened_at: u64) {
        *self.shared.running.write() = Running::new(raft, opened_at);
        self.last_metrics = None;
    }
}

impl Drop for Replacing<'_> {
    fn drop(&mut self) {
        if self.last_metrics.is_some() {
            self.shared.running.write().metrics = self.raft.metrics();
        }
    }
}
