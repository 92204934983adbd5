//! Plans the relocation of the few batches that subscriptions still need, so that old segments can be trimmed.
//!
//! Relocation copies a batch to the end of the log. A segment whose messages are mostly needed stays: relocating a
//! whole backlog would rewrite it repeatedly and free nothing.

use std::collections::BTreeSet;

use meridian_machine::partition::{PartitionMachine, Relocated};
use meridian_model::limits::{RELOCATED_BATCHES_MAX, RELOCATED_BYTES_MAX};
use meridian_model::{Offset, OffsetRange, OffsetRanges, SubscriptionId, UnixMs};
use meridian_raft::Group;
use meridian_replica::AsPartition;

use super::backlog::first_live_in;
use super::geo_hold::Due;

/// Maximum segments examined for one trim.
const SEGMENTS_MAX: usize = 16;
/// Maximum bytes relocated for one trim, which bounds the delay of concurrent publishes. The first segment with batches
/// to relocate may exceed it.
const COPIED_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// Maximum delayed batches examined in one segment.
const DELAYED_MAX: usize = 16_384;
/// Minimum overhead of a log entry in bytes, excluding its messages.
const ENTRY_BYTES: u64 = 64;

/// A segment that is due for removal, either closed or open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DueSegment {
    pub(super) range: OffsetRange,
    /// The index of the last entry before the segment.
    after: u64,
    /// The index of its last entry, or `None` for the open segment.
    pub(super) through: Option<u64>,
    /// Stored bytes of its batches.
    pub(super) bytes: u64,
    /// Estimated disk bytes that removing it frees.
    freed: u64,
}

#[cfg(test)]
impl DueSegment {
    /// The open segment, with these messages.
    pub(super) fn of(range: OffsetRange) -> Self {
        Self { range, after: 0, through: None, bytes: 0, freed: 0 }
    }
}

/// The segments that are due for removal, oldest first. The open segment is due once all of its messages are too old.
pub(super) fn oldest(machine: &PartitionMachine, due: Due) -> Vec<DueSegment> {
    let (mut left, mut from) = (machine.log_bytes(), machine.start());
    let mut index = machine.start_boundary().map_or(0, |boundary| boundary.at.index);
    let is_old = |last: UnixMs| due.before.is_some_and(|before| last < before);
    let mut oldest = Vec::new();
    for segment in machine.segments() {
        left = left.saturating_sub(segment.bytes);
        if !is_old(segment.last_stamp) && due.keep_bytes.is_none_or(|keep| left < keep) {
            return oldest;
        }
        let freed = segment.bytes + (segment.at.index - index) * ENTRY_BYTES;
        let (range, through) = (OffsetRange::new(from, segment.end), Some(segment.at.index));
        oldest.push(DueSegment { range, after: index, through, bytes: segment.bytes, freed });
        (from, index) = (segment.end, segment.at.index);
    }
    if machine.open_last_stamp().is_some_and(is_old) {
        let freed = left + (machine.last_applied().index - index) * ENTRY_BYTES;
        let range = OffsetRange::new(from, machine.end());
        oldest.push(DueSegment { range, after: index, through: None, bytes: left, freed });
    }
    oldest
}

/// The batches to relocate from one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Load {
    /// The first offset and size in bytes of each batch that is relocated for the first time.
    new: Vec<(Offset, u64)>,
    /// The same for batches that an earlier relocation put into this segment.
    again: Vec<(Offset, u64)>,
}

/// Totals of the existing and the planned relocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Budget {
    batches: usize,
    bytes: u64,
    copied: u64,
    freed: u64,
}

impl Budget {
    /// Adds the load of another segment. Returns false, and changes nothing, if that would exceed a limit.
    fn take(&mut self, load: &Load, freed: u64) -> bool {
        let bytes = |of: &[(Offset, u64)]| of.iter().map(|(_, bytes)| bytes).sum::<u64>();
        let (new, copied) = (bytes(&load.new), bytes(&load.new) + bytes(&load.again));
        let next = Budget {
            batches: self.batches + load.new.len(),
            bytes: self.bytes + new,
            copied: self.copied + copied,
            freed: self.freed + freed,
        };
        let room = next.batches <= RELOCATED_BATCHES_MAX && next.bytes <= RELOCATED_BYTES_MAX;
        let fits = room && (next.copied <= COPIED_BYTES_MAX || self.copied == 0);
        if fits {
            *self = next;
        }
        fits
    }

    /// Whether the plan frees at least twice what it copies. This is judged over all segments together: otherwise a
    /// segment that holds little but relocated batches would stay forever, and so would all later ones.
    fn is_worth_it(&self) -> bool {
        self.copied * 2 <= self.freed
    }
}

/// The relocations to make before a trim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RelocationPlan {
    /// The first offsets of the batches to relocate.
    pub(super) batches: Vec<Offset>,
    /// Whether to trim in order to close the open segment, whose needed batches can be relocated afterwards.
    pub(super) closes: bool,
}

/// Plans the relocations that let the oldest segments be removed, as far as they are worth their cost.
pub(super) async fn plan(
    group: &Group,
    oldest: &[DueSegment],
    non_durable: &BTreeSet<SubscriptionId>,
) -> RelocationPlan {
    let in_use = |machine: &PartitionMachine| {
        machine
            .relocated_in_use(&[])
            .fold((0, 0), |(batches, bytes), batch| (batches + 1, bytes + u64::from(batch.bytes)))
    };
    let (batches, bytes) = group.view().partition(in_use).unwrap_or_default();
    let (mut budget, mut result) =
        (Budget { batches, bytes, ..Budget::default() }, RelocationPlan::default());
    let mut planned = Vec::new();
    for segment in oldest.iter().take(SEGMENTS_MAX) {
        let Some(load) = load(group, segment, non_durable).await else { break };
        if !budget.take(&load, segment.freed) {
            break;
        }
        if segment.through.is_none() {
            result.closes = budget.is_worth_it();
            break;
        }
        planned.extend(load.new.iter().chain(&load.again).map(|(base, _)| *base));
        if budget.is_worth_it() {
            result.batches.append(&mut planned);
        }
    }
    result
}

/// The batches to relocate from `segment`. `None` if most of it is needed or it cannot be read now.
async fn load(group: &Group, segment: &DueSegment, non_durable: &BTreeSet<SubscriptionId>) -> Option<Load> {
    let ignored: Vec<SubscriptionId> = non_durable.iter().copied().collect();
    let look = |machine: &PartitionMachine| {
        let messages = machine.waited_for_in_place(segment.range, &ignored);
        let in_segment = |batch: &&Relocated| {
            batch.index > segment.after && segment.through.is_some_and(|through| batch.index <= through)
        };
        let again = machine.relocated_in_use(&ignored).filter(in_segment);
        (messages, again.map(|batch| (batch.base, u64::from(batch.bytes))).collect())
    };
    let (mut messages, again): (OffsetRanges, Vec<_>) = group.view().partition(look)?;
    let most = |messages: &OffsetRanges| messages.offsets() * 2 > segment.range.len();
    if most(&messages) {
        return None;
    }
    let (from, to) = (segment.range.from, segment.range.to);
    let delayed = group.partition().delayed_batches(from, to, DELAYED_MAX).await.ok()?;
    if delayed.len() == DELAYED_MAX {
        return None;
    }
    for batch in delayed {
        let live = group.view().partition(|machine| first_live_in(machine, &batch, non_durable))?;
        if let Some(offset) = live {
            messages.insert(OffsetRange::one(offset));
        }
        if most(&messages) {
            return None;
        }
    }
    let new = group.partition().batches_holding(segment.range, &messages).await.ok()??;
    Some(Load { new, again })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(new: &[u64], again: &[u64]) -> Load {
        let batches = |bytes: &[u64]| bytes.iter().map(|bytes| (Offset(0), *bytes)).collect();
        Load { new: batches(new), again: batches(again) }
    }

    #[test]
    fn relocation_must_free_twice_what_it_copies() {
        let mut budget = Budget::default();
        assert!(budget.take(&load(&[60], &[]), 100));
        assert!(!budget.is_worth_it(), "more than half");
        assert!(budget.take(&load(&[], &[]), 50));
        assert!(budget.is_worth_it(), "together with the next segment");
        assert_eq!(budget, Budget { batches: 1, bytes: 60, copied: 60, freed: 150 });
        assert!(Budget::default().is_worth_it(), "an empty plan is always worth it");
    }

    #[test]
    fn full_budget_allows_no_new_relocation() {
        let mut full = Budget { batches: 1, bytes: RELOCATED_BYTES_MAX, ..Budget::default() };
        assert!(!full.take(&load(&[1], &[]), 100));
        assert!(full.take(&load(&[], &[1]), 100), "a relocated batch may be relocated again");
        let mut many = Budget { batches: RELOCATED_BATCHES_MAX, ..Budget::default() };
        assert!(!many.take(&load(&[1], &[]), 100));
    }

    #[test]
    fn copy_limit_applies_after_the_first_segment() {
        let mut budget = Budget::default();
        let large = COPIED_BYTES_MAX + 1;
        assert!(budget.take(&load(&[large], &[]), 4 * large));
        assert!(!budget.take(&load(&[1], &[]), 100));
    }
}
