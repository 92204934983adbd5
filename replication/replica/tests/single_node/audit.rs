//! Tests the comparison of a log with another region's replica, and scrubbing.

use std::collections::BTreeMap;

use meridian_api::{Audit, Origins, Scrubbed};
use meridian_geo_protocol::audit::{AskHeads, Comparison, Damage, HeadAt, Heads, Verdict};
use meridian_model::{Head, LogId, Offset, OffsetRange};
use meridian_storage::keys::{entry, index, log};
use meridian_storage::{Engine, Family, WriteSet};

use crate::foreign::Foreign;
use crate::partition::{GROUP, OWN, Partition};
use crate::reading::{everything, filled, range};

/// The answer of a region that has these heads.
fn answer(side: &BTreeMap<Offset, Head>, ask: AskHeads) -> Heads {
    let mut heads: Vec<HeadAt> = Vec::new();
    for step in ask.steps() {
        let found = side.range(step..).next().map(|(offset, head)| HeadAt { offset: *offset, head: *head });
        heads.extend(found.filter(|at| heads.last().is_none_or(|last| last.offset < at.offset)));
    }
    let end = side.keys().next_back().copied().unwrap_or_default();
    Heads { start: Offset(0), end, unverified: 0, heads }
}

fn truth(foreign: &Foreign) -> BTreeMap<Offset, Head> {
    let items = foreign.items.iter().map(|item| (item.range().to, item.after()));
    std::iter::once((Offset(0), Head::initial(foreign.log))).chain(items).collect()
}

async fn compare(partition: &Partition, log: LogId, other: &BTreeMap<Offset, Head>) -> Verdict {
    let ask = async |ask| partition.registry.heads(GROUP, log, ask).await.expect("answers");
    let ends = AskHeads { from: Offset(0), step: 1, count: 0 };
    let mut comparison = Comparison::new(&ask(ends).await, &answer(other, ends));
    loop {
        match comparison.ask() {
            Err(verdict) => return verdict,
            Ok(next) => comparison.take(&ask(next).await.heads, &answer(other, next).heads),
        }
    }
}

/// GEO-1: in a log that is longer than one look, and at the first difference.
#[tokio::test(flavor = "multi_thread")]
async fn divergence_is_found_at_its_first_offset() {
    let (partition, foreign) = filled().await;
    let same = Verdict::Same { to: Some(foreign.end()) };
    assert_eq!(compare(&partition, foreign.log, &truth(&foreign)).await, same);
    for differs_from in [0, 300, foreign.items.len() - 1] {
        let mut other = truth(&foreign);
        let at = foreign.items[differs_from].range();
        other.range_mut(at.to..).for_each(|(_, head)| head.0[0] ^= 1);
        match compare(&partition, foreign.log, &other).await {
            Verdict::Differ { after, at: found, .. } => assert_eq!((after, found), (Some(at.from), at.to)),
            other => panic!("{other:?}"),
        }
    }
    let end = partition.look(|machine| machine.end());
    let pieces = everything(&partition, OWN, end.0, usize::MAX).await;
    let own = pieces.iter().map(range).map(|(range, after)| (range.to, after));
    let mut own: BTreeMap<Offset, Head> = own.chain([(Offset(0), Head::initial(OWN))]).collect();
    assert_eq!(compare(&partition, OWN, &own).await, Verdict::Same { to: Some(end) });
    own.retain(|offset, _| offset.0 % 3 != 1);
    let last = own.keys().next_back().copied();
    assert_eq!(
        compare(&partition, OWN, &own).await,
        Verdict::Same { to: last },
        "fewer places are known there"
    );
}

/// Offsets below the start are not compared, because nothing is known about them.
#[tokio::test(flavor = "multi_thread")]
async fn heads_begin_where_the_log_does() {
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    partition.segments_of(4).await;
    foreign.open(&partition).await;
    (0..6).for_each(|_| foreign.publish(2, 10));
    foreign.ship_each(&partition, 0..6).await;
    partition.trim().await;
    let start = partition.registry.origin(GROUP, foreign.log).expect("is here").start;
    let ask = AskHeads { from: Offset(0), step: 2, count: 100 };
    let heads = partition.registry.heads(GROUP, foreign.log, ask).await.expect("answers");
    assert!(start > Offset(0) && heads.start == start, "{start} {heads:?}");
    let known: BTreeMap<Offset, Head> = heads.heads.iter().map(|at| (at.offset, at.head)).collect();
    let mut expected = truth(&foreign);
    expected.retain(|offset, _| *offset >= start);
    assert_eq!(known, expected);
    assert_eq!(
        compare(&partition, foreign.log, &truth(&foreign)).await,
        Verdict::Same { to: Some(Offset(12)) }
    );
}

async fn scrub(partition: &Partition, log: LogId, range: OffsetRange, bytes: usize) -> Scrubbed {
    let mut all = Scrubbed { to: range.from, batches: 0, bytes: 0, unverifiable: 0, damage: None };
    while all.to < range.to && all.damage.is_none() {
        let range = OffsetRange::new(all.to, range.to);
        let part = partition.registry.scrub(GROUP, log, range, bytes).await.expect("reads");
        assert!(part.to > all.to || part.damage.is_some(), "it gets on: {part:?}");
        all.batches += part.batches;
        all.bytes += part.bytes;
        all.unverifiable += part.unverifiable;
        (all.to, all.damage) = (part.to, part.damage);
    }
    all
}

/// Changes the last byte of the last batch in the entry that holds this offset of the log here. Returns whether its
/// checksum was made to fit.
async fn flip(partition: &Partition, here: Offset, checksum_fits: bool) {
    let disk = &partition.disk;
    let row =
        disk.get(Family::Index, &index::encode(GROUP, here)).expect("reads").expect("a batch begins there");
    let row = index::decode_row(&row).expect("a row");
    let key = log::encode(GROUP, row.index);
    let mut value = disk.get(Family::Log, &key).expect("reads").expect("an entry").to_vec();
    let stored = entry::decode(value.clone().into()).expect("an entry");
    if let Some(last) = value.last_mut() {
        *last ^= 1;
    }
    if checksum_fits {
        let head = entry::header(stored.term, stored.index, stored.kind, &value[entry::HEADER_BYTES..]);
        value[..entry::HEADER_BYTES].copy_from_slice(&head);
    }
    let mut set = WriteSet::default();
    set.put(Family::Log, key, value);
    disk.write(&[set], true).expect("writes");
}

/// LOG-3, GEO-1: in the own log and in another region's, whether or not the entry's checksum gives it away.
#[tokio::test(flavor = "multi_thread")]
async fn scrub_locates_a_flipped_bit() {
    for checksum_fits in [true, false] {
        let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
        (0..9).for_each(|nth| if nth % 4 == 1 { foreign.skip(3) } else { foreign.publish(2, 500) });
        foreign.open(&partition).await;
        for nth in 0..9 {
            partition.publish(2, 500).await;
            foreign.ship_each(&partition, nth..nth + 1).await;
        }
        let end = partition.look(|machine| machine.end());
        let (own, theirs) = (OffsetRange::new(Offset(0), end), OffsetRange::new(Offset(0), foreign.end()));
        for bytes in [1, 1_200, usize::MAX] {
            let whole = scrub(&partition, OWN, own, bytes).await;
            assert_eq!((whole.to, whole.batches, whole.unverifiable, whole.damage), (end, 16, 0, None));
            let whole = scrub(&partition, foreign.log, theirs, bytes).await;
            let expected = (foreign.end(), 7, 6, None);
            assert_eq!((whole.to, whole.batches, whole.unverifiable, whole.damage), expected);
        }
        // A batch of the origin log that begins at its offset 9. Locally it follows five local messages and three of
        // that log.
        let (here, there) = (Offset(16), foreign.items[4].range().from);
        assert_eq!(there, Offset(9));
        flip(&partition, here, checksum_fits).await;
        for (log, range, at) in [(OWN, own, here), (foreign.log, theirs, there)] {
            let found = scrub(&partition, log, range, 1_200).await;
            assert_eq!(found.to, at, "up to there everything is as it was");
            match found.damage.expect("it is found") {
                Damage::Differs { at: found, stored, found: head } => {
                    assert!(checksum_fits && found == at && stored != head);
                }
                Damage::Unreadable { at: found, .. } => assert!(!checksum_fits && found == at),
            }
            let behind = OffsetRange::new(at.plus(2), range.to);
            assert_eq!(scrub(&partition, log, behind, usize::MAX).await.damage, None, "only there");
        }
    }
}
