//! A disk in memory on which writes, or reads of log entries, can be held.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use meridian_storage::engine::{EngineSnapshot, KeyValue};
use meridian_storage::{Engine, EngineError, Family, MemoryEngine, Range, WriteSet};
use parking_lot::{Condvar, Mutex};

#[derive(Default)]
struct Held {
    writes: bool,
    log_reads: bool,
    waiting: usize,
}

/// The disk of a partition. It outlives what runs on it.
#[derive(Default)]
pub(crate) struct HeldDisk {
    engine: Arc<MemoryEngine>,
    held: Mutex<Held>,
    changed: Condvar,
    state_rows_read: AtomicUsize,
    log_rows_read: AtomicUsize,
}

impl HeldDisk {
    /// From now on writes wait.
    pub(crate) fn hold_writes(&self) {
        self.held.lock().writes = true;
    }

    /// From now on reads of log entries wait.
    pub(crate) fn hold_log_reads(&self) {
        self.held.lock().log_reads = true;
    }

    /// Releases all held reads and writes.
    pub(crate) fn release(&self) {
        let mut held = self.held.lock();
        (held.writes, held.log_reads) = (false, false);
        self.changed.notify_all();
    }

    /// The number of held reads and writes.
    pub(crate) fn waiting(&self) -> usize {
        self.held.lock().waiting
    }

    /// Rows of machines that were read so far.
    pub(crate) fn state_rows_read(&self) -> usize {
        self.state_rows_read.load(Ordering::Relaxed)
    }

    /// Log entries that were read so far.
    pub(crate) fn log_rows_read(&self) -> usize {
        self.log_rows_read.load(Ordering::Relaxed)
    }

    fn pass(&self, is_held: impl Fn(&Held) -> bool) {
        let mut held = self.held.lock();
        held.waiting += 1;
        self.changed.wait_while(&mut held, |held| is_held(held));
        held.waiting -= 1;
    }
}

impl Engine for HeldDisk {
    fn write(&self, set: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        self.pass(|held| held.writes);
        self.engine.write(set, sync)
    }

    fn follow_up(&self) -> Result<(), EngineError> {
        self.engine.follow_up()
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(family, key)
    }

    fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError> {
        self.pass(|held| held.log_reads && family == Family::Log);
        let found = self.engine.scan(family, range, rows, bytes)?;
        if family == Family::State {
            self.state_rows_read.fetch_add(found.len(), Ordering::Relaxed);
        }
        if family == Family::Log {
            self.log_rows_read.fetch_add(found.len(), Ordering::Relaxed);
        }
        Ok(found)
    }

    fn last(&self, family: Family, range: &Range) -> Result<Option<KeyValue>, EngineError> {
        self.engine.last(family, range)
    }

    fn snapshot(self: Arc<Self>) -> Arc<dyn EngineSnapshot> {
        Arc::clone(&self.engine).snapshot()
    }

    fn reclaim(&self, family: Family, range: &Range) -> Result<(), EngineError> {
        self.engine.reclaim(family, range)
    }

    fn keep_aside(&self, folder: &Path) -> Result<(), EngineError> {
        self.engine.keep_aside(folder)
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }
}
