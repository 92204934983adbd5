//! Sets of positions of ordinary and delayed messages, stored as ranges.

use std::collections::BTreeMap;

use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, OffsetRange, OffsetRanges, Place, UnixMs};

/// A set of positions. As everywhere, ordinary messages have the delivery time zero.
#[derive(Debug, Default)]
pub(in crate::subscription) struct PositionSet {
    by_time: BTreeMap<UnixMs, OffsetRanges>,
    ranges: usize,
}

/// The range that contains only this position.
pub(in crate::subscription) fn one(position: Place) -> DelayedRange {
    DelayedRange { deliver_at: position.deliver_at, range: OffsetRange::one(position.offset) }
}

/// The positions of a range of ordinary messages.
pub(in crate::subscription) fn main(range: OffsetRange) -> DelayedRange {
    DelayedRange { deliver_at: UnixMs(0), range }
}

impl PositionSet {
    pub(in crate::subscription) fn insert(&mut self, positions: DelayedRange) {
        if positions.range.is_empty() {
            return;
        }
        let set = self.by_time.entry(positions.deliver_at).or_default();
        let before = set.ranges();
        set.insert(positions.range);
        self.ranges = self.ranges - before + set.ranges();
    }

    pub(in crate::subscription) fn contains(&self, position: Place) -> bool {
        self.by_time.get(&position.deliver_at).is_some_and(|set| set.contains(position.offset))
    }

    pub(in crate::subscription) fn is_empty(&self) -> bool {
        self.ranges == 0
    }

    /// The number of ranges in the set.
    pub(in crate::subscription) fn ranges(&self) -> usize {
        self.ranges
    }

    pub(in crate::subscription) fn iter(&self) -> impl Iterator<Item = DelayedRange> + '_ {
        self.by_time.iter().flat_map(|(deliver_at, set)| ranges(*deliver_at, set))
    }

    /// The ranges of ordinary messages, and those of delayed messages.
    pub(in crate::subscription) fn split_delayed(&self) -> (Vec<OffsetRange>, Vec<DelayedRange>) {
        let of_main = self.by_time.get(&UnixMs(0)).into_iter().flat_map(OffsetRanges::iter).collect();
        let delayed = self.by_time.range(UnixMs(1)..);
        (of_main, delayed.flat_map(|(deliver_at, set)| ranges(*deliver_at, set)).collect())
    }

    /// The lowest position of a delayed message.
    pub(in crate::subscription) fn first_delayed(&self) -> Option<Place> {
        let (deliver_at, set) = self.by_time.range(UnixMs(1)..).next()?;
        set.iter().next().map(|range| Place { deliver_at: *deliver_at, offset: range.from })
    }

    /// Removes all positions before the given one.
    pub(in crate::subscription) fn remove_before(&mut self, position: Place) {
        while let Some(mut first) = self.by_time.first_entry()
            && *first.key() <= position.deliver_at
        {
            let before = first.get().ranges();
            if *first.key() < position.deliver_at {
                self.ranges -= before;
                first.remove();
                continue;
            }
            first.get_mut().remove(OffsetRange::new(Offset(0), position.offset));
            self.ranges = self.ranges - before + first.get().ranges();
            if first.get().is_empty() {
                first.remove();
            }
            return;
        }
    }

    /// Adds all positions of another set.
    pub(in crate::subscription) fn absorb(&mut self, other: Self) {
        match self.is_empty() {
            true => *self = other,
            false => other.iter().for_each(|positions| self.insert(positions)),
        }
    }
}

fn ranges(deliver_at: UnixMs, set: &OffsetRanges) -> impl Iterator<Item = DelayedRange> + '_ {
    set.iter().map(move |range| DelayedRange { deliver_at, range })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(deliver_at: u64, from: u64, to: u64) -> DelayedRange {
        DelayedRange { deliver_at: UnixMs(deliver_at), range: OffsetRange::new(Offset(from), Offset(to)) }
    }

    fn positions(ranges: &[DelayedRange]) -> PositionSet {
        let mut positions = PositionSet::default();
        ranges.iter().for_each(|range| positions.insert(*range));
        positions
    }

    #[test]
    fn ranges_merge_only_within_one_delivery_time() {
        let positions = positions(&[at(0, 1, 2), at(0, 2, 3), at(5, 3, 4), at(6, 4, 5), at(6, 9, 9)]);
        assert_eq!(positions.ranges(), 3);
        assert_eq!(positions.split_delayed().0, [OffsetRange::new(Offset(1), Offset(3))]);
        assert_eq!(positions.first_delayed(), Some(Place { deliver_at: UnixMs(5), offset: Offset(3) }));
    }

    #[test]
    fn remove_before_keeps_later_positions() {
        let mut positions = positions(&[at(5, 1, 9), at(6, 0, 4), at(6, 6, 7), at(7, 0, 1)]);
        positions.remove_before(Place { deliver_at: UnixMs(6), offset: Offset(2) });
        assert_eq!(positions.iter().collect::<Vec<_>>(), [at(6, 2, 4), at(6, 6, 7), at(7, 0, 1)]);
        assert_eq!(positions.ranges(), 3);
        positions.remove_before(Place { deliver_at: UnixMs(6), offset: Offset(7) });
        assert_eq!((positions.ranges(), positions.iter().next()), (1, Some(at(7, 0, 1))));
    }
}
