//! Runs RocksDB's compaction thread at a lower CPU priority.
//!
//! Compaction uses little CPU overall, but in bursts of several seconds, and on all nodes at once because replicas hold
//! the same data. At normal priority it delays elections and acks when the CPUs are saturated.

use std::sync::Once;

use rocksdb::Env;

/// The increase in niceness, which gives about a tenth of a normal thread's CPU share. RocksDB's own option uses
/// `SCHED_IDLE`, a three-hundredth, which cannot keep up on a node that is always busy.
const NICER_BY: i32 = 10;

/// Starts the one compaction thread of this process. Must be called before the first database is opened.
pub(super) fn start_thread() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        // A thread inherits its niceness and cannot lower it again, so a temporary thread starts the pool.
        let parent = std::thread::Builder::new().spawn(|| {
            become_nicer();
            Env::new().map(|mut env| env.set_low_priority_background_threads(1))
        });
        if !matches!(parent.map(|parent| parent.join()), Ok(Ok(Ok(())))) {
            tracing::warn!("could not lower the priority of compaction, which may slow down a busy node");
        }
    });
}

/// Only Linux has a niceness per thread; elsewhere the call would slow down the whole process.
fn become_nicer() {
    if cfg!(target_os = "linux") {
        // Only a request for a higher priority can fail.
        let _ = rustix::process::nice(NICER_BY);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::NICER_BY;
    use crate::rocks::{RocksEngine, RocksOptions};

    /// The name and niceness of a thread, or `None` if it has ended.
    fn look(thread: &Path) -> Option<(String, i32)> {
        let stat = std::fs::read_to_string(thread.join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        Some((name.to_owned(), fields.split(' ').nth(16)?.parse().ok()?))
    }

    #[test]
    fn compaction_has_lower_priority_and_flushes_do_not() {
        let own = || look(Path::new("/proc/thread-self")).expect("this thread").1;
        let usual = own();
        let directory = tempfile::tempdir().expect("a folder");
        let _engine = RocksEngine::open(directory.path(), &RocksOptions::default()).expect("opens");
        let niceness_of = |wanted: &str| -> Vec<i32> {
            let threads = std::fs::read_dir("/proc/self/task").expect("the threads").flatten();
            let threads = threads.filter_map(|thread| look(&thread.path()));
            threads.filter(|(name, _)| name == wanted).map(|(_, nice)| nice).collect()
        };
        assert_eq!(niceness_of("rocksdb:low"), [(usual + NICER_BY).min(19)]);
        assert_eq!(niceness_of("rocksdb:high"), [usual]);
        assert_eq!(own(), usual);
    }
}
