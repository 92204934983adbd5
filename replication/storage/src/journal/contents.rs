//! Lists the values of a completed journal file from its record headers.

use std::io;
use std::ops::Range;

use super::files::{Files, View};
use super::record::{Item, KEY_BYTES, ValueLocation};
use super::recovery::FileReader;

/// Yields the key and location of every value, record by record, up to the first block where no record begins.
pub struct FileValues {
    reading: FileReader,
    file: u64,
    /// The byte range of the last record read.
    last: Range<u64>,
    /// Keeps the file from being recycled while it is read.
    _view: View,
}

impl FileValues {
    /// Opens a file of `view`. Fails if the file cannot be opened.
    pub fn of(files: &Files, view: &View, file: u64) -> io::Result<FileValues> {
        Ok(FileValues {
            reading: FileReader::open(files, view, file)?,
            file,
            last: 0..0,
            _view: view.clone(),
        })
    }

    /// Whether no record can follow those that were read, given that files are completed at `file_bytes`. Otherwise the
    /// writer stopped here, or a header is damaged or unreadable; these cases cannot be told apart.
    pub fn reached_end(&self, file_bytes: u64) -> bool {
        let filled_it = self.last.start < file_bytes && file_bytes <= self.last.end;
        filled_it || self.last.end >= self.reading.bytes
    }
}

impl Iterator for FileValues {
    type Item = Vec<([u8; KEY_BYTES], ValueLocation)>;

    fn next(&mut self) -> Option<Self::Item> {
        let begins = self.last.end;
        let record = self.reading.record(begins).ok()??;
        self.last = begins..begins + record.head.record_bytes();
        let mut at = begins + record.head.values_at();
        let location = |item: Item| {
            let location = ValueLocation { file: self.file, at, bytes: item.bytes, crc: item.crc };
            at += u64::from(item.bytes);
            (item.key, location)
        };
        Some(record.items.into_iter().map(location).collect())
    }
}
