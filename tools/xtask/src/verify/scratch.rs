//! A temporary directory for tests, in memory if enough is available.
//!
//! A shared disk stalls now and then. A node that notices gives up its leaderships, which would fail unrelated tests.

use std::fs;
use std::path::{Path, PathBuf};

/// The memory needed for the files of all concurrent tests, in KiB.
const REQUIRED_KIB: u64 = 8 << 20;

const MEMORY: &str = "/dev/shm";
/// Prefix of the directory's name. The creator's process id follows.
const PREFIX: &str = "meridian-tests-";

/// A directory in memory. Dropping it removes it.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// `None`: there is too little memory, or the directory cannot be created.
    pub(crate) fn make() -> Option<Self> {
        let available = available_kib(&fs::read_to_string("/proc/meminfo").ok()?)?;
        sweep();
        let directory = Path::new(MEMORY).join(format!("{PREFIX}{}", std::process::id()));
        (available >= REQUIRED_KIB && fs::create_dir(&directory).is_ok()).then_some(Self(directory))
    }

    /// The environment that makes commands use it. The files of a failed harness run stay on disk.
    pub(crate) fn env(&self) -> [(&'static str, PathBuf); 2] {
        const EVIDENCE: &str = "MERIDIAN_JEPSEN_DIR";
        let chosen = std::env::var_os(EVIDENCE).map(PathBuf::from);
        let evidence = chosen.unwrap_or_else(|| std::env::temp_dir().join("meridian-jepsen"));
        [("TMPDIR", self.directory().to_owned()), (EVIDENCE, evidence)]
    }

    fn directory(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(self.directory());
    }
}

/// Removes the directories of killed runs.
fn sweep() {
    for entry in fs::read_dir(MEMORY).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let maker = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u32>().ok());
        if maker.is_some_and(|maker| !Path::new(&format!("/proc/{maker}")).exists()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// The memory that is available without swapping.
fn available_kib(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.trim().strip_suffix(" kB")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn available_memory_is_parsed_from_meminfo() {
        let meminfo = "MemTotal:       24683768 kB\nMemFree:         1 kB\nMemAvailable:   23956040 kB\n";
        assert_eq!(available_kib(meminfo), Some(23_956_040));
        assert_eq!(available_kib("MemTotal: 5 kB"), None);
    }
}
