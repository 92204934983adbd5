//! Tracks which ordinary messages are decided: an ack floor and a limited number of ranges above it.

use meridian_model::{Offset, OffsetRange, OffsetRanges};

/// The ack state of ordinary messages, including uncommitted decisions.
#[derive(Debug)]
pub(in crate::subscription) struct AckTracker {
    floor: Offset,
    above: OffsetRanges,
    /// The number of messages that left the read window and are not settled yet.
    open: usize,
    ranges_max: usize,
}

impl AckTracker {
    /// Starts from the committed ranges and a floor that is at least the committed one.
    pub(in crate::subscription) fn new(floor: Offset, settled: &[OffsetRange], ranges_max: usize) -> Self {
        let mut tracker = Self { floor, above: OffsetRanges::new(), open: 0, ranges_max };
        settled.iter().for_each(|range| tracker.decide(*range));
        tracker
    }

    #[cfg(test)]
    pub(in crate::subscription) fn floor(&self) -> Offset {
        self.floor
    }

    #[cfg(test)]
    pub(in crate::subscription) fn ranges(&self) -> usize {
        self.above.ranges()
    }

    pub(in crate::subscription) fn decide(&mut self, range: OffsetRange) {
        if range.from > self.floor {
            self.above.insert(range);
        } else if range.to > self.floor {
            self.floor = range.to;
            if !self.above.is_empty() {
                self.floor = self.above.first_absent(range.to);
                self.above.remove(OffsetRange::new(Offset(0), self.floor));
            }
        }
    }

    pub(in crate::subscription) fn is_decided(&self, offset: Offset) -> bool {
        offset < self.floor || (!self.above.is_empty() && self.above.contains(offset))
    }

    /// The first undecided offset at or after `from`.
    pub(in crate::subscription) fn next_undecided(&self, from: Offset) -> Offset {
        self.above.first_absent(from.max(self.floor))
    }

    pub(in crate::subscription) fn opened(&mut self) {
        self.open += 1;
    }

    pub(in crate::subscription) fn closed(&mut self, messages: usize) {
        self.open = self.open.saturating_sub(messages);
    }

    /// Whether another message may leave the read window. Each message that has left adds at most one range, in
    /// whatever order it is settled. The message at the floor adds none, so progress is always possible.
    pub(in crate::subscription) fn admits(&self, offset: Offset) -> bool {
        let worst_case_ranges = self.above.ranges() + self.open;
        planted!(AckRangesUnbounded) || offset <= self.floor || worst_case_ranges < self.ranges_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracker(floor: u64, settled: OffsetRange) -> AckTracker {
        AckTracker::new(Offset(floor), &[settled], 2)
    }

    #[test]
    fn floor_advances_over_decided_ranges() {
        let mut tracker = tracker(2, OffsetRange::new(Offset(4), Offset(6)));
        tracker.decide(OffsetRange::one(Offset(3)));
        assert_eq!((tracker.floor(), tracker.next_undecided(Offset(3))), (Offset(2), Offset(6)));
        tracker.decide(OffsetRange::one(Offset(2)));
        assert_eq!((tracker.floor(), tracker.above.ranges()), (Offset(6), 0));
    }

    #[test]
    fn range_limit_admits_only_the_lowest_message() {
        let mut tracker = tracker(0, OffsetRange::one(Offset(5)));
        tracker.opened();
        assert!(!tracker.admits(Offset(1)) && tracker.admits(Offset(0)));
        tracker.closed(1);
        assert!(tracker.admits(Offset(1)));
    }
}
