//! The storage engine for `meridian bench floor`, configured as in a node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_bench::Store;
use meridian_model::GroupId;
use meridian_storage::rocks::{Closed, RocksOptions};
use meridian_storage::{Engine, Family, RocksEngine, Value, Write, WriteSet, keys};

/// Number of Raft groups to spread writes over: the partitions of a small topic.
const GROUPS: u64 = 6;
/// Total size of all logs. Older entries are deleted, as by retention, so that a long run does not fill the disk.
const KEPT_BYTES: u64 = 4 * 1024 * 1024 * 1024;
/// A group's entries are deleted this many at a time, rarely enough not to affect the 99th percentile.
const CUT_ENTRIES: u64 = 1024;
const CLOSE_MAX: Duration = Duration::from_secs(30);

struct EngineStore {
    engine: Option<Arc<RocksEngine>>,
    closed: Option<Closed>,
}

/// Opens an engine with the options that `serve` has by default.
pub(crate) fn open_store(folder: &Path) -> Result<Box<dyn Store>, String> {
    let engine = RocksEngine::open(folder, &RocksOptions::default()).map_err(|error| error.to_string())?;
    let closed = engine.closed();
    Ok(Box::new(EngineStore { engine: Some(Arc::new(engine)), closed }))
}

impl Store for EngineStore {
    fn write_synced(&self, number: u64, body: Bytes) -> Result<(), String> {
        let Some(engine) = &self.engine else { return Err("the engine is closed".into()) };
        let (group, index) = (GroupId(number % GROUPS), number / GROUPS);
        let kept = KEPT_BYTES / GROUPS / body.len().max(1) as u64;
        let gone =
            (index > kept && index % CUT_ENTRIES == 0).then(|| keys::log::range(group, 0, index - kept));
        let mut set = WriteSet::default();
        set.push(Write::Put(
            Family::Log,
            keys::log::encode(group, index),
            Value::Framed { head: [0; 24], body },
        ));
        if let Some(gone) = &gone {
            set.delete_range(Family::Log, gone.clone());
        }
        let written = engine.write(&[set], true);
        let given_back =
            written.and_then(|()| gone.map_or(Ok(()), |gone| engine.reclaim(Family::Log, &gone)));
        given_back.map_err(|error| error.to_string())
    }
}

impl Drop for EngineStore {
    fn drop(&mut self) {
        self.engine = None;
        // RocksDB's threads must exit before the directory is deleted.
        if self.closed.take().is_some_and(|closed| !closed.wait(CLOSE_MAX)) {
            tracing::warn!("the storage engine did not close in time");
        }
    }
}
