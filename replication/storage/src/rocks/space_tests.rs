//! Space is reclaimed under mixed retention, and nothing is rewritten unless something was deleted.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use meridian_model::GroupId;

use super::*;
use crate::engine::{Value, Write};
use crate::journal::FileValues;
use crate::keys::{entry, log};

const MIB: u64 = 1024 * 1024;
const GROUPS: u64 = 16;
const ENTRY_BYTES: usize = 64 * 1024;

/// An engine whose files are a sixteenth of the usual size, so that little data shows what much would.
fn small(directory: &Path) -> RocksEngine {
    let options = RocksOptions { memtable_bytes: 12 * MIB as usize, ..RocksOptions::default() };
    RocksEngine::open(directory, &options).expect("opens")
}

fn message(group: u64, index: u64) -> WriteSet {
    let body = Bytes::from(vec![group as u8; ENTRY_BYTES]);
    let head = entry::header(1, index, entry::EntryKind::Command, &body);
    let mut set = WriteSet::default();
    set.push(Write::Put(Family::Log, log::encode(GroupId(group), index), Value::Framed { head, body }));
    set
}

fn append(engine: &RocksEngine, group: u64, index: u64) {
    engine.write(&[message(group, index)], index.is_multiple_of(8)).expect("writes");
}

/// The indexes of a group's log, each entry read whole.
fn indexes(engine: &RocksEngine, group: u64) -> Vec<u64> {
    let rows = engine.scan(Family::Log, &log::all(GroupId(group)), usize::MAX, usize::MAX).expect("reads");
    rows.into_iter().map(|(_, value)| entry::decode(value).expect("an undamaged entry").index).collect()
}

/// Deletes what lies below `index`, as a purge does.
fn trim(engine: &RocksEngine, group: u64, index: u64) {
    let gone = log::range(GroupId(group), 0, index);
    let mut set = WriteSet::default();
    set.delete_range(Family::Log, gone.clone());
    engine.write(&[set], true).expect("writes");
    engine.reclaim(Family::Log, &gone).expect("reclaims");
}

fn journal_files(directory: &Path) -> BTreeSet<String> {
    let names = std::fs::read_dir(directory.join("journal")).expect("the directory").flatten();
    names.filter_map(|file| file.file_name().into_string().ok()).filter(|n| n.ends_with(".journal")).collect()
}

/// Lets everything be done that is done behind the writer's back.
fn rest(engine: &RocksEngine) {
    maintenance::work(&engine.store, &AtomicBool::new(false)).expect("runs maintenance");
    while engine.store.files().surplus() > 0 {
        engine.store.files().free_spare();
    }
}

/// What a group keeps, in entries: some a moment, some long, one everything.
fn keeps(group: u64) -> u64 {
    match group {
        0 => u64::MAX,
        1..4 => 320,
        _ => 24,
    }
}

#[test]
fn mixed_retention_gives_its_space_back() {
    const ENTRIES: u64 = 640;
    let directory = tempfile::tempdir().expect("a directory");
    let engine = small(directory.path());
    let mut worst: f64 = 0.0;
    for index in 0..ENTRIES {
        (0..GROUPS).for_each(|group| append(&engine, group, index));
        for group in (0..GROUPS).filter(|_| index % 8 == 7) {
            trim(&engine, group, (index + 1).saturating_sub(keeps(group)));
        }
        if index >= ENTRIES / 2 && index % 8 == 7 {
            // What counts is what stays, and not how busy the machine is.
            rest(&engine);
            let live: u64 = (0..GROUPS).map(|group| keeps(group).min(index + 1) * ENTRY_BYTES as u64).sum();
            worst = worst.max(engine.disk_bytes() as f64 / live as f64);
        }
    }
    println!("disk over live bytes, worst of the second half: {worst:.2}");
    assert!(worst <= 2.0, "{worst:.2} bytes on disk for each live one");
    for group in 0..GROUPS {
        let first = ENTRIES.saturating_sub(keeps(group));
        let found = indexes(&engine, group);
        assert!(found.iter().copied().eq(first..ENTRIES), "group {group}: {} entries", found.len());
    }
}

#[test]
fn live_files_are_not_rewritten() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = small(directory.path());
    let mut before = BTreeSet::new();
    for index in 0..160 {
        (0..GROUPS).for_each(|group| append(&engine, group, index));
        if index == 60 {
            before = journal_files(directory.path());
        }
    }
    rest(&engine);
    let after = journal_files(directory.path());
    assert!(before.len() > 4 && after.len() > before.len() * 2, "{} and {}", before.len(), after.len());
    assert!(before.is_subset(&after), "files of living messages went");
    let written = 160 * GROUPS * ENTRY_BYTES as u64;
    let stored = engine.disk_bytes();
    assert!(stored < written + written / 4, "{stored} bytes for {written}");
}

/// LOG-1: the first entry that a purge keeps is the last key of a table file below level 0.
#[test]
fn reclaim_keeps_the_row_at_the_end_of_its_range() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = small(directory.path());
    (0..10).for_each(|index| append(&engine, 1, index));
    engine.store.flush().expect("flushes");
    let family = engine.store.family(Family::Log).expect("exists");
    engine.store.db.compact_range_cf(family, None::<&[u8]>, None::<&[u8]>);
    append(&engine, 1, 10);
    trim(&engine, 1, 9);
    assert_eq!(indexes(&engine, 1), [9, 10]);
}

const SHORT_ENTRIES: u64 = 1000;

/// An engine whose tables hold entries too short for the journal, and as many rows of an index, all groups in one file.
fn with_short_entries(directory: &Path) -> RocksEngine {
    let engine = small(directory);
    for index in 0..SHORT_ENTRIES {
        let mut set = WriteSet::default();
        for group in 0..GROUPS {
            let noise = |nth| BuildHasherDefault::<DefaultHasher>::new().hash_one((group, index, nth));
            let body: Bytes = (0..16).flat_map(|nth| noise(nth).to_be_bytes()).collect();
            let (key, head) = (
                log::encode(GroupId(group), index),
                entry::header(1, index, entry::EntryKind::Command, &body),
            );
            set.put(Family::Index, key.clone(), body.to_vec());
            set.push(Write::Put(Family::Log, key, Value::Framed { head, body }));
        }
        engine.write(&[set], false).expect("writes");
    }
    engine.store.flush().expect("flushes");
    engine
}

fn trim_with_index(engine: &RocksEngine, group: u64, index: u64) {
    let mut set = WriteSet::default();
    set.delete_range(Family::Index, log::range(GroupId(group), 0, index));
    engine.write(&[set], false).expect("writes");
    trim(engine, group, index);
}

fn table_bytes(engine: &RocksEngine) -> usize {
    engine.store.db.live_files().expect("lists").iter().map(|file| file.size).sum()
}

#[test]
fn deleted_rows_give_their_space_back_though_nothing_more_is_written() {
    // The first and the last group go whole, and so do some between them.
    let first_of = |group: u64| if group.is_multiple_of(3) { SHORT_ENTRIES } else { SHORT_ENTRIES / 10 * 9 };
    let directory = tempfile::tempdir().expect("a directory");
    let engine = with_short_entries(directory.path());
    let before = table_bytes(&engine);
    (0..GROUPS).for_each(|group| trim_with_index(&engine, group, first_of(group)));
    drop(engine);

    let engine = small(directory.path());
    let came_back = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        table_bytes(&engine) < before / 8
    });
    println!("tables: {before} bytes, and {} with a sixteenth of the rows", table_bytes(&engine));
    assert!(came_back, "deleted rows are still there");
    drop(engine);

    let engine = small(directory.path());
    for group in 0..GROUPS {
        assert!(indexes(&engine, group).into_iter().eq(first_of(group)..SHORT_ENTRIES), "group {group}");
        let rows = engine.scan(Family::Index, &log::all(GroupId(group)), usize::MAX, usize::MAX);
        assert_eq!(rows.expect("reads").len() as u64, SHORT_ENTRIES - first_of(group));
    }
}

#[test]
fn tables_are_not_written_again_for_a_few_deleted_rows() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = with_short_entries(directory.path());
    let before = table_bytes(&engine);
    let after_deleting = |groups| {
        (0..groups).for_each(|group| trim_with_index(&engine, group, SHORT_ENTRIES));
        maintenance::close_gaps(&engine.store, &AtomicBool::new(false)).expect("looks");
        table_bytes(&engine)
    };
    assert!(after_deleting(GROUPS / 4) >= before);
    assert!(after_deleting(GROUPS / 2) < before / 10 * 6);
}

/// Entries that fill the first file, and begin the second.
const MORE_THAN_A_FILE: u64 = 130;

fn give_first_file_back(engine: &RocksEngine) {
    maintenance::empty(&engine.store, 1, &AtomicBool::new(false)).expect("empties");
    engine.settle().expect("settles");
    rest(engine);
    assert!(!engine.store.files().numbers().contains(&1), "the file is still there");
}

/// LOG-1 on one node: the writer may complete a file before the syncer has given its last write to the tables.
#[test]
fn unapplied_values_are_not_garbage() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = small(directory.path());
    (0..MORE_THAN_A_FILE).for_each(|index| engine.begin(&[message(1, index)], true).expect("begins"));
    give_first_file_back(&engine);
    assert!(indexes(&engine, 1).into_iter().eq(0..MORE_THAN_A_FILE));
}

/// LOG-1 on one node: readers need no heads of records, so a bit that flips in one costs no message.
#[test]
fn values_after_a_damaged_header_are_not_garbage() {
    for halves in 0..=2 {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = small(directory.path());
        (0..MORE_THAN_A_FILE).for_each(|nth| append(&engine, nth % 2, nth / 2));
        let files = engine.store.files();
        let mut contents = FileValues::of(files, &files.view(|| ()).0, 1).expect("opens");
        let places: Vec<_> = contents.by_ref().flatten().map(|(_, location)| location).collect();
        assert!(contents.reached_end(engine.store.file_bytes), "of a sound file the tables are not asked");
        drop(contents);

        // The first record, one in the middle, the last: its head ends where its value begins.
        let at = places[(places.len() - 1) * halves / 2].at - 1;
        let name = journal_files(directory.path()).pop_first().expect("a file");
        let file =
            std::fs::File::options().read(true).write(true).open(directory.path().join("journal").join(name));
        let (file, mut byte) = (file.expect("opens"), [0]);
        file.read_exact_at(&mut byte, at).expect("reads");
        file.write_all_at(&[byte[0] ^ 1], at).expect("writes");

        give_first_file_back(&engine);
        for group in 0..2 {
            assert!(indexes(&engine, group).into_iter().eq(0..MORE_THAN_A_FILE / 2), "byte {at}");
        }
    }
}
