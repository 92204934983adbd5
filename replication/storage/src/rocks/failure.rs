//! Classifies RocksDB errors as engine errors.

use crate::engine::EngineError;

pub(super) fn engine_error(error: rocksdb::Error) -> EngineError {
    let text = error.to_string();
    match error.kind() {
        rocksdb::ErrorKind::ShutdownInProgress => EngineError::Closed,
        rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::IOError if is_blob_failure(&text) => {
            EngineError::DamagedValue(text)
        }
        rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::Incomplete => EngineError::Corruption(text),
        _ if is_failed_read(&text) => EngineError::Corruption(text),
        _ if text.contains("No space left") => EngineError::NoSpace(text),
        // A file that the manifest lists but that does not exist is lost data.
        _ if text.contains("No such file") || text.contains("Corruption") => EngineError::Corruption(text),
        _ => EngineError::Io(text),
    }
}

/// Widens damage to one value to corruption. A database that fails to open is corrupt, whichever file is the cause.
pub(super) fn whole(error: EngineError) -> EngineError {
    match error {
        EngineError::DamagedValue(why) => EngineError::Corruption(why),
        other => other,
    }
}

/// Whether an error concerns only a blob file. RocksDB has no code for that, but each such message mentions a blob or
/// the file. A message that names any other file means that the database is corrupt.
fn is_blob_failure(text: &str) -> bool {
    const ELSEWHERE: [&str; 5] = [".sst", "MANIFEST", ".log", "CURRENT", "blob index"];
    let lost = text.contains("Corruption") || text.contains("No such file") || is_failed_read(text);
    let blob = text.contains(".blob") || text.contains(" blob") || text.contains("Blob ");
    lost && blob && !ELSEWHERE.iter().any(|name| text.contains(name))
}

/// Whether RocksDB reports a read that failed with `EIO`, `EBADMSG` or `EUCLEAN`. It passes on only their texts.
fn is_failed_read(text: &str) -> bool {
    const READS: [&str; 3] = ["While pread", "While reading", "for random read"];
    const CAUSES: [&str; 4] = ["Input/output error", "I/O error", "Bad message", "Structure needs cleaning"];
    READS.iter().any(|read| text.contains(read)) && CAUSES.iter().any(|cause| text.contains(cause))
}

#[cfg(test)]
mod tests {
    use crate::engine::EngineError;
    use crate::rocks::{RocksEngine, RocksOptions};

    #[test]
    fn database_file_that_fails_with_eio_is_corruption() {
        let directory = tempfile::tempdir().expect("a directory");
        let open = || RocksEngine::open(directory.path(), &RocksOptions::default()).map(drop);
        open().expect("opens");
        let current = directory.path().join("db/CURRENT");
        std::fs::remove_file(&current).expect("removes");
        // Reads of the unmapped first page of a process fail with EIO.
        std::os::unix::fs::symlink("/proc/self/mem", &current).expect("links");
        let opened = open();
        assert!(matches!(&opened, Err(EngineError::Corruption(why)) if why.contains("error")), "{opened:?}");
    }

    #[test]
    fn failed_write_is_not_damage() {
        assert!(!super::is_failed_read("IO error: While fsync: /db/000012.sst: Input/output error"));
    }
}
