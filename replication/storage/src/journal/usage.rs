//! Tracks which journal files still hold live values.
//!
//! For each file and group, the first and last key are kept. Only log prefixes and whole groups are deleted, so this is
//! exact for a whole file: it is dead once no group can have a live value in it. The live bytes of a file are an
//! estimate.

use std::collections::{BTreeMap, BTreeSet};

use super::record::KEY_BYTES;
use crate::engine::Range;

/// The values of one group in one file. A key is the group id and the Raft index as one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    first: u128,
    last: u128,
    bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct FileSpans {
    spans: BTreeMap<u64, Span>,
    /// The bytes of all spans.
    live_bytes: u64,
    /// The file's size and last record. `None` while the file is being written.
    ended: Option<Ended>,
    /// Part of the file is unreadable, so its values cannot be relocated.
    stuck: bool,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    bytes: u64,
    sequence: u64,
}

/// The live values of each journal file.
#[derive(Debug, Default)]
pub struct FileUsage {
    files: BTreeMap<u64, FileSpans>,
}

const SPAN_BYTES: usize = 2 * KEY_BYTES + 8;

impl FileUsage {
    /// Records a written value.
    pub(super) fn add(&mut self, file: u64, key: &[u8; KEY_BYTES], bytes: u64) {
        let key = u128::from_be_bytes(*key);
        let held = self.files.entry(file).or_default();
        held.live_bytes += bytes;
        let span = held.spans.entry(group_of(key)).or_insert(Span { first: key, last: key, bytes: 0 });
        *span = Span { first: span.first.min(key), last: span.last.max(key), bytes: span.bytes + bytes };
    }

    /// Records that a file is complete.
    pub(super) fn end(&mut self, file: u64, bytes: u64, sequence: u64) {
        self.files.entry(file).or_default().ended = Some(Ended { bytes, sequence });
    }

    /// Encodes the summary to store for a completed file.
    pub fn summary(&self, file: u64) -> Vec<u8> {
        let spans = self.files.get(&file).map(|held| held.spans.values()).into_iter().flatten();
        let encode = |span: &Span| {
            [&span.first.to_be_bytes()[..], &span.last.to_be_bytes(), &span.bytes.to_be_bytes()].concat()
        };
        spans.flat_map(encode).collect()
    }

    /// Restores a completed file from its summary.
    pub fn restore(&mut self, file: u64, bytes: u64, summary: &[u8]) {
        let held = self.files.entry(file).or_default();
        held.ended = Some(Ended { bytes, sequence: 0 });
        for span in summary.chunks_exact(SPAN_BYTES) {
            let (mut first, mut last, mut bytes) = ([0; KEY_BYTES], [0; KEY_BYTES], [0; 8]);
            first.copy_from_slice(&span[..KEY_BYTES]);
            last.copy_from_slice(&span[KEY_BYTES..2 * KEY_BYTES]);
            bytes.copy_from_slice(&span[2 * KEY_BYTES..]);
            let (first, last) = (u128::from_be_bytes(first), u128::from_be_bytes(last));
            let bytes = u64::from_be_bytes(bytes);
            held.live_bytes += bytes;
            held.spans.insert(group_of(first), Span { first, last, bytes });
        }
    }

    /// Every group that has a value in some file.
    pub fn groups(&self) -> BTreeSet<u64> {
        self.files.values().flat_map(|held| held.spans.keys().copied()).collect()
    }

    /// The files that may hold a value of this key.
    pub fn spanning(&self, key: &[u8]) -> Vec<u64> {
        let key = bound(key);
        let spans = |held: &FileSpans| {
            held.spans.get(&group_of(key)).is_some_and(|span| (span.first..=span.last).contains(&key))
        };
        self.files.iter().filter(|(_, held)| spans(held)).map(|(file, _)| *file).collect()
    }

    /// Key ranges that cover all live values of a file.
    pub fn ranges(&self, file: u64) -> Vec<Range> {
        let spans = self.files.get(&file).map(|held| held.spans.values()).into_iter().flatten();
        let behind = |key: u128| [&key.to_be_bytes()[..], &[0]].concat();
        spans.map(|span| Range { from: span.first.to_be_bytes().to_vec(), to: behind(span.last) }).collect()
    }

    /// Records that every key in the range was deleted.
    pub fn delete(&mut self, range: &Range) {
        let (from, to) = (bound(&range.from), bound(&range.to));
        for held in self.files.values_mut() {
            let met: Vec<u64> =
                held.spans.range(group_of(from)..=group_of(to)).map(|(group, _)| *group).collect();
            for group in met {
                let Some(span) = held.spans.get_mut(&group) else { continue };
                let before = span.bytes;
                if from <= span.first && span.last < to {
                    held.spans.remove(&group);
                    held.live_bytes -= before;
                } else if from <= span.first && span.first < to {
                    let (left, all) = (span.last - to + 1, span.last - span.first + 1);
                    span.bytes = (before as f64 * (left as f64 / all as f64)) as u64;
                    span.first = to;
                    held.live_bytes -= before.saturating_sub(span.bytes);
                }
            }
        }
    }

    /// Records that all live values of a file were rewritten elsewhere.
    pub fn moved(&mut self, file: u64) {
        if let Some(held) = self.files.get_mut(&file) {
            held.spans.clear();
            held.live_bytes = 0;
        }
    }

    /// Excludes a partly unreadable file from relocation.
    pub fn stuck(&mut self, file: u64) {
        self.files.entry(file).or_default().stuck = true;
    }

    /// Completed files without live values whose last record is at most `sequence`.
    pub fn dead(&self, sequence: u64) -> Vec<u64> {
        let dead = |held: &FileSpans| {
            held.spans.is_empty() && held.ended.is_some_and(|ended| ended.sequence <= sequence)
        };
        self.files.iter().filter(|(_, held)| dead(held)).map(|(file, _)| *file).collect()
    }

    /// Forgets a removed file.
    pub fn forget(&mut self, file: u64) {
        self.files.remove(&file);
    }

    /// The file with the smallest share of live bytes, if garbage exceeds a fifth of all bytes plus one file. The extra
    /// file allows for the oldest one, which retention may be about to free.
    pub fn worst(&self, file_bytes: u64) -> Option<u64> {
        let complete = || {
            let ended = |held: &'_ FileSpans| held.ended.map(|ended| ended.bytes);
            self.files.iter().filter_map(move |(file, held)| Some((*file, held, ended(held)?)))
        };
        let stored: u64 = complete().map(|(_, _, bytes)| bytes).sum();
        let alive: u64 = complete().map(|(_, held, _)| held.live_bytes).sum();
        if stored.saturating_sub(alive) <= stored / 5 + file_bytes {
            return None;
        }
        let movable = complete().filter(|(_, held, _)| !held.stuck && !held.spans.is_empty());
        let share = |held: &FileSpans, bytes: u64| held.live_bytes * 1_000 / bytes.max(1);
        movable.min_by_key(|(_, held, bytes)| share(held, *bytes)).map(|(file, _, _)| file)
    }
}

fn group_of(key: u128) -> u64 {
    (key >> 64) as u64
}

/// Converts a range bound to a number: the first full-length key that is not below it.
fn bound(key: &[u8]) -> u128 {
    let mut whole = [0; KEY_BYTES];
    let known = key.len().min(KEY_BYTES);
    whole[..known].copy_from_slice(&key[..known]);
    u128::from_be_bytes(whole).saturating_add(u128::from(key.len() > KEY_BYTES))
}

#[cfg(test)]
mod tests {
    use meridian_model::GroupId;

    use super::*;
    use crate::keys::log;

    fn key(group: u64, index: u64) -> [u8; KEY_BYTES] {
        log::encode(GroupId(group), index).try_into().expect("16 bytes")
    }

    fn two_groups() -> FileUsage {
        let mut usage = FileUsage::default();
        for index in 0..100 {
            usage.add(1, &key(4, index), 10);
            usage.add(1, &key(5, index + 1_000), 10);
        }
        usage.end(1, 2_000, 200);
        usage
    }

    #[test]
    fn file_is_dead_once_every_group_deleted_its_values() {
        let mut usage = two_groups();
        usage.delete(&log::range(GroupId(4), 0, 99));
        usage.delete(&log::all(GroupId(5)));
        assert_eq!(usage.dead(200), vec![], "one entry is left");
        assert_eq!(usage.files[&1].live_bytes, 10);
        usage.delete(&log::range(GroupId(4), 0, 100));
        assert_eq!(usage.dead(199), vec![], "its last record is still needed");
        assert_eq!(usage.dead(200), vec![1]);
    }

    #[test]
    fn highest_group_id_can_be_deleted() {
        let mut usage = FileUsage::default();
        usage.add(1, &key(u64::MAX - 1, 7), 10);
        usage.end(1, 10, 1);
        usage.delete(&log::all(GroupId(u64::MAX - 1)));
        assert_eq!(usage.dead(1), vec![1]);
    }

    #[test]
    fn summary_restores_file_usage() {
        let usage = two_groups();
        let mut again = FileUsage::default();
        again.restore(1, 2_000, &usage.summary(1));
        assert_eq!(again.files[&1].spans, usage.files[&1].spans);
        assert_eq!(again.files[&1].live_bytes, 2_000);
        assert_eq!(again.groups(), BTreeSet::from([4, 5]));
    }

    #[test]
    fn relocation_prefers_the_file_with_most_garbage() {
        let mut usage = FileUsage::default();
        for file in 1..=10 {
            (0..10).for_each(|index| usage.add(file, &key(file, index), 100));
            usage.end(file, 1_000, file);
        }
        assert_eq!(usage.worst(1_000), None);
        for (group, to) in [(2, 9), (3, 8), (4, 9), (5, 5)] {
            usage.delete(&log::range(GroupId(group), 0, to));
        }
        assert_eq!(usage.worst(1_000), Some(2), "3,100 of 10,000 are garbage");
        usage.stuck(2);
        assert_eq!(usage.worst(1_000), Some(4));
        assert_eq!(usage.worst(1_200), None, "one file may be dying by itself");
    }
}
