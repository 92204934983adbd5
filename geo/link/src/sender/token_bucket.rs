//! A token bucket with one token per byte, for the link's bandwidth cap and the backlog throttle.

/// May be overdrawn by one frame, and the debt is repaid before the next. So any frame can pass and the rate holds.
#[derive(Clone, Debug)]
pub(super) struct TokenBucket {
    per_second: u64,
    /// The burst size, in milliseconds at the configured rate.
    burst_ms: u64,
    /// The balance, in thousandths of a byte.
    tokens: i128,
    filled_ms: u64,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub(super) fn new(per_second: u64, burst_ms: u64, now_ms: u64) -> Self {
        let per_second = per_second.max(1);
        let mut bucket = Self { per_second, burst_ms, tokens: 0, filled_ms: now_ms };
        bucket.tokens = bucket.most();
        bucket
    }

    fn most(&self) -> i128 {
        i128::from(self.per_second) * i128::from(self.burst_ms)
    }

    /// Changes the rate. Any debt is kept.
    pub(super) fn set_rate(&mut self, per_second: u64, now_ms: u64) {
        self.fill(now_ms);
        self.per_second = per_second.max(1);
        self.tokens = self.tokens.min(self.most());
    }

    /// Returns the milliseconds until something may be sent, or `None` if it may be sent now.
    pub(super) fn wait_ms(&mut self, now_ms: u64) -> Option<u64> {
        self.fill(now_ms);
        let missing = 1 - self.tokens;
        (missing > 0).then(|| u64::try_from(missing / i128::from(self.per_second)).unwrap_or(u64::MAX).max(1))
    }

    /// Charges for `bytes` bytes sent.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.tokens -= bytes as i128 * 1_000;
    }

    fn fill(&mut self, now_ms: u64) {
        let passed = now_ms.saturating_sub(self.filled_ms);
        self.filled_ms = self.filled_ms.max(now_ms);
        self.tokens = (self.tokens + i128::from(passed) * i128::from(self.per_second)).min(self.most());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_bucket_exceeds_its_rate_by_at_most_one_frame() {
        let (mut bucket, mut now_ms, mut sent) = (TokenBucket::new(10_000, 1_000, 0), 0, 0);
        while now_ms < 60_000 {
            match bucket.wait_ms(now_ms) {
                Some(wait_ms) => now_ms += wait_ms,
                None => {
                    bucket.spend(35_000);
                    sent += 35_000;
                }
            }
        }
        // The bucket starts with one second of tokens.
        assert!((600_000..=61 * 10_000 + 35_000).contains(&sent), "{sent}");
    }
}
