//! Confirms with the control leader that this node's tokens and grants are current.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// State is stale when its last confirmation began longer ago than this.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(4);
/// How long one attempt may take.
pub(crate) const ATTEMPT_MAX: Duration = Duration::from_secs(2);
/// The longest time between the starts of two attempts. They overlap, so that one which waits for a silent leader does
/// not delay the attempt that finds its successor.
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The shortest time between the starts of two attempts, however many callers wait.
const INTERVAL_MIN: Duration = Duration::from_millis(25);
/// Maximum callers that wait for a confirmation. They may be unauthenticated, and so count against no other limit.
const WAITERS_MAX: usize = 1_024;

/// An attempt. They are numbered from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    number: u64,
    began: Instant,
}

/// The confirmations of one node.
pub(crate) struct Confirmations {
    begun: AtomicU64,
    /// The latest attempt that has succeeded.
    confirmed: watch::Sender<Option<Attempt>>,
    wanted: Notify,
    waiters: Semaphore,
}

impl Confirmations {
    pub(crate) fn new() -> Self {
        Self {
            begun: AtomicU64::new(0),
            confirmed: watch::Sender::new(None),
            wanted: Notify::new(),
            waiters: Semaphore::new(WAITERS_MAX),
        }
    }

    /// A time before which every committed change is in the local state, or `None` if the state is stale.
    pub(crate) fn current_as_of(&self) -> Option<Instant> {
        let confirmed = *self.confirmed.borrow();
        confirmed.map(|attempt| attempt.began).filter(|began| began.elapsed() <= STALE_AFTER)
    }

    /// Waits for a confirmation that begins after this call. Returns false if none succeeds within `wait`, or if too
    /// many callers wait. Cancel safe.
    pub(crate) async fn next(&self, wait: Duration) -> bool {
        let Ok(_waiting) = self.waiters.try_acquire() else { return false };
        let begun = self.begun.load(Ordering::SeqCst);
        let mut confirmed = self.confirmed.subscribe();
        self.wanted.notify_one();
        let later =
            async { confirmed.wait_for(|last| last.is_some_and(|last| last.number > begun)).await.is_ok() };
        timeout(wait, later).await.unwrap_or(false)
    }

    /// Makes attempts forever. `confirm` returns true once the local state has all that was committed before its call.
    pub(crate) async fn run<F: Future<Output = bool>>(&self, confirm: impl Fn() -> F) {
        let mut running = FuturesUnordered::new();
        loop {
            let attempt =
                Attempt { number: self.begun.fetch_add(1, Ordering::SeqCst) + 1, began: Instant::now() };
            let outcome = timeout(ATTEMPT_MAX, confirm());
            running.push(async move { outcome.await.unwrap_or(false).then_some(attempt) });
            let mut due = pin!(sleep(INTERVAL_MAX));
            loop {
                let is_idle = running.is_empty();
                tokio::select! {
                    biased;
                    Some(outcome) = running.next() => self.record(outcome),
                    () = &mut due => break,
                    () = self.wanted.notified(), if is_idle => {
                        sleep_until(attempt.began + INTERVAL_MIN).await;
                        break;
                    }
                }
            }
        }
    }

    fn record(&self, outcome: Option<Attempt>) {
        self.confirmed.send_if_modified(|confirmed| {
            let is_later = outcome > *confirmed;
            *confirmed = outcome.max(*confirmed);
            is_later
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(5);

    /// Runs confirmations against a leader that never answers the attempts which begin during `silence`, in ms.
    fn start(silence: std::ops::Range<u128>) -> Arc<Confirmations> {
        let (confirmations, start) = (Arc::new(Confirmations::new()), Instant::now());
        let running = Arc::clone(&confirmations);
        let confirm = move || {
            let is_silent = silence.contains(&start.elapsed().as_millis());
            async move {
                sleep(if is_silent { Duration::from_secs(3_600) } else { ROUND_TRIP }).await;
                true
            }
        };
        tokio::spawn(async move { running.run(confirm).await });
        confirmations
    }

    #[tokio::test(start_paused = true)]
    async fn failover_does_not_make_the_state_stale() {
        let confirmations = start(900..3_400);
        for _ in 0..100 {
            sleep(Duration::from_millis(100)).await;
            assert!(confirmations.current_as_of().is_some());
        }
        assert!(confirmations.begun.load(Ordering::SeqCst) <= 21, "two attempts a second");
    }

    #[tokio::test(start_paused = true)]
    async fn state_is_stale_before_the_first_confirmation_and_after_a_long_silence() {
        let confirmations = start(100..u128::MAX);
        assert_eq!(confirmations.current_as_of(), None);
        sleep(STALE_AFTER - ROUND_TRIP).await;
        assert!(confirmations.current_as_of().is_some());
        sleep(2 * ROUND_TRIP).await;
        assert_eq!(confirmations.current_as_of(), None);
        assert!(!confirmations.next(Duration::from_secs(1)).await);
    }

    #[tokio::test(start_paused = true)]
    async fn waiter_ignores_an_attempt_that_began_before_it() {
        let confirmations = start(0..0);
        sleep(ROUND_TRIP / 2).await;
        let asked = Instant::now();
        assert!(confirmations.next(ATTEMPT_MAX).await);
        assert!(confirmations.current_as_of() >= Some(asked));
        assert!(asked.elapsed() < 2 * INTERVAL_MIN, "{:?}", asked.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_share_attempts_at_a_bounded_rate() {
        let (confirmations, began) = (start(0..0), Instant::now());
        while began.elapsed() < Duration::from_secs(1) {
            let waiters = (0..100).map(|_| confirmations.next(ATTEMPT_MAX));
            assert!(futures::future::join_all(waiters).await.into_iter().all(|confirmed| confirmed));
        }
        assert!(confirmations.begun.load(Ordering::SeqCst) <= 42);
    }
}
