//! Differential test: the RocksDB engine and the in-memory engine answer every read alike after any operations.

use std::sync::atomic::AtomicBool;

use proptest::prelude::*;

use super::tests::as_it_lies;
use super::*;
use crate::engine::{Value, Write};
use crate::memory::MemoryEngine;

#[derive(Clone, Debug)]
enum Operation {
    Write(Vec<Change>, bool),
    /// A synced range delete, maintenance, and the reclaim of the same range.
    Purge(Family, Range, Vec<Maintenance>),
    Maintain(Maintenance),
    Snapshot,
    /// Closes and opens the engine.
    Reopen,
    /// Opens the files as a killed process leaves them.
    Kill,
    Read(Family, Range, usize, usize),
}

/// Work that must not change what any read returns.
#[derive(Clone, Copy, Debug)]
enum Maintenance {
    Flush,
    Compact,
    CompleteJournalFile,
    MoveValues,
    RemoveDeadFiles,
    RaiseFormat,
}

/// A write with its value described, so that a failing case prints briefly.
#[derive(Clone, Debug)]
enum Change {
    Put { family: Family, key: Vec<u8>, byte: u8, bytes: usize, framed: bool },
    Delete(Family, Vec<u8>),
    DeleteRange(Family, Range),
}

impl Change {
    fn into_write(self) -> Write {
        match self {
            Change::Put { family, key, byte, bytes, framed: false } => {
                Write::Put(family, key, Value::Row(vec![byte; bytes]))
            }
            Change::Put { family, key, byte, bytes, framed: true } => {
                Write::Put(family, key, Value::Framed { head: [byte; 24], body: vec![!byte; bytes].into() })
            }
            Change::Delete(family, key) => Write::Delete(family, key),
            Change::DeleteRange(family, range) => Write::DeleteRange(family, range),
        }
    }
}

fn family() -> impl Strategy<Value = Family> {
    prop_oneof![4 => Just(Family::Log), 1 => prop::sample::select(Family::ALL.to_vec())]
}

/// Few keys, so that they collide with each other and with the ends of ranges: mostly log keys, some shorter or longer.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let length = prop_oneof![10 => Just(16), 1 => Just(8), 1 => Just(17)];
    (1..3u64, 0..5u64, length).prop_map(|(group, index, length)| {
        let mut key = crate::keys::log::encode(meridian_model::GroupId(group), index);
        key.resize(length, 0);
        key
    })
}

/// Mostly ordered; some are empty or inverted.
fn range() -> impl Strategy<Value = Range> {
    (key(), key(), 0..6).prop_map(|(from, to, shape)| match shape {
        0 => Range { from, to },
        1 => Range::prefix(&from[..8]),
        2 | 3 => Range { from: to[..8].to_vec(), to },
        _ => Range { from: from.clone().min(to.clone()), to: from.max(to) },
    })
}

fn change() -> impl Strategy<Value = Change> {
    // Values go to the journal from 512 bytes on, and if they begin with a zero.
    let bytes = prop::sample::select(vec![0, 1, 25, 487, 488, 511, 512, 9_000]);
    let byte = prop_oneof![1 => Just(0), 3 => any::<u8>()];
    prop_oneof![
        10 => (family(), key(), byte, bytes, any::<bool>())
            .prop_map(|(family, key, byte, bytes, framed)| Change::Put { family, key, byte, bytes, framed }),
        1 => (family(), key()).prop_map(|(family, key)| Change::Delete(family, key)),
        1 => (family(), range()).prop_map(|(family, range)| Change::DeleteRange(family, range)),
    ]
}

fn maintenance() -> impl Strategy<Value = Maintenance> {
    use Maintenance::{Compact, CompleteJournalFile, Flush, MoveValues, RaiseFormat, RemoveDeadFiles};
    prop::sample::select(vec![
        Flush,
        Compact,
        Compact,
        CompleteJournalFile,
        MoveValues,
        RemoveDeadFiles,
        RaiseFormat,
    ])
}

fn operation() -> impl Strategy<Value = Operation> {
    let bytes = prop::sample::select(vec![0, 1, 600, usize::MAX]);
    prop_oneof![
        8 => (prop::collection::vec(change(), 0..6), any::<bool>())
            .prop_map(|(changes, sync)| Operation::Write(changes, sync)),
        4 => (family(), range(), prop::collection::vec(maintenance(), 0..2))
            .prop_map(|(family, range, between)| Operation::Purge(family, range, between)),
        6 => maintenance().prop_map(Operation::Maintain),
        1 => Just(Operation::Snapshot),
        1 => Just(Operation::Reopen),
        1 => Just(Operation::Kill),
        4 => (family(), range(), 0..5usize, bytes)
            .prop_map(|(family, range, rows, bytes)| Operation::Read(family, range, rows, bytes)),
    ]
}

/// Both engines. Fields drop in order: the directory goes last.
struct Engines {
    /// Of the RocksDB engine and of the in-memory one, taken at the same moment.
    snapshots: Vec<[Arc<dyn EngineSnapshot>; 2]>,
    rocks: Arc<RocksEngine>,
    memory: Arc<MemoryEngine>,
    directory: tempfile::TempDir,
}

impl Engines {
    fn open(directory: tempfile::TempDir, memory: Arc<MemoryEngine>) -> Self {
        let rocks = Arc::new(RocksEngine::open(directory.path(), &RocksOptions::default()).expect("opens"));
        Self { snapshots: Vec::new(), rocks, memory, directory }
    }

    fn both(&self) -> [&dyn Engine; 2] {
        [&*self.rocks, &*self.memory]
    }

    fn write(&self, changes: Vec<Change>, sync: bool) {
        let mut set = WriteSet::default();
        changes.into_iter().for_each(|change| set.push(change.into_write()));
        for engine in self.both() {
            engine.write(std::slice::from_ref(&set), sync).expect("writes");
            engine.follow_up().expect("follows up");
        }
    }

    fn run(mut self, operation: Operation) -> Self {
        match operation {
            Operation::Write(changes, sync) => self.write(changes, sync),
            Operation::Purge(family, range, between) => {
                self.write(vec![Change::DeleteRange(family, range.clone())], true);
                between.into_iter().for_each(|work| self.maintain(work));
                for engine in self.both() {
                    engine.reclaim(family, &range).expect("reclaims");
                }
            }
            Operation::Maintain(work) => self.maintain(work),
            Operation::Snapshot => {
                self.snapshots
                    .push([Arc::clone(&self.rocks).snapshot(), Arc::clone(&self.memory).snapshot()]);
            }
            Operation::Reopen => {
                drop((self.snapshots, self.rocks));
                return Self::open(self.directory, self.memory);
            }
            Operation::Kill => {
                let image = std::iter::repeat_with(|| as_it_lies(self.directory.path())).flatten().next();
                return Self::open(image.expect("background work ends"), Arc::clone(&self.memory));
            }
            Operation::Read(family, range, rows, bytes) => self.compare(family, &range, rows, bytes),
        }
        self
    }

    fn maintain(&self, work: Maintenance) {
        let (store, stop) = (&self.rocks.store, AtomicBool::new(false));
        match work {
            Maintenance::Flush => store.flush().expect("flushes"),
            Maintenance::Compact => {
                store.flush().expect("flushes");
                for family in Family::ALL {
                    store.db.compact_range_cf(
                        store.family(family).expect("exists"),
                        None::<&[u8]>,
                        None::<&[u8]>,
                    );
                }
            }
            Maintenance::CompleteJournalFile => store.complete_file().expect("completes"),
            Maintenance::MoveValues => {
                if let [oldest, _, ..] = store.files().numbers()[..] {
                    maintenance::empty(store, oldest, &stop).expect("moves");
                }
            }
            Maintenance::RaiseFormat => self.rocks.raise_format(FeatureLevel::LATEST).expect("raises"),
            Maintenance::RemoveDeadFiles => maintenance::work(store, &stop).expect("removes"),
        }
    }

    fn compare(&self, family: Family, range: &Range, rows: usize, bytes: usize) {
        let [rocks, memory] = self.both().map(|engine| {
            (
                engine.scan(family, range, rows, bytes),
                engine.last(family, range),
                engine.get(family, &range.to),
            )
        });
        assert!(rocks == memory, "{family:?} {range:?}: {rocks:?} on RocksDB, {memory:?} in memory");
        for pair in &self.snapshots {
            let [rocks, memory] = pair
                .each_ref()
                .map(|view| (view.scan(family, range, rows, bytes), view.get(family, &range.to)));
            assert!(
                rocks == memory,
                "snapshot of {family:?} {range:?}: {rocks:?} on RocksDB, {memory:?} in memory"
            );
        }
    }
}

fn assert_engines_agree(operations: Vec<Operation>) {
    let mut engines = Engines::open(tempfile::tempdir().expect("a directory"), Arc::default());
    let everything = Range { from: Vec::new(), to: vec![0xff] };
    for operation in operations {
        engines = engines.run(operation);
        for family in Family::ALL {
            engines.compare(family, &everything, usize::MAX, usize::MAX);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 200, ..ProptestConfig::with_cases(96) })]

    #[test]
    fn engines_agree_after_any_operations(operations in prop::collection::vec(operation(), 1..50)) {
        assert_engines_agree(operations);
    }
}

fn log_key(index: u64) -> Vec<u8> {
    crate::keys::log::encode(meridian_model::GroupId(1), index)
}

fn put(key: Vec<u8>, byte: u8) -> Operation {
    Operation::Write(vec![Change::Put { family: Family::Log, key, byte, bytes: 600, framed: false }], true)
}

#[test]
fn inverted_range_is_empty() {
    let inverted = Range { from: [vec![1], log_key(3)].concat(), to: log_key(1) };
    assert_engines_agree(vec![
        put(log_key(2), 1),
        Operation::Read(Family::Log, inverted.clone(), 9, usize::MAX),
        Operation::Purge(Family::Log, inverted, Vec::new()),
        Operation::Kill,
    ]);
}

#[test]
fn value_with_leading_zero_under_a_short_key_is_no_journal_reference() {
    assert_engines_agree(vec![put(vec![7], 0)]);
}

#[test]
fn reclaim_keeps_the_key_just_before_its_range() {
    let behind = Range { from: [log_key(2), vec![0]].concat(), to: log_key(4) };
    assert_engines_agree(vec![
        put(log_key(2), 1),
        Operation::Maintain(Maintenance::CompleteJournalFile),
        Operation::Purge(Family::Log, behind, Vec::new()),
        Operation::Maintain(Maintenance::RemoveDeadFiles),
    ]);
}

#[test]
fn snapshot_keeps_rows_that_are_reclaimed_later() {
    assert_engines_agree(vec![
        put(log_key(2), 1),
        Operation::Maintain(Maintenance::Compact),
        Operation::Snapshot,
        Operation::Purge(Family::Log, Range { from: log_key(0), to: log_key(4) }, Vec::new()),
    ]);
}
