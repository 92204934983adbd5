//! Combines the journal and RocksDB into one key-value store.
//!
//! Every write goes to the journal and is then applied to RocksDB, whose own write-ahead log is disabled. All column
//! families are flushed together (`atomic_flush`), so after a crash RocksDB reflects the journal up to some record, and
//! stores which one.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;

use bytes::Bytes;
use meridian_model::GroupId;
use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB, Direction, FlushOptions, IteratorMode, ReadOptions, WriteBatch};

use super::failure::{engine_error, whole};
use super::{Closed, RocksOptions, aside, salvage};
use crate::directory;
use crate::engine::{EngineError, Family, KeyValue, Range, Value, Write, WriteSet};
use crate::journal::{
    ELSEWHERE, FileUsage, Files, Journal, JournalOptions, KEY_BYTES, Position, RecordBuilder, Salt, Salting,
    SyncMarker, SyncState, ValueLocation, View,
};
use crate::keys::log;

/// Shorter values are stored inline in RocksDB.
const JOURNAL_VALUE_BYTES_MIN: usize = 512;
/// The column family for the journal's metadata: its position, and a summary of each completed file.
pub(super) const OWN: &str = "journal";
const POSITION: &[u8] = b"at";
/// Present from data directory format 3 on. Keys of 8 bytes are those of summaries.
const SALTING: &[u8] = b"salt";

/// A message to rewrite so that its journal file can be removed.
pub(super) struct Relocation {
    pub(super) key: [u8; 16],
    pub(super) location: ValueLocation,
}

/// A write that is in the journal but not yet applied to RocksDB.
struct Unsettled {
    record: u64,
    rows: WriteBatch,
    bytes: usize,
    /// Whether it must be synced before it becomes visible.
    sync: bool,
}

pub(super) struct Store {
    pub(super) db: DB,
    journal: Mutex<Journal>,
    syncing: Arc<SyncState>,
    unsettled: Mutex<Vec<Unsettled>>,
    /// Held while writes are settled. A failure is final.
    settling: Mutex<Result<(), EngineError>>,
    /// The last record that was applied to RocksDB.
    settled: AtomicU64,
    files: Arc<Files>,
    usage: Arc<Mutex<FileUsage>>,
    /// Files that were removed (`None`) or emptied, and whose summaries are not yet updated in RocksDB.
    changed: Mutex<Vec<(u64, Option<Vec<u8>>)>>,
    /// The last record whose rows RocksDB has flushed.
    persisted: AtomicU64,
    unpersisted_bytes: AtomicU64,
    pub(super) file_bytes: u64,
    /// Fields drop in order, so dropping this one signals that `db` is closed.
    open: (Sender<Infallible>, Mutex<Option<Closed>>),
}

impl Store {
    pub(super) fn open(directory: &Path, options: &RocksOptions) -> Result<Store, EngineError> {
        directory::create(directory)
            .map_err(|error| EngineError::Io(format!("{}: {error}", directory.display())))?;
        require_current(&directory.join("db"))?;
        let db = DB::open_cf_descriptors(&options.database(), directory.join("db"), options.families());
        let db = db.map_err(engine_error).map_err(whole)?;
        let earlier = check_format_1_marker(&db, directory)?;
        let own = handle(&db, OWN)?;
        let stored = match db.get_cf(own, POSITION).map_err(engine_error)? {
            Some(row) => Position::decode(&row).ok_or_else(|| malformed("the stored journal position"))?,
            None => Position::default(),
        };
        let apply = |rows: &[u8]| db.write_without_wal(WriteBatch::from_data(rows)).map_err(engine_error);
        let salting = db.get_cf(own, SALTING).map_err(engine_error)?;
        let salting = salting.map(|row| Salting::decode(&row).ok_or_else(|| malformed("the journal's salt")));
        let journal = JournalOptions { salting: salting.transpose()?, ..options.journal() };
        let journal =
            Journal::open(&directory.join("journal"), journal, stored, summaries(&db, own)?, apply)?;
        let (open, closed) = std::sync::mpsc::channel();
        let store = Store {
            files: Arc::clone(journal.files()),
            usage: Arc::clone(journal.usage()),
            syncing: Arc::clone(journal.syncing()),
            unsettled: Mutex::default(),
            settling: Mutex::new(Ok(())),
            settled: AtomicU64::new(journal.last()),
            changed: Mutex::default(),
            persisted: AtomicU64::new(0),
            unpersisted_bytes: AtomicU64::new(0),
            file_bytes: options.journal().file_bytes,
            open: (open, Mutex::new(Some(Closed(closed)))),
            journal: Mutex::new(journal),
            db,
        };
        store.catch_up()?;
        if earlier {
            std::fs::remove_file(directory.join("witness"))
                .map_err(|error| EngineError::Io(error.to_string()))?;
        }
        Ok(store)
    }

    /// Flushes the replayed rows, and determines which journal values are still live.
    fn catch_up(&self) -> Result<(), EngineError> {
        let mut rows = WriteBatch::new();
        self.remember(&mut rows, &mut self.journal.lock(), 0)?;
        self.db.write_without_wal(rows).map_err(engine_error)?;
        self.flush()?;
        let log = self.family(Family::Log)?;
        let groups = self.usage.lock().groups();
        for group in groups {
            let Range { from, to } = log::all(GroupId(group));
            let mut rows =
                self.db.raw_iterator_cf_opt(log, bounded(&Range { from: from.clone(), to: to.clone() }));
            rows.seek(&from);
            rows.status().map_err(engine_error)?;
            let first = rows.key().map_or(to, <[u8]>::to_vec);
            let first = salvage::entry_before(self, &first)?.unwrap_or(first);
            self.usage.lock().delete(&Range { from, to: first });
        }
        Ok(())
    }

    pub(super) fn family(&self, family: Family) -> Result<&ColumnFamily, EngineError> {
        handle(&self.db, family.name())
    }

    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    pub(super) fn closed(&self) -> Option<Closed> {
        self.open.1.lock().take()
    }

    pub(super) fn close(&self) -> Result<(), EngineError> {
        self.journal.lock().close()
    }
}

/// Writing.
impl Store {
    pub(super) fn begin(&self, sets: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        self.write_to(&mut self.journal.lock(), sets, sync)
    }

    pub(super) fn settle(&self) -> Result<(), EngineError> {
        let mut settling = self.settling.lock();
        settling.clone()?;
        let unsettled = std::mem::take(&mut *self.unsettled.lock());
        *settling = self.settle_these(unsettled);
        settling.clone()
    }

    fn settle_these(&self, unsettled: Vec<Unsettled>) -> Result<(), EngineError> {
        if unsettled.iter().any(|one| one.sync) {
            self.syncing.sync()?;
        }
        for Unsettled { record, rows, bytes, .. } in unsettled {
            self.db.write_without_wal(rows).map_err(engine_error)?;
            self.settled.store(record, Ordering::Release);
            self.unpersisted_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(super) fn follow_up(&self) -> Result<(), EngineError> {
        self.syncing.update_marker()
    }

    /// Switches the journal to salted records, for good. Writes wait for one flush of the tables.
    pub(super) fn start_salting(&self) -> Result<(), EngineError> {
        let salt = Salt::random()
            .map_err(|error| EngineError::Io(format!("cannot generate a journal salt: {error}")))?;
        self.journal.lock().start_salting(salt, |salting| {
            let mut rows = WriteBatch::new();
            rows.put_cf(handle(&self.db, OWN)?, SALTING, salting.encode());
            self.db.write_without_wal(rows).map_err(engine_error)?;
            self.flush()
        })
    }

    fn write_to(&self, journal: &mut Journal, sets: &[WriteSet], sync: bool) -> Result<(), EngineError> {
        let writes = || sets.iter().flat_map(WriteSet::writes);
        let values = writes().filter(|write| stays(write).is_some()).count();
        let mut draft = journal.begin(values)?;
        let mut rows = WriteBatch::new();
        for write in writes() {
            self.fill(&mut rows, &mut draft, write)?;
        }
        self.remember(&mut rows, journal, 1)?;
        journal.commit(draft, rows.data())?;
        let bytes = sets.iter().map(WriteSet::bytes).sum();
        let unsettled = Unsettled { record: journal.last(), rows, bytes, sync: sync || values > 0 };
        self.unsettled.lock().push(unsettled);
        Ok(())
    }

    fn fill<'a>(
        &self,
        rows: &mut WriteBatch,
        draft: &mut RecordBuilder<'a>,
        write: &'a Write,
    ) -> Result<(), EngineError> {
        if let Some((key, value)) = stays(write) {
            rows.put_cf(self.family(Family::Log)?, key, draft.put(key, value.parts()).encode());
            return Ok(());
        }
        match write {
            Write::Put(family, key, Value::Row(row)) => rows.put_cf(self.family(*family)?, key, row),
            Write::Put(family, key, value) => {
                rows.put_cf(self.family(*family)?, key, value.parts().concat());
            }
            Write::Delete(family, key) => rows.delete_cf(self.family(*family)?, key),
            // RocksDB refuses an inverted range when the batch is applied, which is after the journal has it.
            Write::DeleteRange(_, range) if range.is_empty() => {}
            Write::DeleteRange(family, range) => {
                rows.delete_range_cf(self.family(*family)?, &range.from, &range.to);
            }
        }
        Ok(())
    }

    /// Adds the journal position and the changed file summaries to `rows`.
    fn remember(&self, rows: &mut WriteBatch, journal: &mut Journal, ahead: u64) -> Result<(), EngineError> {
        let own = handle(&self.db, OWN)?;
        rows.put_cf(own, POSITION, journal.position(ahead).encode());
        for (file, summary) in journal.take_ended() {
            rows.put_cf(own, file.to_be_bytes(), summary);
        }
        for (file, summary) in std::mem::take(&mut *self.changed.lock()) {
            match summary {
                Some(summary) => rows.put_cf(own, file.to_be_bytes(), summary),
                None => rows.delete_cf(own, file.to_be_bytes()),
            }
        }
        Ok(())
    }
}

/// Reading.
impl Store {
    pub(super) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let handle = self.family(family)?;
        let (view, row) = self.files.view(|| self.db.get_cf(handle, key));
        row.map_err(engine_error)?.map(|row| self.value(family, key, &view, row)).transpose()
    }

    pub(super) fn scan(
        &self,
        family: Family,
        range: &Range,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError> {
        let handle = self.family(family)?;
        let (view, items) = self.files.view(|| self.db.iterator_cf_opt(handle, bounded(range), start(range)));
        self.collect(family, &view, items, rows, bytes)
    }

    pub(super) fn last(&self, family: Family, range: &Range) -> Result<Option<KeyValue>, EngineError> {
        let handle = self.family(family)?;
        let mode = || IteratorMode::From(&range.to, Direction::Reverse);
        let (view, items) = self.files.view(|| self.db.iterator_cf_opt(handle, bounded(range), mode()));
        Ok(self.collect(family, &view, items, 1, usize::MAX)?.into_iter().next())
    }

    pub(super) fn collect(
        &self,
        family: Family,
        view: &View,
        items: impl Iterator<Item = Result<(Box<[u8]>, Box<[u8]>), rocksdb::Error>>,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<KeyValue>, EngineError> {
        let mut found = Vec::new();
        let mut total = 0;
        for item in items.take(rows) {
            let (key, row) = item.map_err(engine_error)?;
            let value = self.value(family, &key, view, row.into_vec())?;
            total += key.len() + value.len();
            found.push((Bytes::from(key), value));
            if total >= bytes {
                break;
            }
        }
        Ok(found)
    }

    /// Resolves a row to its value, reading the journal if the row holds a location.
    pub(super) fn value(
        &self,
        family: Family,
        key: &[u8],
        view: &View,
        row: Vec<u8>,
    ) -> Result<Bytes, EngineError> {
        if family != Family::Log || key.len() != KEY_BYTES || row.first() != Some(&ELSEWHERE) {
            return Ok(Bytes::from(row));
        }
        let location =
            ValueLocation::decode(&row).ok_or_else(|| malformed("the journal location of a message"))?;
        self.files.read(view, &location)
    }
}

/// Reclaiming space.
impl Store {
    /// Marks the journal values of `range` as dead, so that their files can be removed. RocksDB rows are left to
    /// compaction (`gaps.rs`).
    ///
    /// RocksDB's `DeleteFilesInRange` is no shortcut for that: it includes the end of its range, ignores snapshots, and
    /// may drop the range tombstone that hides rows in a lower level.
    pub(super) fn reclaim(&self, family: Family, range: &Range) {
        if family == Family::Log && !range.is_empty() {
            self.usage.lock().delete(range);
        }
    }

    /// Whether a file's worth of writes is only in the journal.
    pub(super) fn needs_flush(&self) -> bool {
        self.unpersisted_bytes.load(Ordering::Relaxed) >= self.file_bytes
    }

    /// Flushes if enough was written, or if only a flush keeps a dead file from being removed.
    pub(super) fn persist(&self) -> Result<(), EngineError> {
        let waits = || {
            let persisted = self.persisted.load(Ordering::Relaxed);
            let usage = self.usage.lock();
            usage.dead(u64::MAX).len() > usage.dead(persisted).len()
        };
        if self.needs_flush() || waits() { self.flush() } else { Ok(()) }
    }

    /// The approximate bytes written since the last flush.
    pub(super) fn unpersisted_bytes(&self) -> u64 {
        self.unpersisted_bytes.load(Ordering::Relaxed)
    }

    /// Flushes all column families.
    pub(super) fn flush(&self) -> Result<(), EngineError> {
        let last = self.settled.load(Ordering::Acquire);
        self.unpersisted_bytes.store(0, Ordering::Relaxed);
        let names = Family::ALL.map(Family::name).into_iter().chain([OWN]);
        let handles = names.map(|name| handle(&self.db, name)).collect::<Result<Vec<_>, _>>()?;
        let handles: Vec<_> = handles.iter().collect();
        self.db.flush_cfs_opt(&handles, &FlushOptions::default()).map_err(engine_error)?;
        self.persisted.fetch_max(last, Ordering::Relaxed);
        Ok(())
    }

    /// Removes the files that have no live values and whose rows are all flushed.
    pub(super) fn remove_dead(&self) {
        // The writer also needs `usage`, so the lock is not held while files are removed.
        let dead = self.usage.lock().dead(self.persisted.load(Ordering::Relaxed));
        for file in dead {
            self.usage.lock().forget(file);
            self.files.remove(file);
            self.changed.lock().push((file, None));
        }
    }

    /// The file whose live messages should be relocated next, if there is enough garbage.
    pub(super) fn crowded(&self) -> Option<u64> {
        self.usage.lock().worst(self.file_bytes)
    }

    /// The journal files that may hold a value of this key.
    pub(super) fn files_spanning(&self, key: &[u8]) -> Vec<u64> {
        self.usage.lock().spanning(key)
    }

    /// Whether the row of `key` still points to `location`.
    pub(super) fn points_to(&self, key: &[u8], location: &ValueLocation) -> Result<bool, EngineError> {
        let row = self.db.get_pinned_cf(self.family(Family::Log)?, key).map_err(engine_error)?;
        Ok(row.is_some_and(|row| *row == location.encode()))
    }

    /// The messages in a file, according to RocksDB. Slow if old messages were relocated next to new ones of their
    /// group, because every row between them is read.
    pub(super) fn lying_in(
        &self,
        file: u64,
    ) -> Result<impl Iterator<Item = Result<Relocation, EngineError>>, EngineError> {
        let log = self.family(Family::Log)?;
        let ranges = self.usage.lock().ranges(file).into_iter();
        let rows = ranges.flat_map(move |range| self.db.iterator_cf_opt(log, bounded(&range), start(&range)));
        let lying = move |(key, row): (Box<[u8]>, Box<[u8]>)| {
            let location = ValueLocation::decode(&row).filter(|location| location.file == file)?;
            Some(Relocation { key: (*key).try_into().ok()?, location })
        };
        Ok(rows.filter_map(move |row| row.map(lying).map_err(engine_error).transpose()))
    }

    /// Rewrites messages at the end of the journal.
    pub(super) fn write_again(&self, view: &View, moving: &[Relocation]) -> Result<(), EngineError> {
        let mut values = Vec::with_capacity(moving.len());
        for one in moving {
            values.push(self.files.read(view, &one.location)?);
        }
        let mut journal = self.journal.lock();
        self.settle()?;
        let mut set = WriteSet::default();
        for (one, value) in moving.iter().zip(values) {
            // The entry may have been deleted or replaced in the meantime.
            if self.points_to(&one.key, &one.location)? {
                set.put(Family::Log, one.key.to_vec(), value.into());
            }
        }
        if set.is_empty() {
            return Ok(());
        }
        self.write_to(&mut journal, &[set], true)?;
        self.settle()?;
        self.syncing.update_marker()
    }

    /// Completes the current journal file, however short it is.
    #[cfg(test)]
    pub(super) fn complete_file(&self) -> Result<(), EngineError> {
        self.journal.lock().next_file()
    }

    /// Records that all live values of a file were relocated.
    pub(super) fn emptied(&self, file: u64) {
        self.usage.lock().moved(file);
        self.changed.lock().push((file, Some(Vec::new())));
    }

    /// Excludes a partly unreadable file from relocation.
    pub(super) fn stuck(&self, file: u64) {
        self.usage.lock().stuck(file);
    }

    pub(super) fn keep_aside(&self, from: &Path, to: &Path) -> Result<(), EngineError> {
        directory::create(to).map_err(|error| EngineError::Io(format!("{}: {error}", to.display())))?;
        aside::keep_tables(&self.db, &from.join("db"), &to.join("db"))?;
        // Save the journal last, because RocksDB may lag behind it but must never be ahead. Completed files can be
        // linked.
        self.journal.lock().keep_aside(&to.join("journal"))
    }
}

/// The key and value of a write whose value is stored only in the journal.
fn stays(write: &Write) -> Option<([u8; 16], &Value)> {
    let Write::Put(Family::Log, key, value) = write else { return None };
    // A value that begins like an encoded location cannot be stored inline.
    let marked = value.parts().iter().flat_map(|part| part.first()).next() == Some(&ELSEWHERE);
    let key = key.as_slice().try_into().ok()?;
    (marked || value.len() >= JOURNAL_VALUE_BYTES_MIN).then_some((key, value))
}

pub(super) fn start(range: &Range) -> IteratorMode<'_> {
    IteratorMode::From(&range.from, Direction::Forward)
}

pub(super) fn bounded(range: &Range) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(range.from.clone());
    // RocksDB expects its bounds in order.
    options.set_iterate_upper_bound(range.to.as_slice().max(&range.from));
    options.set_readahead_size(256 * 1024);
    options
}

pub(super) fn handle<'a>(db: &'a DB, name: &str) -> Result<&'a ColumnFamily, EngineError> {
    db.cf_handle(name).ok_or_else(|| EngineError::Corruption(format!("column family {name} is missing")))
}

fn summaries(db: &DB, own: &ColumnFamily) -> Result<Vec<(u64, Vec<u8>)>, EngineError> {
    let mut found = Vec::new();
    for row in db.iterator_cf(own, IteratorMode::Start) {
        let (key, summary) = row.map_err(engine_error)?;
        if let Ok(file) = <[u8; 8]>::try_from(&*key) {
            found.push((u64::from_be_bytes(file), summary.into_vec()));
        }
    }
    Ok(found)
}

/// Without its `CURRENT` file RocksDB would create an empty database and delete the table files it finds there.
fn require_current(db: &Path) -> Result<(), EngineError> {
    let mut files = std::fs::read_dir(db).into_iter().flatten().flatten();
    let has_tables = files.any(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
    let current = db.join("CURRENT");
    match has_tables && matches!(current.try_exists(), Ok(false)) {
        true => Err(EngineError::Corruption(format!("{} is missing", current.display()))),
        false => Ok(()),
    }
}

/// Whether this is a data directory of format 1, which has a RocksDB write-ahead log and a sync marker for it. Fails if
/// that log has lost synced writes.
fn check_format_1_marker(db: &DB, directory: &Path) -> Result<bool, EngineError> {
    let path = directory.join("witness");
    if !path.exists() {
        return Ok(false);
    }
    let (recovered, synced) = (db.latest_sequence_number(), SyncMarker::open(&path)?.synced());
    match recovered < synced {
        true => Err(EngineError::Corruption(format!(
            "the write-ahead log was recovered to write {recovered}, but write {synced} had been synced"
        ))),
        false => Ok(true),
    }
}

fn malformed(what: &str) -> EngineError {
    EngineError::Corruption(format!("{what} is malformed"))
}
