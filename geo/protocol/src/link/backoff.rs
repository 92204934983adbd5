//! Exponential backoff with jitter.

/// A delay that doubles with each failure, from `first_ms` up to `max_ms`. Jitter keeps links from retrying at once.
#[derive(Clone, Debug)]
pub struct Backoff {
    first_ms: u64,
    max_ms: u64,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff whose delays range from half of `first_ms` to `max_ms`.
    pub fn new(first_ms: u64, max_ms: u64) -> Self {
        Self { first_ms: first_ms.max(1), max_ms: max_ms.max(first_ms).max(1), failures: 0 }
    }

    /// Returns the next delay in milliseconds. `jitter` in `0.0..1.0` scales it from half to full length.
    pub fn next_ms(&mut self, jitter: f64) -> u64 {
        let doubled = self.first_ms.saturating_mul(1 << self.failures.min(20));
        let wait = doubled.min(self.max_ms);
        self.failures = self.failures.saturating_add(1);
        let half = wait / 2;
        half.saturating_add(((wait - half) as f64 * jitter.clamp(0.0, 1.0)) as u64)
    }

    /// Returns to the initial delay, after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}
