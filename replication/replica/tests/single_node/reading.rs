//! Tests reads for geo-replication: from memory, from disk, and during retention.

use std::sync::Arc;

use meridian_api::{Origins, ReadOrigin};
use meridian_geo_protocol::shipper::{Piece, Reading};
use meridian_geo_protocol::{Item, SkipReason};
use meridian_model::{Head, LogId, Offset, OffsetRange, RegionSet, Stamp};
use meridian_replica::AsPartition;

use crate::foreign::Foreign;
use crate::partition::{GROUP, OWN, Partition, region, until};

fn piece(item: &Item) -> Piece {
    match item.clone() {
        Item::Skip(skip) => Piece::Hole(skip),
        Item::Batch(shipped) => Piece::Batch {
            base: shipped.base,
            appended_at: shipped.appended_at,
            stamp: shipped.stamp,
            batch: shipped.batch,
            after: shipped.after,
        },
    }
}

pub(crate) fn range(piece: &Piece) -> (OffsetRange, Head) {
    match piece {
        Piece::Hole(skip) => (skip.range, skip.after),
        Piece::Batch { base, batch, after, .. } => {
            (OffsetRange::new(*base, base.plus(u64::from(batch.header().count))), *after)
        }
    }
}

/// Everything of a log in pages that continue each other.
pub(crate) async fn everything(partition: &Partition, log: LogId, end: u64, bytes: usize) -> Vec<Piece> {
    let (mut at, mut head, mut pieces) = (0, Some(Head::initial(log)), Vec::new());
    while at < end {
        let page = partition.read(log, at, bytes).await.expect("reads");
        assert_eq!(page.before, head, "at {at}");
        for piece in page.pieces {
            let (range, after) = range(&piece);
            assert_eq!(range.from, Offset(at), "without gaps");
            (at, head) = (range.to.0, Some(after));
            pieces.push(piece);
        }
    }
    assert_eq!(partition.read(log, end, bytes).await.expect("reads").pieces, []);
    pieces
}

/// A partition with more batch and skip rows than one disk read returns, mixed with local messages.
pub(crate) async fn filled() -> (Partition, Foreign) {
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    for nth in 0..700 {
        foreign.publish(1 + nth % 3, 10);
        if nth % 4 == 0 {
            foreign.skip(1 + nth % 5);
        }
    }
    foreign.open(&partition).await;
    for (nth, from) in (0..foreign.items.len()).step_by(25).enumerate() {
        foreign.ship(&partition, from..foreign.items.len().min(from + 25)).await.expect("it continues");
        partition.publish(1 + nth as u64 % 2, 10).await;
    }
    (partition, foreign)
}

/// GEO-1: a relay sends what it received, at any page size and after reopening.
#[tokio::test(flavor = "multi_thread")]
async fn long_log_is_relayed_unchanged() {
    let (partition, foreign) = filled().await;
    let expected: Vec<Piece> = foreign.items.iter().map(piece).collect();
    let end = foreign.end().0;
    for bytes in [1, 1_000, usize::MAX] {
        assert_eq!(everything(&partition, foreign.log, end, bytes).await, expected, "in pages of {bytes}");
    }
    let own_end = partition.look(|machine| machine.end()).0;
    let own = everything(&partition, OWN, own_end, 1_000).await;
    let shipped = own.iter().filter(|piece| matches!(piece, Piece::Batch { .. })).count();
    let holes =
        own.iter().filter(|piece| matches!(piece, Piece::Hole(skip) if skip.reason == SkipReason::Elsewhere));
    assert_eq!((shipped, holes.count()), (35, 700), "what came from elsewhere is a hole in the own log");
    let partition = partition.again().await;
    assert_eq!(everything(&partition, foreign.log, end, 1_000).await, expected, "from the disk");
    assert_eq!(everything(&partition, OWN, own_end, 50_000).await, own, "from the disk");
}

/// In the middle of a batch, and of a skip.
#[tokio::test(flavor = "multi_thread")]
async fn read_begins_with_the_piece_that_holds_the_offset() {
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    foreign.publish(4, 10);
    foreign.skip(6);
    foreign.publish(2, 10);
    foreign.open(&partition).await;
    foreign.ship(&partition, 0..3).await.expect("it continues");
    let inside = partition.read(foreign.log, 2, 1).await.expect("reads");
    assert_eq!((inside.before, range(&inside.pieces[0]).0), (None, foreign.items[0].range()));
    let inside = partition.read(foreign.log, 7, 1).await.expect("reads");
    assert_eq!((inside.before, range(&inside.pieces[0]).0), (None, OffsetRange::new(Offset(7), Offset(10))));
    for (beyond, here) in [(0, Some(0)), (3, Some(0)), (4, Some(4)), (9, Some(4)), (11, Some(4)), (12, None)]
    {
        let found =
            partition.group.partition().first_beyond(foreign.log, Offset(beyond)).await.expect("reads");
        assert_eq!(found, here.map(Offset), "beyond {beyond}");
    }
    let last = partition.read(foreign.log, 10, 1).await.expect("reads");
    assert_eq!((last.before, last.pieces), (Some(Head([10; 32])), vec![piece(&foreign.items[2])]));
}

/// GEO-5: batches stored before the partition had region sets are not sent to other regions.
#[tokio::test(flavor = "multi_thread")]
async fn batches_without_region_sets_stay_local() {
    let partition = Partition::new().await;
    partition.publish(1, 10).await;
    partition.set_regions("here", Some(Stamp::default())).await;
    partition.publish(1, 10).await;
    let pieces = partition.read(OWN, 0, usize::MAX).await.expect("reads").pieces;
    let stamps = pieces.iter().map(|piece| match piece {
        Piece::Batch { stamp, .. } => stamp.clone(),
        Piece::Hole(skip) => panic!("{skip:?}"),
    });
    let own = Stamp { regions: RegionSet::only([&region("here")]), allowed: RegionSet::Everywhere };
    assert_eq!(stamps.collect::<Vec<_>>(), [own, Stamp::default()]);
}

fn trimmed(reading: &Reading, to: Offset) {
    match reading.pieces.first() {
        Some(Piece::Hole(skip)) => {
            assert_eq!((skip.reason, skip.range), (SkipReason::Trimmed, OffsetRange::new(Offset(0), to)));
        }
        other => panic!("what was trimmed must be told: {other:?}"),
    }
}

/// GEO-2: what retention removes during a read is reported as trimmed, not as damage.
#[tokio::test(flavor = "multi_thread")]
async fn read_overtaken_by_retention_reports_the_trim() {
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    partition.segments_of(4).await;
    foreign.open(&partition).await;
    for nth in 0..8 {
        foreign.publish(2, 20_000);
        foreign.ship_each(&partition, nth..nth + 1).await;
        partition.publish(2, 20_000).await;
    }
    partition.disk.hold_log_reads();
    let read = |log| {
        let registry = Arc::clone(&partition.registry);
        let read = ReadOrigin { session: 1, from: Offset(0), bytes: usize::MAX, expired_before: None };
        tokio::spawn(async move { registry.read_origin(GROUP, log, read).await })
    };
    let reads = [read(OWN), read(foreign.log)];
    until("both reads are on their way", || (partition.disk.waiting() == 2).then_some(())).await;
    let stamp = partition.group.stamp();
    let (before, keep_bytes, forget_producers_before) = (None, Some(0), None);
    let purged = partition.group.positions().2;
    partition
        .command(meridian_machine::command::PartitionCommand::Trim {
            stamp,
            before,
            keep_bytes,
            forget_producers_before,
        })
        .await;
    until("the log is purged", || (partition.group.positions().2 > purged).then_some(())).await;
    partition.disk.release();
    let start = partition.look(|machine| machine.start());
    let foreign_start = partition.registry.origin(GROUP, foreign.log).expect("is here").start;
    assert!(start > Offset(0) && foreign_start > Offset(0));
    for (read, start) in reads.into_iter().zip([start, foreign_start]) {
        trimmed(&read.await.expect("no panic").expect("no damage"), start);
    }
}

/// Otherwise messages published after `unsafe-recover` would be sent under both log ids, and be stored twice.
#[tokio::test]
async fn sealed_log_is_read_no_further_than_its_end() {
    use meridian_machine::command::PartitionCommand;

    let partition = Partition::in_region("eu").await;
    partition.publish(3, 16).await;
    let log = LogId::from_u128(0x78);
    partition.command(PartitionCommand::Renew { stamp: partition.group.stamp(), log }).await;
    partition.publish(2, 16).await;

    assert_eq!(partition.read(OWN, 0, usize::MAX).await.expect("reads").pieces.len(), 1);
    assert_eq!(partition.read(OWN, 3, usize::MAX).await.expect("reads").pieces.len(), 0);
    assert_eq!(partition.read(log, 3, usize::MAX).await.expect("reads").pieces.len(), 1);
}
