//! The storage engine trait, and the types of its reads and writes.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use meridian_model::feature::FeatureLevel;

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Raft log entries, which contain the messages.
    Log,
    /// The offset index: one small row per batch.
    Index,
    /// The tables of the state machines.
    State,
    /// Votes, purge points, applied positions.
    Meta,
    /// An incoming snapshot, until it is complete.
    Staging,
}

impl Family {
    /// Every family.
    pub const ALL: [Family; 5] = [Family::Log, Family::Index, Family::State, Family::Meta, Family::Staging];

    /// The column family's name on disk.
    pub fn name(self) -> &'static str {
        match self {
            Family::Log => "log",
            Family::Index => "index",
            Family::State => "state",
            Family::Meta => "meta",
            Family::Staging => "staging",
        }
    }
}

/// Keys from `from` (inclusive) to `to` (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The lower bound, inclusive.
    pub from: Vec<u8>,
    /// The upper bound, exclusive.
    pub to: Vec<u8>,
}

impl Range {
    /// Every key that begins with `prefix`. The prefix must not be all 0xff.
    pub fn prefix(prefix: &[u8]) -> Range {
        let mut to = prefix.to_vec();
        while let Some(last) = to.pop() {
            if last < 0xff {
                to.push(last + 1);
                break;
            }
        }
        Range { from: prefix.to_vec(), to }
    }

    /// Whether the range contains no key. An inverted range is empty.
    pub fn is_empty(&self) -> bool {
        self.from >= self.to
    }
}

/// A value to write. A framed value is stored as `head` followed by `body`, without first copying them into one buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A small row.
    Row(Vec<u8>),
    /// A log entry: its header, then its payload.
    Framed {
        /// The entry header.
        head: [u8; 24],
        /// The payload, shared by reference count.
        body: Bytes,
    },
}

impl Value {
    /// The length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Value::Row(row) => row.len(),
            Value::Framed { head, body } => head.len() + body.len(),
        }
    }

    /// Whether the length is zero.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes, as two slices to be concatenated.
    pub fn parts(&self) -> [&[u8]; 2] {
        match self {
            Value::Row(row) => [row, &[]],
            Value::Framed { head, body } => [head, body],
        }
    }
}

/// One mutation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Write a row.
    Put(Family, Vec<u8>, Value),
    /// Remove a row.
    Delete(Family, Vec<u8>),
    /// Remove every row of the range.
    DeleteRange(Family, Range),
}

/// Mutations that are applied atomically and in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteSet {
    writes: Vec<Write>,
    bytes: usize,
}

impl WriteSet {
    /// Writes a small row.
    pub fn put(&mut self, family: Family, key: Vec<u8>, value: Vec<u8>) {
        self.push(Write::Put(family, key, Value::Row(value)));
    }

    /// Removes a row.
    pub fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.push(Write::Delete(family, key));
    }

    /// Removes a range of rows.
    pub fn delete_range(&mut self, family: Family, range: Range) {
        self.push(Write::DeleteRange(family, range));
    }

    /// Appends a mutation.
    pub fn push(&mut self, write: Write) {
        self.bytes += match &write {
            Write::Put(_, key, value) => key.len() + value.len() + 16,
            Write::Delete(_, key) => key.len() + 16,
            Write::DeleteRange(_, range) => range.from.len() + range.to.len() + 16,
        };
        self.writes.push(write);
    }

    /// The mutations, in order.
    pub fn writes(&self) -> &[Write] {
        &self.writes
    }

    /// Consumes the set and returns its mutations, in order.
    pub fn into_writes(self) -> Vec<Write> {
        self.writes
    }

    /// The approximate size of the set in the journal, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the set has no mutations.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }
}

/// A key and its value.
pub type KeyValue = (Bytes, Bytes);

/// An engine failure. A failed write is fatal: the node stops, because memory and disk may differ from then on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// Stored data is corrupt. The data directory must not be used.
    #[error("stored data is damaged: {0}")]
    Corruption(String),
    /// One value, or a file that holds only values, is damaged or missing. The other rows can be trusted.
    #[error("a stored value is damaged: {0}")]
    DamagedValue(String),
    /// An I/O operation failed.
    #[error("the disk failed: {0}")]
    Io(String),
    /// The disk is full.
    #[error("no space is left on the disk: {0}")]
    NoSpace(String),
    /// The engine was closed.
    #[error("the storage engine is closed")]
    Closed,
}

impl From<EngineError> for std::io::Error {
    fn from(error: EngineError) -> Self {
        let kind = match error {
            EngineError::Corruption(_) | EngineError::DamagedValue(_) => std::io::ErrorKind::InvalidData,
            EngineError::NoSpace(_) => std::io::ErrorKind::StorageFull,
            EngineError::Io(_) | EngineError::Closed => std::io::ErrorKind::Other,
        };
        std::io::Error::new(kind, error)
    }
}

/// An ordered key-value store with column families and atomic writes. Methods block on disk I/O: call them through
/// [`crate::Disk`] or from the writer, never on an async runtime's thread.
pub trait Engine: Send + Sync + 'static {
    /// Applies all mutations atomically. With `sync`, they and all earlier writes are durable when this returns.
    fn write(&self, set: &[WriteSet], sync: bool) -> Result<(), EngineError>;

    /// Starts a write, ordered after all earlier ones. It is readable, and durable if `sync` is set, once
    /// [`Engine::settle`] has returned. An engine without a disk completes the write here.
    fn begin(&self, sets: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        self.write(sets, sync)
    }

    /// Completes the writes that were started. Further writes may be started concurrently.
    fn settle(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Does deferred work that should not delay a write. Call it after the write's waiters have been notified.
    fn follow_up(&self) -> Result<(), EngineError>;

    /// Reads one row.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Reads at most `rows` rows in key order. Stops after the row with which the total size reaches `bytes`.
    fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError>;

    /// Reads the last row of the range.
    fn last(&self, family: Family, range: &Range) -> Result<Option<KeyValue>, EngineError>;

    /// Takes a snapshot that later writes do not change.
    fn snapshot(self: Arc<Self>) -> Arc<dyn EngineSnapshot>;

    /// Reclaims the disk space of a range that a synced write has deleted. A row that is still in the range, or whose
    /// deletion is not synced, may be lost. Rows outside the range and snapshots are not affected.
    fn reclaim(&self, family: Family, range: &Range) -> Result<(), EngineError>;

    /// Saves a checkpoint in `directory`, which must not exist, so that damage can be inspected later. Uses hard links
    /// where possible. An engine without files saves nothing.
    fn keep_aside(&self, directory: &Path) -> Result<(), EngineError>;

    /// Allows the formats of `level` from now on. Until this is called after opening, the engine writes only what
    /// the base level reads. An engine without files has nothing to change.
    fn raise_format(&self, _level: FeatureLevel) -> Result<(), EngineError> {
        Ok(())
    }

    /// Bytes on disk, over all column families.
    fn disk_bytes(&self) -> u64;
}

/// A point-in-time snapshot of an engine.
pub trait EngineSnapshot: Send + Sync {
    /// As [`Engine::scan`].
    fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError>;

    /// As [`Engine::get`].
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
}
