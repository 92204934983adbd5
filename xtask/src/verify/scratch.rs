//! Where tests put their files: in memory where there is room. A disk that many machines share hangs now and then, and
//! a node that notices gives up what it leads, as it should: that would fail tests of something else.

use std::fs;
use std::path::{Path, PathBuf};

/// Files of all tests that run at once, in KiB.
const ROOM_KIB: u64 = 8 << 20;

const MEMORY: &str = "/dev/shm";
/// Of its name; the process that made it follows.
const PREFIX: &str = "meridian-tests-";

/// A folder in memory. Dropping it removes it.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    /// `None`: there is no room, or no such folder can be made.
    pub(crate) fn make() -> Option<Self> {
        let room = available_kib(&fs::read_to_string("/proc/meminfo").ok()?)?;
        sweep();
        let folder = Path::new(MEMORY).join(format!("{PREFIX}{}", std::process::id()));
        (room >= ROOM_KIB && fs::create_dir(&folder).is_ok()).then_some(Self(folder))
    }

    /// What tells commands to use it. What a failed run of the harness keeps stays on the disk.
    pub(crate) fn env(&self) -> [(&'static str, PathBuf); 2] {
        const EVIDENCE: &str = "MERIDIAN_JEPSEN_DIR";
        let chosen = std::env::var_os(EVIDENCE).map(PathBuf::from);
        let evidence = chosen.unwrap_or_else(|| std::env::temp_dir().join("meridian-jepsen"));
        [("TMPDIR", self.folder().to_owned()), (EVIDENCE, evidence)]
    }

    fn folder(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(self.folder());
    }
}

/// Removes what runs left that were killed.
fn sweep() {
    for entry in fs::read_dir(MEMORY).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let maker = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u32>().ok());
        if maker.is_some_and(|maker| !Path::new(&format!("/proc/{maker}")).exists()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// What programs may still take without anything being swapped out.
fn available_kib(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    line.trim().strip_suffix(" kB")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_as_linux_tells_it() {
        let told = "MemTotal:       24683768 kB\nMemFree:         1 kB\nMemAvailable:   23956040 kB\n";
        assert_eq!(available_kib(told), Some(23_956_040));
        assert_eq!(available_kib("MemTotal: 5 kB"), None);
    }
}
