//! The wall clock trait, and quorum time, which protects against a clock that jumps.
//!
//! State machines never read a clock; the leader timestamps each command. This module bounds those timestamps by the
//! clocks that a group's voters report to each other.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::CLOCK_SKEW_MS_MAX;

/// Milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnixMs(pub u64);

impl UnixMs {
    /// This time plus `ms`, saturating.
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// This time minus `ms`, saturating at the epoch.
    pub fn minus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }
}

impl fmt::Display for UnixMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// A source of wall-clock time: the system clock in a node, and a simulated one in tests.
pub trait Clock: Send + Sync + 'static {
    /// The current time by this node's clock.
    fn now(&self) -> UnixMs;
}

/// The time that a majority of a group's voters supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumTime {
    /// The latest time that a majority of the clocks has reached.
    pub upper: UnixMs,
    /// The slowest clock of the majority whose clocks are closest together. Decisions that remove data use it.
    pub lower: UnixMs,
    /// Whether that majority's clocks differ by more than [`CLOCK_SKEW_MS_MAX`], so that no data may be removed by
    /// age.
    pub spread_too_wide: bool,
}

impl QuorumTime {
    /// Computes the quorum time from recent samples of the voters' clocks, including the local one. Returns `None` if
    /// there are samples from fewer than a majority of `voters`.
    pub fn of(mut clocks: Vec<UnixMs>, voters: usize) -> Option<QuorumTime> {
        let majority = voters / 2 + 1;
        if clocks.len() < majority {
            return None;
        }
        clocks.sort_unstable_by(|a, b| b.cmp(a));
        let upper = clocks[majority - 1];
        // The majority with the smallest spread gives the most reliable estimate of the true time.
        let (lower, spread) = clocks
            .windows(majority)
            .map(|w| (w[majority - 1], w[0].0 - w[majority - 1].0))
            .min_by_key(|(_, spread)| *spread)?;
        Some(QuorumTime { upper, lower, spread_too_wide: spread > CLOCK_SKEW_MS_MAX })
    }

    /// The timestamp for a leader's next command: its `own` clock, capped at [`CLOCK_SKEW_MS_MAX`] past
    /// [`QuorumTime::upper`], but never before the `last` timestamp.
    pub fn stamp(&self, last: UnixMs, own: UnixMs) -> UnixMs {
        last.max(own.min(self.upper.plus_ms(CLOCK_SKEW_MS_MAX)))
    }

    /// The time to use for retention by age and for expiry, or `None` while the clocks differ too much.
    pub fn destructive(&self) -> Option<UnixMs> {
        (!self.spread_too_wide).then_some(self.lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;

    #[test]
    fn timestamp_of_a_fast_leader_is_capped() {
        let t = UnixMs(1_000_000_000_000);
        let quorum = QuorumTime::of(vec![t.plus_ms(YEAR_MS), t, t.plus_ms(3)], 3).expect("a majority");
        assert!(quorum.stamp(t, t.plus_ms(YEAR_MS)) <= t.plus_ms(CLOCK_SKEW_MS_MAX + 3));
    }

    #[test]
    fn destructive_time_ignores_one_fast_clock() {
        let t = UnixMs(1_000_000_000_000);
        let quorum = QuorumTime::of(vec![t.plus_ms(YEAR_MS), t, t.plus_ms(3)], 3).expect("a majority");
        assert_eq!(quorum.destructive(), Some(t));
    }

    #[test]
    fn destructive_time_is_absent_while_clocks_disagree() {
        let t = UnixMs(1_000_000_000_000);
        let quorum = QuorumTime::of(vec![t.plus_ms(YEAR_MS), t], 3).expect("a majority");
        assert_eq!(quorum.destructive(), None);
    }

    #[test]
    fn quorum_time_requires_majority() {
        assert_eq!(QuorumTime::of(vec![UnixMs(5)], 3), None);
    }

    #[test]
    fn timestamps_never_decrease() {
        let t = UnixMs(1_000);
        let quorum = QuorumTime::of(vec![t, t, t], 3).expect("a majority");
        assert_eq!(quorum.stamp(UnixMs(9_999), t), UnixMs(9_999));
    }
}
