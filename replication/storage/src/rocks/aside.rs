//! Saves a checkpoint of a running RocksDB instance for later inspection.

use std::io;
use std::path::Path;

use rocksdb::DB;
use rocksdb::checkpoint::Checkpoint;

use super::failure::engine_error;
use crate::engine::EngineError;

/// Saves the database `db`, whose files are in `from`, in the new directory `to`.
pub(super) fn keep_tables(db: &DB, from: &Path, to: &Path) -> Result<(), EngineError> {
    let checkpoint = Checkpoint::new(db).map_err(engine_error)?;
    checkpoint.create_checkpoint(to).or_else(|error| {
        // A file is missing or too damaged to read.
        tracing::warn!(%error, "could not create a RocksDB checkpoint; keeping the raw files instead");
        link_files(from, to)
    })
}

/// Copies every file of `from` to the new directory `to`. Immutable files are hard-linked.
fn link_files(from: &Path, to: &Path) -> Result<(), EngineError> {
    link(from, to).map_err(|error| EngineError::Io(format!("{}: {error}", to.display())))
}

fn link(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)?.flatten() {
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let fixed = source.extension().is_some_and(|kind| kind == "sst" || kind == "blob");
        let kept = match fixed {
            true => std::fs::hard_link(&source, &target),
            false => std::fs::copy(&source, &target).map(drop),
        };
        // RocksDB may have deleted the file as obsolete in the meantime.
        kept.or_else(|error| if source.exists() { Err(error) } else { Ok(()) })?;
    }
    std::fs::File::open(to)?.sync_all()
}
