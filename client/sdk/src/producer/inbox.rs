//! The handoff between callers of `send` and a partition's sender task.
//!
//! Callers write messages directly into the open batch, and wake the task only when it has something new to decide.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use super::accumulator::{Accumulator, BuilderPool, NewMessage, Pushed};
use super::settings::BatchLimits;
use crate::Error;

/// The work that waits for the sender task.
#[derive(Default)]
pub(super) struct Waiting {
    pub(super) pending: Accumulator,
    /// Each flush completes when all messages below its ordinal are resolved.
    pub(super) flushes: VecDeque<(u64, oneshot::Sender<Result<(), Error>>)>,
    /// No more messages are accepted.
    pub(super) closed: bool,
    /// The task ended prematurely, so the outcome of its batches is unknown.
    lost: bool,
}

/// The side shared by callers and the task.
#[derive(Default)]
pub(super) struct Inbox {
    waiting: Mutex<Waiting>,
    wakeup: Notify,
}

impl Inbox {
    /// Appends a message. Returns `None` if the inbox is closed.
    pub(super) fn push(
        &self,
        sent: &NewMessage<'_>,
        limits: BatchLimits,
        pool: &BuilderPool,
    ) -> Option<Pushed> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return None;
        }
        let pushed = waiting.pending.push(sent, limits, pool);
        drop(waiting);
        if pushed.begins || pushed.fills {
            self.wakeup.notify_one();
        }
        Some(pushed)
    }

    /// Whether there is an open batch that can still grow.
    pub(super) fn has_open_batch(&self, limits: BatchLimits) -> bool {
        let waiting = self.waiting.lock();
        !waiting.pending.is_empty() && !waiting.pending.is_full(limits)
    }

    /// Returns a receiver that completes when all messages pushed so far are resolved, or `None` if the inbox is closed
    /// and nothing is left. The receiver fails if the task ended prematurely and lost its batches.
    pub(super) fn flush(&self) -> Option<oneshot::Receiver<Result<(), Error>>> {
        let (done, flushed) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        if waiting.lost {
            return Some(flushed);
        }
        if waiting.closed {
            return None;
        }
        let until = waiting.pending.next_ordinal();
        waiting.flushes.push_back((until, done));
        drop(waiting);
        self.wakeup.notify_one();
        Some(flushed)
    }

    /// Stops accepting messages. Those already accepted are still sent.
    pub(super) fn close(&self) {
        self.waiting.lock().closed = true;
        self.wakeup.notify_one();
    }

    /// Locks the waiting work. Never hold the lock while encoding or sending a batch.
    pub(super) fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    /// Waits until there is new work. Cancellation safe.
    pub(super) async fn wakeup(&self) {
        self.wakeup.notified().await;
    }
}

/// The sender task's side of the inbox. Dropping it closes the inbox and fails everything that waits in it.
pub(super) struct InboxReceiver(Arc<Inbox>);

impl InboxReceiver {
    pub(super) fn new(inbox: Arc<Inbox>) -> Self {
        Self(inbox)
    }

    /// Returns the shared side, for inspection.
    pub(super) fn shared(&self) -> Arc<Inbox> {
        Arc::clone(&self.0)
    }
}

impl Deref for InboxReceiver {
    type Target = Inbox;

    fn deref(&self) -> &Inbox {
        &self.0
    }
}

impl Drop for InboxReceiver {
    fn drop(&mut self) {
        let mut waiting = self.0.waiting.lock();
        waiting.lost = !waiting.closed;
        waiting.closed = true;
        let left = (std::mem::take(&mut waiting.pending), std::mem::take(&mut waiting.flushes));
        drop(waiting);
        drop(left);
    }
}
