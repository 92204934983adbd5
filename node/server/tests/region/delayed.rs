//! Delayed messages are not delivered early, and expired messages are never delivered (SUB-6).
//!
//! Log readers see both kinds for as long as they are retained.

use std::time::Duration;

use meridian_model::Clock;
use meridian_sdk::admin::{NewSubscription, NewTopic};
use meridian_sdk::{Consumer, DeliveryPolicy, Item, Message, Producer, Reason, Retention, Start};

use crate::cluster::Region;
use crate::wait::{PATIENCE, until};

const MINUTE_MS: u64 = 60_000;
const DAY: Duration = Duration::from_secs(24 * 3_600);

async fn send(producer: &Producer, message: Message) {
    producer.send(message).await.expect("taken in").await.expect("stored");
}

/// The body of the next message, which is acked.
async fn next(consumer: &mut Consumer) -> String {
    let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
    let delivery = next.expect("goes on").expect("a message");
    consumer.ack(&delivery).await.expect("acked");
    String::from_utf8(delivery.body.to_vec()).expect("text")
}

async fn subscribed(region: &Region, topic: &str) -> Consumer {
    let consumer = region.client().consumer([topic]).subscription("s").create(true);
    consumer.start(Start::Earliest).open().await.expect("opens")
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_message_is_delivered_when_due_and_not_before() {
    let region = Region::start().await;
    region.topic("delayed").await;
    let producer = region.client().producer("delayed").build().await.expect("opens");
    let mut consumer = subscribed(&region, "delayed").await;
    send(&producer, Message::new("in an hour").deliver_after(Duration::from_secs(3_600))).await;
    send(&producer, Message::new("now")).await;
    assert_eq!(next(&mut consumer).await, "now");
    region.pass(59 * MINUTE_MS).await;
    send(&producer, Message::new("still too early")).await;
    assert_eq!(next(&mut consumer).await, "still too early");
    let due = region.clock.now();
    region.pass(MINUTE_MS + 1_000).await;
    assert_eq!(next(&mut consumer).await, "in an hour");
    assert!(region.clock.now() >= due.plus_ms(MINUTE_MS));
    consumer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_message_is_never_delivered_but_stays_readable() {
    let region = Region::start().await;
    region.topic("short-lived").await;
    let producer = region.client().producer("short-lived").build().await.expect("opens");
    let earliest = NewSubscription { start: Start::Earliest, ..NewSubscription::new("short-lived", "s") };
    region.client().admin().create_subscription(earliest).await.expect("created");
    send(&producer, Message::new("for a minute").ttl(Duration::from_secs(60))).await;
    region.pass(MINUTE_MS + 1_000).await;
    send(&producer, Message::new("for ever")).await;
    let mut consumer = subscribed(&region, "short-lived").await;
    assert_eq!(next(&mut consumer).await, "for ever");
    let standing = until("what expired is settled", async || {
        let found = region.client().admin().get_subscription("short-lived", "s").await.ok()?;
        let standing = found.partitions.into_iter().next()?.standing.ok().flatten()?;
        (standing.backlog_messages == 0).then_some(standing)
    })
    .await;
    assert_eq!(standing.expired_messages, 1);
    consumer.close().await;
    let mut reader =
        region.client().reader("short-lived").start(Start::Earliest).open().await.expect("opens");
    let mut read = Vec::new();
    while let Some(item) = reader.next().await.transpose().expect("readable") {
        if let Item::Record(record) = item {
            read.push((record.body, record.expire_at.0 > 0));
        }
    }
    assert_eq!(read, [("for a minute".into(), true), ("for ever".into(), false)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_sets_the_ttl_and_the_maximum_delay() {
    let region = Region::start().await;
    let admin = region.client().admin();
    let delivery = DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(MINUTE_MS) };
    let topic = NewTopic { delivery, ..NewTopic::new("ruled", 1) };
    assert_eq!(admin.create_topic(topic).await.expect("created").topic.delivery, delivery);
    until("the partition knows how long messages live", async || {
        let topic = admin.get_topic("ruled").await.ok()?;
        let knows = |node: u64| {
            let has = region.group(node, &topic)?.view().partition(|machine| machine.policy().delivery)?;
            (has == delivery).then_some(())
        };
        region.running().into_iter().all(|node| knows(node).is_some()).then_some(())
    })
    .await;
    let producer = region.client().producer("ruled").build().await.expect("opens");
    send(&producer, Message::new("as the topic says")).await;
    send(&producer, Message::new("longer").ttl(Duration::from_secs(3_600))).await;
    region.pass(MINUTE_MS + 1_000).await;
    let mut consumer = subscribed(&region, "ruled").await;
    assert_eq!(next(&mut consumer).await, "longer");

    let in_eight_days = || Message::new("late").deliver_after(8 * DAY);
    let refused = producer.send(in_eight_days()).await.expect("taken in").await.expect_err("refused");
    assert_eq!(refused.refusal(), Some(Reason::DelayTooLong), "{refused}");
    let longer = DeliveryPolicy { delay_ms_max: Some(30 * DAY.as_millis() as u64), ttl_ms: None };
    let changed = admin.configure_topic("ruled", Retention::default(), longer, None).await.expect("changed");
    assert_eq!((changed.topic.delivery, changed.pending_partitions), (longer, vec![]));
    send(&producer, in_eight_days()).await;
    send(&producer, Message::new("after it")).await;
    assert_eq!(next(&mut consumer).await, "after it", "the consumer goes on under the new rules");
    consumer.close().await;
}
