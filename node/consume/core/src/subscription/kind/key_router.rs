//! Routing of keys to consumers, by explicit key ranges or by consistent hashing.

use std::collections::BTreeMap;

use meridian_model::ConsumerId;
use meridian_model::hash::key_hash;

use super::{MemberId, Refusal};
use crate::subscription::event::KeyRange;

/// Points per consumer on the hash ring. More points spread keys more evenly; each costs a map entry.
const POINTS: u64 = 64;

/// Maps key hashes to consumers. Either all consumers specify key ranges, or none does.
#[derive(Debug, Default)]
pub(super) struct KeyRouter {
    /// The hash ring: a key belongs to the first point at or above its hash. A consumer that joins or leaves
    /// therefore moves only the keys of its own points.
    points: BTreeMap<u64, MemberId>,
    /// Explicit ranges, keyed by their first value.
    named: BTreeMap<u16, (u16, MemberId)>,
}

impl KeyRouter {
    pub(super) fn of(&self, hash: u64) -> Option<MemberId> {
        if self.named.is_empty() {
            let next = self.points.range(hash..).next().or_else(|| self.points.first_key_value());
            return next.map(|(_, member)| *member);
        }
        let slot = (hash >> 48) as u16;
        let (_, (last, member)) = self.named.range(..=slot).next_back()?;
        (slot <= *last).then_some(*member)
    }

    /// Checks that these ranges are valid and compatible with those of the other consumers.
    pub(super) fn admits(&self, ranges: &[KeyRange], member: Option<MemberId>) -> Result<(), Refusal> {
        let others = |holder: &MemberId| Some(*holder) != member;
        let mixed = match ranges.is_empty() {
            true => self.named.values().any(|(_, holder)| others(holder)),
            false => self.points.values().any(others),
        };
        if mixed {
            return Err(Refusal::RangesMixed);
        }
        let mut sorted = ranges.to_vec();
        sorted.sort_unstable();
        let crossed = sorted.windows(2).any(|pair| pair[1].first <= pair[0].last);
        let taken = |range: &KeyRange| {
            let below = self.named.range(..=range.last).filter(|(_, (_, holder))| others(holder));
            below.into_iter().any(|(_, (last, _))| *last >= range.first)
        };
        let wrong = sorted.iter().any(|range| range.last < range.first || taken(range));
        if crossed || wrong { Err(Refusal::RangeTaken) } else { Ok(()) }
    }

    pub(super) fn add(&mut self, member: MemberId, consumer: ConsumerId, ranges: &[KeyRange]) {
        if !ranges.is_empty() {
            self.named.extend(ranges.iter().map(|range| (range.first, (range.last, member))));
            return;
        }
        for point in 0..POINTS {
            let seed = [&consumer.0[..], &point.to_be_bytes()].concat();
            // If two consumers hash to the same point, the earlier one keeps it.
            self.points.entry(key_hash(&seed)).or_insert(member);
        }
    }

    pub(super) fn remove(&mut self, member: MemberId) {
        self.points.retain(|_, holder| *holder != member);
        self.named.retain(|_, (_, holder)| *holder != member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spread(keys: u64) -> impl Iterator<Item = u64> {
        (0..keys).map(|key| key_hash(&key.to_be_bytes()))
    }

    #[test]
    fn hash_ring_spreads_keys_and_moves_only_those_of_a_leaving_consumer() {
        let mut routes = KeyRouter::default();
        (0..8).for_each(|number| {
            routes.add(MemberId(number), ConsumerId::from_u128(u128::from(number) + 100), &[])
        });
        let before: Vec<Option<MemberId>> = spread(8_000).map(|hash| routes.of(hash)).collect();
        for number in 0..8 {
            let has = before.iter().filter(|member| **member == Some(MemberId(number))).count();
            assert!((500..1_700).contains(&has), "consumer {number} has {has} of 8000 keys");
        }
        routes.remove(MemberId(3));
        for (hash, before) in spread(8_000).zip(before) {
            let moved = routes.of(hash) != before;
            assert_eq!(moved, before == Some(MemberId(3)));
        }
    }

    #[test]
    fn key_ranges_must_be_valid_and_disjoint() {
        let (mut routes, range) = (KeyRouter::default(), |first, last| KeyRange { first, last });
        routes.add(MemberId(1), ConsumerId::from_u128(1), &[range(0, 9), range(20, 29)]);
        for wrong in
            [vec![range(9, 9)], vec![range(10, 20)], vec![range(5, 4)], vec![range(40, 50), range(50, 60)]]
        {
            assert_eq!(routes.admits(&wrong, None), Err(Refusal::RangeTaken), "{wrong:?}");
        }
        assert_eq!(routes.admits(&[], None), Err(Refusal::RangesMixed));
        assert_eq!(routes.admits(&[range(10, 19), range(30, u16::MAX)], None), Ok(()));
        assert_eq!(routes.admits(&[range(0, 5)], Some(MemberId(1))), Ok(()), "its own may be named anew");
        assert_eq!((routes.of(25 << 48), routes.of(10 << 48)), (Some(MemberId(1)), None));
    }
}
