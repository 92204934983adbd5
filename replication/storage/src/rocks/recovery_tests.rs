//! What opening the engine makes of a directory that is new, incomplete or left by a crash.

use super::tests::as_it_lies;
use super::*;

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
    std::iter::repeat_with(|| as_it_lies(&engine.folder)).flatten().next().expect("background work ends")
}

const NEWEST: &str = "journal/0000000000000002.journal";
const WITNESS: &str = "journal/witness";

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
        (&[NEWEST, WITNESS], &[]),
        (&[WITNESS], &[NEWEST]),
        (&[NEWEST], &[WITNESS]),
        (&[], &[NEWEST]),
        (&[], &[NEWEST, WITNESS]),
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
