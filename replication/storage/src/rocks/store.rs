//! The journal and the tables, as one store of rows.
//!
//! Every write goes to the journal and is then applied to RocksDB, which keeps it in memory and has no write-ahead log of
//! its own. The tables are put on disk together (`atomic_flush`), so after a crash they are as they were behind some
//! record of the journal, and say behind which one.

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
use super::{Closed, RocksOptions, aside, compaction, salvage};
use crate::directory;
use crate::engine::{EngineError, Family, KeyValue, Range, Value, Write, WriteSet};
use crate::journal::{
    Draft, ELSEWHERE, Files, Journal, JournalOptions, KEY_BYTES, Living, Place, Position, Salt, Salting,
    Syncing, View, Witness,
};
use crate::keys::log;

/// Shorter values lie in the tables.
const JOURNAL_VALUE_BYTES_MIN: usize = 512;
/// The family of what the store remembers of the journal: its position, and a summary of each complete file.
pub(super) const OWN: &str = "journal";
const POSITION: &[u8] = b"at";
/// Present from data directory format 3 on. Keys of 8 bytes are those of summaries.
const SALTING: &[u8] = b"salt";

/// A message that is written again because its file is to go.
pub(super) struct Moving {
    pub(super) key: [u8; 16],
    pub(super) place: Place,
}

/// A write that is in the journal, and not yet in the tables.
struct Unsettled {
    record: u64,
    rows: WriteBatch,
    bytes: usize,
    /// Whether it must be on disk before anybody sees it.
    sync: bool,
}

pub(super) struct Store {
    pub(super) db: DB,
    journal: Mutex<Journal>,
    syncing: Arc<Syncing>,
    unsettled: Mutex<Vec<Unsettled>>,
    /// Held while writes are settled. A failure is final.
    settling: Mutex<Result<(), EngineError>>,
    /// The last record that is in the tables.
    settled: AtomicU64,
    files: Arc<Files>,
    living: Arc<Mutex<Living>>,
    /// Files that went or were emptied, until the tables know.
    changed: Mutex<Vec<(u64, Option<Vec<u8>>)>>,
    /// Through which record the tables are on disk, and about how much of the journal came since.
    persisted: AtomicU64,
    unpersisted_bytes: AtomicU64,
    pub(super) file_bytes: u64,
    /// Fields drop in order: this one tells whoever waits that the database above is closed.
    open: (Sender<Infallible>, Mutex<Option<Closed>>),
}

impl Store {
    pub(super) fn open(folder: &Path, options: &RocksOptions) -> Result<Store, EngineError> {
        directory::create(folder).map_err(|error| EngineError::Io(error.to_string()))?;
        compaction::start_thread();
        require_current(&folder.join("db"))?;
        let db = DB::open_cf_descriptors(&options.database(), folder.join("db"), options.families());
        let db = db.map_err(engine_error).map_err(whole)?;
        let earlier = earlier_witness(&db, folder)?;
        let own = handle(&db, OWN)?;
        let stored = match db.get_cf(own, POSITION).map_err(engine_error)? {
            Some(row) => Position::decode(&row).ok_or_else(|| malformed("the position in the journal"))?,
            None => Position::default(),
        };
        let apply = |rows: &[u8]| db.write_without_wal(WriteBatch::from_data(rows)).map_err(engine_error);
        let salting = db.get_cf(own, SALTING).map_err(engine_error)?;
        let salting = salting.map(|row| Salting::decode(&row).ok_or_else(|| malformed("the journal's salt")));
        let journal = JournalOptions { salting: salting.transpose()?, ..options.journal() };
        let journal = Journal::open(&folder.join("journal"), journal, stored, summaries(&db, own)?, apply)?;
        let (open, closed) = std::sync::mpsc::channel();
        let store = Store {
            files: Arc::clone(journal.files()),
            living: Arc::clone(journal.living()),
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
            std::fs::remove_file(folder.join("witness"))
                .map_err(|error| EngineError::Io(error.to_string()))?;
        }
        Ok(store)
    }

    /// Puts everything that was read again on disk, and finds out what of it is alive.
    fn catch_up(&self) -> Result<(), EngineError> {
        let mut rows = WriteBatch::new();
        self.remember(&mut rows, &mut self.journal.lock(), 0)?;
        self.db.write_without_wal(rows).map_err(engine_error)?;
        self.flush()?;
        let log = self.family(Family::Log)?;
        let groups = self.living.lock().groups();
        for group in groups {
            let Range { from, to } = log::all(GroupId(group));
            let mut rows =
                self.db.raw_iterator_cf_opt(log, bounded(&Range { from: from.clone(), to: to.clone() }));
            rows.seek(&from);
            rows.status().map_err(engine_error)?;
            let first = rows.key().map_or(to, <[u8]>::to_vec);
            let first = salvage::entry_before(self, &first)?.unwrap_or(first);
            self.living.lock().delete(&Range { from, to: first });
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
        self.syncing.bear_witness()
    }

    /// Switches the journal to salted records, for good. Writes wait for one flush of the tables.
    pub(super) fn start_salting(&self) -> Result<(), EngineError> {
        let salt = Salt::random().map_err(|error| EngineError::Io(format!("no random salt: {error}")))?;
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
        draft: &mut Draft<'a>,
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

    /// Lets the tables know where the journal is, and what became of its files.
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

    /// What a row stands for.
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
        let place = Place::decode(&row).ok_or_else(|| malformed("the place of a message"))?;
        self.files.read(view, &place)
    }
}

/// Giving space back.
impl Store {
    /// Lets the journal files go that hold only values of `range`. Table rows are left to compaction (`gaps.rs`).
    ///
    /// RocksDB's `DeleteFilesInRange` is no shortcut for that: it includes the end of its range, ignores snapshots, and
    /// may drop the range tombstone that hides rows in a lower level.
    pub(super) fn reclaim(&self, family: Family, range: &Range) {
        if family == Family::Log && !range.is_empty() {
            self.living.lock().delete(range);
        }
    }

    /// Whether so much is in the journal alone that the tables should go to disk.
    pub(super) fn has_chores(&self) -> bool {
        self.unpersisted_bytes.load(Ordering::Relaxed) >= self.file_bytes
    }

    /// Puts the tables on disk if it is time, or if a file waits for nothing else.
    pub(super) fn persist(&self) -> Result<(), EngineError> {
        let waits = || {
            let persisted = self.persisted.load(Ordering::Relaxed);
            let living = self.living.lock();
            living.dead(u64::MAX).len() > living.dead(persisted).len()
        };
        if self.has_chores() || waits() { self.flush() } else { Ok(()) }
    }

    /// What is in the journal alone.
    pub(super) fn unpersisted_bytes(&self) -> u64 {
        self.unpersisted_bytes.load(Ordering::Relaxed)
    }

    /// Puts the tables on disk.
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

    /// Removes files that hold nothing alive and nothing that is not in the tables on disk.
    pub(super) fn remove_dead(&self) {
        // The writer needs `living` as well, so it is not held while files go.
        let dead = self.living.lock().dead(self.persisted.load(Ordering::Relaxed));
        for file in dead {
            self.living.lock().forget(file);
            self.files.remove(file);
            self.changed.lock().push((file, None));
        }
    }

    /// A file whose living messages should make room, if there is much garbage.
    pub(super) fn crowded(&self) -> Option<u64> {
        self.living.lock().worst(self.file_bytes)
    }

    /// The journal files that may hold a value of this key.
    pub(super) fn files_spanning(&self, key: &[u8]) -> Vec<u64> {
        self.living.lock().spanning(key)
    }

    /// Whether the row of a key still speaks of this place.
    pub(super) fn speaks_of(&self, key: &[u8], place: &Place) -> Result<bool, EngineError> {
        let row = self.db.get_pinned_cf(self.family(Family::Log)?, key).map_err(engine_error)?;
        Ok(row.is_some_and(|row| *row == place.encode()))
    }

    /// The messages that lie in a file, as the tables say. Slow where old ones were moved beside new ones of their group:
    /// every row between them is read.
    pub(super) fn lying_in(
        &self,
        file: u64,
    ) -> Result<impl Iterator<Item = Result<Moving, EngineError>>, EngineError> {
        let log = self.family(Family::Log)?;
        let ranges = self.living.lock().ranges(file).into_iter();
        let rows = ranges.flat_map(move |range| self.db.iterator_cf_opt(log, bounded(&range), start(&range)));
        let lying = move |(key, row): (Box<[u8]>, Box<[u8]>)| {
            let place = Place::decode(&row).filter(|place| place.file == file)?;
            Some(Moving { key: (*key).try_into().ok()?, place })
        };
        Ok(rows.filter_map(move |row| row.map(lying).map_err(engine_error).transpose()))
    }

    /// Writes messages to the end of the journal that lie elsewhere in it.
    pub(super) fn write_again(&self, view: &View, moving: &[Moving]) -> Result<(), EngineError> {
        let mut values = Vec::with_capacity(moving.len());
        for one in moving {
            values.push(self.files.read(view, &one.place)?);
        }
        let mut journal = self.journal.lock();
        self.settle()?;
        let mut set = WriteSet::default();
        for (one, value) in moving.iter().zip(values) {
            // It may have been deleted since, or another entry may be there now.
            if self.speaks_of(&one.key, &one.place)? {
                set.put(Family::Log, one.key.to_vec(), value.into());
            }
        }
        if set.is_empty() {
            return Ok(());
        }
        self.write_to(&mut journal, &[set], true)?;
        self.settle()?;
        self.syncing.bear_witness()
    }

    /// Completes the current journal file, however short it is.
    #[cfg(test)]
    pub(super) fn complete_file(&self) -> Result<(), EngineError> {
        self.journal.lock().next_file()
    }

    /// Everything that was alive in this file lies elsewhere now.
    pub(super) fn emptied(&self, file: u64) {
        self.living.lock().moved(file);
        self.changed.lock().push((file, Some(Vec::new())));
    }

    /// Something in this file can't be read.
    pub(super) fn stuck(&self, file: u64) {
        self.living.lock().stuck(file);
    }

    pub(super) fn keep_aside(&self, from: &Path, to: &Path) -> Result<(), EngineError> {
        directory::create(to).map_err(|error| EngineError::Io(error.to_string()))?;
        aside::keep_tables(&self.db, &from.join("db"), &to.join("db"))?;
        // After the tables, which may be behind the journal but never ahead of it. Complete files can be shared.
        self.journal.lock().keep_aside(&to.join("journal"))
    }
}

/// The value of a write that stays in the journal, with its key.
fn stays(write: &Write) -> Option<([u8; 16], &Value)> {
    let Write::Put(Family::Log, key, value) = write else { return None };
    // What begins as the place of a value does must be one.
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

/// Folders of format 1 have a write-ahead log of RocksDB, and a witness of it. Whether this is one.
fn earlier_witness(db: &DB, folder: &Path) -> Result<bool, EngineError> {
    let path = folder.join("witness");
    if !path.exists() {
        return Ok(false);
    }
    let (recovered, synced) = (db.latest_sequence_number(), Witness::open(&path)?.synced());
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
