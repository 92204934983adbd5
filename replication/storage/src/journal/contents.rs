//! The values of a complete file, as the heads of its records name them.

use std::io;
use std::ops::Range;

use super::files::{Files, View};
use super::record::{Item, KEY_BYTES, Place};
use super::recovery::Reading;

/// Yields key and place of every value, record by record, up to the first block where no record begins.
pub struct Contents {
    reading: Reading,
    file: u64,
    /// The bytes of the record that was read last.
    last: Range<u64>,
    /// As long as somebody looks at it, the file does not become another one.
    _view: View,
}

impl Contents {
    /// Those of a file in `view`. Fails if it can't be opened.
    pub fn of(files: &Files, view: &View, file: u64) -> io::Result<Contents> {
        Ok(Contents { reading: Reading::open(files, view, file)?, file, last: 0..0, _view: view.clone() })
    }

    /// Whether no record can lie behind those that were read, where files are complete at `file_bytes`. Otherwise the
    /// writer stopped here, or a head is damaged or unreadable: both look the same.
    pub fn reached_end(&self, file_bytes: u64) -> bool {
        let filled_it = self.last.start < file_bytes && file_bytes <= self.last.end;
        filled_it || self.last.end >= self.reading.bytes
    }
}

impl Iterator for Contents {
    type Item = Vec<([u8; KEY_BYTES], Place)>;

    fn next(&mut self) -> Option<Self::Item> {
        let begins = self.last.end;
        let record = self.reading.record(begins).ok()??;
        self.last = begins..begins + record.head.record_bytes();
        let mut at = begins + record.head.values_at();
        let place = |item: Item| {
            let place = Place { file: self.file, at, bytes: item.bytes, crc: item.crc };
            at += u64::from(item.bytes);
            (item.key, place)
        };
        Some(record.items.into_iter().map(place).collect())
    }
}
