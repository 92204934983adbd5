//! Uncommitted decisions: at most one settlement is in flight while the next one accumulates.

use std::collections::{BTreeMap, VecDeque};

use meridian_model::subscription::{DeadLetter, DelayedRange, DelayedSettlement, Nack, Settlement};
use meridian_model::{LogId, Offset, OffsetRange, OffsetRanges, Place, UnixMs};

use super::{MemberId, PositionSet, one};
use crate::subscription::Token;

/// A consumer's request that is confirmed once its decisions are committed.
#[derive(Clone, Copy, Debug)]
pub(in crate::subscription) struct PendingRequest {
    pub(in crate::subscription) member: MemberId,
    /// The generation of the stream that carried the request.
    pub(in crate::subscription) stream: u64,
    pub(in crate::subscription) number: u64,
}

/// Decisions for one settlement. They concern different messages, so their order does not matter.
#[derive(Debug, Default)]
pub(in crate::subscription) struct PendingSettlement {
    pub(in crate::subscription) acked: PositionSet,
    pub(in crate::subscription) expired: PositionSet,
    /// Delayed messages that were passed while reading the log in offset order.
    pub(in crate::subscription) passed: OffsetRanges,
    /// Failed messages, each with its earliest redelivery time.
    pub(in crate::subscription) nacked: BTreeMap<Place, UnixMs>,
    pub(in crate::subscription) dead: BTreeMap<Place, LogId>,
    pub(in crate::subscription) requests: Vec<PendingRequest>,
    /// Key-shared only: the key hashes of the messages that this settles.
    pub(in crate::subscription) keys: Vec<u64>,
    /// The number of open entries in the ordinary `AckTracker` that this settles, including passed ranges.
    pub(in crate::subscription) main: usize,
    /// The number of open entries in the `DelayedAckTracker` that this settles.
    pub(in crate::subscription) delayed: usize,
    /// Commit even without decisions, to advance the partition's timestamp.
    pub(in crate::subscription) stamp_wanted: bool,
}

/// The decisions that were accumulated when the previous commit finished and are now being committed.
#[derive(Debug)]
pub(in crate::subscription) struct InFlight {
    pub(in crate::subscription) token: Token,
    /// The part that is proposed.
    pub(in crate::subscription) pending: PendingSettlement,
    /// The parts that follow, if the decisions exceeded the size of one settlement.
    pub(in crate::subscription) rest: VecDeque<PendingSettlement>,
    /// The delayed floor that is proposed with `pending`.
    pub(in crate::subscription) floor: Option<Place>,
    /// The seek epoch in which the decisions were made.
    pub(in crate::subscription) seek_epoch: u64,
}

/// One item of a settlement, to be paired with its first position.
#[derive(Clone, Copy, Debug)]
enum Item {
    Acked(DelayedRange),
    Expired(DelayedRange),
    Passed(OffsetRange),
    Nacked(UnixMs),
    Dead(LogId),
}

impl InFlight {
    /// All parts, in commit order.
    pub(in crate::subscription) fn parts(&self) -> impl Iterator<Item = &PendingSettlement> {
        std::iter::once(&self.pending).chain(&self.rest)
    }

    pub(in crate::subscription) fn parts_mut(&mut self) -> impl Iterator<Item = &mut PendingSettlement> {
        std::iter::once(&mut self.pending).chain(&mut self.rest)
    }

    /// Converts into all parts, in commit order.
    pub(in crate::subscription) fn into_parts(self) -> impl Iterator<Item = PendingSettlement> {
        std::iter::once(self.pending).chain(self.rest)
    }
}

impl PendingSettlement {
    pub(in crate::subscription) fn is_empty(&self) -> bool {
        !self.stamp_wanted && self.requests.is_empty() && self.items() == 0
    }

    /// The number of ranges, nacks and dead letters, counted as the partition counts them.
    pub(in crate::subscription) fn items(&self) -> usize {
        let ranges = self.acked.ranges() + self.expired.ranges() + self.passed.ranges();
        ranges + self.nacked.len() + self.dead.len()
    }

    /// The lowest position of a delayed message among these decisions.
    pub(in crate::subscription) fn first_delayed(&self) -> Option<Place> {
        let nacked = self.nacked.range(DELAYED_FIRST..).next().map(|(position, _)| *position);
        let dead = self.dead.range(DELAYED_FIRST..).next().map(|(position, _)| *position);
        let positions = [self.acked.first_delayed(), self.expired.first_delayed(), nacked, dead];
        positions.into_iter().flatten().min()
    }

    /// Converts to the settlement that the partition applies.
    pub(in crate::subscription) fn settlement(&self, floor: Option<Place>) -> Settlement {
        let ((acked, delayed_acked), (expired, delayed_expired)) =
            (self.acked.split_delayed(), self.expired.split_delayed());
        let nack = |(position, not_before): (&Place, &UnixMs)| Nack {
            offset: position.offset,
            not_before: *not_before,
        };
        let letter =
            |(position, to): (&Place, &LogId)| DeadLetter { offset: position.offset, destination: *to };
        let (main, late) = (..DELAYED_FIRST, DELAYED_FIRST..);
        Settlement {
            cumulative: None,
            acked,
            expired,
            nacked: self.nacked.range(main).map(nack).collect(),
            dead: self.dead.range(main).map(letter).collect(),
            delayed: DelayedSettlement {
                passed: self.passed.iter().collect(),
                acked: delayed_acked,
                expired: delayed_expired,
                nacked: self.nacked.range(late.clone()).map(|row| (row.0.deliver_at, nack(row))).collect(),
                dead: self.dead.range(late).map(|row| (row.0.deliver_at, letter(row))).collect(),
                floor,
            },
        }
    }

    /// Splits into parts of at most `items_max` items, in position order. Committing from the lowest position up
    /// ensures that no prefix of the parts creates more acked ranges than the whole. Requests are confirmed with
    /// the last part.
    pub(in crate::subscription) fn split(self, items_max: usize) -> VecDeque<PendingSettlement> {
        if self.items() <= items_max {
            return VecDeque::from([self]);
        }
        let mut items: Vec<(Place, Item)> = self.positioned_items().collect();
        items.sort_unstable_by_key(|(position, _)| *position);
        if planted!(SettlesOutOfOrder) {
            items.sort_by_key(|(_, item)| !matches!(item, Item::Passed(_)));
        }
        let mut parts: VecDeque<PendingSettlement> =
            items.chunks(items_max.max(1)).map(PendingSettlement::of).collect();
        if let Some(last) = parts.back_mut() {
            (last.requests, last.keys) = (self.requests, self.keys);
            (last.main, last.delayed, last.stamp_wanted) = (self.main, self.delayed, self.stamp_wanted);
        }
        parts
    }

    fn positioned_items(&self) -> impl Iterator<Item = (Place, Item)> + '_ {
        let from = |positions: &DelayedRange| Place {
            deliver_at: positions.deliver_at,
            offset: positions.range.from,
        };
        let acked = self.acked.iter().map(move |positions| (from(&positions), Item::Acked(positions)));
        let expired = self.expired.iter().map(move |positions| (from(&positions), Item::Expired(positions)));
        let passed = self.passed.iter().map(|range| (Place::main(range.from), Item::Passed(range)));
        let nacked = self.nacked.iter().map(|(position, not_before)| (*position, Item::Nacked(*not_before)));
        let dead = self.dead.iter().map(|(position, to)| (*position, Item::Dead(*to)));
        acked.chain(expired).chain(passed).chain(nacked).chain(dead)
    }

    fn of(items: &[(Place, Item)]) -> Self {
        let mut pending = Self::default();
        for (position, item) in items {
            match item {
                Item::Acked(positions) => pending.acked.insert(*positions),
                Item::Expired(positions) => pending.expired.insert(*positions),
                Item::Passed(range) => {
                    pending.passed.insert(*range);
                }
                Item::Nacked(not_before) => {
                    pending.nacked.insert(*position, *not_before);
                }
                Item::Dead(to) => {
                    pending.dead.insert(*position, *to);
                }
            }
        }
        pending
    }

    /// Drops the pending nacks of messages that have been acked.
    pub(in crate::subscription) fn forget_nacks(&mut self, positions: DelayedRange) {
        if !self.nacked.is_empty() {
            self.nacked.retain(|position, _| {
                position.deliver_at != positions.deliver_at || !positions.range.contains(position.offset)
            });
        }
    }

    /// Merges back decisions whose commit failed.
    pub(in crate::subscription) fn absorb(&mut self, other: PendingSettlement) {
        self.acked.absorb(other.acked);
        self.expired.absorb(other.expired);
        for range in other.passed.iter() {
            self.passed.insert(range);
        }
        self.nacked.extend(other.nacked);
        // Drop the nacks of messages that were acked in the meantime.
        self.nacked.retain(|position, _| !self.acked.contains(*position));
        self.dead.extend(other.dead);
        self.requests.splice(0..0, other.requests);
        self.keys.extend(other.keys);
        self.main += other.main;
        self.delayed += other.delayed;
        self.stamp_wanted |= other.stamp_wanted;
    }

    /// Whether these decisions settle a message.
    pub(in crate::subscription) fn settles(&self, position: Place) -> bool {
        self.acked.contains(position) || self.expired.contains(position) || self.dead.contains_key(&position)
    }

    pub(in crate::subscription) fn ack(&mut self, position: Place) {
        self.acked.insert(one(position));
    }
}

/// The lowest position that a delayed message can have.
pub(in crate::subscription) const DELAYED_FIRST: Place = Place { deliver_at: UnixMs(1), offset: Offset(0) };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_settlement_is_split_in_order_without_loss() {
        let position = |deliver_at, offset| Place { deliver_at: UnixMs(deliver_at), offset: Offset(offset) };
        let mut pending = PendingSettlement::default();
        for offset in [0, 2, 4] {
            pending.ack(position(0, offset));
            pending.ack(position(7, offset + 20));
            pending.expired.insert(one(position(0, offset + 40)));
            pending.nacked.insert(position(0, offset + 60), UnixMs(1));
            pending.dead.insert(position(8, offset + 80), LogId::from_u128(1));
            pending.passed.insert(OffsetRange::one(Offset(offset + 100)));
        }
        pending.requests.push(PendingRequest { member: MemberId(1), stream: 0, number: 5 });
        let whole = pending.settlement(None);
        let parts = pending.split(4);
        assert_eq!(parts.iter().map(PendingSettlement::items).collect::<Vec<_>>(), [4, 4, 4, 4, 2]);
        assert_eq!(parts.iter().map(|part| part.requests.len()).collect::<Vec<_>>(), [0, 0, 0, 0, 1]);
        let last = |part: &PendingSettlement| part.positioned_items().map(|(position, _)| position).max();
        let first = |part: &PendingSettlement| part.positioned_items().map(|(position, _)| position).min();
        assert!(
            parts.iter().zip(parts.iter().skip(1)).all(|(one, next)| last(one) < first(next)),
            "from below"
        );
        let mut again = PendingSettlement::default();
        parts.into_iter().for_each(|part| again.absorb(part));
        assert_eq!(again.settlement(None), whole);
    }
}
