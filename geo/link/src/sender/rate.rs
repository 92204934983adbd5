//! Measures the bytes sent and the send rate.

/// The sampling interval, in milliseconds.
const EVERY_MS: u64 = 1_000;

/// A byte counter with an exponential moving average over about four seconds.
#[derive(Debug)]
pub(super) struct RateMeter {
    total: u64,
    per_second: f64,
    taken_ms: u64,
    taken: u64,
}

impl RateMeter {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { total: 0, per_second: 0.0, taken_ms: now_ms, taken: 0 }
    }

    pub(super) fn sent(&mut self, bytes: usize) {
        self.total += bytes as u64;
    }

    pub(super) fn passed(&mut self, now_ms: u64) {
        let passed = now_ms.saturating_sub(self.taken_ms);
        if passed >= EVERY_MS {
            let latest = (self.total - self.taken) as f64 * 1_000.0 / passed as f64;
            self.per_second += (latest - self.per_second) / 4.0;
            (self.taken_ms, self.taken) = (now_ms, self.total);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn per_second(&self) -> u64 {
        self.per_second as u64
    }
}
