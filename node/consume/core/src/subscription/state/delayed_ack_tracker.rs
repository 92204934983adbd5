//! Tracks which delayed messages are decided.

use std::collections::BTreeSet;

use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, Place};

use super::position_set::{PositionSet, one};

/// The ack state of delayed messages, including uncommitted decisions.
#[derive(Debug)]
pub(in crate::subscription) struct DelayedAckTracker {
    /// Messages that are read but not decided.
    undecided: BTreeSet<Place>,
    /// Decided messages above the first undecided one.
    above: PositionSet,
    /// The number of messages that left the read window and are not settled yet.
    open: usize,
    ranges_max: usize,
}

impl DelayedAckTracker {
    pub(in crate::subscription) fn new(settled: &[DelayedRange], ranges_max: usize) -> Self {
        let mut above = PositionSet::default();
        settled.iter().for_each(|positions| above.insert(*positions));
        Self { undecided: BTreeSet::new(), above, open: 0, ranges_max }
    }

    /// Records that a message was read. Returns whether it is newly read and undecided.
    pub(in crate::subscription) fn read(&mut self, position: Place) -> bool {
        !self.above.contains(position) && self.undecided.insert(position)
    }

    /// Decides a message that was read. Everything before `read_to` has been read.
    pub(in crate::subscription) fn decide(&mut self, position: Place, read_to: Place) {
        if self.undecided.remove(&position) {
            if position >= self.floor(read_to) {
                self.above.insert(one(position));
            }
            self.forget_before(read_to);
        }
    }

    /// Decides unread messages, which will then not be delivered.
    pub(in crate::subscription) fn decide_unread(&mut self, positions: DelayedRange) {
        self.above.insert(positions);
    }

    /// The position before which all messages are decided.
    pub(in crate::subscription) fn floor(&self, read_to: Place) -> Place {
        self.undecided.first().copied().unwrap_or(read_to).min(read_to)
    }

    /// Whether a message is decided, or did not exist when its position was read.
    pub(in crate::subscription) fn is_decided(&self, position: Place, read_to: Place) -> bool {
        match position < read_to {
            true => !self.undecided.contains(&position),
            false => self.above.contains(position),
        }
    }

    /// Drops the ranges before the first undecided message, which are never read again.
    pub(in crate::subscription) fn forget_before(&mut self, read_to: Place) {
        if !self.above.is_empty() {
            self.above.remove_before(self.floor(read_to));
        }
    }

    /// Drops the undecided messages below the new log start.
    pub(in crate::subscription) fn trim(&mut self, start: Offset, read_to: Place) {
        self.undecided.retain(|position| position.offset >= start);
        self.forget_before(read_to);
    }

    pub(in crate::subscription) fn opened(&mut self) {
        self.open += 1;
    }

    pub(in crate::subscription) fn closed(&mut self, messages: usize) {
        self.open = self.open.saturating_sub(messages);
    }

    /// Like [`AckTracker::admits`](super::AckTracker::admits): the first undecided message is always admitted.
    pub(in crate::subscription) fn admits(&self, position: Place) -> bool {
        self.has_room() || self.undecided.first().is_none_or(|first| position <= *first)
    }

    /// Whether unread messages may be decided. They never count as the first undecided message, because it is
    /// unknown what precedes them.
    pub(in crate::subscription) fn admits_unread(&self, positions: DelayedRange, read_to: Place) -> bool {
        let end = Place { deliver_at: positions.deliver_at, offset: positions.range.to };
        self.has_room() || end <= self.floor(read_to)
    }

    fn has_room(&self) -> bool {
        self.above.ranges() + self.open < self.ranges_max
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::UnixMs;

    use super::*;

    fn position(deliver_at: u64, offset: u64) -> Place {
        Place { deliver_at: UnixMs(deliver_at), offset: Offset(offset) }
    }

    #[test]
    fn floor_is_the_first_undecided_message_read() {
        let (mut tracker, read_to) = (DelayedAckTracker::new(&[one(position(5, 3))], 4), position(9, 0));
        assert!(!tracker.read(position(5, 3)), "settled before");
        assert!(tracker.read(position(5, 2)) && tracker.read(position(7, 0)));
        assert_eq!(tracker.floor(read_to), position(5, 2));
        tracker.decide(position(7, 0), read_to);
        assert_eq!((tracker.floor(read_to), tracker.above.ranges()), (position(5, 2), 2));
        tracker.decide(position(5, 2), read_to);
        assert_eq!((tracker.floor(read_to), tracker.above.ranges()), (read_to, 0));
    }

    #[test]
    fn range_limit_admits_only_the_first_message() {
        let mut tracker = DelayedAckTracker::new(&[one(position(8, 3))], 1);
        assert!(tracker.read(position(5, 2)) && tracker.read(position(5, 4)));
        assert!(tracker.admits(position(5, 2)) && !tracker.admits(position(5, 4)));
    }

    #[test]
    fn range_limit_refuses_unread_messages() {
        let (tracker, read_to) = (DelayedAckTracker::new(&[one(position(8, 3))], 1), position(5, 0));
        assert!(!tracker.admits_unread(one(position(6, 1)), read_to));
        assert!(tracker.admits_unread(one(position(4, 1)), read_to), "it is decided already");
    }
}
