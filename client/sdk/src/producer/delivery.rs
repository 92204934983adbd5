//! The future of a published message, whose outcome is set once for its whole batch.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use meridian_model::{LogId, MessageId, Offset};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Error;

/// The publish ack of a message: a quorum of the replicas has synced it to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The permanent id of the message.
    pub id: MessageId,
    /// The partition number.
    pub partition: u32,
    /// The offset in the partition, which is also part of `id`.
    pub offset: Offset,
    /// Whether an earlier attempt, whose ack was lost, had already stored the batch. The message is stored only once.
    pub duplicate: bool,
}

/// A future that resolves when a quorum has acked a message, or the publish has failed. Dropping it does not cancel the
/// publish.
///
/// # Errors
///
/// - [`Error::Timeout`] or [`Error::Refused`]: the message was not stored. The exception is the reason
///   `DUPLICATE_BEYOND_WINDOW`: it was stored, at an offset that is no longer known.
/// - [`Error::Indeterminate`]: the message may or may not be stored.
/// - [`Error::Fenced`]: a producer with the same name took over before the message was stored.
pub struct Delivery {
    completion: Arc<Completion>,
    /// The index of the message in its batch.
    number: u32,
    /// The index of its waker, once it has been polled.
    waker_index: Option<usize>,
}

impl Delivery {
    /// Returns when the producer received the ack, or `None` if the message is still pending or has failed.
    ///
    /// Use it to measure latency: partitions ack in any order, so awaiting deliveries in sequence observes some acks
    /// late.
    pub fn acked_at(&self) -> Option<std::time::Instant> {
        match self.completion.outcome.get()? {
            Outcome::Acked { at, .. } => Some(at.into_std()),
            Outcome::Failed(_) => None,
        }
    }
}

impl Future for Delivery {
    type Output = Result<Receipt, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { completion, number, waker_index } = &mut *self;
        if let Some(outcome) = completion.outcome.get() {
            return Poll::Ready(outcome.of(*number));
        }
        let mut wakers = completion.wakers.lock();
        // Check again under the lock: the resolver sets the outcome before it takes the wakers.
        if let Some(outcome) = completion.outcome.get() {
            return Poll::Ready(outcome.of(*number));
        }
        match waker_index.and_then(|waker_index| wakers.get_mut(waker_index)) {
            Some(waker) => waker.clone_from(context.waker()),
            None => {
                *waker_index = Some(wakers.len());
                wakers.push(context.waker().clone());
            }
        }
        Poll::Pending
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery").field("number", &self.number).finish_non_exhaustive()
    }
}

/// The outcome of all messages of one batch.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// Stored, starting at offset `base`.
    Acked { log: LogId, partition: u32, base: u64, duplicate: bool, at: Instant },
    /// Not stored, or not known to be.
    Failed(Error),
}

impl Outcome {
    fn of(&self, number: u32) -> Result<Receipt, Error> {
        match self {
            Outcome::Acked { log, partition, base, duplicate, .. } => {
                let offset = Offset(base + u64::from(number));
                let id = MessageId { log: *log, offset };
                Ok(Receipt { id, partition: *partition, offset, duplicate: *duplicate })
            }
            Outcome::Failed(error) => Err(error.clone()),
        }
    }
}

#[derive(Default)]
struct Completion {
    outcome: OnceLock<Outcome>,
    /// At most one per message.
    wakers: Mutex<Vec<Waker>>,
}

/// Resolves all deliveries of one batch. If it is dropped unresolved, as when the runtime shuts down, they fail as
/// indeterminate.
pub(super) struct Promise(Arc<Completion>);

impl Promise {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Returns the delivery of the message with this index in the batch.
    pub(super) fn delivery(&self, number: u32) -> Delivery {
        Delivery { completion: Arc::clone(&self.0), number, waker_index: None }
    }

    pub(super) fn settle(self, outcome: Outcome) {
        self.resolve(outcome);
    }

    fn resolve(&self, outcome: Outcome) {
        if self.0.outcome.set(outcome).is_ok() {
            let wakers = std::mem::take(&mut *self.0.wakers.lock());
            wakers.into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        if self.0.outcome.get().is_none() {
            self.resolve(Outcome::Failed(Error::Indeterminate { what: "publish".into(), last: None }));
        }
    }
}

impl fmt::Debug for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Promise")
    }
}

/// The deliveries of a batch, and the buffer space that it holds until it is resolved.
#[derive(Debug)]
pub(super) struct Waiters {
    pub(super) promise: Promise,
    pub(super) buffer_bytes: usize,
    /// The number of one-way messages in the batch.
    pub(super) one_way: u64,
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    fn acked() -> Outcome {
        Outcome::Acked { log: LogId([7; 16]), partition: 2, base: 40, duplicate: false, at: Instant::now() }
    }

    #[tokio::test]
    async fn delivery_resolves_to_its_own_offset() {
        let promise = Promise::new();
        let early = tokio::spawn(promise.delivery(1));
        let mut polled = promise.delivery(2);
        for _ in 0..3 {
            assert!((&mut polled).now_or_never().is_none());
        }
        tokio::task::yield_now().await;
        let late = promise.delivery(0);
        promise.settle(acked());
        assert_eq!(early.await.expect("runs").expect("acked").offset, Offset(41));
        assert_eq!(polled.await.expect("acked").offset, Offset(42));
        assert_eq!(late.await.expect("acked").id.offset, Offset(40));
    }

    #[tokio::test(start_paused = true)]
    async fn acked_at_is_ack_time_not_poll_time() {
        let (promise, failing) = (Promise::new(), Promise::new());
        let (mut delivery, failed) = (promise.delivery(0), failing.delivery(0));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(delivery.acked_at(), None);
        let came = Instant::now().into_std();
        promise.settle(acked());
        drop(failing);
        tokio::time::advance(Duration::from_secs(1)).await;
        (&mut delivery).await.expect("acked");
        assert_eq!((delivery.acked_at(), failed.acked_at()), (Some(came), None));
    }

    #[tokio::test]
    async fn dropped_promise_fails_deliveries_as_indeterminate() {
        let promise = Promise::new();
        let waiting = tokio::spawn(promise.delivery(0));
        tokio::task::yield_now().await;
        drop(promise);
        assert!(matches!(waiting.await.expect("runs"), Err(Error::Indeterminate { .. })));
    }
}
