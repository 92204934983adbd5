//! The journal: a node's append-only log of all writes, and the permanent home of message bodies.
//!
//! A write is appended to the current file and synced. Small rows are then also applied to RocksDB (the "tables"), and
//! the journal needs them only until RocksDB has flushed. Large values, the messages, stay only in the journal, and
//! RocksDB stores their locations. A message is thus written once, not twice as with a write-ahead log in front of a
//! store.
//!
//! This module deals with files and does not depend on RocksDB. The format is described in `record.rs`. Separating
//! values from keys follows WiscKey (Lu et al., FAST 2016); using the log as the store is an older idea.

mod contents;
mod files;
#[cfg(test)]
mod imitation_tests;
mod marker;
mod page_cache;
mod record;
mod recovery;
mod salt;
mod syncing;
#[cfg(test)]
mod tests;
mod usage;

use std::fs::File;
use std::io::{self, IoSlice, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

pub use contents::FileValues;
pub use files::{Files, View};
pub use record::{ELSEWHERE, KEY_BYTES, LOCATION_BYTES, ValueLocation};
pub use salt::{Salt, Salting};
pub use usage::FileUsage;

pub(crate) use marker::SyncMarker;

use crate::engine::EngineError;
use record::{HEAD_BYTES, Head, ITEM_BYTES, Item};
use recovery::Replay;

pub use syncing::SyncState;

/// Records up to this size are written over preallocated zeros, because a sync that does not extend the file takes half
/// the time. For larger records the extra write costs more than it saves.
const SMALL_BYTES: u64 = 16 * 1024;
/// Number of zero buffers written ahead. They are written separately, because the page cache would keep one large write
/// as one large page.
const AHEAD_PIECES: u64 = 16;
static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

const MARKER_FILE: &str = "witness";

/// Settings of the journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalOptions {
    /// The size in bytes at which a file is completed.
    pub file_bytes: u64,
    /// Bytes of the most recent journal writes that stay in the page cache. Lagging readers can keep a further quarter
    /// of this.
    pub page_cache_bytes: u64,
    /// Maximum number of files kept open for readers.
    pub open_files_max: usize,
    /// Whether writes are synced. Only tests that must observe data loss disable this.
    pub sync: bool,
    /// The value that [`Journal::start_salting`] stored, if it was ever called.
    pub salting: Option<Salting>,
}

/// How much of the journal has been applied to RocksDB. It is stored there with every write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The number of the file that was being written.
    pub file: u64,
    /// The sequence number of that file's first record.
    pub file_began: u64,
    /// The sequence number of the last applied record.
    pub sequence: u64,
}

impl Position {
    /// Encodes the value of its row.
    pub fn encode(&self) -> Vec<u8> {
        [self.file, self.file_began, self.sequence].iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    /// Decodes the value of a row. Returns `None` if it is malformed.
    pub fn decode(row: &[u8]) -> Option<Position> {
        let (numbers, rest) = row.as_chunks::<8>();
        let [file, file_began, sequence] = numbers else { return None };
        let number = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
        let position =
            Position { file: number(file), file_began: number(file_began), sequence: number(sequence) };
        rest.is_empty().then_some(position)
    }
}

/// A record under construction. Nothing is written before [`Journal::commit`].
pub struct RecordBuilder<'a> {
    file: u64,
    next_at: u64,
    items: Vec<u8>,
    values: Vec<&'a [u8]>,
    values_bytes: u64,
}

impl<'a> RecordBuilder<'a> {
    /// Adds a value, given as two parts that are concatenated. Returns its future location.
    pub fn put(&mut self, key: [u8; KEY_BYTES], parts: [&'a [u8]; 2]) -> ValueLocation {
        let bytes = parts[0].len() + parts[1].len();
        let crc = crc32c::crc32c_append(crc32c::crc32c(parts[0]), parts[1]);
        let item = Item { key, bytes: bytes as u32, crc };
        item.encode(&mut self.items);
        let location = ValueLocation { file: self.file, at: self.next_at, bytes: item.bytes, crc };
        self.values.extend(parts);
        self.values_bytes += bytes as u64;
        self.next_at += bytes as u64;
        location
    }
}

/// The writing end of the journal.
pub struct Journal {
    options: JournalOptions,
    files: Arc<Files>,
    usage: Arc<Mutex<FileUsage>>,
    syncing: Arc<SyncState>,
    file: Arc<File>,
    number: u64,
    began: u64,
    /// The offset of the next record in the current file.
    at: u64,
    length: u64,
    last: u64,
    ended: Vec<u64>,
}

impl Journal {
    /// Opens the journal in `directory` and passes the rows of every record after `stored` to `apply`. `summaries` are
    /// the stored summaries of completed files. Before it writes anything, the caller must store [`Journal::position`]
    /// and the result of [`Journal::take_ended`].
    ///
    /// Fails with [`EngineError::Corruption`] if data that RocksDB does not have is damaged or missing.
    pub fn open(
        directory: &Path,
        options: JournalOptions,
        stored: Position,
        summaries: Vec<(u64, Vec<u8>)>,
        apply: impl FnMut(&[u8]) -> Result<(), EngineError>,
    ) -> Result<Journal, EngineError> {
        let (files, marker) = find(directory, options, stored)?;
        let mut usage = FileUsage::default();
        for (file, summary) in summaries.iter().filter(|(file, _)| *file < stored.file) {
            usage.restore(*file, files.bytes(*file), summary);
        }
        // An older file without a summary was about to be removed.
        let known = |number: &u64| summaries.iter().any(|(file, _)| file == number);
        let numbers = files.numbers();
        numbers
            .iter()
            .filter(|number| **number < stored.file && !known(number))
            .for_each(|n| files.remove(*n));
        let replay = Replay { files: &files, stored, marked: marker.synced(), syncs: options.sync };
        let last = replay.run(&mut usage, apply)?;
        let ended = numbers.iter().copied().filter(|number| *number >= stored.file).collect();
        let number = numbers.last().copied().unwrap_or(0).max(stored.file) + 1;
        let file = Arc::new(files.create(number).map_err(io_error)?);
        let length = file.metadata().map_err(io_error)?.len();
        let (files, usage) = (Arc::new(files), Arc::new(Mutex::new(usage)));
        let syncing = Arc::new(SyncState::new(options.sync, &file, last, marker));
        Ok(Journal {
            options,
            files,
            usage,
            syncing,
            file,
            number,
            began: last + 1,
            at: 0,
            length,
            last,
            ended,
        })
    }

    /// The journal's files, for readers.
    pub fn files(&self) -> &Arc<Files> {
        &self.files
    }

    /// The sync state, through which another thread can sync.
    pub fn syncing(&self) -> &Arc<SyncState> {
        &self.syncing
    }

    /// The live data in each file.
    pub fn usage(&self) -> &Arc<Mutex<FileUsage>> {
        &self.usage
    }

    /// The sequence number of the last record.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The position to store with the rows of the last record or, if `ahead` is 1, of the next record.
    pub fn position(&self, ahead: u64) -> Position {
        Position { file: self.number, file_began: self.began, sequence: self.last + ahead }
    }

    /// Returns the files completed since the last call, each with the summary to store.
    pub fn take_ended(&mut self) -> Vec<(u64, Vec<u8>)> {
        if self.ended.is_empty() {
            return Vec::new();
        }
        let usage = self.usage.lock();
        std::mem::take(&mut self.ended).into_iter().map(|file| (file, usage.summary(file))).collect()
    }

    /// Begins a record with `values` values. May complete the current file.
    pub fn begin<'a>(&mut self, values: usize) -> Result<RecordBuilder<'a>, EngineError> {
        self.syncing.usable()?;
        if self.at >= self.options.file_bytes {
            self.next_file()?;
        }
        let next_at = self.at + (HEAD_BYTES + values * ITEM_BYTES) as u64;
        let (items, parts) = (Vec::with_capacity(values * ITEM_BYTES), Vec::with_capacity(2 * values));
        Ok(RecordBuilder { file: self.number, next_at, items, values: parts, values_bytes: 0 })
    }

    /// Writes a record. It and all earlier records are durable once [`SyncState::sync`] has returned. No RocksDB row
    /// may point to its values before that, because RocksDB can flush at any time.
    ///
    /// After an error, all further writes fail.
    pub fn commit(&mut self, draft: RecordBuilder<'_>, rows: &[u8]) -> Result<(), EngineError> {
        let written = self.write(draft, rows);
        self.syncing.final_if_failed(written)
    }

    fn write(&mut self, draft: RecordBuilder<'_>, rows: &[u8]) -> Result<(), EngineError> {
        let too_large = |_| EngineError::Io("a journal record exceeds 4 GiB".into());
        let head = Head {
            file: self.number,
            sequence: self.last + 1,
            synced: self.syncing.synced(),
            values: (draft.items.len() / ITEM_BYTES) as u32,
            values_bytes: u32::try_from(draft.values_bytes).map_err(too_large)?,
            rows_bytes: u32::try_from(rows.len()).map_err(too_large)?,
            rows_crc: crc32c::crc32c(rows),
        };
        let salt = self.files.salt_of(self.number);
        let front = head.encode(&draft.items, salt);
        let padding = head.record_bytes() - head.rows_at() - rows.len() as u64;
        let parts = [&front[..]].into_iter().chain(draft.values).chain([rows, &ZEROS[..padding as usize]]);
        let mut parts: Vec<IoSlice<'_>> = parts.filter(|part| !part.is_empty()).map(IoSlice::new).collect();
        if salt.is_none() && record::imitates_head(parts.iter().map(|part| &**part)) {
            self.files.taint(self.number);
        }
        write_all(&self.file, self.at, &mut parts).map_err(io_error)?;
        (self.last, self.at) = (head.sequence, self.at + head.record_bytes());
        if self.at > self.length {
            let ahead = if head.record_bytes() <= SMALL_BYTES { AHEAD_PIECES } else { 0 };
            self.length = self.at;
            for _ in 0..ahead {
                write_all(&self.file, self.length, &mut [IoSlice::new(&ZEROS)]).map_err(io_error)?;
                self.length += ZEROS.len() as u64;
            }
        }
        if head.values > 0 {
            let mut usage = self.usage.lock();
            for item in Item::decode_all(&draft.items) {
                usage.add(self.number, &item.key, u64::from(item.bytes));
            }
        }
        self.syncing.moved(&self.file, self.last);
        self.files.wrote(self.number, self.at);
        Ok(())
    }

    /// Syncs everything and truncates the preallocated space.
    pub fn close(&mut self) -> Result<(), EngineError> {
        self.syncing.sync()?;
        self.syncing.update_marker()?;
        self.length = self.at;
        self.file.set_len(self.at).map_err(io_error)
    }

    /// Saves a checkpoint in the new directory `to`, using hard links.
    pub fn keep_aside(&mut self, to: &Path) -> Result<(), EngineError> {
        self.next_file()?;
        self.syncing.update_marker()?;
        self.files.share(to, self.number).map_err(io_error)?;
        SyncMarker::open(&to.join(MARKER_FILE))?.initialize(self.syncing.marked())
    }

    /// Begins a new file, from which on records are salted. `store` must make its argument durable, and that value must
    /// be passed in the options of every later [`Journal::open`]. Does nothing if records are salted already.
    ///
    /// A crash at any point is harmless: no salted file exists before `store` has returned, and afterwards no unsalted
    /// file is begun. After an error all further writes fail, because it is unknown what was stored.
    pub fn start_salting(
        &mut self,
        salt: Salt,
        store: impl FnOnce(Salting) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        self.syncing.usable()?;
        if self.files.salt_of(self.number).is_some() {
            return Ok(());
        }
        let salting = Salting { first_file: self.number + 1, salt };
        self.syncing.final_if_failed(store(salting))?;
        self.files.set_salting(salting);
        self.next_file()
    }

    /// Completes the current file and begins another one.
    pub fn next_file(&mut self) -> Result<(), EngineError> {
        let begun = self.begin_file();
        self.syncing.final_if_failed(begun)
    }

    fn begin_file(&mut self) -> Result<(), EngineError> {
        self.syncing.sync()?;
        self.file = Arc::new(self.files.create(self.number + 1).map_err(io_error)?);
        // Only now may the completed file be removed: it is not the newest any more.
        self.usage.lock().end(self.number, self.length, self.last);
        self.ended.push(self.number);
        (self.number, self.began) = (self.number + 1, self.last + 1);
        (self.at, self.length) = (0, self.file.metadata().map_err(io_error)?.len());
        self.syncing.moved(&self.file, self.last);
        Ok(())
    }
}

/// Opens the files and the sync marker in `directory`, which is created if RocksDB has no journal position yet.
///
/// Only the marker and the newest file show how far the journal reached. If either is missing, an intact journal cannot
/// be told from one that has lost its end.
fn find(
    directory: &Path,
    options: JournalOptions,
    stored: Position,
) -> Result<(Files, SyncMarker), EngineError> {
    let gone = |what: &Path| {
        EngineError::Corruption(format!("{} is missing: acknowledged writes may be lost", what.display()))
    };
    let marker_path = directory.join(MARKER_FILE);
    if stored.file > 0 {
        for needed in [directory, marker_path.as_path()] {
            if !needed.try_exists().map_err(io_error)? {
                return Err(gone(needed));
            }
        }
    }
    crate::directory::create(directory).map_err(io_error)?;
    let files = Files::find(directory, options.page_cache_bytes, options.open_files_max)
        .map_err(|error| read_error(directory.display(), &error))?;
    if let Some(salting) = options.salting {
        files.set_salting(salting);
    }
    // A file is removed only when a later one exists.
    if files.numbers().last().copied().unwrap_or(0) < stored.file {
        return Err(gone(&files::path_of(directory, stored.file)));
    }
    let mut marker = SyncMarker::open(&marker_path)?;
    if !marker.is_intact() {
        if options.sync && stored.sequence > 0 {
            return Err(EngineError::Corruption(format!(
                "{} is truncated or damaged",
                marker_path.display()
            )));
        }
        marker.initialize(0)?;
    }
    Ok((files, marker))
}

fn write_all(mut file: &File, at: u64, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
    file.seek(SeekFrom::Start(at))?;
    while !parts.is_empty() {
        match file.write_vectored(parts) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut parts, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn io_error(error: io::Error) -> EngineError {
    match error.kind() {
        io::ErrorKind::StorageFull => EngineError::NoSpace(error.to_string()),
        _ => EngineError::Io(error.to_string()),
    }
}

/// Whether a read failed because the stored bytes are lost: a bad sector, or a checksum or structure that the file
/// system found broken.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

/// Classifies a failure to read something that is needed to open the journal.
fn read_error(what: impl std::fmt::Display, error: &io::Error) -> EngineError {
    let why = format!("{what} cannot be read: {error}");
    if is_unreadable(error) { EngineError::Corruption(why) } else { EngineError::Io(why) }
}
