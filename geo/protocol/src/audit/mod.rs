//! Compares two regions' replicas of a log by their chain heads, without transferring messages.
//!
//! A head is known at each boundary, which is the end of a batch or a skip. Two regions may know different boundaries,
//! because adjacent skips are merged in transit. Only boundaries that both know are compared.

mod comparison;
#[cfg(test)]
mod tests;
mod verify;

use meridian_model::{Head, Offset};

pub use self::comparison::{Comparison, Verdict};
pub use self::verify::{ChainVerifier, Damage};

/// The maximum number of heads per answer.
pub const HEADS_MAX: usize = 1_024;

/// A boundary of a log, and the hash of everything before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadAt {
    /// The end offset (exclusive) of a batch or a skip.
    pub offset: Offset,
    /// The chain head at that offset.
    pub head: Head,
}

/// A query for heads. For each `n` below `count`, it selects the first boundary at or after `from + n * step`. No
/// boundary is returned twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskHeads {
    /// The first sample offset (inclusive).
    pub from: Offset,
    /// The distance between sample offsets, at least 1.
    pub step: u64,
    /// The number of sample offsets, at most [`HEADS_MAX`].
    pub count: usize,
}

impl AskHeads {
    /// Iterates over the sample offsets.
    pub fn steps(self) -> impl Iterator<Item = Offset> {
        let (AskHeads { from, count, .. }, step) = (self, self.step.max(1));
        (0..count.min(HEADS_MAX) as u64)
            .map(move |nth| Offset(from.0.saturating_add(nth.saturating_mul(step))))
    }
}

/// One side's answer to a query for heads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heads {
    /// The first boundary with a known head. Earlier ones were trimmed.
    pub start: Offset,
    /// The last boundary with a known head.
    pub end: Offset,
    /// The number of offsets accepted without comparing histories. A different history may begin after them, so later
    /// heads do not prove the earlier part. 0 for a region's own log.
    pub unverified: u64,
    /// The requested heads, in offset order.
    pub heads: Vec<HeadAt>,
}
