//! A subscription's main cursor: an ack floor, and the individually settled ranges above it.
//!
//! Each range is one row, keyed by its first offset. A settlement writes only the rows of the ranges that it touches,
//! however many there are in total.

use meridian_model::{Offset, OffsetRange, OffsetRanges, Place, SubscriptionId};

use super::journal::Journal;
use super::keys;
use crate::Table;

/// The settled state of the messages that are delivered in offset order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MainLane {
    /// The first unsettled offset.
    pub(super) floor: Offset,
    /// The settled ranges above the floor. None begins at the floor.
    pub(super) settled: OffsetRanges,
    /// The number of offsets in those ranges.
    pub(super) above: u64,
    /// The number of delayed messages among all settled offsets, as reported by the reader that passes over them.
    pub(super) passed: u64,
}

impl MainLane {
    /// A lane with nothing settled from `floor` on, and `passed` delayed messages below it.
    pub(super) fn at(floor: Offset, passed: u64) -> Self {
        Self { floor, settled: OffsetRanges::new(), above: 0, passed }
    }

    pub(super) fn is_settled(&self, offset: Offset) -> bool {
        offset < self.floor || self.settled.contains(offset)
    }

    /// The offsets of a range that are not settled, in order.
    pub(super) fn unsettled(&self, range: OffsetRange) -> Vec<OffsetRange> {
        self.settled.absent_in(self.above_floor(range))
    }

    fn above_floor(&self, range: OffsetRange) -> OffsetRange {
        OffsetRange::new(range.from.max(self.floor), range.to)
    }

    /// Settles a range. Returns how many offsets of it were not settled yet.
    pub(super) fn settle(&mut self, id: SubscriptionId, range: OffsetRange, journal: &mut Journal) -> u64 {
        let range = self.above_floor(range);
        if range.is_empty() {
            return 0;
        }
        let key = |range: OffsetRange| keys::place(id, Place::main(range.from));
        let (mut whole, mut goes_on) = (range, false);
        for known in self.settled.touching(range) {
            whole = OffsetRange { from: whole.from.min(known.from), to: whole.to.max(known.to) };
            // If this extends an existing range, that range's row is reused.
            match known.from <= range.from && range.from > self.floor {
                true => goes_on = true,
                false => journal.delete(Table::Settled, key(known)),
            }
        }
        let new = self.settled.insert(range);
        self.above += new;
        if whole.from <= self.floor && !planted!(FloorStays) {
            self.settled.remove(whole);
            self.above -= whole.len();
            self.floor = whole.to;
        } else if !planted!(LosesSettledRow) || !self.settled.ranges().is_multiple_of(2) {
            let row = whole.to.0.to_le_bytes().to_vec();
            match goes_on {
                true => journal.update(Table::Settled, key(whole), row),
                false => journal.insert(Table::Settled, key(whole), row),
            }
        }
        new
    }

    /// Restarts at a new position, and forgets what was settled.
    pub(super) fn restart(&mut self, id: SubscriptionId, floor: Offset, passed: u64, journal: &mut Journal) {
        self.delete_rows(id, journal);
        let settled = std::mem::take(&mut self.settled);
        *self = Self::at(floor, passed);
        if planted!(SeekKeepsSettled) {
            settled.iter().filter(|range| range.from > floor).for_each(|range| {
                self.settle(id, range, journal);
            });
        }
    }

    pub(super) fn delete_rows(&self, id: SubscriptionId, journal: &mut Journal) {
        for range in self.settled.iter() {
            journal.delete(Table::Settled, keys::place(id, Place::main(range.from)));
        }
    }
}
