//! A subscription's cursor over delayed messages, which are ordered by due time and then by offset.
//!
//! Pending messages are rows on disk, which the state machine cannot read. It knows which messages were settled, and
//! the leader, which reads the rows, raises the floor when none is pending below it. No message is ever appended below
//! the floor: the floor's time has passed, a new message is delayed only if it is due after its append time, and
//! timestamps never decrease.

use std::collections::BTreeMap;

use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, OffsetRange, OffsetRanges, Place, SubscriptionId, UnixMs};

use super::journal::Journal;
use super::keys;
use crate::Table;

/// The floor of the delayed messages, and the settled ranges above it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DelayedLane {
    /// The offset at which the subscription started or last sought. Delayed messages below it are not delivered.
    pub(super) from: Offset,
    /// Delayed messages below `from`, since the log began.
    pub(super) before: u64,
    /// Everything before this position is settled.
    pub(super) floor: Place,
    /// The settled ranges from the floor on, by due time.
    pub(super) settled: BTreeMap<UnixMs, OffsetRanges>,
    /// The number of those ranges.
    pub(super) ranges: usize,
    /// Messages settled since the lane began at `from`, before the floor and after it.
    pub(super) messages: u64,
    /// Whether `messages` is exact. It is not after a backlog was dropped of which an unknown part was already settled.
    pub(super) exact: bool,
}

impl DelayedLane {
    /// A lane in which everything from `from` on is pending, with `before` delayed messages below it.
    pub(super) fn at(from: Offset, before: u64) -> Self {
        Self { from, before, exact: true, ..Self::default() }
    }

    pub(super) fn is_settled(&self, place: Place) -> bool {
        let known = || self.settled.get(&place.deliver_at).is_some_and(|set| set.contains(place.offset));
        place.offset < self.from || place < self.floor || known()
    }

    /// Whether a delayed message among these offsets, due at that time, is not settled.
    pub(super) fn waits_within(&self, deliver_at: UnixMs, range: OffsetRange) -> bool {
        let from = match deliver_at.cmp(&self.floor.deliver_at) {
            std::cmp::Ordering::Less => return false,
            std::cmp::Ordering::Equal => self.floor.offset.max(self.from),
            std::cmp::Ordering::Greater => self.from,
        };
        let first = range.from.max(from);
        self.settled.get(&deliver_at).map_or(first, |set| set.first_absent(first)) < range.to
    }

    /// Settles messages. Returns how many were not settled yet.
    pub(super) fn settle(&mut self, id: SubscriptionId, delayed: DelayedRange, journal: &mut Journal) -> u64 {
        let DelayedRange { deliver_at, range } = delayed;
        let floor = match deliver_at.cmp(&self.floor.deliver_at) {
            std::cmp::Ordering::Less => return 0,
            std::cmp::Ordering::Equal => self.floor.offset.max(self.from),
            std::cmp::Ordering::Greater => self.from,
        };
        let range = OffsetRange::new(range.from.max(floor), range.to);
        if range.is_empty() {
            return 0;
        }
        let set = self.settled.entry(deliver_at).or_default();
        let ranges = set.ranges();
        let key = |offset| keys::place(id, Place { deliver_at, offset });
        for known in set.touching(range) {
            journal.delete(Table::Settled, key(known.from));
        }
        let new = set.insert(range);
        let whole = set.around(range.from).unwrap_or(range);
        journal.insert(Table::Settled, key(whole.from), whole.to.0.to_le_bytes().to_vec());
        self.ranges = self.ranges - ranges + set.ranges();
        self.messages += new;
        new
    }

    /// Raises the floor, and forgets the ranges below it.
    pub(super) fn raise_floor(&mut self, id: SubscriptionId, floor: Place, journal: &mut Journal) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        let later = self.settled.split_off(&floor.deliver_at);
        for (deliver_at, set) in std::mem::replace(&mut self.settled, later) {
            self.ranges -= set.ranges();
            delete_ranges(id, deliver_at, &set, journal);
        }
        self.cut(id, floor.deliver_at, floor.offset, journal);
    }

    /// Drops a backlog: messages below `from` are no longer delivered, whenever they are due. `before` is the number of
    /// delayed messages below it since the log began.
    pub(super) fn raise_from(
        &mut self,
        id: SubscriptionId,
        from: Offset,
        before: u64,
        journal: &mut Journal,
    ) {
        let times: Vec<UnixMs> = self.settled.keys().copied().collect();
        for deliver_at in times {
            self.cut(id, deliver_at, from, journal);
        }
        (self.from, self.before) = (from, before);
    }

    /// Marks the count as inexact, because an unknown number of settled messages may now lie below `from`.
    pub(super) fn lose_count(&mut self) {
        self.messages = self.settled.values().map(OffsetRanges::offsets).sum();
        self.exact = false;
    }

    /// Removes the offsets below `below` from the ranges of one due time.
    fn cut(&mut self, id: SubscriptionId, deliver_at: UnixMs, below: Offset, journal: &mut Journal) {
        let Some(set) = self.settled.get_mut(&deliver_at) else { return };
        let ranges = set.ranges();
        let key = |offset| keys::place(id, Place { deliver_at, offset });
        let around = set.around(below).filter(|range| range.from < below);
        for range in set.iter().take_while(|range| range.from < below) {
            journal.delete(Table::Settled, key(range.from));
        }
        if let Some(range) = around {
            journal.insert(Table::Settled, key(below), range.to.0.to_le_bytes().to_vec());
        }
        set.remove(OffsetRange::new(Offset(0), below));
        self.ranges = self.ranges - ranges + set.ranges();
        if set.is_empty() {
            self.settled.remove(&deliver_at);
        }
    }

    /// Restarts at a new position, and forgets what was settled.
    pub(super) fn restart(&mut self, id: SubscriptionId, from: Offset, before: u64, journal: &mut Journal) {
        self.delete_rows(id, journal);
        *self = Self::at(from, before);
    }

    pub(super) fn delete_rows(&self, id: SubscriptionId, journal: &mut Journal) {
        for (deliver_at, set) in &self.settled {
            delete_ranges(id, *deliver_at, set, journal);
        }
    }
}

fn delete_ranges(id: SubscriptionId, deliver_at: UnixMs, set: &OffsetRanges, journal: &mut Journal) {
    for range in set.iter() {
        journal.delete(Table::Settled, keys::place(id, Place { deliver_at, offset: range.from }));
    }
}
