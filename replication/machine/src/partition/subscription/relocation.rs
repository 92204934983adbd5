//! Relocates batches that are still needed, and releases them when they no longer are (SUB-1).
//!
//! The leader chooses the batches. The state machine checks that each is still in the log and decides how long it
//! stays: a relocated batch holds back the trim of its new entry, like any other needed message.

use std::collections::BTreeMap;

use meridian_model::batch::Batch;
use meridian_model::{Offset, OffsetRange, OffsetRanges, SubscriptionId, UnixMs};

use super::PartitionMachine;
use super::hold::{HoldReason, TrimHold, Waits};
use super::state::Subscription;
use crate::EntryId;
use crate::command::{LiveDelayed, RelocateItem};
use crate::partition::{PartitionReply, Relocated, Segment};

/// The messages that hold back a trim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrimHolds {
    /// The lowest message that must stay in its original segment.
    pub in_place: Option<TrimHold>,
    /// The Raft index of the first entry with a relocated batch that is still needed, and the reason.
    pub further_up: Option<(u64, TrimHold)>,
}

impl TrimHolds {
    /// What holds back `segment`, assuming that all earlier ones are removed.
    pub fn on(&self, segment: &Segment) -> Option<TrimHold> {
        let further_up = self.further_up.filter(|(index, _)| *index <= segment.at.index);
        let in_place = self.in_place.filter(|hold| segment.end > hold.offset);
        in_place.or(further_up.map(|(_, hold)| hold))
    }
}

impl PartitionMachine {
    /// Records the new locations of batches. Skips those that are no longer in the log or exceed the limits.
    pub(in crate::partition) fn relocate(&mut self, at: EntryId, items: &[RelocateItem]) -> PartitionReply {
        self.release_relocated();
        let mut batches = 0;
        for (item, position) in items.iter().zip(0..) {
            let Ok(batch) = Batch::trust(item.batch.clone()) else { continue };
            let (header, bytes) = (batch.header(), item.batch.len() as u32);
            let range = OffsetRange::new(item.base, item.base.plus(u64::from(header.count)));
            let known = self.relocated.holding(item.base).is_some();
            let is_there = (range.from >= self.start() || known || planted!(RelocatesWhatIsGone))
                && range.to <= self.core.end
                && self.relocated.fits(range);
            if !is_there || !self.relocated.has_room(item.base, bytes, &self.bounds) {
                continue;
            }
            let is_delayed = header.deliver_at > item.appended_at;
            self.relocated.insert(Relocated {
                base: item.base,
                count: header.count,
                bytes,
                index: at.index,
                position,
                appended_at: item.appended_at,
                deliver_at: if is_delayed { header.deliver_at } else { UnixMs(0) },
                origin: item.origin,
            });
            batches += 1;
        }
        PartitionReply::Relocated { batches, bytes: self.relocated.bytes() }
    }

    /// What would hold back a trim with these parameters in the current state.
    pub fn holds(
        &self,
        live_delayed: Option<LiveDelayed>,
        drop_backlog: bool,
        fleeting: &[SubscriptionId],
    ) -> TrimHolds {
        self.holds_of(Waits { live_delayed, drop_backlog, fleeting })
    }

    pub(in crate::partition) fn holds_of(&self, waits: Waits<'_>) -> TrimHolds {
        TrimHolds { in_place: self.hold(waits), further_up: self.relocated_hold(waits) }
    }

    /// The needed messages of `range` that are not relocated: unsettled ones of the main lane, and dead letters. Needed
    /// delayed messages must be found from their rows.
    pub fn waited_for_in_place(&self, range: OffsetRange, fleeting: &[SubscriptionId]) -> OffsetRanges {
        let waits = Waits { fleeting, ..Waits::default() };
        let mut messages = OffsetRanges::new();
        for sub in self.subscriptions.rows.values() {
            if waits.is_waited_for(sub) {
                for unsettled in sub.main.unsettled(range) {
                    messages.insert(unsettled);
                }
            }
            for letter in sub.outbox.places().filter(|place| range.contains(place.offset)) {
                messages.insert(OffsetRange::one(letter.offset));
            }
        }
        for batch in self.relocated.from(range.from).take_while(|batch| batch.base < range.to) {
            messages.remove(batch.range());
        }
        messages
    }

    /// The Raft index of the first entry with a relocated batch that is still needed, and the reason.
    fn relocated_hold(&self, waits: Waits<'_>) -> Option<(u64, TrimHold)> {
        if self.relocated.len() == 0 || planted!(TrimsRelocated) {
            return None;
        }
        let named = self.named(waits);
        let mut first: Option<(u64, TrimHold)> = None;
        for relocated in self.relocated.iter() {
            if first.is_none_or(|(index, _)| relocated.index < index)
                && let Some(by) = self.waits_for(relocated, waits, &named)
            {
                first = Some((relocated.index, TrimHold { offset: relocated.base, by }));
            }
        }
        first
    }

    /// The relocated batches that some subscription still needs. The next trim releases the others, so a planner must
    /// not count them, or they would block that trim for ever.
    pub fn relocated_in_use(&self, fleeting: &[SubscriptionId]) -> impl Iterator<Item = &Relocated> {
        let waits = Waits { fleeting, ..Waits::default() };
        let named = self.named(waits);
        self.relocated.iter().filter(move |batch| self.waits_for(batch, waits, &named).is_some())
    }

    /// Releases the relocated batches that no subscription needs.
    pub(in crate::partition) fn release_relocated(&mut self) {
        if self.relocated.len() == 0 {
            return;
        }
        let (waits, named) = (Waits::default(), self.named(Waits::default()));
        let over = self.relocated.iter().filter(|batch| self.waits_for(batch, waits, &named).is_none());
        let over: Vec<Offset> = over.map(|batch| batch.base).collect();
        over.into_iter().for_each(|base| self.relocated.remove(base));
    }

    /// Messages that are needed regardless of the lanes: dead letters in flight, and delayed messages with failed
    /// attempts.
    fn named(&self, waits: Waits<'_>) -> BTreeMap<Offset, HoldReason> {
        let subs = self.subscriptions.rows.values();
        let failed = subs.clone().filter(|sub| waits.is_waited_for(sub)).flat_map(|sub| {
            sub.attempts
                .keys()
                .filter(|place| place.is_delayed())
                .map(|place| (place.offset, HoldReason::Delayed))
        });
        let letters = subs.flat_map(|sub| {
            sub.outbox.places().map(move |place| (place.offset, HoldReason::DeadLetter(sub.id)))
        });
        failed.chain(letters).collect()
    }

    /// Why a relocated batch is still needed, if it is.
    fn waits_for(
        &self,
        batch: &Relocated,
        waits: Waits<'_>,
        named: &BTreeMap<Offset, HoldReason>,
    ) -> Option<HoldReason> {
        let range = batch.range();
        if let Some((_, by)) = named.range(range.from..range.to).next() {
            return Some(*by);
        }
        let mut waiting = self.subscriptions.rows.values().filter(|sub| waits.is_waited_for(sub));
        waiting.find_map(|sub| sub.waits_within(range, batch.deliver_at))
    }

    /// A subscription's first unsettled message that is not relocated.
    pub(super) fn first_unsettled_in_place(&self, sub: &Subscription) -> Offset {
        let mut at = sub.main.floor.max(self.start());
        loop {
            at = sub.main.settled.first_absent(at);
            match self.relocated.holding(at) {
                Some(relocated) => at = relocated.range().to,
                None => return at,
            }
        }
    }
}

impl Subscription {
    fn waits_within(&self, range: OffsetRange, deliver_at: UnixMs) -> Option<HoldReason> {
        if self.main.settled.first_absent(range.from.max(self.main.floor)) < range.to {
            return Some(HoldReason::Unsettled(self.id));
        }
        let is_delayed = deliver_at > UnixMs(0) && self.delayed.waits_within(deliver_at, range);
        is_delayed.then_some(HoldReason::Delayed)
    }
}
