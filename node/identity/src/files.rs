//! Reads small files, and notices when they have changed.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use meridian_model::limits::KEY_DOCUMENT_BYTES_MAX;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The bytes of a file, or why it could not be read.
pub(crate) type Contents = Result<Vec<u8>, String>;

/// Reads a file of at most [`KEY_DOCUMENT_BYTES_MAX`] bytes, which blocks.
pub(crate) fn read(path: &Path) -> Contents {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| error.to_string())?;
    file.take(KEY_DOCUMENT_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| error.to_string())?;
    match bytes.len() > KEY_DOCUMENT_BYTES_MAX {
        true => Err(format!("the file is larger than {KEY_DOCUMENT_BYTES_MAX} bytes")),
        false => Ok(bytes),
    }
}

/// Runs `work` on a thread that may block. A single-threaded runtime runs it in place, since the simulator must stay
/// deterministic. Returns `None` if the runtime is shutting down.
pub(crate) async fn unblocked<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Some(work());
    }
    match tokio::task::spawn_blocking(work).await {
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        done => done.ok(),
    }
}

/// A file that is polled for changes.
pub(crate) struct WatchedFile {
    path: PathBuf,
    /// The contents when the file was opened, or when a change was last reported.
    settled: Contents,
    /// The contents at the previous poll.
    previous: Contents,
}

impl WatchedFile {
    /// Reads the file, which blocks.
    pub(crate) fn open(path: &Path) -> Self {
        let settled = read(path);
        Self { path: path.to_path_buf(), previous: settled.clone(), settled }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn contents(&self) -> &Contents {
        &self.settled
    }

    /// Reads the file, which blocks, and returns whether [`Self::contents`] has changed. New contents count only when
    /// two polls in a row find them: the first half of a key file is a valid key file.
    pub(crate) fn poll(&mut self) -> bool {
        let contents = read(&self.path);
        let changed = contents == self.previous && contents != self.settled;
        if changed {
            self.settled = contents.clone();
        }
        self.previous = contents;
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_is_reported_once_after_it_has_settled() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("keys");
        std::fs::write(&path, "old").expect("written");
        let mut file = WatchedFile::open(&path);
        std::fs::write(&path, "ne").expect("written");
        assert!(!file.poll());
        std::fs::write(&path, "new").expect("written");
        assert_eq!([(); 3].map(|()| file.poll()), [false, true, false]);
        assert_eq!(file.contents(), &Ok(b"new".to_vec()));
    }
}
