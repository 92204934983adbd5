//! The thread that compacts tables gives way to those that somebody waits for.
//!
//! Compaction takes little on the whole, but in bursts of several seconds, and on all nodes at once, since replicas hold
//! the same. As an equal it holds up elections and acks where processors have nothing to spare.

use std::sync::Once;

use rocksdb::Env;

/// About a tenth of the share of any other thread. RocksDB's own switch for this is `SCHED_IDLE`, a three-hundredth:
/// too little to keep up on a node that is always busy.
const NICER_BY: libc::c_int = 10;

/// Starts the one thread that compacts for every database of this process. Must come before the first is opened.
pub(super) fn start_thread() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        // A thread inherits how nice it is, and cannot become less so: hence a parent for this alone.
        let parent = std::thread::Builder::new().spawn(|| {
            become_nicer();
            Env::new().map(|mut env| env.set_low_priority_background_threads(1))
        });
        if !matches!(parent.map(|parent| parent.join()), Ok(Ok(Ok(())))) {
            tracing::warn!("tables are compacted at the usual priority, which may hold up a busy node");
        }
    });
}

/// Of this thread alone, as Linux has it.
#[allow(unsafe_code)]
fn become_nicer() {
    // SAFETY: takes and gives a number. It fails only for those who ask to be less nice.
    unsafe { libc::nice(NICER_BY) };
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::NICER_BY;
    use crate::rocks::{RocksEngine, RocksOptions};

    /// The name of a thread, and how nice it is. `None`: it has ended.
    fn look(thread: &Path) -> Option<(String, i32)> {
        let stat = std::fs::read_to_string(thread.join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        Some((name.to_owned(), fields.split(' ').nth(16)?.parse().ok()?))
    }

    #[test]
    fn compaction_gives_way_and_flushes_which_the_writer_may_wait_for_do_not() {
        let own = || look(Path::new("/proc/thread-self")).expect("this thread").1;
        let usual = own();
        let folder = tempfile::tempdir().expect("a folder");
        let _engine = RocksEngine::open(folder.path(), &RocksOptions::default()).expect("opens");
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
