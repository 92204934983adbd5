//! Creates directories durably, so that they survive a power loss.

use std::fs::File;
use std::io;
use std::path::Path;

/// Creates the directory `path` and its missing ancestors, and syncs the parent of each. The parent of `path` is synced
/// even if `path` exists: the process that created it may have been killed before its sync.
pub fn create(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if parent != path && !parent.exists() {
        create(parent)?;
    }
    std::fs::create_dir_all(path)?;
    File::open(parent)?.sync_all()?;
    #[cfg(test)]
    SYNCED.with_borrow_mut(|synced| synced.push(parent.to_path_buf()));
    Ok(())
}

#[cfg(test)]
thread_local! {
    /// The parents that this thread has synced.
    pub(crate) static SYNCED: std::cell::RefCell<Vec<std::path::PathBuf>> = const { std::cell::RefCell::new(Vec::new()) };
}
