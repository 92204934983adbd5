//! Unacked messages are relocated before their segment is trimmed (SUB-1, SUB-2).
//!
//! A power loss on any node during relocation neither loses nor duplicates a message.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_model::OffsetRange;
use meridian_sdk::admin::{NewSubscription, Standing, TopicInfo};
use meridian_sdk::{Consumer, Message, Retention, Start, UnixMs};

use crate::cluster::{NODES, Region};
use crate::producer::Sender;
use crate::trimming::{SMALL_SEGMENT_BYTES, small_segments};
use crate::wait::{PATIENCE, until};

/// Of so many messages one is not acked: what is carried stays below half of a small segment, or all would wait.
const ONE_IN: u64 = 199;
const ROUNDS: usize = 9;

async fn publish(region: &Region, sender: &mut Sender, batches: u64) {
    let addresses: Vec<String> = region.running().into_iter().map(|node| region.address(node)).collect();
    for _ in 0..batches {
        let batch = sender.batch(2, 1_024);
        sender.publish_surely(&addresses, batch).await;
    }
}

/// Acks what comes, but for one in so many, until everything below `end` has come. Returns what was left.
async fn consume(consumer: &mut Consumer, end: u64, seen: &mut BTreeSet<u64>) -> BTreeSet<u64> {
    let mut left = BTreeSet::new();
    while seen.len() < end as usize {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        let offset = delivery.offset.0;
        seen.insert(offset);
        match offset.is_multiple_of(ONE_IN) {
            true => drop(left.insert(offset)),
            false => consumer.ack(&delivery).await.expect("acked"),
        }
    }
    left
}

async fn start(region: &Region, topic: &TopicInfo) -> u64 {
    let leader = region.leader(topic).await;
    region.group(leader, topic).map_or(0, |group| group.view().applied().start.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn unacked_messages_survive_trims_and_power_loss() {
    let mut region = Region::start().await;
    let keep = Retention { age_ms: None, bytes: Some(2 * SMALL_SEGMENT_BYTES) };
    let topic = region.topic_keeping("carried", keep).await;
    small_segments(&region, &topic).await;
    let earliest = NewSubscription { start: Start::Earliest, ..NewSubscription::new("carried", "s") };
    region.client().admin().create_subscription(earliest).await.expect("created");
    let producer = region.client().producer("carried").build().await.expect("opens");
    let late = Message::new("in an hour").deliver_after(Duration::from_secs(3_600));
    producer.send(late).await.expect("taken in").await.expect("stored");
    drop(producer);
    let mut sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
    // The delayed one does not come yet.
    let (mut seen, mut left) = (BTreeSet::from([0]), BTreeSet::new());
    let mut consumer = region.client().consumer(["carried"]).subscription("s").open().await.expect("opens");
    for round in 0..ROUNDS {
        let before = start(&region, &topic).await;
        publish(&region, &mut sender, 60).await;
        left.extend(consume(&mut consumer, 1 + sender.next, &mut seen).await);
        // Each time the plug is pulled a little later in the life of a trim.
        if round % 3 > 0 {
            until("retention goes on", async || (start(&region, &topic).await > before).then_some(())).await;
        }
        let victim = match round % 2 {
            0 => region.leader(&topic).await,
            _ => NODES[round % 3],
        };
        region.lose_power(victim).await;
        region.start_node(victim).await;
    }
    let end = 1 + sender.next;
    until("retention is through", async || (start(&region, &topic).await > end / 2).then_some(())).await;
    consumer.close().await;
    let carried =
        region.group(region.leader(&topic).await, &topic).expect("led").view().partition(|machine| {
            let further_up = machine.relocated_from(meridian_model::Offset(0));
            // What was acked since it was carried goes with the next trim.
            let waits = |range: OffsetRange| left.range(range.from.0..range.to.0).next().is_some();
            let below: Vec<_> =
                further_up.filter(|batch| batch.base < machine.start() && waits(batch.range())).collect();
            let due = below.iter().filter(|batch| batch.deliver_at == UnixMs(0));
            (below.len(), due.map(|batch| u64::from(batch.bytes)).sum::<u64>())
        });
    let (carried, carried_bytes) = carried.expect("a partition");
    assert!(carried > 2, "{carried} batches were carried: the story needs some");
    let told = standing(&region).await;
    let bytes = told.backlog_bytes.expect("told");
    let in_place = told.backlog_messages * 2 * 1_100;
    assert!(
        (carried_bytes..=carried_bytes + in_place).contains(&bytes),
        "{bytes} with {carried_bytes} carried"
    );
    let peeked = region.client().peek("carried", 0, "s", 1).await.expect("looked at");
    assert!(peeked.is_cut, "what was carried comes first, and is not shown: {peeked:?}");

    region.pass(3_600_000 + 60_000).await;
    left.insert(0);
    let (mut consumer, mut came) = (subscribed(&region).await, Vec::new());
    while came.len() < left.len() {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        consumer.ack(&delivery).await.expect("acked");
        came.push(delivery.offset.0);
    }
    came.sort_unstable();
    assert_eq!(came, left.into_iter().collect::<Vec<_>>(), "each of them once, and nothing else");
    until("nothing is left", async || {
        let told = standing(&region).await;
        (told.backlog_messages + told.delayed_messages == 0).then_some(())
    })
    .await;
    println!("{} left of {end}, {carried} batches carried, {ROUNDS} times without power", came.len());
    consumer.close().await;
}

async fn standing(region: &Region) -> Standing {
    until("the leader tells", async || {
        let found = region.client().admin().get_subscription("carried", "s").await.ok()?;
        found.partitions.into_iter().next()?.standing.ok().flatten()
    })
    .await
}

async fn subscribed(region: &Region) -> Consumer {
    region.client().consumer(["carried"]).subscription("s").open().await.expect("opens")
}
