//! Tests reads of relocated batches across restarts, and that a restart reads no rows of delayed messages.

use std::time::{Duration, Instant};

use meridian_api::ReadCommitted;
use meridian_machine::command::{
    AppendItem, LiveDelayed, PartitionCommand, SettlePart, StartAt, SubscriptionCommand,
};
use meridian_model::subscription::{Settlement, SubscriptionRules};
use meridian_model::{BatchBuilder, Codec, Message, Offset, OffsetRange, SubscriptionId, UnixMs};
use meridian_replica::AsPartition;

use crate::partition::{GROUP, Partition, until};

const ID: SubscriptionId = SubscriptionId(5);
const PATIENCE: Duration = Duration::from_secs(10);

async fn subscribe(partition: &Partition) {
    let (stamp, rules) = (partition.group.stamp(), SubscriptionRules::default());
    let (control_index, start) = (5, StartAt::Earliest);
    partition
        .command(PartitionCommand::Subscription(SubscriptionCommand::SetSubscription {
            stamp,
            control_index,
            id: ID,
            rules,
            start,
        }))
        .await;
}

async fn ack(partition: &Partition, ranges: &[(u64, u64)]) {
    let acked = ranges.iter().map(|(from, to)| OffsetRange::new(Offset(*from), Offset(*to))).collect();
    let settlement = Settlement { acked, ..Settlement::default() };
    let part = SettlePart { id: ID, seek_epoch: 0, owner_epoch: None, settlement };
    let stamp = partition.group.stamp();
    let settle = SubscriptionCommand::Settle { stamp, parts: vec![part] };
    partition.command(PartitionCommand::Subscription(settle)).await;
}

async fn trim(partition: &Partition) {
    let as_of = partition.look(|machine| machine.last_applied().index);
    let live_delayed = Some(LiveDelayed { as_of, from: partition.look(|machine| machine.end()) });
    let trim = SubscriptionCommand::TrimBacklog {
        stamp: partition.group.stamp(),
        before: None,
        keep_bytes: Some(0),
        forget_producers_before: None,
        live_delayed,
        drop_backlog: false,
        fleeting: vec![],
    };
    partition.command(PartitionCommand::Subscription(trim)).await;
}

async fn bases(partition: &Partition, from: u64) -> Vec<u64> {
    let read = partition.registry.read_kept(GROUP, Offset(from), 1 << 20).await.expect("readable");
    read.into_iter().map(|batch| batch.base.0).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn relocated_batches_survive_trim_and_restart() {
    let partition = Partition::new().await;
    partition.segments_of(6).await;
    subscribe(&partition).await;
    let mut batches = Vec::new();
    for _ in 0..20 {
        batches.push(partition.publish(3, 100).await);
    }
    // One message of the second batch is left, and one of the fifth.
    ack(&partition, &[(0, 4), (5, 12), (13, 48)]).await;
    partition.group.partition().relocate(&[Offset(3), Offset(12)], PATIENCE).await.expect("carried");
    trim(&partition).await;
    let start = partition.look(|machine| machine.start()).0;
    assert!((15..=48).contains(&start), "the log starts at {start}");

    let partition = partition.again().await;
    assert_eq!(bases(&partition, 0).await, [3, 12], "below the start there is nothing else");
    assert_eq!(bases(&partition, 13).await, [12], "the batch that holds the message");
    assert_eq!(bases(&partition, 15).await[0], start, "then comes the log");
    let kept = partition.group.partition().kept(Offset(4)).await.expect("readable").expect("it is there");
    assert_eq!(kept.bytes, batches[1], "as it was published");
    assert_eq!(partition.group.partition().kept(Offset(6)).await.expect("readable"), None);
    assert!(partition.registry.read(GROUP, Offset(3), 1).await.is_err(), "readers of the log do not see it");

    // A batch is relocated again for as long as a subscription needs it, and no longer.
    for _ in 0..20 {
        partition.publish(3, 100).await;
    }
    ack(&partition, &[(4, 5), (48, 120)]).await;
    partition.group.partition().relocate(&[Offset(3), Offset(12)], PATIENCE).await.expect("carried");
    trim(&partition).await;
    assert_eq!(partition.look(|machine| machine.relocated_size().0), 1);
    assert_eq!(bases(&partition, 0).await[0], 12);
    ack(&partition, &[(12, 13)]).await;
    trim(&partition).await;
    assert_eq!(partition.look(|machine| machine.relocated_size()), (0, 0));
}

/// Resident memory of this process, in KiB. `None` where the system does not tell.
fn memory_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "says how long it took")]
async fn restart_reads_no_delayed_rows() {
    const AT_ONCE: u64 = 1_000;
    let asked = std::env::var("MERIDIAN_DELAYED").ok().and_then(|count| count.parse().ok());
    let delayed: u64 = asked.unwrap_or(20_000);
    let partition = Partition::new().await;
    subscribe(&partition).await;
    for first in (0..delayed).step_by(AT_ONCE as usize) {
        let stamp = partition.group.stamp();
        let item = |nth: u64| {
            let due = stamp.plus_ms(3_600_000 + (first + nth) % 977);
            let mut builder = BatchBuilder::new(Codec::None).deliver_at(due);
            builder.push(&Message::new("later"));
            AppendItem::new(builder.build().expect("a batch").into_bytes(), UnixMs(0))
        };
        let items = (0..AT_ONCE.min(delayed - first)).map(item).collect();
        partition.command(PartitionCommand::Append { stamp, items }).await;
    }
    let pending = |partition: &Partition| {
        partition.look(|machine| machine.subscription(ID).expect("it is there").backlog().delayed)
    };
    assert_eq!(pending(&partition), delayed);
    let written = partition.group.view().applied().end;
    until("everything is written", || (written.0 == delayed).then_some(())).await;

    let (read, memory, begun) = (partition.disk.state_rows_read(), memory_kib(), Instant::now());
    let partition = partition.again().await;
    let (read, took) = (partition.disk.state_rows_read() - read, begun.elapsed());
    let grown = memory_kib().zip(memory).map(|(after, before)| after.saturating_sub(before));
    println!("{delayed} pending: open again after {took:.2?}, {read} rows read, {grown:?} KiB more");
    assert_eq!(pending(&partition), delayed);
    assert!(read < 200, "{read} rows were read");
}
