//! The line that small batches stand in while the buffer is full and the nodes are too.
//!
//! What is in the buffer either gathers or is on its way. Nodes that are full take no more because more is sent: it only
//! waits there, in batches that have ceased to grow. So only a part of the buffer is on its way then, and the rest gathers.
//! The line is one for all streams, since every round is work for the followers as well: with one for each, partitions of
//! the slowest node would take the buffer, and the others keep everybody busy with small batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};

/// One of so many parts of the buffer may be on its way in batches that could have grown.
const PARTS_ON_THE_WAY: usize = 8;
/// The buffer counts as full where less than one of so many parts is free: more than acks give back at once.
const PARTS_FREE: usize = 4;
/// Whoever has waited so long goes anyway: those ahead may be stuck in partitions without a leader.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The line of one producer.
pub(super) struct Line {
    buffer_bytes: usize,
    wait_max: Duration,
    /// Held by who is first; the others get it in the order in which they came.
    first: Mutex<()>,
    passed_bytes: AtomicUsize,
    answered: Notify,
}

/// Counts a batch as on its way, until it is dropped.
pub(super) struct Pass {
    line: Arc<Line>,
    bytes: usize,
}

impl Line {
    /// For a buffer of so many bytes. Nobody spends more than a quarter of the time that a message has in it.
    pub(super) fn new(buffer_bytes: usize, delivery_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            buffer_bytes,
            wait_max: WAIT_MAX.min(delivery_timeout / 4),
            first: Mutex::new(()),
            passed_bytes: AtomicUsize::new(0),
            answered: Notify::new(),
        })
    }

    /// Whether the buffer counts as full with so many bytes free.
    pub(super) fn is_crowded(&self, free_bytes: usize) -> bool {
        free_bytes < self.buffer_bytes / PARTS_FREE
    }

    /// Waits until a batch may go; `bytes` says what it takes of the buffer by then. Cancel safe.
    pub(super) async fn pass(self: Arc<Self>, bytes: impl FnOnce() -> usize) -> Pass {
        let turn = async {
            let first = self.first.lock().await;
            while self.passed_bytes.load(Ordering::Relaxed) > self.buffer_bytes / PARTS_ON_THE_WAY {
                self.answered.notified().await;
            }
            first
        };
        let first = tokio::time::timeout(self.wait_max, turn).await;
        let bytes = bytes();
        self.passed_bytes.fetch_add(bytes, Ordering::Relaxed);
        // Only now: the next one must see these bytes.
        drop(first);
        Pass { line: self, bytes }
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.line.passed_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.line.answered.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;
    use tokio::time::Instant;

    use super::*;

    const BUFFER_BYTES: usize = 100 * PARTS_ON_THE_WAY;
    const MINUTE: Duration = Duration::from_secs(60);

    fn stand(line: &Arc<Line>, bytes: usize) -> BoxFuture<'static, Pass> {
        Arc::clone(line).pass(move || bytes).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn batches_pass_in_turn_while_little_is_on_its_way() {
        let line = Line::new(BUFFER_BYTES, MINUTE);
        let small: Vec<Pass> = (0..100).map_while(|_| stand(&line, 1).now_or_never()).collect();
        assert_eq!(small.len(), 100, "it is bytes that count");
        let large = stand(&line, 500).now_or_never().expect("whatever its size");
        let [mut gone, mut first, mut second] = [200, 200, 1].map(|bytes| stand(&line, bytes));
        assert!([&mut gone, &mut first, &mut second].iter_mut().all(|next| next.now_or_never().is_none()));
        drop((large, gone));
        assert!((&mut second).now_or_never().is_none(), "it came later");
        let first = first.now_or_never().expect("its turn: who was ahead has left");
        assert!((&mut second).now_or_never().is_none(), "too much is on its way again");
        drop(first);
        assert!(second.now_or_never().is_some());
        drop(small);
        assert_eq!(line.passed_bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_stuck_holds_up_nobody_for_long() {
        let second = Duration::from_secs(1);
        for (delivery_timeout, waits) in [(MINUTE, WAIT_MAX), (4 * second, second)] {
            let line = Line::new(BUFFER_BYTES, delivery_timeout);
            let _stuck = stand(&line, BUFFER_BYTES).await;
            let begun = Instant::now();
            tokio::join!(stand(&line, 1), stand(&line, 1));
            assert_eq!(begun.elapsed(), waits);
        }
    }
}
