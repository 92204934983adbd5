//! Counts refused requests, and logs them with a rate limit.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use meridian_model::Region;
use tokio::time::Instant;

use super::LinkReceiver;
use crate::PartitionName;

/// The minimum interval between warnings for the same region and reason.
const WARNED_EVERY: Duration = Duration::from_secs(60);

/// The time of the last warning, by region and reason. Both sets are small.
pub(super) type Warned = BTreeMap<(Region, &'static str), Instant>;

impl LinkReceiver {
    /// Counts and logs a refused request. `from` must be a linked region, which bounds the rate limiter's state.
    pub fn refused(&self, from: &Region, partition: &PartitionName, reason: &'static str, why: &dyn Display) {
        self.count(|counts| *counts.refused.entry(reason).or_default() += 1);
        let (mut warned, of) = (self.warned.lock(), (from.clone(), reason));
        if warned.get(&of).is_some_and(|at| at.elapsed() < WARNED_EVERY) {
            tracing::debug!(region = %from, %partition, reason, "refused a replication request: {why}");
            return;
        }
        warned.insert(of, Instant::now());
        tracing::warn!(region = %from, %partition, reason, "refused a replication request: {why}");
    }
}
