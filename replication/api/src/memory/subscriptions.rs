//! The subscriptions of an in-memory partition.
//!
//! They are written for clarity and not for speed, and enforce no limit except that on dead letters.

use std::collections::{BTreeMap, BTreeSet};

use meridian_model::subscription::{DeadLetter, DelayedRange, Nack, Settlement, SubscriptionRules};
use meridian_model::{ConsumerId, LogId, Offset, OffsetRange, OffsetRanges, Place, SubscriptionId, UnixMs};

use crate::{CursorFence, CursorState, LogBounds, SeekTo, Settled, SubscriptionRefusal};

/// The state of a subscription.
#[derive(Debug)]
pub(super) struct Subscription {
    /// Everything except the settled ranges.
    cursor: CursorState,
    /// Offsets settled in the main cursor, from the beginning of the log.
    settled: OffsetRanges,
    /// Positions settled in the delayed cursor.
    delayed: BTreeSet<Place>,
    destinations: BTreeSet<LogId>,
}

/// When each delayed message is due.
pub(super) type DelayedMessages = BTreeMap<Offset, UnixMs>;

/// The partition state that a settlement is checked against.
pub(super) struct SettleContext<'a> {
    pub(super) log: &'a LogBounds,
    pub(super) delayed: &'a DelayedMessages,
    pub(super) stamp: UnixMs,
}

impl Subscription {
    pub(super) fn new(id: SubscriptionId, rules: SubscriptionRules) -> Self {
        let cursor =
            CursorState { subscription: id, rules, outbox_room: OUTBOX_ROOM, ..CursorState::default() };
        Self { cursor, settled: OffsetRanges::new(), delayed: BTreeSet::new(), destinations: BTreeSet::new() }
    }

    /// The current state.
    pub(super) fn cursor_state(&self, log: &LogBounds, dispatch_epoch: u64, stamp: UnixMs) -> CursorState {
        let floor = self.settled.first_absent(log.start);
        let above = self.settled.iter().filter(|range| range.from > floor);
        let ahead = self.delayed.range(self.cursor.delayed_floor..);
        let one = |place: &Place| DelayedRange {
            deliver_at: place.deliver_at,
            range: OffsetRange::one(place.offset),
        };
        CursorState {
            dispatch_epoch,
            kept_from: log.start,
            floor,
            settled: above.collect(),
            delayed_settled: ahead.map(one).collect(),
            destinations: self.destinations.iter().copied().collect(),
            stamp,
            ..self.cursor.clone()
        }
    }

    pub(super) fn own(&mut self, owner: Option<ConsumerId>) -> Result<u64, SubscriptionRefusal> {
        if !self.cursor.rules.kind.is_owned() {
            return Err(SubscriptionRefusal::NotOwned);
        }
        self.cursor.owner = owner;
        self.cursor.owner_epoch += 1;
        Ok(self.cursor.owner_epoch)
    }

    pub(super) fn seek(&mut self, to: SeekTo, log: &LogBounds) -> Result<(), SubscriptionRefusal> {
        let to = match to {
            SeekTo::Earliest => log.start,
            SeekTo::Latest => log.end,
            SeekTo::Offset(offset) if offset > log.end => {
                return Err(SubscriptionRefusal::BeyondEnd { end: log.end });
            }
            SeekTo::Offset(offset) => offset.max(log.start),
        };
        self.cursor.seek_epoch += 1;
        self.cursor.attempts.clear();
        self.settled = OffsetRanges::from_iter([OffsetRange::new(Offset(0), to)]);
        self.delayed.clear();
        (self.cursor.delayed_from, self.cursor.delayed_floor) = (to, Place::default());
        Ok(())
    }

    /// Applies the whole settlement, or nothing.
    pub(super) fn settle(
        &mut self,
        fence: CursorFence,
        settlement: &Settlement,
        by: &SettleContext<'_>,
    ) -> Result<Settled, SubscriptionRefusal> {
        self.fenced(fence)?;
        self.check(settlement, by)?;
        let cumulative = settlement.cumulative.map(|below| OffsetRange::new(Offset(0), below));
        let delayed = &settlement.delayed;
        let main = delayed.passed.iter().chain(&settlement.acked).chain(&settlement.expired).copied();
        main.chain(cumulative).for_each(|range| self.settle_main(range));
        delayed.acked.iter().chain(&delayed.expired).for_each(|range| self.settle_delayed(*range));
        for (place, letter) in dead(settlement) {
            if !self.is_over(place, by) {
                self.cursor.outbox_room = self.cursor.outbox_room.saturating_sub(1);
                self.destinations.insert(letter.destination);
                self.settle_one(place);
            }
        }
        for (place, nack) in nacked(settlement) {
            if !self.is_over(place, by) {
                let attempts = self.cursor.attempts.entry(place).or_default();
                attempts.count += 1;
                attempts.not_before = nack.not_before;
            }
        }
        let floor = delayed.floor.unwrap_or_default();
        self.cursor.delayed_floor = self.cursor.delayed_floor.max(floor);
        Ok(Settled { stamp: by.stamp, outbox_room: self.cursor.outbox_room })
    }

    fn fenced(&self, fence: CursorFence) -> Result<(), SubscriptionRefusal> {
        let now = &self.cursor;
        if fence.seek_epoch != now.seek_epoch {
            return Err(SubscriptionRefusal::StaleSeek { current: now.seek_epoch });
        }
        let owner = fence.owner_epoch.filter(|_| now.owner.is_some());
        if now.rules.kind.is_owned() && owner != Some(now.owner_epoch) {
            return Err(SubscriptionRefusal::StaleOwner { current: now.owner_epoch });
        }
        Ok(())
    }

    fn check(&self, settlement: &Settlement, by: &SettleContext<'_>) -> Result<(), SubscriptionRefusal> {
        let delayed = &settlement.delayed;
        let ranges = delayed.acked.iter().chain(&delayed.expired);
        let main = settlement.acked.iter().chain(&settlement.expired).chain(&delayed.passed);
        let mut ends = main.map(|range| range.to).chain(ranges.clone().map(|delayed| delayed.range.to));
        let attempts = || nacked(settlement).map(|(place, _)| place).chain(dead(settlement).map(|(p, _)| p));
        if ends.any(|to| to > by.log.end) || attempts().any(|place| place.offset >= by.log.end) {
            return Err(SubscriptionRefusal::BeyondEnd { end: by.log.end });
        }
        let times = ranges.map(|range| range.deliver_at).chain(delayed.floor.map(|floor| floor.deliver_at));
        for deliver_at in times.chain(attempts().map(|place| place.deliver_at)) {
            if deliver_at > by.stamp {
                return Err(SubscriptionRefusal::NotDue { deliver_at });
            }
        }
        let mut passed = delayed.passed.iter().flat_map(|range| range.from.0..range.to.0);
        if passed.any(|offset| !by.delayed.contains_key(&Offset(offset)) && Offset(offset) >= by.log.start) {
            return Err(SubscriptionRefusal::NotDelayed);
        }
        for (place, _) in dead(settlement).filter(|(place, _)| !self.is_over(*place, by)) {
            let count = self.cursor.attempts.get(&place).map_or(0, |attempts| attempts.count);
            if self.cursor.rules.attempts_max.is_none_or(|most| count + 1 < most) {
                return Err(SubscriptionRefusal::NotLastAttempt { count });
            }
        }
        Ok(())
    }

    fn settle_main(&mut self, range: OffsetRange) {
        self.settled.insert(range);
        self.cursor.attempts.retain(|place, _| place.is_delayed() || !range.contains(place.offset));
    }

    fn settle_delayed(&mut self, delayed: DelayedRange) {
        let offsets = delayed.range.from.0..delayed.range.to.0;
        let places = offsets.map(|offset| Place { deliver_at: delayed.deliver_at, offset: Offset(offset) });
        places.for_each(|place| self.settle_one(place));
    }

    fn settle_one(&mut self, place: Place) {
        if !place.is_delayed() {
            return self.settle_main(OffsetRange::one(place.offset));
        }
        self.delayed.insert(place);
        self.cursor.attempts.remove(&place);
    }

    /// Whether a message is settled or trimmed.
    fn is_over(&self, place: Place, by: &SettleContext<'_>) -> bool {
        let settled = match place.is_delayed() {
            false => self.settled.contains(place.offset),
            true => {
                let before = place < self.cursor.delayed_floor || place.offset < self.cursor.delayed_from;
                before || self.delayed.contains(&place)
            }
        };
        settled || place.offset < by.log.start
    }
}

fn nacked(settlement: &Settlement) -> impl Iterator<Item = (Place, Nack)> + '_ {
    let main = settlement.nacked.iter().map(|nack| (Place::main(nack.offset), *nack));
    let delayed = settlement.delayed.nacked.iter();
    main.chain(delayed.map(|(at, nack)| (Place { deliver_at: *at, offset: nack.offset }, *nack)))
}

fn dead(settlement: &Settlement) -> impl Iterator<Item = (Place, DeadLetter)> + '_ {
    let main = settlement.dead.iter().map(|letter| (Place::main(letter.offset), *letter));
    let delayed = settlement.delayed.dead.iter();
    main.chain(delayed.map(|(at, letter)| (Place { deliver_at: *at, offset: letter.offset }, *letter)))
}

/// The capacity of the dead-letter outbox.
const OUTBOX_ROOM: usize = 1_000;
