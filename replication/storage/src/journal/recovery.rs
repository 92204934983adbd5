//! Replays the journal after a clean or unclean shutdown.
//!
//! RocksDB has everything up to some record, and later records are applied again. The last records may be torn, which
//! is harmless because they were never acknowledged. Any other mismatch is corruption. The last synced record separates
//! the two cases; later records and the sync marker both name it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::files::{Files, View};
use super::record::{BLOCK_BYTES, HEAD_BYTES, Head, Item};
use super::salt::Salt;
use super::usage::FileUsage;
use super::{Position, io_error, is_unreadable, page_cache, read_error};
use crate::engine::EngineError;

/// Reads the records of one file.
pub(super) struct FileReader {
    file: Arc<File>,
    number: u64,
    salt: Option<Salt>,
    pub(super) bytes: u64,
}

/// A record whose header and items are intact.
pub(super) struct Record {
    pub(super) head: Head,
    pub(super) items: Vec<Item>,
}

/// The result of verifying a record's values and rows.
enum RecordBody {
    Whole(Vec<u8>),
    /// The rows are intact, but a value is not.
    ValueDamaged(Vec<u8>),
    Damaged,
}

impl FileReader {
    pub(super) fn open(files: &Files, view: &View, number: u64) -> io::Result<FileReader> {
        let file = files.open(view, number)?;
        let bytes = file.metadata()?.len();
        Ok(FileReader { file, number, salt: files.salt_of(number), bytes })
    }

    /// The record that begins at `at`, if one does.
    pub(super) fn record(&self, at: u64) -> Result<Option<Record>, EngineError> {
        let head = self.part(at, HEAD_BYTES)?.and_then(|front| Head::peek(front.first_chunk()?, self.salt));
        let Some(head) = head.filter(|head| head.file == self.number && at + head.rows_at() <= self.bytes)
        else {
            return Ok(None);
        };
        let front =
            self.part(at, HEAD_BYTES + head.items_bytes())?.filter(|front| Head::holds(front, self.salt));
        Ok(front.map(|front| Record { head, items: Item::decode_all(&front[HEAD_BYTES..]).collect() }))
    }

    /// Returns `None` if the file is too short or the bytes are unreadable. Like a wrong checksum, that is corruption
    /// in a synced record and otherwise the end of the journal: a failed write may leave unreadable blocks. Any other
    /// failure is an error.
    fn part(&self, at: u64, bytes: usize) -> Result<Option<Vec<u8>>, EngineError> {
        if at + bytes as u64 > self.bytes {
            return Ok(None);
        }
        let mut part = vec![0; bytes];
        match self.file.read_exact_at(&mut part, at) {
            Ok(()) => Ok(Some(part)),
            Err(error) if is_unreadable(&error) => Ok(None),
            Err(error) => Err(read_error(format_args!("journal file {:x}", self.number), &error)),
        }
    }

    fn rest(&self, at: u64, record: &Record) -> Result<RecordBody, EngineError> {
        let head = &record.head;
        let rows = self.part(at + head.rows_at(), head.rows_bytes as usize)?;
        let Some(rows) = rows.filter(|rows| crc32c::crc32c(rows) == head.rows_crc) else {
            return Ok(RecordBody::Damaged);
        };
        let values = self.part(at + head.values_at(), head.values_bytes as usize)?.unwrap_or_default();
        let mut values = values.as_slice();
        let whole = record.items.iter().all(|item| {
            let value = values.split_off(..item.bytes as usize);
            value.is_some_and(|value| crc32c::crc32c(value) == item.crc)
        });
        Ok(if whole { RecordBody::Whole(rows) } else { RecordBody::ValueDamaged(rows) })
    }

    /// The highest synced sequence number that the records from offset `at` on report. Record `next` belongs at `at`.
    ///
    /// A message may look like a record, so values are skipped, and a header counts only if it is plausible: every
    /// record takes at least one block, and is written before it is synced.
    fn synced_behind(&self, at: u64, next: u64) -> u64 {
        let (mut block, mut synced) = (at, 0);
        while block < self.bytes {
            let possible = next..=next.saturating_add((block - at) / BLOCK_BYTES);
            let head = self.record(block).ok().flatten().map(|record| record.head);
            let head = head.filter(|head| possible.contains(&head.sequence) && head.synced < head.sequence);
            synced = synced.max(head.map_or(0, |head| head.synced));
            block += head.map_or(BLOCK_BYTES, |head| head.record_bytes());
        }
        synced
    }
}

/// The inputs of a replay, which must tell a torn tail from corruption.
pub(super) struct Replay<'a> {
    pub(super) files: &'a Files,
    /// The position that RocksDB has stored.
    pub(super) stored: Position,
    /// The last synced record according to the sync marker.
    pub(super) marked: u64,
    /// Whether syncing is enabled.
    pub(super) syncs: bool,
}

impl Replay<'_> {
    /// Passes the rows of every record that RocksDB lacks to `apply`, in order, and adds the files' values to `usage`.
    /// Returns the last sequence number; all records through it are then durable.
    pub(super) fn run(
        &self,
        usage: &mut FileUsage,
        mut apply: impl FnMut(&[u8]) -> Result<(), EngineError>,
    ) -> Result<u64, EngineError> {
        let numbers: Vec<u64> =
            self.files.numbers().into_iter().filter(|number| *number >= self.stored.file).collect();
        let (view, ()) = self.files.view(|| ());
        let files: Vec<FileReader> = numbers
            .iter()
            .map(|number| FileReader::open(self.files, &view, *number))
            .collect::<io::Result<_>>()
            .map_err(|error| read_error("a journal file", &error))?;
        if self.syncs {
            files.iter().try_for_each(|file| self.make_durable(file))?;
        }
        let mut next = match numbers.first() {
            Some(first) if *first == self.stored.file => self.stored.file_began,
            // The stored file was removed, after all of it was flushed and no value in it was live.
            _ => self.stored.sequence + 1,
        };
        for (nth, file) in files.iter().enumerate() {
            let mut at = 0;
            while let Some(record) = file.record(at)? {
                match record.head.sequence == next {
                    true => {}
                    false if at == 0 => return Err(missing(next, file)),
                    // Within a file the writer skips no number: this is a message from the file's earlier use.
                    false => break,
                }
                if next > self.stored.sequence {
                    let synced = || self.synced(file, at, next, &files[nth + 1..]);
                    match file.rest(at, &record)? {
                        RecordBody::Whole(rows) => apply(&rows)?,
                        _ if next > synced() => break,
                        RecordBody::ValueDamaged(rows) => apply(&rows)?,
                        RecordBody::Damaged => return Err(missing(next, file)),
                    }
                }
                for item in &record.items {
                    usage.add(file.number, &item.key, u64::from(item.bytes));
                }
                next += 1;
                at += record.head.record_bytes();
            }
            if next <= file.synced_behind(at, next) {
                return Err(missing(next, file));
            }
            usage.end(file.number, file.bytes, next - 1);
        }
        match next <= self.marked {
            true => Err(EngineError::Corruption(format!(
                "the journal ends before record {next}, which had been synced"
            ))),
            // RocksDB may have flushed the rows of records that were never synced.
            false => Ok((next - 1).max(self.stored.sequence)),
        }
    }

    /// Makes the records of a file that the sync marker does not cover durable, because from here on RocksDB refers to
    /// them and Raft counts them towards quorums.
    ///
    /// After a kill they may be in dirty pages, which a sync writes. After a failed sync they are in pages that the
    /// kernel has marked clean, so that every later sync succeeds without writing them. Those pages are dropped, to see
    /// what the disk has; and as dropping is only advice, the records that are still there are written again.
    fn make_durable(&self, file: &FileReader) -> Result<(), EngineError> {
        file.file.sync_data().map_err(io_error)?;
        let mut from = 0;
        while let Some(record) = file.record(from)?.filter(|record| record.head.sequence <= self.marked) {
            from += record.head.record_bytes();
        }
        page_cache::release_from(&file.file, from);
        let writable = self.files.open_to_write(file.number).map_err(io_error)?;
        let mut at = from;
        while let Some(record) = file.record(at)? {
            let bytes = record.head.record_bytes().min(file.bytes - at);
            // Replay decides how to treat an unreadable record.
            if let Some(whole) = file.part(at, bytes as usize)? {
                writable.write_all_at(&whole, at).map_err(io_error)?;
            }
            at += bytes;
        }
        writable.sync_data().map_err(io_error)
    }

    fn synced(&self, file: &FileReader, at: u64, next: u64, later: &[FileReader]) -> u64 {
        let later =
            later.iter().filter_map(|file| file.record(0).ok()?).map(|record| record.head.synced).max();
        self.marked.max(file.synced_behind(at, next)).max(later.unwrap_or(0))
    }
}

fn missing(sequence: u64, file: &FileReader) -> EngineError {
    EngineError::Corruption(format!(
        "record {sequence} in journal file {:x} is damaged or missing",
        file.number
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_block_holds_no_record_and_other_read_failures_are_errors() {
        let first_record = |path| {
            let file = Arc::new(File::open(path).expect("opens"));
            FileReader { file, number: 1, salt: None, bytes: BLOCK_BYTES }.record(0)
        };
        // Reads of the unmapped first page of a process fail with EIO, those of a directory with EISDIR.
        assert!(matches!(first_record("/proc/self/mem"), Ok(None)));
        assert!(matches!(first_record("/"), Err(EngineError::Io(_))));
    }
}
