//! Locates the records in a journal file, so that a bit flip hits the intended one.
//!
//! This parses the format of `replication/storage/src/journal/record.rs` independently of that code.

use std::ops::Range;

const BLOCK_BYTES: usize = 4096;
const HEAD_BYTES: usize = 48;
const ITEM_BYTES: usize = 24;
/// In the head: how many bytes the rows have.
const ROWS_BYTES_AT: usize = 40;

/// One write of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    /// Where it begins.
    pub(super) at: usize,
    /// Where its messages lie.
    pub(super) values: Range<usize>,
    /// Where the rows lie that tables get.
    pub(super) rows: Range<usize>,
}

impl Record {
    /// A byte of its head that says how long it is.
    pub(super) fn length_at(&self) -> usize {
        self.at + ROWS_BYTES_AT + 1
    }
}

/// Every record up to the first place that holds none.
pub(super) fn records(file: &[u8]) -> Vec<Record> {
    let mut found: Vec<Record> = Vec::new();
    loop {
        let at = found.last().map_or(0, |last| last.rows.end.next_multiple_of(BLOCK_BYTES));
        let Some(head) = file.get(at..at + HEAD_BYTES).filter(|head| head.starts_with(b"MJ")) else {
            return found;
        };
        let number = |at: usize| {
            let bytes = [head[at], head[at + 1], head[at + 2], head[at + 3]];
            u32::from_le_bytes(bytes) as usize
        };
        let values = at + HEAD_BYTES + number(32) * ITEM_BYTES;
        let rows = values + number(36);
        let end = rows + number(ROWS_BYTES_AT);
        if end > file.len() {
            return found;
        }
        found.push(Record { at, values: values..rows, rows: rows..end });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(values: &[u32], rows: u32) -> Vec<u8> {
        let mut bytes = b"MJ\0\x01".to_vec();
        bytes.resize(32, 7);
        for number in [values.len() as u32, values.iter().sum(), rows, 7] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        let end = HEAD_BYTES + values.len() * ITEM_BYTES + (values.iter().sum::<u32>() + rows) as usize;
        bytes.resize(end.next_multiple_of(BLOCK_BYTES), 0xab);
        bytes
    }

    #[test]
    fn records_follow_each_other_up_to_the_zeros() {
        let mut file = record(&[100, 5_000], 30);
        file.extend(record(&[], 9));
        file.extend([0; BLOCK_BYTES]);
        let found = records(&file);
        assert_eq!(found.len(), 2);
        assert_eq!((found[0].values.clone(), found[0].rows.clone()), (96..5_196, 5_196..5_226));
        assert_eq!((found[1].at, found[1].rows.len()), (8_192, 9));
    }
}
