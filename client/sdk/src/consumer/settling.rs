//! The future of an ack, nack, lease extension, seek or drain.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::Error;

/// A future that resolves when an ack, nack or other consumer request is durable or has been rejected. Dropping it does
/// not cancel the request.
///
/// # Errors
///
/// - [`Error::Refused`] with `NOT_HELD`, `LEASE_ENDED` or `STALE_DELIVERY`: the message is no longer held.
/// - [`Error::Indeterminate`]: the response was lost and a retry could count twice, or the consumer was closed.
#[must_use = "the request is sent either way, but only awaiting this reports whether it succeeded"]
pub struct Settling(Arc<Completion>);

#[derive(Default)]
struct Completion(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    left: usize,
    failed: Option<Error>,
    waker: Option<Waker>,
}

impl Settling {
    /// Creates a future that waits for `messages` waiters, and returns them with it.
    pub(super) fn of(messages: usize) -> (Self, Vec<Waiter>) {
        let completion = Arc::<Completion>::default();
        completion.0.lock().left = messages;
        let waiters = (0..messages).map(|_| Waiter(Some(completion.clone()))).collect();
        (Self(completion), waiters)
    }

    /// Creates a future with a single waiter.
    pub(super) fn one() -> (Self, Waiter) {
        let completion = Arc::<Completion>::default();
        completion.0.lock().left = 1;
        (Self(completion.clone()), Waiter(Some(completion)))
    }

    /// Creates a future that has already failed.
    pub(super) fn refused(error: Error) -> Self {
        let (settling, waiter) = Self::one();
        waiter.settle(Err(error));
        settling
    }
}

impl Future for Settling {
    type Output = Result<(), Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut progress = self.0.0.lock();
        if progress.left == 0 {
            return Poll::Ready(progress.failed.clone().map_or(Ok(()), Err));
        }
        match &mut progress.waker {
            Some(waker) => waker.clone_from(context.waker()),
            None => progress.waker = Some(context.waker().clone()),
        }
        Poll::Pending
    }
}

impl fmt::Debug for Settling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settling").field("left", &self.0.0.lock().left).finish_non_exhaustive()
    }
}

/// Resolves one part of a [`Settling`]. If it is dropped unresolved, the outcome is indeterminate.
pub(super) struct Waiter(Option<Arc<Completion>>);

impl Waiter {
    /// A waiter without a future.
    pub(super) fn none() -> Self {
        Self(None)
    }

    /// Splits the waiter into two, both of which must be resolved.
    pub(super) fn split(self) -> (Self, Self) {
        let other = self.0.clone();
        if let Some(completion) = &other {
            completion.0.lock().left += 1;
        }
        (self, Self(other))
    }

    pub(super) fn settle(mut self, outcome: Result<(), Error>) {
        self.resolve(|| outcome);
    }

    fn resolve(&mut self, outcome: impl FnOnce() -> Result<(), Error>) {
        let Some(completion) = self.0.take() else { return };
        let mut progress = completion.0.lock();
        progress.left -= 1;
        if let Err(error) = outcome() {
            progress.failed.get_or_insert(error);
        }
        let waker = if progress.left == 0 { progress.waker.take() } else { None };
        drop(progress);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.resolve(|| Err(in_doubt()));
    }
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Waiter")
    }
}

/// The error for a request with an unknown outcome.
pub(super) fn in_doubt() -> Error {
    Error::Indeterminate { what: "ack, nack, lease extension or seek".into(), last: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn settling_awaits_all_waiters_and_reports_first_failure() {
        let (settling, waiters) = Settling::of(3);
        let waiting = tokio::spawn(settling);
        tokio::task::yield_now().await;
        let mut waiters = waiters.into_iter();
        waiters.next().expect("three").settle(Ok(()));
        waiters.next().expect("three").settle(Err(Error::Closed));
        assert!(!waiting.is_finished());
        waiters.next().expect("three").settle(Err(Error::invalid("late", "counts no more")));
        assert!(matches!(waiting.await.expect("runs"), Err(Error::Closed)));
    }

    #[tokio::test]
    async fn dropped_waiter_is_indeterminate_and_empty_settling_succeeds() {
        let (settling, waiter) = Settling::one();
        drop(waiter);
        assert!(matches!(settling.await, Err(Error::Indeterminate { .. })));
        let (settling, waiters) = Settling::of(0);
        assert!(waiters.is_empty());
        settling.await.expect("nothing was said");
    }
}
