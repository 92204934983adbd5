//! The journal: every write of a node, once and in order, and for good the messages in it.
//!
//! A write goes to the end of the current file and is synced there. What is small is then also in the tables, and is
//! needed here only until these are on disk. What is large, the messages, stays here alone: the tables say where. So
//! a message is written once, where a write-ahead log and a store behind it write it twice.
//!
//! This room knows files and nothing of tables. Its format is in `record.rs`. The idea of values beside the keys is
//! that of WiscKey (Lu et al., FAST 2016); a log that is the store is older.

mod contents;
mod files;
#[cfg(test)]
mod imitation_tests;
mod living;
mod page_cache;
mod record;
mod recovery;
mod salt;
mod syncing;
#[cfg(test)]
mod tests;
mod witness;

use std::fs::File;
use std::io::{self, IoSlice, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

pub use contents::Contents;
pub use files::{Files, View};
pub use living::Living;
pub use record::{ELSEWHERE, KEY_BYTES, PLACE_BYTES, Place};
pub use salt::{Salt, Salting};

pub(crate) use witness::Witness;

use crate::engine::EngineError;
use record::{HEAD_BYTES, Head, ITEM_BYTES, Item};
use recovery::Replay;

pub use syncing::Syncing;

/// Records up to this size are written over zeros: a sync that makes no file longer takes half the time. Larger ones
/// are better written once.
const SMALL_BYTES: u64 = 16 * 1024;
/// Zeros that are written ahead, in pieces: what the page cache gets in one piece it keeps as one large page.
const AHEAD_PIECES: u64 = 16;
static ZEROS: [u8; 64 * 1024] = [0; 64 * 1024];

const WITNESS: &str = "witness";

/// How the journal works.
#[derive(Clone, Copy, Debug)]
pub struct JournalOptions {
    /// Bytes after which a file is complete.
    pub file_bytes: u64,
    /// Bytes of what was written last that are left in the page cache. Readers further behind keep a quarter as much.
    pub page_cache_bytes: u64,
    /// Files that are kept open for readers.
    pub open_files_max: usize,
    /// Whether anything is synced. Only tests that must see data lost say no.
    pub sync: bool,
    /// What [`Journal::start_salting`] had stored, if it was ever called.
    pub salting: Option<Salting>,
}

/// How much of the journal is in the tables. They say so themselves, with every write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The file that was written to.
    pub file: u64,
    /// The first record of that file.
    pub file_began: u64,
    /// The last record that they have.
    pub sequence: u64,
}

impl Position {
    /// As a row.
    pub fn encode(&self) -> Vec<u8> {
        [self.file, self.file_began, self.sequence].iter().flat_map(|number| number.to_be_bytes()).collect()
    }

    /// Back from a row. `None` if it has another shape.
    pub fn decode(row: &[u8]) -> Option<Position> {
        let (numbers, rest) = row.as_chunks::<8>();
        let [file, file_began, sequence] = numbers else { return None };
        let number = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
        let position =
            Position { file: number(file), file_began: number(file_began), sequence: number(sequence) };
        rest.is_empty().then_some(position)
    }
}

/// A record that is being put together. Nothing is written before [`Journal::commit`].
pub struct Draft<'a> {
    file: u64,
    next_at: u64,
    items: Vec<u8>,
    values: Vec<&'a [u8]>,
    values_bytes: u64,
}

impl<'a> Draft<'a> {
    /// Adds a value, in two parts that are stored as one. Returns where it will lie.
    pub fn put(&mut self, key: [u8; KEY_BYTES], parts: [&'a [u8]; 2]) -> Place {
        let bytes = parts[0].len() + parts[1].len();
        let crc = crc32c::crc32c_append(crc32c::crc32c(parts[0]), parts[1]);
        let item = Item { key, bytes: bytes as u32, crc };
        item.encode(&mut self.items);
        let place = Place { file: self.file, at: self.next_at, bytes: item.bytes, crc };
        self.values.extend(parts);
        self.values_bytes += bytes as u64;
        self.next_at += bytes as u64;
        place
    }
}

/// The end that is written to.
pub struct Journal {
    options: JournalOptions,
    files: Arc<Files>,
    living: Arc<Mutex<Living>>,
    syncing: Arc<Syncing>,
    file: Arc<File>,
    number: u64,
    began: u64,
    /// Where the next record begins, and how long the file is.
    at: u64,
    length: u64,
    last: u64,
    ended: Vec<u64>,
}

impl Journal {
    /// Opens the journal in `folder`. The tables have what `stored` says; the rows of later records go to `apply`.
    /// `summaries` are those of complete files that they remember. The caller stores [`Journal::position`] and what
    /// [`Journal::take_ended`] returns before it writes anything.
    ///
    /// Fails with [`EngineError::Corruption`] if something is damaged or gone that is not in the tables.
    pub fn open(
        folder: &Path,
        options: JournalOptions,
        stored: Position,
        summaries: Vec<(u64, Vec<u8>)>,
        apply: impl FnMut(&[u8]) -> Result<(), EngineError>,
    ) -> Result<Journal, EngineError> {
        let (files, witness) = find(folder, options, stored)?;
        let mut living = Living::default();
        for (file, summary) in summaries.iter().filter(|(file, _)| *file < stored.file) {
            living.restore(*file, files.bytes(*file), summary);
        }
        // Whoever is not remembered was about to go.
        let known = |number: &u64| summaries.iter().any(|(file, _)| file == number);
        let numbers = files.numbers();
        numbers
            .iter()
            .filter(|number| **number < stored.file && !known(number))
            .for_each(|n| files.remove(*n));
        let replay = Replay { files: &files, stored, witnessed: witness.synced(), syncs: options.sync };
        let last = replay.run(&mut living, apply)?;
        let ended = numbers.iter().copied().filter(|number| *number >= stored.file).collect();
        let number = numbers.last().copied().unwrap_or(0).max(stored.file) + 1;
        let file = Arc::new(files.create(number).map_err(io_error)?);
        let length = file.metadata().map_err(io_error)?.len();
        let (files, living) = (Arc::new(files), Arc::new(Mutex::new(living)));
        let syncing = Arc::new(Syncing::new(options.sync, &file, last, witness));
        Ok(Journal {
            options,
            files,
            living,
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

    /// Its files, for readers.
    pub fn files(&self) -> &Arc<Files> {
        &self.files
    }

    /// What waits for the disk.
    pub fn syncing(&self) -> &Arc<Syncing> {
        &self.syncing
    }

    /// What of them is alive.
    pub fn living(&self) -> &Arc<Mutex<Living>> {
        &self.living
    }

    /// The last record.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The last record, as it is to be stored with its rows; with `ahead` of 1 that of the next one.
    pub fn position(&self, ahead: u64) -> Position {
        Position { file: self.number, file_began: self.began, sequence: self.last + ahead }
    }

    /// Files that were completed since the last call, with what is to be remembered of each.
    pub fn take_ended(&mut self) -> Vec<(u64, Vec<u8>)> {
        if self.ended.is_empty() {
            return Vec::new();
        }
        let living = self.living.lock();
        std::mem::take(&mut self.ended).into_iter().map(|file| (file, living.summary(file))).collect()
    }

    /// Begins a record with so many values. May complete a file.
    pub fn begin<'a>(&mut self, values: usize) -> Result<Draft<'a>, EngineError> {
        self.syncing.usable()?;
        if self.at >= self.options.file_bytes {
            self.next_file()?;
        }
        let next_at = self.at + (HEAD_BYTES + values * ITEM_BYTES) as u64;
        let (items, parts) = (Vec::with_capacity(values * ITEM_BYTES), Vec::with_capacity(2 * values));
        Ok(Draft { file: self.number, next_at, items, values: parts, values_bytes: 0 })
    }

    /// Writes a record. It is on the disk once [`Syncing::sync`] has returned, and so is everything before it. No table may
    /// speak of its values earlier, because tables may reach the disk at any time.
    ///
    /// After an error nothing can be written any more.
    pub fn commit(&mut self, draft: Draft<'_>, rows: &[u8]) -> Result<(), EngineError> {
        let written = self.write(draft, rows);
        self.syncing.final_if_failed(written)
    }

    fn write(&mut self, draft: Draft<'_>, rows: &[u8]) -> Result<(), EngineError> {
        let too_large = |_| EngineError::Io("a write of more than 4 GiB".into());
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
            let mut living = self.living.lock();
            for item in Item::decode_all(&draft.items) {
                living.add(self.number, &item.key, u64::from(item.bytes));
            }
        }
        self.syncing.moved(&self.file, self.last);
        self.files.wrote(self.number, self.at);
        Ok(())
    }

    /// Syncs everything, and gives back what was reserved for more.
    pub fn close(&mut self) -> Result<(), EngineError> {
        self.syncing.sync()?;
        self.syncing.bear_witness()?;
        self.length = self.at;
        self.file.set_len(self.at).map_err(io_error)
    }

    /// Keeps what there is in the new folder `to`, which shares its files with this one.
    pub fn keep_aside(&mut self, to: &Path) -> Result<(), EngineError> {
        self.next_file()?;
        self.syncing.bear_witness()?;
        self.files.share(to, self.number).map_err(io_error)?;
        Witness::open(&to.join(WITNESS))?.initialize(self.syncing.witnessed())
    }

    /// Begins a new file, from which on records are salted. `store` must make its argument durable, and it must be among the
    /// options of every later [`Journal::open`]. Does nothing if records are salted already.
    ///
    /// A crash at any point is harmless: no salted file exists before `store` has returned, and afterwards no unsalted file
    /// is begun. After an error nothing can be written any more, because nobody knows what was stored.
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
        self.living.lock().end(self.number, self.length, self.last);
        self.ended.push(self.number);
        (self.number, self.began) = (self.number + 1, self.last + 1);
        (self.at, self.length) = (0, self.file.metadata().map_err(io_error)?.len());
        self.syncing.moved(&self.file, self.last);
        Ok(())
    }
}

/// The files and the witness in `folder`, which is created if the tables have never seen a journal.
///
/// Only the witness and the newest file tell how far the journal reached. Without either, an intact journal cannot be told
/// from one that has lost its end.
fn find(folder: &Path, options: JournalOptions, stored: Position) -> Result<(Files, Witness), EngineError> {
    let gone = |what: &Path| {
        EngineError::Corruption(format!("{} is missing: acknowledged writes may be lost", what.display()))
    };
    let witness_path = folder.join(WITNESS);
    if stored.file > 0 {
        for needed in [folder, witness_path.as_path()] {
            if !needed.try_exists().map_err(io_error)? {
                return Err(gone(needed));
            }
        }
    }
    crate::directory::create(folder).map_err(io_error)?;
    let files = Files::find(folder, options.page_cache_bytes, options.open_files_max)
        .map_err(|error| read_error(folder.display(), &error))?;
    if let Some(salting) = options.salting {
        files.set_salting(salting);
    }
    // A file is removed only when a later one exists.
    if files.numbers().last().copied().unwrap_or(0) < stored.file {
        return Err(gone(&files::path_of(folder, stored.file)));
    }
    let mut witness = Witness::open(&witness_path)?;
    if !witness.is_intact() {
        if options.sync && stored.sequence > 0 {
            return Err(EngineError::Corruption(format!(
                "{} is truncated or damaged",
                witness_path.display()
            )));
        }
        witness.initialize(0)?;
    }
    Ok((files, witness))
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

/// Whether a read failed because the stored bytes are lost: a bad sector, or a checksum or structure that the file system
/// found broken.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EBADMSG | libc::EUCLEAN))
}

/// The error of reading something that the journal cannot be opened without.
fn read_error(what: impl std::fmt::Display, error: &io::Error) -> EngineError {
    let why = format!("{what} cannot be read: {error}");
    if is_unreadable(error) { EngineError::Corruption(why) } else { EngineError::Io(why) }
}
