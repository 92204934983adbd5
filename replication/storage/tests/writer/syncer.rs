//! Under a backlog the next write begins before the previous one is synced, which affects only timing.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_storage::engine::{EngineSnapshot, KeyValue};
use meridian_storage::{
    Durability, Engine, EngineError, Family, MemoryEngine, Range, WriteSet, Writer, WriterHandle,
};
use parking_lot::{Condvar, Mutex};
use tokio::sync::mpsc;

/// More than one write takes, so that each is one.
const LARGE_BYTES: usize = 3 * 1024 * 1024;
const LONG: Duration = Duration::from_secs(20);

#[derive(Default)]
struct State {
    begun: u64,
    /// Syncs that may end, and how the next one does if not well.
    granted: u64,
    fails: bool,
}

/// A disk whose every sync waits until it is let go.
#[derive(Default)]
struct SlowDisk {
    memory: Arc<MemoryEngine>,
    state: Mutex<State>,
    changed: Condvar,
}

impl SlowDisk {
    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    fn until_begun(&self, writes: u64) {
        let mut state = self.state.lock();
        let late = self.changed.wait_while_for(&mut state, |state| state.begun < writes, LONG);
        assert!(!late.timed_out(), "{} of {writes} writes begun", state.begun);
    }
}

impl Engine for SlowDisk {
    fn write(&self, sets: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        self.begin(sets, sync)?;
        self.settle()
    }

    fn begin(&self, sets: &[WriteSet], _: bool) -> Result<(), EngineError> {
        self.memory.write(sets, false)?;
        self.change(|state| state.begun += 1);
        Ok(())
    }

    fn settle(&self) -> Result<(), EngineError> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.granted == 0);
        state.granted -= 1;
        if std::mem::take(&mut state.fails) {
            return Err(EngineError::Io("the disk is gone".into()));
        }
        self.memory.write(&[], true)
    }

    fn follow_up(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.memory.get(family, key)
    }

    fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError> {
        self.memory.scan(family, range, rows, bytes)
    }

    fn last(&self, family: Family, range: &Range) -> Result<Option<KeyValue>, EngineError> {
        self.memory.last(family, range)
    }

    fn snapshot(self: Arc<Self>) -> Arc<dyn EngineSnapshot> {
        Arc::clone(&self.memory).snapshot()
    }

    fn reclaim(&self, family: Family, range: &Range) -> Result<(), EngineError> {
        self.memory.reclaim(family, range)
    }

    fn keep_aside(&self, directory: &Path) -> Result<(), EngineError> {
        self.memory.keep_aside(directory)
    }

    fn disk_bytes(&self) -> u64 {
        self.memory.disk_bytes()
    }
}

type Told = mpsc::UnboundedReceiver<(u8, Result<(), EngineError>)>;

/// Four writes: the disk is at the first of them, and three large ones wait.
fn busy() -> (Arc<SlowDisk>, WriterHandle, Told) {
    let disk = Arc::<SlowDisk>::default();
    let (writer, handle) = Writer::new(Arc::clone(&disk) as Arc<dyn Engine>);
    let (writer, syncer) = writer.with_syncer();
    std::thread::spawn(move || syncer.run());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    std::thread::spawn(move || runtime.block_on(writer.run()));
    let (tell, told) = mpsc::unbounded_channel();
    for number in 0..4 {
        let mut set = WriteSet::default();
        set.put(Family::Log, vec![number], vec![number; if number == 0 { 1 } else { LARGE_BYTES }]);
        let tell = tell.clone();
        handle.submit(set, Durability::Synced, move |result| drop(tell.send((number, result))));
        if number == 0 {
            disk.until_begun(1);
        }
    }
    (disk, handle, told)
}

/// LOG-1 where writes overlap: each is told once a sync that began behind it has ended, and in order.
#[tokio::test]
async fn next_write_begins_during_the_current_sync() {
    let (disk, handle, mut told) = busy();
    disk.change(|state| state.granted = 1);
    assert_eq!(told.recv().await, Some((0, Ok(()))));
    // The second has not ended, and the third has begun.
    disk.until_begun(3);
    assert!(told.try_recv().is_err(), "nothing but the first is on the disk");
    disk.change(|state| state.granted = u64::MAX);
    for number in 1..4 {
        assert_eq!(told.recv().await, Some((number, Ok(()))));
    }
    let frozen = handle.freeze().await.expect("frozen");
    disk.memory.crash();
    for number in 0..4 {
        assert!(frozen.get(Family::Log, &[number]).expect("reads").is_some(), "{number} is seen");
        assert!(disk.get(Family::Log, &[number]).expect("reads").is_some(), "{number} is durable");
    }
    assert_eq!(handle.backlog_bytes(), 0);
}

/// A disk that fails once may say "synced" afterwards, of what it has lost.
#[tokio::test]
async fn writes_after_a_failed_sync_are_not_acknowledged() {
    let (disk, handle, mut told) = busy();
    disk.change(|state| state.granted = 1);
    assert_eq!(told.recv().await, Some((0, Ok(()))));
    disk.until_begun(3);
    disk.change(|state| (state.granted, state.fails) = (u64::MAX, true));
    assert!(matches!(handle.failed().await, EngineError::Io(_)));
    drop(handle);
    while let Some((number, result)) = told.recv().await {
        assert!(result.is_err(), "{number} was said to be stored");
    }
}
