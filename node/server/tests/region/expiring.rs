//! Messages that expire by a namespace's TTL do not hold back retention, even without consumers (SUB-6).

use std::time::Duration;

use meridian_sdk::admin::{NewSubscription, Standing};
use meridian_sdk::{DeliveryPolicy, Message, Retention, Start};

use crate::cluster::Region;
use crate::ledger::agreed;
use crate::producer::Sender;
use crate::trimming::{SMALL_SEGMENT_BYTES, small_segments};
use crate::wait::{PATIENCE, until};

const HOUR_MS: u64 = 3_600_000;
const TOPIC: &str = "short/unread";

async fn standing(region: &Region) -> Option<Standing> {
    let found = region.client().admin().get_subscription(TOPIC, "s").await.ok()?;
    found.partitions.into_iter().next()?.standing.ok().flatten()
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_needs_no_consumer_and_unexpired_messages_survive_the_trim() {
    let region = Region::start().await;
    let admin = region.client().admin();
    admin.create_namespace("default", "short").await.expect("created");
    let an_hour = DeliveryPolicy { ttl_ms: Some(HOUR_MS), ..DeliveryPolicy::default() };
    admin.set_namespace_policy("default", "short", Some(an_hour), None, None).await.expect("said");
    let keep = Retention { age_ms: None, bytes: Some(2 * SMALL_SEGMENT_BYTES) };
    let topic = region.topic_keeping(TOPIC, keep).await;
    small_segments(&region, &topic).await;
    let earliest = NewSubscription { start: Start::Earliest, ..NewSubscription::new(TOPIC, "s") };
    admin.create_subscription(earliest).await.expect("created");
    let producer = region.client().producer(TOPIC).build().await.expect("opens");
    let lives = Message::new("for a day").ttl(Duration::from_secs(24 * 3_600));
    producer.send(lives).await.expect("taken in").await.expect("stored");
    drop(producer);
    let mut sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
    for _ in 0..40 {
        let batch = sender.batch(4, 1_024);
        sender.publish_surely(&[region.address(1), region.address(2)], batch).await;
    }
    until("retention waits", async || (standing(&region).await?.retention_held_bytes > 0).then_some(()))
        .await;
    assert_eq!(agreed(&region, &topic).await.start.0, 0, "nothing has expired, so nothing went");

    region.pass(2 * HOUR_MS).await;
    let log = until("the log is free", async || {
        let log = agreed(&region, &topic).await;
        (log.start.0 > sender.next / 2).then_some(log)
    })
    .await;
    let left = standing(&region).await.expect("told");
    assert_eq!(left.dropped_messages, 0, "expired, not lost");
    println!("the log starts at {}, {} left", log.start, left.backlog_messages);

    let mut consumer = region.client().consumer([TOPIC]).subscription("s").open().await.expect("opens");
    let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
    let delivery = next.expect("goes on").expect("a message");
    assert_eq!((delivery.offset.0, &delivery.body[..]), (0, &b"for a day"[..]));
    consumer.ack(&delivery).await.expect("acked");
    until("nothing is left", async || (standing(&region).await?.backlog_messages == 0).then_some(())).await;
    consumer.close().await;
}
