//! Retry topics redeliver repeatedly failed messages later, and dead-letter them only if they fail there too.

use std::time::Duration;

use meridian_sdk::admin::SubscriptionSettings;
use meridian_sdk::consumer::{Delivery, Kind, RedeliveryBackoff};
use meridian_sdk::{Backoff, Consumer, DeliveryPolicy, Item, Message, Start, UnixMs};

use crate::cluster::Region;
use crate::queue::{self, NAME};
use crate::wait::PATIENCE;

const MINUTE_MS: u64 = 60_000;

async fn next(consumer: &mut Consumer) -> Delivery {
    let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
    next.expect("goes on").expect("a message")
}

/// The next message, which fails.
async fn fails(consumer: &mut Consumer) -> (String, u32) {
    let delivery = next(consumer).await;
    assert_eq!(&delivery.body[..], b"often");
    consumer.nack(&delivery).await.expect("heard");
    (delivery.topic.rsplit('/').next().unwrap_or_default().to_owned(), delivery.attempt)
}

/// SUB-3 and SUB-4 over two topics.
#[tokio::test(flavor = "multi_thread")]
async fn failed_message_goes_to_the_retry_topic_and_is_then_dead_lettered() {
    let region = Region::start().await;
    for topic in ["work", "again", "dead"] {
        region.topic(topic).await;
    }
    let producer = region.client().producer("work").build().await.expect("opens");
    let backoff =
        RedeliveryBackoff { first: Duration::from_secs(60), most: Duration::from_secs(3_600), doubles: true };
    let consumer = region.client().consumer(["work"]).subscription("s").kind(Kind::Shared).create(true);
    let consumer = consumer.retries("again").dead_letters(2, "dead").backoff(backoff).start(Start::Earliest);
    let mut consumer = consumer.open().await.expect("opens");
    let send = async |body: &'static str| {
        producer.send(Message::new(body)).await.expect("taken in").await.expect("stored")
    };
    send("often").await;
    assert_eq!(fails(&mut consumer).await, ("work".into(), 1));
    region.pass(MINUTE_MS + 1_000).await;
    assert_eq!(fails(&mut consumer).await, ("work".into(), 2));
    // It comes two minutes after it has moved.
    let again = region.client().reader("again").start(Start::Earliest).follow(true);
    let moved = tokio::time::timeout(PATIENCE, again.open().await.expect("opens").next()).await;
    assert!(matches!(moved, Ok(Some(Ok(Item::Record(_))))), "it is there: {moved:?}");
    region.pass(MINUTE_MS).await;
    send("early").await;
    let early = next(&mut consumer).await;
    assert_eq!((&early.body[..], early.attempt), (&b"early"[..], 1), "the other one still waits");
    consumer.ack(&early).await.expect("acked");
    region.pass(MINUTE_MS + 1_000).await;
    assert_eq!(fails(&mut consumer).await, ("again".into(), 1));
    region.pass(MINUTE_MS + 1_000).await;
    assert_eq!(fails(&mut consumer).await, ("again".into(), 2));

    let dead = region.client().reader("dead").start(Start::Earliest).follow(true);
    let mut dead = dead.open().await.expect("opens");
    let read = tokio::time::timeout(PATIENCE, dead.next()).await.expect("it is dead");
    let Item::Record(letter) = read.expect("readable").expect("goes on") else { panic!("a message") };
    let said = |name: &str| {
        let found = letter.properties.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| String::from_utf8_lossy(value).into_owned()).unwrap_or_default()
    };
    assert_eq!(&letter.body[..], b"often");
    assert!(said("meridian.dead.topic").ends_with("/work"), "{}", said("meridian.dead.topic"));
    let whence =
        (said("meridian.dead.attempts"), said("meridian.dead.offset"), said("meridian.dead.subscription"));
    assert_eq!(whence, ("4".into(), "0".into(), "s".into()));
    consumer.close().await;
}

/// SUB-6: an expired message never comes, from whichever topic.
#[tokio::test(flavor = "multi_thread")]
async fn retry_topic_keeps_the_expiry_of_the_message_and_of_its_namespace() {
    const SOURCE: &str = "short/codes";
    let region = Region::start().await;
    let client = region.client();
    client.admin().create_namespace("default", "short").await.expect("created");
    let ttl = DeliveryPolicy { ttl_ms: Some(10 * MINUTE_MS), ..DeliveryPolicy::default() };
    client.admin().set_namespace_policy("default", "short", Some(ttl), None, None).await.expect("set");
    region.topic(SOURCE).await;
    let (again, dead) = (region.topic("again").await, region.topic("dead").await);
    let mut settings =
        SubscriptionSettings { retry_topic: Some("again".into()), ..queue::one_attempt("dead") };
    settings.rules.backoff = Backoff::Linear { step_ms: 20 * MINUTE_MS, max_ms: 20 * MINUTE_MS };
    for topic in [SOURCE, "again"] {
        queue::subscribe(&client, topic, settings.clone()).await;
    }
    let lives = |body: &'static str, minutes: u64| Message::new(body).ttl(Duration::from_secs(60 * minutes));
    for message in [lives("short", 5), Message::new("by namespace"), lives("long", 600)] {
        client.publish_once(SOURCE, Some(0), vec![message]).await.expect("published");
    }
    queue::fail(&client, SOURCE, 3).await;
    queue::standing(&client, SOURCE, "they are moved", |now| now.dead_letters + now.backlog_messages == 0)
        .await;
    let moved = queue::batches(&region, &again).await;
    assert!(moved.iter().all(|batch| batch.header().expire_at > UnixMs(0)), "each has an expiry");

    region.pass(21 * MINUTE_MS).await;
    let mut consumer = client.consumer(["again"]).subscription(NAME).open().await.expect("opens");
    let survivor = next(&mut consumer).await;
    assert_eq!(&survivor.body[..], b"long");
    consumer.nack(&survivor).await.expect("nacked");
    let left = queue::standing(&client, "again", "nothing is left", |now| {
        now.dead_letters + now.backlog_messages + now.delayed_messages == 0
    });
    assert_eq!(left.await.expired_messages, 2);
    let letters = queue::batches(&region, &dead).await;
    let expiries: Vec<UnixMs> = letters.iter().map(|batch| batch.header().expire_at).collect();
    assert_eq!(expiries, [UnixMs(0)], "a dead letter does not expire");
    consumer.close().await;
}
