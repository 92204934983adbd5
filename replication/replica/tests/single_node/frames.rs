//! Tests the queue of frames from other regions.

use meridian_api::{OriginRefusal, Origins, OriginsError};
use meridian_geo_protocol::Refused;

use crate::foreign::Foreign;
use crate::partition::{GROUP, Partition, region, until};

/// GEO-3: a whole window of frames may follow a lost one. They take no space in the log.
#[tokio::test(flavor = "multi_thread")]
async fn frames_after_a_lost_frame_are_not_proposed() {
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    (0..20).for_each(|_| foreign.publish(2, 1_000));
    foreign.open(&partition).await;
    foreign.ship_each(&partition, 0..3).await;
    let last = partition.segments_of(1_000).await;
    for nth in 4..20 {
        let refused = foreign.ship(&partition, nth..nth + 1).await.expect_err("the one before is lost");
        let OriginsError::Refused(OriginRefusal::Frame(Refused::Gap { watermark, .. })) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!(watermark, foreign.items[2].range().to);
    }
    for nth in 0..3 {
        assert!(foreign.ship(&partition, nth..nth + 1).await.expect("known").known);
    }
    assert_eq!(partition.segments_of(1_000).await, last + 1, "nothing was proposed in between");
    foreign.ship_each(&partition, 3..20).await;
}

/// While the disk hangs, a partition queues a bounded number of frames and then blocks the sender. None is lost.
#[tokio::test(flavor = "multi_thread")]
async fn full_frame_queue_blocks_the_sender() {
    const FIT: usize = 16;
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    (0..=FIT).for_each(|_| foreign.publish(1, 1_000_000));
    foreign.open(&partition).await;
    let ingest = |nth| partition.registry.ingest(GROUP, region("upstream"), foreign.frame(nth..nth + 1));
    partition.disk.hold_writes();
    let mut tickets = Vec::new();
    for nth in 0..FIT {
        tickets.push(ingest(nth).await.expect("queued"));
    }
    let mut further = ingest(FIT);
    assert!(futures::poll!(&mut further).is_pending(), "16 MiB are queued");
    partition.disk.release();
    tickets.push(further.await.expect("queued"));
    for (ticket, item) in tickets.into_iter().zip(&foreign.items) {
        assert_eq!(ticket.await.expect("stored").watermark, item.range().to);
    }
}

/// GEO-3: after an unknown outcome the sender repeats the frame, and it is stored once.
#[tokio::test]
async fn frame_with_unknown_outcome_is_stored_once() {
    let (partition, mut foreign) = (Partition::in_region("here").await, Foreign::new(5));
    foreign.publish(3, 1_000);
    foreign.open(&partition).await;
    partition.disk.hold_writes();
    let ticket = partition.registry.ingest(GROUP, region("upstream"), foreign.frame(0..1)).await;
    let ticket = ticket.expect("queued");
    tokio::time::pause();
    let unanswered = ticket.await;
    assert!(matches!(unanswered, Err(OriginsError::Indeterminate(_))), "{unanswered:?}");
    tokio::time::resume();
    partition.disk.release();
    let covered = || partition.registry.origin(GROUP, foreign.log).expect("is here").coverage.watermark;
    until("it is applied", || (covered() == foreign.end()).then_some(())).await;
    assert!(foreign.ship(&partition, 0..1).await.expect("known").known);
    assert_eq!(partition.look(|machine| machine.end()).0, 3, "stored once");
}
