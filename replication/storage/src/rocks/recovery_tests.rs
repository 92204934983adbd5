//! Opening the engine in a directory that is new, incomplete or left by a crash.

use meridian_model::GroupId;

use super::tests::as_it_lies;
use super::*;
use crate::keys::{entry, log, meta};

fn open(directory: &Path) -> Result<RocksEngine, EngineError> {
    RocksEngine::open(directory, &RocksOptions::default())
}

#[test]
fn new_engine_syncs_the_parent_of_every_directory_it_creates() {
    let root = tempfile::tempdir().expect("a directory");
    let (data, engine) = (root.path().join("data"), root.path().join("data/engine"));
    drop(open(&engine).expect("opens"));
    assert_eq!(crate::directory::SYNCED.take(), [root.path().to_path_buf(), data, engine]);
}

fn write(engine: &RocksEngine, key: &[u8]) {
    let mut set = WriteSet::default();
    set.put(Family::Meta, key.to_vec(), b"acked".to_vec());
    engine.write(&[set], true).expect("writes");
    engine.follow_up().expect("follows up");
}

fn kill(engine: RocksEngine) -> tempfile::TempDir {
    std::iter::repeat_with(|| as_it_lies(&engine.directory)).flatten().next().expect("background work ends")
}

const NEWEST: &str = "journal/0000000000000002.journal";
const MARKER_FILE: &str = "journal/witness";

/// The row `old` is in the tables. The row `new` is only in the newest journal file.
fn killed_in_second_run() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    write(&open(directory.path()).expect("opens"), b"old");
    let engine = open(directory.path()).expect("opens");
    write(&engine, b"new");
    kill(engine)
}

/// LOG-1 on one node: the engine never opens with a shorter log, at the first attempt or a later one.
#[test]
fn missing_or_truncated_files_are_corruption() {
    let cases: [(&[&str], &[&str]); 9] = [
        (&["journal"], &[]),
        (&[NEWEST], &[]),
        (&[NEWEST, MARKER_FILE], &[]),
        (&[MARKER_FILE], &[NEWEST]),
        (&[NEWEST], &[MARKER_FILE]),
        (&[], &[NEWEST]),
        (&[], &[NEWEST, MARKER_FILE]),
        (&["db/CURRENT"], &[]),
        (&["db", "journal/0000000000000001.journal", NEWEST], &[]),
    ];
    for (removed, truncated) in cases {
        let directory = killed_in_second_run();
        for path in removed.iter().map(|name| directory.path().join(name)) {
            let _ = std::fs::remove_dir_all(&path).or_else(|_| std::fs::remove_file(&path));
            assert!(!path.exists());
        }
        for name in truncated {
            std::fs::write(directory.path().join(name), []).expect("truncates");
        }
        for attempt in 1..=2 {
            let opened = open(directory.path()).map(drop);
            let refused = matches!(opened, Err(EngineError::Corruption(_)));
            assert!(refused, "{removed:?} removed, {truncated:?} truncated, attempt {attempt}: {opened:?}");
        }
    }
    let whole = killed_in_second_run();
    assert!(open(whole.path()).expect("opens").get(Family::Meta, b"new").expect("reads").is_some());
}

#[test]
fn engine_that_never_synced_opens_with_syncing_switched_on() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = RocksOptions { unsafe_no_sync: true, ..RocksOptions::default() };
    write(&RocksEngine::open(directory.path(), &options).expect("opens"), b"row");
    assert!(open(directory.path()).expect("opens").get(Family::Meta, b"row").expect("reads").is_some());
}

/// Writes entries of these terms and indexes, purges through index 1, and drops the row of entry 2 as well. Returns the
/// term that entry 2 has after a restart.
fn term_of_dropped_entry(entries: &[(u64, u64)]) -> Option<u64> {
    let (directory, group) = (tempfile::tempdir().expect("a directory"), GroupId(4));
    let engine = open(directory.path()).expect("opens");
    let (mut set, body) = (WriteSet::default(), [7; 1_000]);
    for (term, index) in entries {
        let head = entry::header(*term, *index, entry::EntryKind::Command, &body);
        set.put(Family::Log, log::encode(group, *index), [&head[..], &body].concat());
    }
    set.put(Family::Meta, meta::encode(group, meta::MetaKey::Purged), meta::encode_position(1, 1));
    set.delete_range(Family::Log, log::range(group, 0, 3));
    engine.write(&[set], true).expect("writes");
    drop(engine);
    let found =
        open(directory.path()).expect("opens").get(Family::Log, &log::encode(group, 2)).expect("reads");
    found.map(|value| entry::decode(value).expect("is intact").term)
}

#[test]
fn entry_dropped_behind_the_purge_point_is_recovered_from_the_journal() {
    assert_eq!(term_of_dropped_entry(&[(1, 1), (1, 2), (1, 3)]), Some(1));
    assert_eq!(term_of_dropped_entry(&[(1, 1), (1, 2), (2, 2), (2, 3)]), Some(2), "not the truncated one");
    assert_eq!(term_of_dropped_entry(&[(1, 1), (1, 2), (3, 3)]), None, "it may have been truncated");
}

/// The version and the file field of the first record in each journal file that has one.
fn first_heads(directory: &Path) -> Vec<(u8, Vec<u8>)> {
    let files = (1..9)
        .filter_map(|number| std::fs::read(directory.join(format!("journal/{number:016x}.journal"))).ok());
    files.filter(|bytes| !bytes.is_empty()).map(|bytes| (bytes[3], bytes[8..16].to_vec())).collect()
}

#[test]
fn records_are_salted_from_level_2_on_with_a_salt_per_directory() {
    let salted = || {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = open(directory.path()).expect("opens");
        let (key, value) = (|index| log::encode(GroupId(4), index), vec![7; 600]);
        for (index, level) in
            [FeatureLevel::BASE, FeatureLevel::LATEST, FeatureLevel::LATEST].into_iter().enumerate()
        {
            engine.raise_format(level).expect("raises");
            let mut set = WriteSet::default();
            set.put(Family::Log, key(index as u64), value.clone());
            engine.write(&[set], true).expect("writes");
        }
        let killed = kill(engine);
        let heads = first_heads(killed.path());
        let rows =
            open(killed.path()).expect("opens").scan(Family::Log, &log::all(GroupId(4)), 9, usize::MAX);
        assert_eq!(rows.expect("reads").len(), 3);
        assert_eq!(heads.iter().map(|(version, _)| *version).collect::<Vec<_>>(), [1, 2]);
        heads[1].1.clone()
    };
    assert_ne!(salted(), salted());
}
