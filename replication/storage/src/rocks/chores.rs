//! What is done behind the writer's back: putting tables on disk, so that the journal before them is needed no more,
//! and giving the space of dead messages back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::gaps::Gap;
use super::store::{Moving, Store};
use crate::engine::EngineError;
use crate::journal::{Contents, Files, View, is_unreadable};

/// Living messages that are moved at once.
const STEP_BYTES: usize = 1024 * 1024;
/// Between two steps: writes come first.
const PAUSE: Duration = Duration::from_millis(10);
/// Between two files that are given back.
const FREE_EVERY: Duration = Duration::from_millis(200);
/// How often is looked whether writing has stopped, where there is nothing else to do.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// The thread that does them.
pub(super) struct Chores {
    wake: Option<SyncSender<()>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Chores {
    pub(super) fn begin(store: Arc<Store>) -> Result<Chores, EngineError> {
        // One call that waits is enough, however many there were.
        let (wake, woken) = sync_channel(1);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let work = move || {
            let (mut rest, mut surplus) = (Rest::default(), Surplus::default());
            // Whether rows may have died that nobody has looked for, also before this start.
            let mut unseen = true;
            while let Some(call) = next(&woken, store.files()) {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                unseen |= matches!(call, Call::Woken);
                let done = match call {
                    Call::Woken => work(&store, &stopped),
                    Call::LookAround if rest.has_begun(store.unpersisted_bytes()) => {
                        store.flush().map(|()| release_memory())
                    }
                    Call::LookAround if std::mem::take(&mut unseen) => close_gaps(&store, &stopped),
                    Call::LookAround | Call::FreeSpare => Ok(()),
                };
                if let Err(error) = done {
                    tracing::warn!(%error, "space that is needed no more may come back later");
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
        Ok(Chores { wake: Some(wake), stop, thread: Some(thread) })
    }

    /// Lets it look whether there is something to do.
    pub(super) fn wake_if(&self, needed: bool) {
        if let Some(wake) = self.wake.as_ref().filter(|_| needed) {
            // Full: it will look anyway.
            let _ = wake.try_send(());
        }
    }

    /// Waits until it is done with what it is at.
    pub(super) fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.wake = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that gives space back has failed");
        }
    }
}

/// What there is to do next.
enum Call {
    /// Whatever is needed.
    Woken,
    /// A file may be due to be given back.
    FreeSpare,
    /// Nobody asks for anything.
    LookAround,
}

/// Waits for the next thing to do. `None`: it is over.
fn next(woken: &Receiver<()>, files: &Files) -> Option<Call> {
    let (within, then) = match files.surplus() > 0 {
        true => (FREE_EVERY, Call::FreeSpare),
        false => (LOOK_EVERY, Call::LookAround),
    };
    match woken.recv_timeout(within) {
        Ok(()) => Some(Call::Woken),
        Err(RecvTimeoutError::Timeout) => Some(then),
        Err(RecvTimeoutError::Disconnected) => None,
    }
}

/// RocksDB has its memory from the C library, which keeps much of what was freed.
#[allow(unsafe_code)]
fn release_memory() {
    // Until nobody reads the tables that were in memory.
    std::thread::sleep(FREE_EVERY);
    #[cfg(target_env = "gnu")]
    // SAFETY: it changes nothing that is in use.
    let _ = unsafe { libc::malloc_trim(0) };
}

/// Notices that writing has stopped. Then the tables go to disk before they are full: they take memory, and what is in the
/// journal alone has to be read again after a crash.
#[derive(Default)]
struct Rest {
    /// What was in the journal alone at the last look.
    seen_bytes: u64,
}

impl Rest {
    /// So little is not worth small files.
    const BYTES_MIN: u64 = 8 * 1024 * 1024;
    /// So little may be written between two looks.
    const STILL_BYTES: u64 = 64 * 1024;

    /// `bytes`: what is in the journal alone now.
    fn has_begun(&mut self, bytes: u64) -> bool {
        let seen = std::mem::replace(&mut self.seen_bytes, bytes);
        bytes >= Self::BYTES_MIN && (seen..=seen + Self::STILL_BYTES).contains(&bytes)
    }
}

/// Lets a few dead files wait for the writer. Under steady retention files die as fast as they are needed, but not in step;
/// to free one and to make another a second later holds up syncs twice.
#[derive(Default)]
struct Surplus {
    /// Since when there has always been one too many.
    since: Option<Instant>,
}

impl Surplus {
    const FILES_MAX: usize = 2;
    /// Short, because on a full disk publishing waits for their space.
    const WAIT_MAX: Duration = Duration::from_secs(5);

    /// Whether one of so many files is given back now.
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

/// Gives the space of deleted rows back. That can take long, so the journal is looked after in between.
pub(super) fn close_gaps(store: &Store, stop: &AtomicBool) -> Result<(), EngineError> {
    let gaps = Gap::worth_closing(store)?;
    if gaps.is_empty() {
        return Ok(());
    }
    // Compaction knows only of deletions that are in files.
    store.flush()?;
    for gap in gaps.into_iter().take_while(|_| !stop.load(Ordering::Relaxed)) {
        gap.close(store)?;
        work(store, stop)?;
    }
    release_memory();
    Ok(())
}

/// Writes what is alive in a file again, so that the file can go.
pub(super) fn empty(store: &Store, file: u64, stop: &AtomicBool) -> Result<(), EngineError> {
    // What no row speaks of counts as dead, and the last write to the file may not be in the tables yet.
    store.settle()?;
    let files = store.files();
    let (view, ()) = files.view(|| ());
    let mut contents = match Contents::of(files, &view, file) {
        Ok(contents) => contents,
        // Readers report the loss. The space of the other files must still come back.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound || is_unreadable(&error) => {
            store.stuck(file);
            return Ok(());
        }
        Err(error) => return Err(EngineError::Io(error.to_string())),
    };
    let named = contents.by_ref().flatten().filter_map(|(key, place)| {
        store.speaks_of(&key, &place).map(|alive| alive.then_some(Moving { key, place })).transpose()
    });
    if !move_all(store, &view, named, stop)? {
        return Ok(());
    }
    if contents.reached_end(store.file_bytes) || move_all(store, &view, store.lying_in(file)?, stop)? {
        store.emptied(file);
    }
    Ok(())
}

/// Whether all of them lie elsewhere now.
fn move_all(
    store: &Store,
    view: &View,
    living: impl Iterator<Item = Result<Moving, EngineError>>,
    stop: &AtomicBool,
) -> Result<bool, EngineError> {
    let (mut moving, mut bytes) = (Vec::new(), 0);
    for one in living {
        let one = one?;
        bytes += one.place.bytes as usize;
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

/// Whether everything could be read.
fn step(store: &Store, view: &View, moving: &mut Vec<Moving>) -> Result<bool, EngineError> {
    let moved = match store.write_again(view, moving) {
        Err(EngineError::DamagedValue(why)) => {
            tracing::warn!(why, "a damaged message stays where it is until somebody reads it");
            moving.iter().for_each(|one| store.stuck(one.place.file));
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
    use super::{Rest, Surplus};

    #[test]
    fn a_few_dead_files_wait_for_the_writer_and_not_for_long() {
        let (mut surplus, begun) = (Surplus::default(), tokio::time::Instant::now().into_std());
        let mut due = |files, waits| surplus.is_due(files, begun + Surplus::WAIT_MAX * waits);
        assert!(!due(1, 0));
        assert!(!due(0, 1), "the writer has taken it");
        assert!(!due(Surplus::FILES_MAX, 2), "these wait anew");
        assert!(due(Surplus::FILES_MAX + 1, 2), "too many");
        assert!(due(2, 3) && due(1, 3), "nobody came for them");
        assert!(!due(0, 3));
    }

    #[test]
    fn tables_go_to_disk_once_much_was_written_and_then_nothing() {
        let mut rest = Rest::default();
        let much = Rest::BYTES_MIN;
        assert!(!rest.has_begun(much), "it is being written");
        assert!(!rest.has_begun(2 * much));
        assert!(rest.has_begun(2 * much + 100), "as good as nothing was added");
        assert!(!rest.has_begun(100), "the tables were put on disk");
        assert!(!rest.has_begun(100), "there is too little");
    }
}
