//! Holds back state machine writes per group, so that a row that changes repeatedly is written once.
//!
//! A state machine changes the same few rows with every entry, and those rows can be rebuilt from the log. They may
//! therefore be written a little after the entries, with only their latest values.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use meridian_model::GroupId;
use tokio::time::Instant;

use crate::engine::{Family, Range, Value, Write, WriteSet};
use crate::writer::Done;

/// How long rows are held back. About this much of the log may have to be applied again after a crash.
const HELD_FOR: Duration = Duration::from_secs(1);
/// Additional delay while nothing else is written, so that groups that are due at about the same time share a write.
const LINGER_MAX: Duration = Duration::from_millis(100);
/// Maximum bytes held back, over all groups.
const HELD_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Limit on the held bytes that are added to one write, because log entries in that write wait for them.
const JOINING_BYTES_MAX: usize = 64 * 1024;

/// The merged mutations that are held back for one group.
#[derive(Default)]
struct Changes {
    /// Range deletions. They are written first, because `rows` has no entry that they should delete.
    ranges: Vec<(Family, Range)>,
    /// The latest value of each row, or `None` if it was deleted.
    rows: BTreeMap<(Family, Vec<u8>), Option<Value>>,
    /// The size of the mutations before merging.
    bytes: usize,
    done: Option<Done>,
}

impl Changes {
    fn add(&mut self, set: WriteSet) {
        self.bytes += set.bytes();
        for write in set.into_writes() {
            match write {
                Write::Put(family, key, value) => drop(self.rows.insert((family, key), Some(value))),
                Write::Delete(family, key) => drop(self.rows.insert((family, key), None)),
                Write::DeleteRange(family, range) => {
                    let gone =
                        |key: &(Family, Vec<u8>)| key.0 == family && range.from <= key.1 && key.1 < range.to;
                    self.rows.retain(|key, _| !gone(key));
                    self.ranges.push((family, range));
                }
            }
        }
    }

    fn into_set(self) -> (WriteSet, Option<Done>) {
        let mut set = WriteSet::default();
        for (family, range) in self.ranges {
            set.delete_range(family, range);
        }
        for ((family, key), value) in self.rows {
            match value {
                Some(value) => set.push(Write::Put(family, key, value)),
                None => set.delete(family, key),
            }
        }
        (set, self.done)
    }
}

/// The mutations that a node holds back.
#[derive(Default)]
pub(crate) struct HeldWrites {
    groups: BTreeMap<GroupId, Changes>,
    /// When each group's oldest held mutation arrived, oldest first. Some may have been written already.
    since: VecDeque<(Instant, GroupId)>,
    bytes: usize,
}

impl HeldWrites {
    /// Holds back mutations. `done` replaces the callback of the group's earlier mutations.
    pub(crate) fn add(&mut self, group: GroupId, set: WriteSet, done: Done, now: Instant) {
        self.bytes += set.bytes();
        let changes = self.groups.entry(group).or_insert_with(|| {
            self.since.push_back((now, group));
            Changes::default()
        });
        changes.add(set);
        changes.done = Some(done);
    }

    /// When the oldest mutations must be written even if there is no other write. `None` if nothing is held back.
    pub(crate) fn due(&self) -> Option<Instant> {
        let (since, _) = self.since.front()?;
        Some(*since + HELD_FOR + LINGER_MAX)
    }

    /// Takes the mutations of one group.
    pub(crate) fn of(&mut self, group: GroupId) -> Option<(WriteSet, Option<Done>)> {
        let changes = self.groups.remove(&group)?;
        self.bytes -= changes.bytes;
        self.since.retain(|(_, held)| *held != group);
        Some(changes.into_set())
    }

    /// Takes all mutations.
    pub(crate) fn all(&mut self) -> impl Iterator<Item = (WriteSet, Option<Done>)> + use<> {
        self.since.clear();
        self.bytes = 0;
        std::mem::take(&mut self.groups).into_values().map(Changes::into_set)
    }

    /// Takes mutations that are due, or that exceed the memory limit, to add them to the next write.
    pub(crate) fn joining(&mut self, now: Instant) -> Vec<(WriteSet, Option<Done>)> {
        let (mut joining, mut bytes) = (Vec::new(), 0);
        while let Some((since, group)) = self.since.front().copied() {
            let fits = now >= since + HELD_FOR && bytes < JOINING_BYTES_MAX;
            if !fits && self.bytes <= HELD_BYTES_MAX {
                break;
            }
            self.since.pop_front();
            if let Some(changes) = self.groups.remove(&group) {
                bytes += changes.bytes;
                self.bytes -= changes.bytes;
                joining.push(changes.into_set());
            }
        }
        joining
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::{Engine, MemoryEngine};

    const FAMILIES: [Family; 2] = [Family::State, Family::Index];

    fn write() -> impl Strategy<Value = Write> {
        let key = || (0u8..6).prop_map(|key| vec![key]);
        let family = || prop::sample::select(FAMILIES.to_vec());
        prop_oneof![
            6 => (family(), key(), any::<u8>())
                .prop_map(|(family, key, value)| Write::Put(family, key, Value::Row(vec![value]))),
            2 => (family(), key()).prop_map(|(family, key)| Write::Delete(family, key)),
            1 => (family(), key(), key())
                .prop_map(|(family, from, to)| Write::DeleteRange(family, Range { from, to })),
        ]
    }

    fn rows(engine: &MemoryEngine) -> Vec<(Family, Vec<u8>, Vec<u8>)> {
        let all = Range { from: Vec::new(), to: vec![0xff] };
        let read = |family| engine.scan(family, &all, usize::MAX, usize::MAX).expect("reads");
        let row = |family, (key, value): (bytes::Bytes, bytes::Bytes)| (family, key.to_vec(), value.to_vec());
        FAMILIES
            .iter()
            .flat_map(|family| read(*family).into_iter().map(|found| row(*family, found)))
            .collect()
    }

    proptest! {
        /// Merged mutations have the same result as the original sequence.
        #[test]
        fn merged_writes_equal_the_original_sequence(
            before in prop::collection::vec(write(), 0..8),
            sets in prop::collection::vec(prop::collection::vec(write(), 0..6), 1..8),
        ) {
            let set = |writes: &[Write]| {
                let mut set = WriteSet::default();
                writes.iter().for_each(|write| set.push(write.clone()));
                set
            };
            let engines: [Arc<MemoryEngine>; 2] = Default::default();
            engines.iter().for_each(|engine| engine.write(&[set(&before)], true).expect("written"));
            let (mut held, now) = (HeldWrites::default(), Instant::now());
            for writes in &sets {
                engines[0].write(&[set(writes)], true).expect("written");
                held.add(GroupId(1), set(writes), Box::new(|_| {}), now);
            }
            let (merged, _) = held.of(GroupId(1)).expect("held");
            engines[1].write(&[merged], true).expect("written");
            prop_assert_eq!(rows(&engines[0]), rows(&engines[1]));
            prop_assert_eq!(held.bytes, 0);
            prop_assert_eq!(held.due(), None);
        }
    }

    #[test]
    fn held_writes_join_gradually_unless_over_the_memory_limit() {
        let row = |bytes: usize| {
            let mut set = WriteSet::default();
            set.put(Family::State, vec![1], vec![0; bytes]);
            set
        };
        let (mut held, now) = (HeldWrites::default(), Instant::now());
        for group in 0..100 {
            held.add(GroupId(group), row(1_024), Box::new(|_| {}), now);
        }
        assert!(held.joining(now + HELD_FOR / 2).is_empty());
        let first = held.joining(now + HELD_FOR).len();
        assert!((50..70).contains(&first), "{first} of 100 groups joined one write");
        assert_eq!(first + held.joining(now + HELD_FOR).len(), 100);
        for group in 0..10 {
            held.add(GroupId(group), row(HELD_BYTES_MAX / 8), Box::new(|_| {}), now);
        }
        assert!(!held.joining(now).is_empty());
        assert!(held.bytes <= HELD_BYTES_MAX);
    }
}
