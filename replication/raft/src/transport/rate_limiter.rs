//! Limits the traffic that builds new replicas.
//!
//! Snapshots and appends to learners share one rate per sending node, however many replicas are being built. Appends to
//! voters are not limited, because quorums need them.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// After a pause, this much time's worth of bytes may be sent at once.
const BURST: Duration = Duration::from_millis(100);

/// Limits a rate in bytes per second.
pub struct RateLimiter {
    bytes_per_second: Option<u64>,
    /// When all admitted bytes will have been sent at this rate.
    gone_at: Mutex<Instant>,
}

impl RateLimiter {
    /// A limiter with this rate. 0 means unlimited.
    pub fn new(bytes_per_second: u64) -> Self {
        let bytes_per_second = Some(bytes_per_second).filter(|rate| *rate > 0);
        Self { bytes_per_second, gone_at: Mutex::new(Instant::now()) }
    }

    /// Waits until the bytes admitted earlier have been sent. A cancelled call still uses up its share.
    pub(super) async fn pass(&self, bytes: usize) {
        if let Some(rate) = self.bytes_per_second {
            let begins = self.reserve(Duration::from_secs_f64(bytes as f64 / rate as f64));
            tokio::time::sleep_until(begins).await;
        }
    }

    fn reserve(&self, takes: Duration) -> Instant {
        let now = Instant::now();
        let mut gone_at = self.gone_at.lock();
        let begins = (*gone_at).max(now.checked_sub(BURST).unwrap_or(now));
        *gone_at = begins + takes;
        begins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_senders_share_the_rate() {
        let (rate_limiter, began) = (RateLimiter::new(1_000_000), Instant::now());
        let chunk = async || {
            for _ in 0..10 {
                rate_limiter.pass(100_000).await;
            }
        };
        tokio::join!(chunk(), chunk(), chunk());
        let took = began.elapsed();
        assert!(took >= Duration::from_millis(2_800) && took <= Duration::from_secs(3), "{took:?} for 3 MB");
    }

    #[tokio::test(start_paused = true)]
    async fn pause_saves_at_most_one_burst() {
        let rate_limiter = RateLimiter::new(1_000_000);
        tokio::time::advance(Duration::from_secs(60)).await;
        let began = Instant::now();
        for _ in 0..11 {
            rate_limiter.pass(100_000).await;
        }
        assert!(began.elapsed() >= Duration::from_millis(900), "{:?} for 1.1 MB", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn zero_rate_is_unlimited() {
        let began = Instant::now();
        RateLimiter::new(0).pass(usize::MAX).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
    }
}
