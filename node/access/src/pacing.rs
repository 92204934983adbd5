//! Limits the rate of events, and the rate and concurrency of an account's admin calls.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum concurrent admin calls of one account on one node.
const ADMIN_CALLS_MAX: usize = 16;
/// The rate of one account's admin calls on one node, and separately of its calls that open a named producer.
const ADMIN_RATE: Rate = Rate { per_second: 100, burst: 100 };

/// A sustained rate, and how many events may come at once.
#[derive(Clone, Copy)]
pub(crate) struct Rate {
    pub(crate) per_second: u32,
    pub(crate) burst: u32,
}

/// A token bucket, kept as the time at which it is full again.
pub(crate) struct Bucket {
    interval: Duration,
    /// How far `full_at` may be ahead while a token is left.
    slack: Duration,
    full_at: Instant,
}

impl Bucket {
    pub(crate) fn new(rate: Rate) -> Self {
        let interval = Duration::from_secs(1) / rate.per_second;
        Self { interval, slack: interval * (rate.burst - 1), full_at: Instant::now() }
    }

    /// Takes a token, or returns how long it takes until there is one.
    pub(crate) fn take(&mut self) -> Result<(), Duration> {
        let now = Instant::now();
        let wait = self.full_at.saturating_duration_since(now).saturating_sub(self.slack);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.full_at = self.full_at.max(now) + self.interval;
        Ok(())
    }
}

/// The limits on the admin calls of one account.
pub(crate) struct Pacer {
    running: Arc<Semaphore>,
    bucket: Mutex<Bucket>,
}

impl Default for Pacer {
    fn default() -> Self {
        Self {
            running: Arc::new(Semaphore::new(ADMIN_CALLS_MAX)),
            bucket: Mutex::new(Bucket::new(ADMIN_RATE)),
        }
    }
}

/// Counts an admin call as running until it is dropped.
pub(crate) struct Turn {
    _running: Option<OwnedSemaphorePermit>,
    /// Keeps the account's entry in its table.
    _pacer: Arc<Pacer>,
}

impl Pacer {
    /// Waits, in FIFO order, until another call may begin. Cancel safe.
    pub(crate) async fn turn(self: Arc<Self>) -> Turn {
        // The semaphore is never closed.
        let running = Arc::clone(&self.running).acquire_owned().await.ok();
        let mut bucket = self.bucket.lock().await;
        while let Err(wait) = bucket.take() {
            tokio::time::sleep(wait).await;
        }
        drop(bucket);
        Turn { _running: running, _pacer: self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn admin_calls_beyond_the_burst_wait_for_the_rate() {
        let (pacer, began) = (Arc::new(Pacer::default()), Instant::now());
        for _ in 0..ADMIN_RATE.burst {
            Arc::clone(&pacer).turn().await;
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        for _ in 0..2 * ADMIN_RATE.per_second {
            Arc::clone(&pacer).turn().await;
        }
        assert!((2_000..2_020).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn admin_call_waits_while_too_many_run() {
        let (pacer, mut turns) = (Arc::new(Pacer::default()), Vec::new());
        for _ in 0..ADMIN_CALLS_MAX {
            turns.push(Arc::clone(&pacer).turn().await);
        }
        let minute = Duration::from_secs(60);
        assert!(tokio::time::timeout(minute, Arc::clone(&pacer).turn()).await.is_err());
        turns.pop();
        assert!(tokio::time::timeout(minute, pacer.turn()).await.is_ok());
    }
}
