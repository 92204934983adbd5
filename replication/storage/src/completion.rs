//! Completes writes: waits for the sync, then runs the completion callbacks.
//!
//! When the disk is the bottleneck, a separate thread, the [`Syncer`], does this while the writer copies the next write
//! into the page cache. A write that is not full waits for the previous sync before it begins, so that more can join
//! it. MySQL's redo log uses two threads for the same reason.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use crate::engine::{Engine, EngineError};
use crate::writer::{Done, WRITE_BYTES_MAX};

/// A write that was passed to [`Engine::begin`], with the result of that call.
pub(crate) struct PendingWrite {
    pub(crate) result: Result<(), EngineError>,
    pub(crate) done: Vec<Done>,
    /// Bytes that this write contributes to the backlog.
    pub(crate) queued_bytes: usize,
}

/// Counters of the writer's progress.
#[derive(Default)]
pub(crate) struct Progress {
    /// Bytes of queued and in-flight writes.
    pub(crate) backlog_bytes: AtomicU64,
    /// Number of completed writes.
    pub(crate) writes: AtomicU64,
    /// Number of writes that were handed to the syncer.
    pub(crate) overlapping: AtomicU64,
}

impl Progress {
    /// Bytes queued behind `under_way`, which must be the only write in flight.
    fn waiting_bytes(&self, under_way: &PendingWrite) -> u64 {
        self.backlog_bytes.load(Ordering::Relaxed).saturating_sub(under_way.queued_bytes as u64)
    }
}

/// Completes writes in the order in which they began.
#[derive(Clone)]
pub(crate) struct Completer {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) failed: watch::Sender<Option<EngineError>>,
}

impl Completer {
    /// Returns `false` if the engine has failed.
    fn end(&self, begun: PendingWrite) -> bool {
        let result = begun.result.and_then(|()| self.engine.settle());
        self.progress.writes.fetch_add(1, Ordering::Relaxed);
        self.progress.backlog_bytes.fetch_sub(begun.queued_bytes as u64, Ordering::Relaxed);
        for done in begun.done {
            done(result.clone());
        }
        if let Err(error) = result.and_then(|()| self.engine.follow_up()) {
            tracing::error!(%error, "a write to the data directory failed; this node must stop");
            self.failed.send_replace(Some(error));
            return false;
        }
        true
    }
}

/// The state of the syncer.
#[derive(Default)]
enum Work {
    #[default]
    Nothing,
    Given(PendingWrite),
    Completing,
    /// The syncer has stopped or must stop.
    Over,
}

/// The slot through which the writer hands a write to the syncer.
#[derive(Default)]
struct Handoff {
    work: Mutex<Work>,
    changed: Condvar,
}

impl Handoff {
    fn set(&self, work: Work) {
        *self.work.lock() = work;
        self.changed.notify_all();
    }
}

/// The writer's handle for completing writes, inline or through the syncer.
pub(crate) struct CompletionHandle {
    completion: Completer,
    syncer: Option<Arc<Handoff>>,
}

impl CompletionHandle {
    pub(crate) fn new(completion: Completer) -> Self {
        Self { completion, syncer: None }
    }

    /// Creates a syncer to which later writes can be handed.
    pub(crate) fn share(&mut self) -> Syncer {
        let handoff = Arc::<Handoff>::default();
        self.syncer = Some(Arc::clone(&handoff));
        Syncer { completion: self.completion.clone(), handoff }
    }

    /// Completes a write, or hands it to the syncer if `may_last` is set and another full write is waiting. Returns
    /// `false` if the engine has failed.
    pub(crate) fn end(&self, begun: PendingWrite, may_last: bool) -> bool {
        if let Some(handoff) = &self.syncer {
            let mut work = handoff.work.lock();
            handoff.changed.wait_while(&mut work, |work| matches!(work, Work::Given(_) | Work::Completing));
            if matches!(*work, Work::Over) {
                begun.done.into_iter().for_each(|done| done(Err(EngineError::Closed)));
                return false;
            }
            let progress = &self.completion.progress;
            let full = progress.waiting_bytes(&begun) >= WRITE_BYTES_MAX as u64;
            if may_last && full && begun.result.is_ok() {
                progress.overlapping.fetch_add(1, Ordering::Relaxed);
                *work = Work::Given(begun);
                handoff.changed.notify_all();
                return true;
            }
        }
        self.completion.end(begun)
    }

    pub(crate) fn engine(&self) -> &Arc<dyn Engine> {
        &self.completion.engine
    }
}

impl Drop for CompletionHandle {
    fn drop(&mut self) {
        if let Some(handoff) = &self.syncer {
            let mut work = handoff.work.lock();
            handoff.changed.wait_while(&mut work, |work| matches!(work, Work::Given(_) | Work::Completing));
            *work = Work::Over;
            handoff.changed.notify_all();
        }
    }
}

/// Syncs and completes writes while the writer begins the next ones. It needs its own thread.
pub struct Syncer {
    completion: Completer,
    handoff: Arc<Handoff>,
}

impl Syncer {
    /// Runs until the writer is dropped or the engine fails. Blocks its thread on disk I/O.
    pub fn run(self) {
        while let Some(begun) = self.next() {
            if !self.completion.end(begun) {
                return;
            }
            self.handoff.set(Work::Nothing);
        }
    }

    fn next(&self) -> Option<PendingWrite> {
        let mut work = self.handoff.work.lock();
        self.handoff.changed.wait_while(&mut work, |work| matches!(work, Work::Nothing));
        match std::mem::replace(&mut *work, Work::Completing) {
            Work::Given(begun) => Some(begun),
            _ => None,
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        // The writer must not wait for a syncer that has stopped, whatever the cause.
        self.handoff.set(Work::Over);
    }
}
