//! Tests of comparisons on random logs, and of chain verification.

use std::collections::BTreeMap;

use meridian_model::{Leaf, LogId, OffsetRange};
use proptest::prelude::*;

use super::*;
use crate::frame::{Skip, SkipReason};

/// The heads that one side knows, by offset.
type Side = BTreeMap<Offset, Head>;

fn heads(side: &Side, ask: AskHeads) -> Heads {
    let mut heads: Vec<HeadAt> = Vec::new();
    for step in ask.steps() {
        let Some((offset, head)) = side.range(step..).next() else { break };
        if heads.last().is_none_or(|last| last.offset < *offset) {
            heads.push(HeadAt { offset: *offset, head: *head });
        }
    }
    let ends = |end: Option<(&Offset, &Head)>| end.map_or(Offset(0), |(offset, _)| *offset);
    Heads { start: ends(side.first_key_value()), end: ends(side.last_key_value()), unverified: 0, heads }
}

/// Returns the verdict and the number of rounds.
fn compare(ours: &Side, theirs: &Side, heads_max: usize) -> (Verdict, usize) {
    let first = AskHeads { from: Offset(0), step: 1, count: 0 };
    let mut comparison = Comparison::new(&heads(ours, first), &heads(theirs, first)).by(heads_max);
    for rounds in 0.. {
        match comparison.ask() {
            Err(verdict) => return (verdict, rounds),
            Ok(ask) => {
                assert!(ask.step >= 1 && ask.count <= heads_max && rounds < 1_000_000);
                comparison.take(&heads(ours, ask).heads, &heads(theirs, ask).heads);
            }
        }
    }
    unreachable!("a comparison ends")
}

/// Returns a log's boundaries, with the heads of the numbered history.
fn side(places: &[u64], history: u8, other_from: usize) -> Side {
    let head = |nth: usize| {
        let mut head = [0; 32];
        head[..8].copy_from_slice(&(nth as u64).to_le_bytes());
        head[31] = if nth >= other_from { history } else { 0 };
        Head(head)
    };
    places.iter().enumerate().map(|(nth, offset)| (Offset(*offset), head(nth))).collect()
}

fn places(gaps: &[u64]) -> Vec<u64> {
    let ends = gaps.iter().scan(0, |end, gap| {
        *end += gap;
        Some(*end)
    });
    std::iter::once(0).chain(ends).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    /// GEO-1: the search finds the first common boundary that differs, and the last one that does not.
    #[test]
    fn the_first_difference_is_found_whatever_places_each_side_knows(
        gaps in prop::collection::vec(1u64..40, 0..200),
        other_from: prop::sample::Index,
        differ: bool,
        unknown in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>()), 0..150),
        trimmed in (any::<prop::sample::Index>(), any::<prop::sample::Index>()),
        heads_max in 2usize..40,
    ) {
        let places = places(&gaps);
        let other_from = if differ { 1 + other_from.index(places.len()) } else { places.len() };
        let (mut ours, mut theirs) = (side(&places, 1, other_from), side(&places, 2, other_from));
        for (place, of_ours) in &unknown {
            let side = if *of_ours { &mut ours } else { &mut theirs };
            side.remove(&Offset(places[place.index(places.len())]));
        }
        for (side, trimmed) in [(&mut ours, trimmed.0), (&mut theirs, trimmed.1)] {
            let below = places[trimmed.index(places.len().div_ceil(4))];
            side.retain(|offset, _| offset.0 >= below);
        }
        let common: Vec<Offset> = ours.keys().filter(|offset| theirs.contains_key(offset)).copied().collect();
        let equal = |offset: &&Offset| ours[*offset] == theirs[*offset];
        let same = common.iter().take_while(equal).last().copied();
        let expected = match common.iter().find(|offset| !equal(offset)) {
            None => Verdict::Same { to: same },
            Some(at) => Verdict::Differ { after: same, at: *at, ours: ours[at], theirs: theirs[at] },
        };
        let (verdict, _) = compare(&ours, &theirs, heads_max);
        prop_assert_eq!(verdict, expected);
    }

    /// A flipped bit in any batch is found at that batch, and nothing else is blamed.
    #[test]
    fn a_chain_computed_anew_finds_the_first_batch_that_is_another(
        sizes in prop::collection::vec(prop::option::weighted(0.8, 1u32..5), 1..30),
        flipped: prop::sample::Index,
        flips: bool,
    ) {
        let log = LogId::from_u128(9);
        let (mut at, mut head) = (Offset(0), Head::initial(log));
        let mut items = Vec::new();
        for (nth, size) in sizes.iter().enumerate() {
            let base = at;
            let bytes = size.map(|count| (count, vec![nth as u8; 20 + nth]));
            at = at.plus(u64::from(size.unwrap_or(7)));
            head = match &bytes {
                Some((_, bytes)) => head.after(base, &Leaf::of(bytes)),
                None => Head([nth as u8; 32]),
            };
            items.push((OffsetRange::new(base, at), bytes, head));
        }
        let flipped = flipped.index(items.len());
        let (mut recount, mut damage) = (ChainVerifier::new(Offset(0), Head::initial(log)), None);
        for (nth, (range, bytes, after)) in items.iter().enumerate() {
            let Some((count, bytes)) = bytes else {
                let (range, after) = (*range, *after);
                recount.skip(&Skip { range, reason: SkipReason::Narrowed, after, verified: true });
                continue;
            };
            let mut bytes = bytes.clone();
            bytes[nth % 20] ^= u8::from(flips && nth == flipped);
            let leaf = Leaf::of(&bytes);
            damage = recount.batch((range.from, *count), (&leaf, bytes.len()), *after).err();
            if damage.is_some() {
                break;
            }
        }
        let (range, batch, stored) = &items[flipped];
        match damage {
            Some(Damage::Differs { at, stored: told, .. }) => {
                prop_assert!(flips && (at, told) == (range.from, *stored));
                prop_assert_eq!(recount.at(), range.from, "up to it everything is as it was");
            }
            other => {
                prop_assert!(other.is_none() && (!flips || batch.is_none()));
                prop_assert_eq!(recount.at(), at);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    /// If both sides know the same boundaries, four rounds suffice for ten million messages.
    #[test]
    fn a_long_log_takes_few_rounds(batch in 1u64..200, other_from: prop::sample::Index) {
        let places: Vec<u64> = (0..=50_000).map(|nth| nth * batch).collect();
        let other_from = 1 + other_from.index(places.len() - 1);
        let (ours, theirs) = (side(&places, 1, other_from), side(&places, 2, other_from));
        let (verdict, rounds) = compare(&ours, &theirs, HEADS_MAX);
        let found = matches!(verdict, Verdict::Differ { at, .. } if at.0 == places[other_from]);
        prop_assert!(found && rounds <= 4, "{verdict:?} after {rounds} rounds");
        let (verdict, rounds) = compare(&ours, &ours, HEADS_MAX);
        let end = places.last().copied().map(Offset);
        prop_assert!(verdict == Verdict::Same { to: end } && rounds <= 4, "{verdict:?} after {rounds} rounds");
    }
}
