//! The production engine: one RocksDB instance and one journal for all groups of a node.

mod aside;
mod failure;
mod gaps;
mod maintenance;
mod options;
mod salvage;
mod snapshot;
mod store;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;
use meridian_model::feature::{Feature, FeatureLevel};

use crate::engine::{Engine, EngineError, EngineSnapshot, Family, KeyValue, Range, WriteSet};
use maintenance::Maintainer;
use store::Store;

pub use options::RocksOptions;

/// RocksDB with the journal in front of it.
pub struct RocksEngine {
    directory: PathBuf,
    store: Arc<Store>,
    maintenance: Maintainer,
}

/// Signals that the database is closed. A process must wait for it before exiting; otherwise RocksDB's threads outlive
/// `main`, find its global locks destroyed, and abort.
pub struct Closed(Receiver<Infallible>);

impl Closed {
    /// Waits until the engine is dropped and RocksDB is closed. Returns `false` on timeout.
    pub fn wait(&self, within: Duration) -> bool {
        matches!(self.0.recv_timeout(within), Err(RecvTimeoutError::Disconnected))
    }
}

impl RocksEngine {
    /// Opens or creates the engine in `directory`.
    ///
    /// Fails with [`EngineError::Corruption`] if anything other than a message is damaged or missing.
    pub fn open(directory: &Path, options: &RocksOptions) -> Result<Self, EngineError> {
        let store = Arc::new(Store::open(directory, options)?);
        let maintenance = Maintainer::begin(Arc::clone(&store))?;
        Ok(Self { directory: directory.to_path_buf(), store, maintenance })
    }

    /// Returns the signal that the database is closed. Only the first caller gets it.
    pub fn closed(&self) -> Option<Closed> {
        self.store.closed()
    }
}

impl Drop for RocksEngine {
    fn drop(&mut self) {
        self.maintenance.end();
        if let Err(error) = self.store.close() {
            tracing::warn!(%error, "the journal was not closed cleanly; it will be replayed at the next start");
        }
    }
}

impl Engine for RocksEngine {
    fn write(&self, sets: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        self.begin(sets, sync)?;
        self.settle()
    }

    fn begin(&self, sets: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        self.store.begin(sets, sync)
    }

    fn settle(&self) -> Result<(), EngineError> {
        self.store.settle()?;
        self.maintenance.wake_if(self.store.needs_flush());
        Ok(())
    }

    fn follow_up(&self) -> Result<(), EngineError> {
        self.store.follow_up()
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.store.get(family, key)
    }

    fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError> {
        self.store.scan(family, range, rows, bytes)
    }

    fn last(&self, family: Family, range: &Range) -> Result<Option<KeyValue>, EngineError> {
        self.store.last(family, range)
    }

    fn snapshot(self: Arc<Self>) -> Arc<dyn EngineSnapshot> {
        Arc::new(snapshot::RocksSnapshot::of(&self.store))
    }

    fn reclaim(&self, family: Family, range: &Range) -> Result<(), EngineError> {
        self.store.reclaim(family, range);
        self.maintenance.wake_if(family == Family::Log);
        Ok(())
    }

    fn keep_aside(&self, directory: &Path) -> Result<(), EngineError> {
        self.store.keep_aside(&self.directory, directory)
    }

    fn raise_format(&self, level: FeatureLevel) -> Result<(), EngineError> {
        match level.allows(Feature::SaltedJournal) {
            true => self.store.start_salting(),
            false => Ok(()),
        }
    }

    fn disk_bytes(&self) -> u64 {
        let files = ["db", "journal"].map(|part| std::fs::read_dir(self.directory.join(part)));
        let files = files.into_iter().flatten().flatten().flatten();
        files.filter_map(|entry| entry.metadata().ok()).map(|meta| meta.len()).sum()
    }
}

#[cfg(test)]
mod differential_tests;
#[cfg(test)]
mod recovery_tests;
#[cfg(test)]
mod space_tests;
#[cfg(test)]
mod tests;
