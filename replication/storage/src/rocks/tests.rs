//! RocksDB keeps the engine's contract, and its damage never goes unnoticed.

use std::collections::BTreeMap;

use super::*;
use crate::writer::{Durability, Writer};

fn put(key: &[u8], value: &[u8]) -> WriteSet {
    let mut set = WriteSet::default();
    set.put(Family::Meta, key.to_vec(), value.to_vec());
    set
}

fn open(directory: &Path) -> Result<RocksEngine, EngineError> {
    RocksEngine::open(directory, &RocksOptions::default())
}

/// The files of the journal, in order.
fn journal_of(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory.join("journal")).expect("the directory").flatten();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some() && path.metadata().is_ok_and(|meta| meta.len() > 0));
    files.sort();
    files
}

/// A folder as a kill -9 leaves it, a moment after the last write was told: copied while the engine is open.
fn killed(rows: u32) -> tempfile::TempDir {
    let live = tempfile::tempdir().expect("a directory");
    let engine = Arc::new(open(live.path()).expect("opens"));
    let (writer, handle) = Writer::new(Arc::clone(&engine) as Arc<dyn Engine>);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(async {
        tokio::spawn(writer.run());
        for i in 0..rows {
            handle.write(put(&i.to_be_bytes(), &[7; 100]), Durability::Synced).await.expect("writes");
        }
        // The writer is at it once it has done with the last one.
        handle.freeze().await.expect("goes on");
    });
    (0..100).find_map(|_| as_it_lies(live.path())).expect("the engine's threads come to rest")
}

/// The files of a folder as they were at one moment. `None`: the engine's own threads changed some while they were
/// copied, and no kill leaves a list of tables that is newer than the folder.
pub(super) fn as_it_lies(live: &Path) -> Option<tempfile::TempDir> {
    const PARTS: [&str; 2] = ["db", "journal"];
    let files = || -> Option<BTreeMap<PathBuf, Vec<u8>>> {
        let entries =
            PARTS.iter().flat_map(|part| std::fs::read_dir(live.join(part)).expect("the directory"));
        entries.flatten().map(|entry| Some((entry.path(), std::fs::read(entry.path()).ok()?))).collect()
    };
    let seen = files().filter(|seen| files().as_ref() == Some(seen))?;
    let dead = tempfile::tempdir().expect("a directory");
    PARTS.iter().for_each(|part| std::fs::create_dir(dead.path().join(part)).expect("a directory"));
    for (path, bytes) in seen {
        std::fs::write(dead.path().join(path.strip_prefix(live).expect("in it")), bytes).expect("copies");
    }
    Some(dead)
}

#[test]
fn rows_survive_a_kill() {
    let directory = killed(200);
    let engine = open(directory.path()).expect("recovers");
    for i in 0..200u32 {
        assert!(engine.get(Family::Meta, &i.to_be_bytes()).expect("reads").is_some(), "row {i}");
    }
}

#[test]
fn every_damaged_byte_of_the_journal_is_found() {
    // LOG-1 on one node: after damage either the open fails, or every synced row is there.
    let mut refused = 0;
    for step in 0..60usize {
        let directory = killed(300);
        let file = journal_of(directory.path()).pop().expect("a file");
        let mut bytes = std::fs::read(&file).expect("reads");
        // What fills a block up says nothing. Spread over the file, and dense in its last record.
        let said: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        let nth = if step < 30 { said.len() * step / 30 } else { said.len() - 1 - (step - 30) * 5 };
        let at = said[nth];
        bytes[at] ^= 0x10;
        std::fs::write(&file, &bytes).expect("writes");
        match open(directory.path()) {
            Err(EngineError::Corruption(_)) => refused += 1,
            Err(other) => panic!("byte {at}: {other}"),
            Ok(engine) => (0..300u32).for_each(|i| {
                let row = engine.get(Family::Meta, &i.to_be_bytes()).expect("reads");
                assert_eq!(row.as_deref(), Some(&[7u8; 100][..]), "byte {at}, row {i}");
            }),
        }
    }
    println!("60 bit flips: {refused} refused, {} harmless", 60 - refused);
    assert!(refused >= 50);
}

#[test]
fn scans_are_bounded_and_ordered() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path()).expect("opens");
    let sets: Vec<WriteSet> = (0..10u8).map(|i| put(&[1, i], &[i; 10])).collect();
    engine.write(&sets, true).expect("writes");
    let range = Range { from: vec![1, 2], to: vec![1, 8] };
    let rows = engine.scan(Family::Meta, &range, 3, usize::MAX).expect("scans");
    assert_eq!(rows.iter().map(|(k, _)| k[1]).collect::<Vec<_>>(), vec![2, 3, 4]);
    assert_eq!(engine.scan(Family::Meta, &range, 100, 1).expect("scans").len(), 1);
    let last = engine.last(Family::Meta, &range).expect("reads").expect("a row");
    assert_eq!(last.0[1], 7);
    let none = Range { from: vec![2], to: vec![3] };
    assert_eq!(engine.last(Family::Meta, &none).expect("reads"), None);
}

/// LOG-1 on one node: tables may reach the disk at any time, so they speak of a write once that is there itself.
#[test]
fn begun_write_is_visible_once_settled() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path()).expect("opens");
    let seen = |engine: &RocksEngine| engine.get(Family::Meta, b"a").expect("reads");
    engine.begin(&[put(b"a", b"1")], true).expect("begins");
    engine.begin(&[put(b"a", b"2")], true).expect("begins while nothing is settled");
    assert_eq!(seen(&engine), None);
    engine.store.flush().expect("flushes");
    engine.settle().expect("settles");
    assert_eq!(seen(&engine).as_deref(), Some(&b"2"[..]), "in order");
    engine.begin(&[put(b"a", b"3")], true).expect("begins");
    drop(engine);
    let engine = open(directory.path()).expect("opens");
    assert_eq!(seen(&engine).as_deref(), Some(&b"3"[..]), "the journal has what no table has");
}

#[test]
fn a_snapshot_outlives_later_writes() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = Arc::new(open(directory.path()).expect("opens"));
    engine.write(&[put(b"a", b"1")], true).expect("writes");
    let snapshot = Arc::clone(&engine).snapshot();
    engine.write(&[put(b"a", b"2")], true).expect("writes");
    drop(engine);
    assert_eq!(snapshot.get(Family::Meta, b"a").expect("reads").as_deref(), Some(&b"1"[..]));
}

fn message(i: u32) -> Vec<u8> {
    crate::keys::log::encode(meridian_model::GroupId(4), u64::from(i))
}

/// Messages in a complete file of the journal, and that file.
fn with_messages(directory: &Path) -> PathBuf {
    let engine = open(directory).expect("opens");
    for i in 0..20u32 {
        let mut set = WriteSet::default();
        set.put(Family::Log, message(i), vec![i as u8; 4_096]);
        engine.write(&[set, put(&i.to_be_bytes(), b"small")], true).expect("writes");
    }
    drop(engine);
    drop(open(directory).expect("opens again, with a file of its own"));
    let files = journal_of(directory);
    assert_eq!(files.len(), 1, "{files:?}");
    files[0].clone()
}

/// How many of the messages can be read; the others are said to be damaged values, and nothing else is.
fn readable(engine: &RocksEngine) -> usize {
    let rows = (0..20u32).filter(|i| match engine.get(Family::Log, &message(*i)) {
        Ok(value) => {
            assert_eq!(value.as_deref(), Some(&[*i as u8; 4_096][..]), "never other bytes");
            true
        }
        Err(EngineError::DamagedValue(_)) => false,
        Err(other) => panic!("row {i}: {other}"),
    });
    let readable = rows.count();
    for i in 0..20u32 {
        assert!(engine.get(Family::Meta, &i.to_be_bytes()).expect("reads").is_some(), "small rows are whole");
    }
    readable
}

/// LOG-3 on one node: of a damaged file of messages those that can be read are right, and the rest is told apart from
/// damage of the whole.
#[test]
fn damage_in_flushed_records_affects_only_messages() {
    let message = |bytes: &[u8]| bytes.windows(4_096).position(|part| part == [10; 4_096]).expect("is there");
    let flip = |bytes: &mut Vec<u8>| {
        let middle = message(bytes) + 2_000;
        bytes[middle] ^= 4;
    };
    let truncate = |bytes: &mut Vec<u8>| bytes.truncate(message(bytes));
    for (name, injure, left) in [("a bit", &flip as &dyn Fn(&mut Vec<u8>), 19), ("half", &truncate, 10)] {
        let directory = tempfile::tempdir().expect("a directory");
        let file = with_messages(directory.path());
        let mut bytes = std::fs::read(&file).expect("reads");
        injure(&mut bytes);
        std::fs::write(&file, bytes).expect("writes");
        let engine = open(directory.path()).expect("opens");
        let readable = readable(&engine);
        println!("{name} of a file gone: {readable} of 20 messages can be read");
        assert_eq!(readable, left, "{name}");
    }
}

#[test]
fn missing_message_file_affects_only_messages_and_allows_a_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = with_messages(directory.path());
    std::fs::remove_file(&file).expect("removes");
    let engine = match open(directory.path()) {
        Ok(engine) => engine,
        Err(error) => panic!("{error}"),
    };
    assert_eq!(readable(&engine), 0);
    let aside = directory.path().join("aside");
    engine.keep_aside(&aside).expect("keeps");
    drop(engine);
    assert_eq!(readable(&open(&aside).expect("what was kept is an engine")), 0);
}

#[test]
fn checkpoint_preserves_the_engine_state() {
    let directory = tempfile::tempdir().expect("a directory");
    with_messages(directory.path());
    let engine = open(directory.path()).expect("opens");
    let aside = directory.path().join("aside");
    engine.keep_aside(&aside).expect("keeps");
    let mut later = WriteSet::default();
    later.put(Family::Log, message(3), vec![9; 4_096]);
    engine.write(&[later], true).expect("goes on");
    assert_eq!(readable(&open(&aside).expect("opens")), 20);
}
