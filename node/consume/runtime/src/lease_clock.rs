//! The monotonic clock for leases.
//!
//! It starts at the wall clock's time and then runs independently, so that a wall clock jump neither expires all
//! leases at once nor prolongs them.

use std::sync::Arc;

use meridian_model::{Clock, UnixMs};
use tokio::time::Instant;

/// Maximum difference from the wall clock, in milliseconds. A larger one counts as a clock jump.
const DRIFT_MS_MAX: u64 = 2_000;

/// The clock of one partition's task.
pub(crate) struct LeaseClock {
    clock: Arc<dyn Clock>,
    began: UnixMs,
    since: Instant,
}

impl LeaseClock {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let (began, since) = (clock.now(), Instant::now());
        Self { clock, began, since }
    }

    pub(crate) fn now(&self) -> UnixMs {
        self.began.plus_ms(self.since.elapsed().as_millis() as u64)
    }

    /// Resynchronizes if the wall clock has jumped, and returns the jump in milliseconds (positive if forward).
    pub(crate) fn follow(&mut self) -> Option<i64> {
        let ahead_ms = self.clock.now().0 as i64 - self.now().0 as i64;
        if ahead_ms.unsigned_abs() <= DRIFT_MS_MAX {
            return None;
        }
        *self = Self::new(Arc::clone(&self.clock));
        Some(ahead_ms)
    }
}
