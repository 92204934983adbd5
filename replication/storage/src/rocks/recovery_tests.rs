//! What opening the engine makes of a directory that is new, incomplete or left by a crash.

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
