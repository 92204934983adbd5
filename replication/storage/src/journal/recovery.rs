//! Reading the journal after a stop, however that came about.
//!
//! The tables have everything up to some record; what came later is applied again. The last records may be there in
//! part: nobody was told that they are stored. Anything else that is not as it was written is damage. Which of both
//! it is follows from what the disk had said "synced" to: later records say it, and so does the witness.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use super::files::{Files, View};
use super::living::Living;
use super::record::{BLOCK_BYTES, HEAD_BYTES, Head, Item};
use super::salt::Salt;
use super::{Position, io_error, is_unreadable, page_cache, read_error};
use crate::engine::EngineError;

/// One file while it is read.
pub(super) struct Reading {
    file: Arc<File>,
    number: u64,
    salt: Option<Salt>,
    pub(super) bytes: u64,
}

/// A record whose head and items are whole.
pub(super) struct Record {
    pub(super) head: Head,
    pub(super) items: Vec<Item>,
}

/// What became of the rest of a record.
enum Rest {
    Whole(Vec<u8>),
    /// The rows are whole; a value is not.
    ValueDamaged(Vec<u8>),
    Damaged,
}

impl Reading {
    pub(super) fn open(files: &Files, view: &View, number: u64) -> io::Result<Reading> {
        let file = files.open(view, number)?;
        let bytes = file.metadata()?.len();
        Ok(Reading { file, number, salt: files.salt_of(number), bytes })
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

    /// `None` if the file ends before, or the bytes are lost. Like a wrong checksum that is damage in a record that was
    /// synced, and otherwise the end: a failed write may leave unreadable blocks. Any other failure is an error.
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

    fn rest(&self, at: u64, record: &Record) -> Result<Rest, EngineError> {
        let head = &record.head;
        let rows = self.part(at + head.rows_at(), head.rows_bytes as usize)?;
        let Some(rows) = rows.filter(|rows| crc32c::crc32c(rows) == head.rows_crc) else {
            return Ok(Rest::Damaged);
        };
        let values = self.part(at + head.values_at(), head.values_bytes as usize)?.unwrap_or_default();
        let mut values = values.as_slice();
        let whole = record.items.iter().all(|item| {
            let value = values.split_off(..item.bytes as usize);
            value.is_some_and(|value| crc32c::crc32c(value) == item.crc)
        });
        Ok(if whole { Rest::Whole(rows) } else { Rest::ValueDamaged(rows) })
    }

    /// Through which record the disk had synced, as far as the records from `at` on say so. Record `next` belongs at `at`.
    ///
    /// A message may look like a record, so values are not searched, and a head counts only where it could stand: every
    /// record takes a block or more, and is written before it is synced.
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

/// What is needed to tell a torn end from damage.
pub(super) struct Replay<'a> {
    pub(super) files: &'a Files,
    /// What the tables have.
    pub(super) stored: Position,
    /// Through which record the witness saw the disk sync.
    pub(super) witnessed: u64,
    /// Whether anything is synced at all.
    pub(super) syncs: bool,
}

impl Replay<'_> {
    /// Gives the rows of every record that the tables lack to `apply`, in order, and tells `living` what the files
    /// hold. Returns the last record; all of them are on the disk then.
    pub(super) fn run(
        &self,
        living: &mut Living,
        mut apply: impl FnMut(&[u8]) -> Result<(), EngineError>,
    ) -> Result<u64, EngineError> {
        let numbers: Vec<u64> =
            self.files.numbers().into_iter().filter(|number| *number >= self.stored.file).collect();
        let (view, ()) = self.files.view(|| ());
        let files: Vec<Reading> = numbers
            .iter()
            .map(|number| Reading::open(self.files, &view, *number))
            .collect::<io::Result<_>>()
            .map_err(|error| read_error("a journal file", &error))?;
        if self.syncs {
            files.iter().try_for_each(|file| self.make_durable(file))?;
        }
        let mut next = match numbers.first() {
            Some(first) if *first == self.stored.file => self.stored.file_began,
            // It went when all of it was in the tables and nothing in it was alive.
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
                        Rest::Whole(rows) => apply(&rows)?,
                        _ if next > synced() => break,
                        Rest::ValueDamaged(rows) => apply(&rows)?,
                        Rest::Damaged => return Err(missing(next, file)),
                    }
                }
                for item in &record.items {
                    living.add(file.number, &item.key, u64::from(item.bytes));
                }
                next += 1;
                at += record.head.record_bytes();
            }
            if next <= file.synced_behind(at, next) {
                return Err(missing(next, file));
            }
            living.end(file.number, file.bytes, next - 1);
        }
        match next <= self.witnessed {
            true => Err(EngineError::Corruption(format!(
                "the journal ends before write {next}, but later ones had been synced"
            ))),
            // Tables may reach the disk before records do that nobody had asked to sync.
            false => Ok((next - 1).max(self.stored.sequence)),
        }
    }

    /// Makes sure that the disk has the records of a file that the witness does not vouch for: from here on tables refer to
    /// them and Raft counts them towards quorums.
    ///
    /// After a kill they may be in dirty pages, which a sync writes. After a failed sync they are in pages that the kernel
    /// has marked clean, so that every later sync succeeds without writing them. Those pages are dropped, to see what the
    /// disk has; and as dropping is only advice, the records that are still there are written again.
    fn make_durable(&self, file: &Reading) -> Result<(), EngineError> {
        file.file.sync_data().map_err(io_error)?;
        let mut from = 0;
        while let Some(record) = file.record(from)?.filter(|record| record.head.sequence <= self.witnessed) {
            from += record.head.record_bytes();
        }
        page_cache::release_from(&file.file, from);
        let writable = self.files.open_to_write(file.number).map_err(io_error)?;
        let mut at = from;
        while let Some(record) = file.record(at)? {
            let bytes = record.head.record_bytes().min(file.bytes - at);
            // Replay decides what a record costs that cannot be read.
            if let Some(whole) = file.part(at, bytes as usize)? {
                writable.write_all_at(&whole, at).map_err(io_error)?;
            }
            at += bytes;
        }
        writable.sync_data().map_err(io_error)
    }

    fn synced(&self, file: &Reading, at: u64, next: u64, later: &[Reading]) -> u64 {
        let later =
            later.iter().filter_map(|file| file.record(0).ok()?).map(|record| record.head.synced).max();
        self.witnessed.max(file.synced_behind(at, next)).max(later.unwrap_or(0))
    }
}

fn missing(sequence: u64, file: &Reading) -> EngineError {
    EngineError::Corruption(format!("write {sequence} is damaged or gone: journal file {:x}", file.number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_block_holds_no_record_and_other_read_failures_are_errors() {
        let first_record = |path| {
            let file = Arc::new(File::open(path).expect("opens"));
            Reading { file, number: 1, salt: None, bytes: BLOCK_BYTES }.record(0)
        };
        // Reads of the unmapped first page of a process fail with EIO, those of a directory with EISDIR.
        assert!(matches!(first_record("/proc/self/mem"), Ok(None)));
        assert!(matches!(first_record("/"), Err(EngineError::Io(_))));
    }
}
