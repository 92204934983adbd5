//! Recently acked messages, remembered so that a duplicate ack is confirmed instead of refused.

use meridian_model::{OffsetRange, OffsetRanges};

/// Offsets of acked messages, ordinary and delayed. Beyond `ranges_max` ranges the lowest is dropped.
#[derive(Debug)]
pub(in crate::subscription) struct RecentAcks {
    settled: OffsetRanges,
    ranges_max: usize,
}

impl RecentAcks {
    pub(in crate::subscription) fn new(ranges_max: usize) -> Self {
        Self { settled: OffsetRanges::new(), ranges_max }
    }

    pub(in crate::subscription) fn insert(&mut self, range: OffsetRange) {
        self.settled.insert(range);
        if self.settled.ranges() > self.ranges_max {
            let lowest = self.settled.iter().next();
            self.settled.remove(lowest.unwrap_or(range));
        }
    }

    /// The parts of a range that are not known to be acked.
    pub(in crate::subscription) fn absent_in(&self, range: OffsetRange) -> Vec<OffsetRange> {
        self.settled.absent_in(range)
    }

    pub(in crate::subscription) fn is_full(&self) -> bool {
        self.settled.ranges() >= self.ranges_max
    }
}
