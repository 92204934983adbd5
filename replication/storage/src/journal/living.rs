//! Which files still hold something that somebody needs.
//!
//! For each file and group it is remembered from which to which key there are values. What is deleted are
//! beginnings of logs and whole groups, so that is exact for a file as a whole: it is dead once nothing of any group
//! can be alive. How much of a file is alive is an estimate.

use std::collections::{BTreeMap, BTreeSet};

use super::record::KEY_BYTES;
use crate::engine::Range;

/// The values of one group in one file. Keys are group and index, as one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    first: u128,
    last: u128,
    bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct Held {
    spans: BTreeMap<u64, Span>,
    /// The bytes of all spans.
    living_bytes: u64,
    /// Bytes of the file, and its last record. Unknown while it is written.
    ended: Option<Ended>,
    /// Some of it can't be read, so it can't be moved either.
    stuck: bool,
}

#[derive(Clone, Copy, Debug)]
struct Ended {
    bytes: u64,
    sequence: u64,
}

/// What each file holds.
#[derive(Debug, Default)]
pub struct Living {
    files: BTreeMap<u64, Held>,
}

const SPAN_BYTES: usize = 2 * KEY_BYTES + 8;

impl Living {
    /// A value was written.
    pub(super) fn add(&mut self, file: u64, key: &[u8; KEY_BYTES], bytes: u64) {
        let key = u128::from_be_bytes(*key);
        let held = self.files.entry(file).or_default();
        held.living_bytes += bytes;
        let span = held.spans.entry(group_of(key)).or_insert(Span { first: key, last: key, bytes: 0 });
        *span = Span { first: span.first.min(key), last: span.last.max(key), bytes: span.bytes + bytes };
    }

    /// A file is complete.
    pub(super) fn end(&mut self, file: u64, bytes: u64, sequence: u64) {
        self.files.entry(file).or_default().ended = Some(Ended { bytes, sequence });
    }

    /// What is to be remembered of a file that is complete.
    pub fn summary(&self, file: u64) -> Vec<u8> {
        let spans = self.files.get(&file).map(|held| held.spans.values()).into_iter().flatten();
        let encode = |span: &Span| {
            [&span.first.to_be_bytes()[..], &span.last.to_be_bytes(), &span.bytes.to_be_bytes()].concat()
        };
        spans.flat_map(encode).collect()
    }

    /// Back from a summary.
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
            held.living_bytes += bytes;
            held.spans.insert(group_of(first), Span { first, last, bytes });
        }
    }

    /// Every group that has a value somewhere.
    pub fn groups(&self) -> BTreeSet<u64> {
        self.files.values().flat_map(|held| held.spans.keys().copied()).collect()
    }

    /// The files that may hold a value of this key.
    pub fn spanning(&self, key: &[u8]) -> Vec<u64> {
        let key = bound(key);
        let spans = |held: &Held| {
            held.spans.get(&group_of(key)).is_some_and(|span| (span.first..=span.last).contains(&key))
        };
        self.files.iter().filter(|(_, held)| spans(held)).map(|(file, _)| *file).collect()
    }

    /// Ranges of keys outside of which nothing in a file is alive.
    pub fn ranges(&self, file: u64) -> Vec<Range> {
        let spans = self.files.get(&file).map(|held| held.spans.values()).into_iter().flatten();
        let behind = |key: u128| [&key.to_be_bytes()[..], &[0]].concat();
        spans.map(|span| Range { from: span.first.to_be_bytes().to_vec(), to: behind(span.last) }).collect()
    }

    /// Everything in the range was deleted.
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
                    held.living_bytes -= before;
                } else if from <= span.first && span.first < to {
                    let (left, all) = (span.last - to + 1, span.last - span.first + 1);
                    span.bytes = (before as f64 * (left as f64 / all as f64)) as u64;
                    span.first = to;
                    held.living_bytes -= before.saturating_sub(span.bytes);
                }
            }
        }
    }

    /// Nothing in this file is needed any more, because it was written again elsewhere.
    pub fn moved(&mut self, file: u64) {
        if let Some(held) = self.files.get_mut(&file) {
            held.spans.clear();
            held.living_bytes = 0;
        }
    }

    /// Something in this file can't be read: it stays where it is.
    pub fn stuck(&mut self, file: u64) {
        self.files.entry(file).or_default().stuck = true;
    }

    /// Complete files without anything alive whose records are all at `sequence` or before.
    pub fn dead(&self, sequence: u64) -> Vec<u64> {
        let dead =
            |held: &Held| held.spans.is_empty() && held.ended.is_some_and(|ended| ended.sequence <= sequence);
        self.files.iter().filter(|(_, held)| dead(held)).map(|(file, _)| *file).collect()
    }

    /// A file is gone.
    pub fn forget(&mut self, file: u64) {
        self.files.remove(&file);
    }

    /// The file that gives most for what must be moved out of it, if more than a fifth of everything is garbage,
    /// and a file more: the oldest one may be dying by itself.
    pub fn worst(&self, file_bytes: u64) -> Option<u64> {
        let complete = || {
            let ended = |held: &'_ Held| held.ended.map(|ended| ended.bytes);
            self.files.iter().filter_map(move |(file, held)| Some((*file, held, ended(held)?)))
        };
        let stored: u64 = complete().map(|(_, _, bytes)| bytes).sum();
        let alive: u64 = complete().map(|(_, held, _)| held.living_bytes).sum();
        if stored.saturating_sub(alive) <= stored / 5 + file_bytes {
            return None;
        }
        let movable = complete().filter(|(_, held, _)| !held.stuck && !held.spans.is_empty());
        let share = |held: &Held, bytes: u64| held.living_bytes * 1_000 / bytes.max(1);
        movable.min_by_key(|(_, held, bytes)| share(held, *bytes)).map(|(file, _, _)| file)
    }
}

fn group_of(key: u128) -> u64 {
    (key >> 64) as u64
}

/// An end of a range as a number: the first key of full length that is not below it.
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

    fn two_groups() -> Living {
        let mut living = Living::default();
        for index in 0..100 {
            living.add(1, &key(4, index), 10);
            living.add(1, &key(5, index + 1_000), 10);
        }
        living.end(1, 2_000, 200);
        living
    }

    #[test]
    fn a_file_is_dead_once_every_group_let_go_of_it() {
        let mut living = two_groups();
        living.delete(&log::range(GroupId(4), 0, 99));
        living.delete(&log::all(GroupId(5)));
        assert_eq!(living.dead(200), vec![], "one entry is left");
        assert_eq!(living.files[&1].living_bytes, 10);
        living.delete(&log::range(GroupId(4), 0, 100));
        assert_eq!(living.dead(199), vec![], "its last record is still needed");
        assert_eq!(living.dead(200), vec![1]);
    }

    #[test]
    fn the_last_group_there_can_be_is_deleted_as_others_are() {
        let mut living = Living::default();
        living.add(1, &key(u64::MAX - 1, 7), 10);
        living.end(1, 10, 1);
        living.delete(&log::all(GroupId(u64::MAX - 1)));
        assert_eq!(living.dead(1), vec![1]);
    }

    #[test]
    fn a_summary_is_all_there_is_to_remember() {
        let living = two_groups();
        let mut again = Living::default();
        again.restore(1, 2_000, &living.summary(1));
        assert_eq!(again.files[&1].spans, living.files[&1].spans);
        assert_eq!(again.files[&1].living_bytes, 2_000);
        assert_eq!(again.groups(), BTreeSet::from([4, 5]));
    }

    #[test]
    fn what_is_moved_first_frees_most() {
        let mut living = Living::default();
        for file in 1..=10 {
            (0..10).for_each(|index| living.add(file, &key(file, index), 100));
            living.end(file, 1_000, file);
        }
        assert_eq!(living.worst(1_000), None);
        for (group, to) in [(2, 9), (3, 8), (4, 9), (5, 5)] {
            living.delete(&log::range(GroupId(group), 0, to));
        }
        assert_eq!(living.worst(1_000), Some(2), "3,100 of 10,000 are garbage");
        living.stuck(2);
        assert_eq!(living.worst(1_000), Some(4));
        assert_eq!(living.worst(1_200), None, "one file may be dying by itself");
    }
}
