//! Tracks how far the journal is synced, so that one thread can append while another syncs.

use std::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::io_error;
use super::marker::SyncMarker;
use crate::engine::EngineError;

/// The written and the synced end of the journal.
pub struct SyncState {
    /// Whether syncing is enabled.
    syncs: bool,
    /// The current file and the sequence number of the last record.
    end: Mutex<(Arc<File>, u64)>,
    /// Held during a sync.
    disk: Mutex<()>,
    synced: AtomicU64,
    marker: Mutex<SyncMarker>,
    failed: OnceLock<EngineError>,
}

impl SyncState {
    pub(super) fn new(syncs: bool, file: &Arc<File>, last: u64, marker: SyncMarker) -> Self {
        Self {
            syncs,
            end: Mutex::new((Arc::clone(file), last)),
            disk: Mutex::new(()),
            synced: AtomicU64::new(if syncs { last } else { 0 }),
            marker: Mutex::new(marker),
            failed: OnceLock::new(),
        }
    }

    /// Records the new end of the journal.
    pub(super) fn moved(&self, file: &Arc<File>, last: u64) {
        *self.end.lock() = (Arc::clone(file), last);
    }

    /// The sequence number of the last synced record.
    pub(super) fn synced(&self) -> u64 {
        self.synced.load(Ordering::Acquire)
    }

    /// Makes a failure permanent: the state of the tail is then unknown, and a retried sync could succeed for lost
    /// data.
    pub(super) fn final_if_failed<T>(&self, result: Result<T, EngineError>) -> Result<T, EngineError> {
        if let Err(error) = &result {
            let _ = self.failed.set(error.clone());
        }
        result
    }

    pub(super) fn usable(&self) -> Result<(), EngineError> {
        self.failed.get().cloned().map_or(Ok(()), Err)
    }

    /// Syncs everything written so far.
    pub fn sync(&self) -> Result<(), EngineError> {
        let _disk = self.disk.lock();
        self.usable()?;
        let (file, last) = self.end.lock().clone();
        if self.syncs && self.synced() < last {
            self.final_if_failed(file.sync_data().map_err(io_error))?;
            self.synced.store(last, Ordering::Release);
        }
        Ok(())
    }

    /// Writes the last synced sequence number to the sync marker. The next record carries that number too, so the
    /// marker matters only for the last record and need not delay its acknowledgement.
    pub fn update_marker(&self) -> Result<(), EngineError> {
        let mut marker = self.marker.lock();
        if self.synced() <= marker.synced() {
            return Ok(());
        }
        self.final_if_failed(marker.record(self.synced(), false))
    }

    pub(super) fn marked(&self) -> u64 {
        self.marker.lock().synced()
    }
}
