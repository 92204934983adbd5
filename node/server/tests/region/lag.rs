//! A subscription's backlog in bytes, and peeking at its next messages.

use std::time::Duration;

use meridian_sdk::admin::{NewSubscription, Standing};
use meridian_sdk::{Consumer, Message, Offset, Start};

use crate::cluster::Region;
use crate::producer::Sender;
use crate::trimming::small_segments;
use crate::wait::{PATIENCE, until};

const MESSAGES: u64 = 4;

/// Publishes batches of four messages, and returns how many bytes each has as it is stored.
async fn publish(region: &Region, topic: &str, batches: usize, bytes: usize) -> Vec<u64> {
    let addresses: Vec<String> = region.running().into_iter().map(|node| region.address(node)).collect();
    let mut sender = Sender::open(&addresses[0], topic, "").await.expect("opens");
    let mut stored = Vec::new();
    for _ in 0..batches {
        let batch = sender.batch(MESSAGES, bytes);
        stored.push(batch.len() as u64);
        sender.publish_surely(&addresses, batch).await;
    }
    stored
}

async fn standing(region: &Region, topic: &str) -> Standing {
    until("the leader tells", async || {
        let found = region.client().admin().get_subscription(topic, "s").await.ok()?;
        found.partitions.into_iter().next()?.standing.ok().flatten()
    })
    .await
}

async fn take(consumer: &mut Consumer, count: usize) -> Vec<meridian_sdk::consumer::Delivery> {
    let mut taken = Vec::new();
    while taken.len() < count {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        taken.push(next.expect("goes on").expect("a message"));
    }
    taken
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_bytes_are_exact_to_a_batch_across_segments_and_individual_acks() {
    let region = Region::start().await;
    let topic = region.topic("bytes").await;
    small_segments(&region, &topic).await;
    let earliest = NewSubscription { start: Start::Earliest, ..NewSubscription::new("bytes", "s") };
    region.client().admin().create_subscription(earliest).await.expect("created");
    let stored = publish(&region, &topic.name.resource(), 60, 1_024).await;
    let group = region.group(region.leader(&topic).await, &topic).expect("it is led here");
    let segments = group.view().partition(|machine| machine.segments().len()).expect("a partition");
    assert!(segments >= 4, "{segments} segments: the story needs some");

    let counted = async || {
        let standing = standing(&region, "bytes").await;
        assert!(!standing.backlog_bytes_at_most);
        standing.backlog_bytes.expect("told")
    };
    assert_eq!(counted().await, stored.iter().sum::<u64>());
    region.client().admin().skip_messages("bytes", "s", 0, 10).await.expect("skipped");
    assert_eq!(counted().await, stored[2..].iter().sum::<u64>(), "half of the third batch is left");

    // A hole of whole batches and parts, over a boundary of segments.
    let consumer = region.client().consumer(["bytes"]).subscription("s").open().await;
    let mut consumer = consumer.expect("opens");
    let taken = take(&mut consumer, 230).await;
    for delivery in taken.iter().filter(|delivery| (30..200).contains(&delivery.offset.0)) {
        consumer.ack(delivery).await.expect("acked");
    }
    let left = |batch: usize| {
        let messages = batch as u64 * MESSAGES..(batch as u64 + 1) * MESSAGES;
        let is_settled = |offset: u64| offset < 10 || (30..200).contains(&offset);
        !{ messages }.all(is_settled)
    };
    let expected: u64 = stored.iter().enumerate().filter(|(at, _)| left(*at)).map(|(_, bytes)| bytes).sum();
    assert_eq!(counted().await, expected);
    consumer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peek_consumes_nothing_and_omits_settled_delayed_and_expired_messages() {
    let region = Region::start().await;
    region.topic("peeked").await;
    let client = region.client();
    let earliest = NewSubscription { start: Start::Earliest, ..NewSubscription::new("peeked", "s") };
    client.admin().create_subscription(earliest).await.expect("created");
    let producer = client.producer("peeked").build().await.expect("opens");
    let send = async |message: Message| {
        producer.send(message).await.expect("taken in").await.expect("stored");
    };
    send(Message::new("0")).await;
    send(Message::new("1, later").deliver_after(Duration::from_secs(3_600))).await;
    send(Message::new("2, too old").expire_at(meridian_sdk::UnixMs(1))).await;
    for number in 3..8 {
        send(Message::new(number.to_string())).await;
    }
    let mut consumer = client.consumer(["peeked"]).subscription("s").open().await.expect("opens");
    let taken = take(&mut consumer, 6).await;
    let acked = |delivery: &&meridian_sdk::consumer::Delivery| matches!(delivery.offset, Offset(0 | 4 | 5));
    for delivery in taken.iter().filter(acked) {
        consumer.ack(delivery).await.expect("acked");
    }
    let peek = async |messages| {
        let peeked = client.peek("peeked", 0, "s", messages).await.expect("looked at");
        assert!(!peeked.is_cut);
        peeked.records.iter().map(|record| record.offset.0).collect::<Vec<_>>()
    };
    assert_eq!(peek(10).await, [3, 6, 7], "what is held and not acked is still before it");
    assert_eq!(peek(2).await, [3, 6]);
    let before = standing(&region, "peeked").await;
    assert_eq!(peek(10).await, [3, 6, 7], "and looking changes nothing");
    assert_eq!(standing(&region, "peeked").await.backlog_messages, before.backlog_messages);
    assert_eq!(client.peek("peeked", 1, "s", 1).await.expect_err("no such").reason(), "INVALID_ARGUMENT");
    consumer.close().await;
}
