//! Background maintenance: flushes RocksDB and reclaims the space of deleted messages.
//!
//! A journal file can be removed only after RocksDB has flushed the rows of its records.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::gaps::Gap;
use super::store::{Relocation, Store};
use crate::engine::EngineError;
use crate::journal::{FileValues, Files, View, is_unreadable};

/// Bytes of live messages relocated in one step.
const STEP_BYTES: usize = 1024 * 1024;
/// The pause between two steps, which gives foreground writes priority.
const PAUSE: Duration = Duration::from_millis(10);
/// The pause between deleting two spare files.
const FREE_EVERY: Duration = Duration::from_millis(200);
/// How often an idle thread checks whether writes have stopped.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// The handle of the maintenance thread.
pub(super) struct Maintainer {
    wake: Option<SyncSender<()>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Maintainer {
    pub(super) fn begin(store: Arc<Store>) -> Result<Maintainer, EngineError> {
        // One pending wake-up stands for any number.
        let (wake, woken) = sync_channel(1);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let work = move || {
            let (mut idle, mut surplus) = (IdleDetector::default(), SpareLimiter::default());
            // Whether rows may have been deleted since the last search for gaps, including before this start.
            let mut unseen = true;
            while let Some(call) = next(&woken, store.files()) {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                unseen |= matches!(call, Trigger::Woken);
                let done = match call {
                    Trigger::Woken => work(&store, &stopped),
                    Trigger::LookAround if idle.has_begun(store.unpersisted_bytes()) => {
                        store.flush().map(|()| release_memory())
                    }
                    Trigger::LookAround if std::mem::take(&mut unseen) => close_gaps(&store, &stopped),
                    Trigger::LookAround | Trigger::FreeSpare => Ok(()),
                };
                if let Err(error) = done {
                    tracing::warn!(%error, "storage maintenance failed; reclaiming disk space is delayed");
                }
                // No simulation runs this engine.
                #[allow(clippy::disallowed_methods)]
                let now = Instant::now();
                if surplus.is_due(store.files().surplus(), now) {
                    store.files().free_spare();
                }
            }
        };
        let thread = std::thread::Builder::new().name("journal".into()).spawn(work);
        let thread = thread.map_err(|error| EngineError::Io(error.to_string()))?;
        Ok(Maintainer { wake: Some(wake), stop, thread: Some(thread) })
    }

    /// Wakes the thread if `needed`.
    pub(super) fn wake_if(&self, needed: bool) {
        if let Some(wake) = self.wake.as_ref().filter(|_| needed) {
            // A full channel means that a wake-up is already pending.
            let _ = wake.try_send(());
        }
    }

    /// Stops the thread and waits for it to finish its current step.
    pub(super) fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.wake = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the storage maintenance thread panicked");
        }
    }
}

/// Why the thread runs.
enum Trigger {
    /// It was woken explicitly.
    Woken,
    /// A spare file may be due for deletion.
    FreeSpare,
    /// The idle timeout expired.
    LookAround,
}

/// Waits for the next trigger. Returns `None` on shutdown.
fn next(woken: &Receiver<()>, files: &Files) -> Option<Trigger> {
    let (within, then) = match files.surplus() > 0 {
        true => (FREE_EVERY, Trigger::FreeSpare),
        false => (LOOK_EVERY, Trigger::LookAround),
    };
    match woken.recv_timeout(within) {
        Ok(()) => Some(Trigger::Woken),
        Err(RecvTimeoutError::Timeout) => Some(then),
        Err(RecvTimeoutError::Disconnected) => None,
    }
}

/// Returns free heap memory to the kernel. RocksDB allocates through the C library, which retains much of what is
/// freed.
#[allow(unsafe_code)]
fn release_memory() {
    // Wait for readers to release the flushed memtables.
    std::thread::sleep(FREE_EVERY);
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` touches no allocation that is in use.
    let _ = unsafe { libc::malloc_trim(0) };
}

/// Detects that writes have stopped. The memtables are then flushed early, because they take memory and their rows
/// would have to be replayed from the journal after a crash.
#[derive(Default)]
struct IdleDetector {
    /// The unflushed bytes at the previous check.
    seen_bytes: u64,
}

impl IdleDetector {
    /// Fewer unflushed bytes do not justify small table files.
    const BYTES_MIN: u64 = 8 * 1024 * 1024;
    /// The most that may be written between two checks of an idle store.
    const STILL_BYTES: u64 = 64 * 1024;

    /// Whether the store has become idle, given its current unflushed `bytes`.
    fn has_begun(&mut self, bytes: u64) -> bool {
        let seen = std::mem::replace(&mut self.seen_bytes, bytes);
        bytes >= Self::BYTES_MIN && (seen..=seen + Self::STILL_BYTES).contains(&bytes)
    }
}

/// Keeps a few spare files for the writer. Under steady retention, files become obsolete as fast as they are needed,
/// but not in step. Deleting one and creating another a second later would stall syncs twice.
#[derive(Default)]
struct SpareLimiter {
    /// Since when there has continuously been a surplus file.
    since: Option<Instant>,
}

impl SpareLimiter {
    const FILES_MAX: usize = 2;
    /// Short, because on a full disk publishing waits for their space.
    const WAIT_MAX: Duration = Duration::from_secs(5);

    /// Whether to delete one of the `files` surplus files now.
    fn is_due(&mut self, files: usize, now: Instant) -> bool {
        self.since = (files > 0).then(|| self.since.unwrap_or(now));
        files > Self::FILES_MAX || self.since.is_some_and(|since| now - since >= Self::WAIT_MAX)
    }
}

pub(super) fn work(store: &Store, stop: &AtomicBool) -> Result<(), EngineError> {
    loop {
        store.persist()?;
        store.remove_dead();
        match store.crowded() {
            Some(file) if !stop.load(Ordering::Relaxed) => empty(store, file, stop)?,
            _ => return Ok(()),
        }
    }
}

/// Reclaims the space of deleted rows. This can take long, so journal maintenance runs between the gaps.
pub(super) fn close_gaps(store: &Store, stop: &AtomicBool) -> Result<(), EngineError> {
    let gaps = Gap::worth_closing(store)?;
    if gaps.is_empty() {
        return Ok(());
    }
    // Compaction sees only deletions that have been flushed.
    store.flush()?;
    for gap in gaps.into_iter().take_while(|_| !stop.load(Ordering::Relaxed)) {
        gap.close(store)?;
        work(store, stop)?;
    }
    release_memory();
    Ok(())
}

/// Rewrites the live values of a file at the end of the journal, so that the file can be removed.
pub(super) fn empty(store: &Store, file: u64, stop: &AtomicBool) -> Result<(), EngineError> {
    // A value that no row points to counts as dead, and the file's last write may not have been applied yet.
    store.settle()?;
    let files = store.files();
    let (view, ()) = files.view(|| ());
    let mut contents = match FileValues::of(files, &view, file) {
        Ok(contents) => contents,
        // Readers report the loss. The space of the other files must still be reclaimed.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound || is_unreadable(&error) => {
            store.stuck(file);
            return Ok(());
        }
        Err(error) => return Err(EngineError::Io(error.to_string())),
    };
    let named = contents.by_ref().flatten().filter_map(|(key, location)| {
        store
            .points_to(&key, &location)
            .map(|alive| alive.then_some(Relocation { key, location }))
            .transpose()
    });
    if !move_all(store, &view, named, stop)? {
        return Ok(());
    }
    if contents.reached_end(store.file_bytes) || move_all(store, &view, store.lying_in(file)?, stop)? {
        store.emptied(file);
    }
    Ok(())
}

/// Returns whether all values were relocated.
fn move_all(
    store: &Store,
    view: &View,
    live: impl Iterator<Item = Result<Relocation, EngineError>>,
    stop: &AtomicBool,
) -> Result<bool, EngineError> {
    let (mut moving, mut bytes) = (Vec::new(), 0);
    for one in live {
        let one = one?;
        bytes += one.location.bytes as usize;
        moving.push(one);
        if bytes >= STEP_BYTES {
            if stop.load(Ordering::Relaxed) || !step(store, view, &mut moving)? {
                return Ok(false);
            }
            bytes = 0;
        }
    }
    step(store, view, &mut moving)
}

/// Relocates one batch of values. Returns whether all of them were readable.
fn step(store: &Store, view: &View, moving: &mut Vec<Relocation>) -> Result<bool, EngineError> {
    let moved = match store.write_again(view, moving) {
        Err(EngineError::DamagedValue(why)) => {
            tracing::warn!(why, "could not relocate a damaged message; its journal file is kept");
            moving.iter().for_each(|one| store.stuck(one.location.file));
            false
        }
        result => result.map(|()| true)?,
    };
    moving.clear();
    std::thread::sleep(PAUSE);
    Ok(moved)
}

#[cfg(test)]
mod tests {
    use super::{IdleDetector, SpareLimiter};

    #[test]
    fn spare_files_are_limited_in_number_and_time() {
        let (mut surplus, begun) = (SpareLimiter::default(), tokio::time::Instant::now().into_std());
        let mut due = |files, waits| surplus.is_due(files, begun + SpareLimiter::WAIT_MAX * waits);
        assert!(!due(1, 0));
        assert!(!due(0, 1), "the writer has taken it");
        assert!(!due(SpareLimiter::FILES_MAX, 2), "these wait anew");
        assert!(due(SpareLimiter::FILES_MAX + 1, 2), "too many");
        assert!(due(2, 3) && due(1, 3), "nobody came for them");
        assert!(!due(0, 3));
    }

    #[test]
    fn idle_flush_requires_enough_data_and_no_new_writes() {
        let mut idle = IdleDetector::default();
        let much = IdleDetector::BYTES_MIN;
        assert!(!idle.has_begun(much), "it is being written");
        assert!(!idle.has_begun(2 * much));
        assert!(idle.has_begun(2 * much + 100), "as good as nothing was added");
        assert!(!idle.has_begun(100), "the tables were put on disk");
        assert!(!idle.has_begun(100), "there is too little");
    }
}
