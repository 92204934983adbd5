//! Buffer backpressure: limits partial batches in flight while both the buffer and the nodes are full.
//!
//! Buffered messages are either accumulating or in flight. Sending more to saturated nodes only queues batches there
//! that can no longer grow, so only a fraction of the buffer is allowed in flight and the rest keeps accumulating. All
//! streams share one queue, because every Raft round also loads the followers. With one queue per stream, the slowest
//! node's partitions would take the whole buffer while the others kept every node busy with small batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};

/// Partial batches in flight may take one part in this many of the buffer.
const PARTS_IN_FLIGHT: usize = 8;
/// The buffer counts as full when less than one part in this many is free, which is more than acks release at once.
const PARTS_FREE: usize = 4;
/// A batch that has waited this long is sent anyway, because those ahead may belong to leaderless partitions.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The backpressure queue of one producer.
pub(super) struct Backpressure {
    buffer_bytes: usize,
    wait_max: Duration,
    /// Held by the first waiter. The others acquire it in arrival order.
    first: Mutex<()>,
    in_flight_bytes: AtomicUsize,
    answered: Notify,
}

/// Counts a batch as in flight until it is dropped.
pub(super) struct BufferPermit {
    backpressure: Arc<Backpressure>,
    bytes: usize,
}

impl Backpressure {
    /// Creates the queue for a buffer of `buffer_bytes`. No batch waits more than a quarter of the delivery timeout.
    pub(super) fn new(buffer_bytes: usize, delivery_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            buffer_bytes,
            wait_max: WAIT_MAX.min(delivery_timeout / 4),
            first: Mutex::new(()),
            in_flight_bytes: AtomicUsize::new(0),
            answered: Notify::new(),
        })
    }

    /// Whether the buffer counts as full with `free_bytes` free.
    pub(super) fn is_buffer_full(&self, free_bytes: usize) -> bool {
        free_bytes < self.buffer_bytes / PARTS_FREE
    }

    /// Waits until a batch may be sent. `bytes` returns its buffer usage at that time. Cancellation safe.
    pub(super) async fn permit(self: Arc<Self>, bytes: impl FnOnce() -> usize) -> BufferPermit {
        let permit_wait = async {
            let first = self.first.lock().await;
            while self.in_flight_bytes.load(Ordering::Relaxed) > self.buffer_bytes / PARTS_IN_FLIGHT {
                self.answered.notified().await;
            }
            first
        };
        let first = tokio::time::timeout(self.wait_max, permit_wait).await;
        let bytes = bytes();
        self.in_flight_bytes.fetch_add(bytes, Ordering::Relaxed);
        // Unlock only now, so that the next waiter sees these bytes.
        drop(first);
        BufferPermit { backpressure: self, bytes }
    }
}

impl Drop for BufferPermit {
    fn drop(&mut self) {
        self.backpressure.in_flight_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.backpressure.answered.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::BoxFuture;
    use tokio::time::Instant;

    use super::*;

    const BUFFER_BYTES: usize = 100 * PARTS_IN_FLIGHT;
    const MINUTE: Duration = Duration::from_secs(60);

    fn acquire(backpressure: &Arc<Backpressure>, bytes: usize) -> BoxFuture<'static, BufferPermit> {
        Arc::clone(backpressure).permit(move || bytes).boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn backpressure_admits_in_order_below_byte_limit() {
        let backpressure = Backpressure::new(BUFFER_BYTES, MINUTE);
        let small: Vec<BufferPermit> =
            (0..100).map_while(|_| acquire(&backpressure, 1).now_or_never()).collect();
        assert_eq!(small.len(), 100, "it is bytes that count");
        let large = acquire(&backpressure, 500).now_or_never().expect("whatever its size");
        let [mut gone, mut first, mut second] = [200, 200, 1].map(|bytes| acquire(&backpressure, bytes));
        assert!([&mut gone, &mut first, &mut second].iter_mut().all(|next| next.now_or_never().is_none()));
        drop((large, gone));
        assert!((&mut second).now_or_never().is_none(), "it came later");
        let first = first.now_or_never().expect("its turn: who was ahead has left");
        assert!((&mut second).now_or_never().is_none(), "too much is on its way again");
        drop(first);
        assert!(second.now_or_never().is_some());
        drop(small);
        assert_eq!(backpressure.in_flight_bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn backpressure_wait_is_bounded() {
        let second = Duration::from_secs(1);
        for (delivery_timeout, waits) in [(MINUTE, WAIT_MAX), (4 * second, second)] {
            let backpressure = Backpressure::new(BUFFER_BYTES, delivery_timeout);
            let _stuck = acquire(&backpressure, BUFFER_BYTES).await;
            let begun = Instant::now();
            tokio::join!(acquire(&backpressure, 1), acquire(&backpressure, 1));
            assert_eq!(begun.elapsed(), waits);
        }
    }
}
