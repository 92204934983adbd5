//! Consumers of many topics, while topics and partitions are added and deleted.

use std::collections::BTreeSet;

use meridian_sdk::admin::NewTopic;
use meridian_sdk::consumer::Kind;
use meridian_sdk::{Consumer, Message, Offset, Reason, Start};

use crate::cluster::Region;
use crate::wait::{PATIENCE, until};

async fn topic(region: &Region, name: &str, partitions: u32) {
    region.client().admin().create_topic(NewTopic::new(name, partitions)).await.expect("created");
}

/// Publishes these, one to each partition that a key leads to.
async fn publish(region: &Region, topic: &str, bodies: impl IntoIterator<Item = String>) {
    let producer = region.client().producer(topic).build().await.expect("opens");
    for body in bodies {
        let message = Message::new(body.clone()).with_key(body);
        producer.send(message).await.expect("taken in").await.expect("stored");
    }
}

/// The topics, without their namespace, partitions and bodies of the next messages, which are acked.
async fn next(consumer: &mut Consumer, count: usize) -> BTreeSet<(String, u32, String)> {
    let mut found = BTreeSet::new();
    while found.len() < count {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        consumer.ack(&delivery).await.expect("acked");
        let topic = delivery.topic.rsplit('/').next().unwrap_or_default().to_owned();
        found.insert((topic, delivery.partition, String::from_utf8_lossy(&delivery.body).into_owned()));
    }
    found
}

async fn open(region: &Region, topics: &str, start: Start) -> Result<Consumer, meridian_sdk::Error> {
    let consumer = region.client().consumer([topics]).subscription("s").kind(Kind::Shared);
    consumer.create(true).start(start).open().await
}

#[tokio::test(flavor = "multi_thread")]
async fn pattern_consumer_gets_new_topics_and_partitions_from_their_start() {
    let region = Region::start().await;
    topic(&region, "met-a", 1).await;
    let mut consumer = open(&region, "met-*", Start::Latest).await.expect("opens");
    until("it takes part", async || {
        let found = region.client().admin().get_subscription("met-a", "s").await.ok()?;
        let standing = found.partitions.into_iter().next()?.standing.ok()??;
        (standing.consumers == 1).then_some(())
    })
    .await;
    topic(&region, "met-b", 2).await;
    topic(&region, "other", 1).await;
    publish(&region, "other", ["no".into()]).await;
    publish(&region, "met-b", (0..20).map(|number| format!("b{number}"))).await;
    let met = next(&mut consumer, 20).await;
    let partitions: BTreeSet<_> =
        met.iter().map(|(topic, partition, _)| (topic.as_str(), *partition)).collect();
    assert_eq!(partitions, [("met-b", 0), ("met-b", 1)].into());

    region.client().admin().add_partitions("met-a", 3).await.expect("added");
    publish(&region, "met-a", (0..30).map(|number| format!("a{number}"))).await;
    let met = next(&mut consumer, 30).await;
    let partitions: BTreeSet<_> =
        met.iter().map(|(topic, partition, _)| (topic.as_str(), *partition)).collect();
    assert_eq!(partitions, [("met-a", 0), ("met-a", 1), ("met-a", 2)].into());
    consumer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn seek_applies_to_the_remaining_topics_after_a_deletion() {
    let region = Region::start().await;
    for name in ["left-a", "left-b"] {
        topic(&region, name, 1).await;
        publish(&region, name, [name.to_owned()]).await;
    }
    let mut consumer = open(&region, "left-*", Start::Earliest).await.expect("opens");
    assert_eq!(next(&mut consumer, 2).await.len(), 2);
    region.client().admin().delete_topic("left-b").await.expect("deleted");
    // The consumer is told that the topic is gone, as an error; what is left goes on.
    let gone = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("it is told");
    assert_eq!(gone.expect("goes on").expect_err("gone").refusal(), Some(Reason::NotFound));
    consumer.seek(Start::Earliest).await.expect("sought");
    assert_eq!(next(&mut consumer, 1).await, [("left-a".into(), 0, "left-a".into())].into());
    consumer.close().await;
}

/// Each partition has its own offsets: where one has five thousand messages another may have three.
#[tokio::test(flavor = "multi_thread")]
async fn offset_is_refused_for_several_partitions() {
    let region = Region::start().await;
    topic(&region, "placed", 2).await;
    let reason = |refused: meridian_sdk::Error| refused.refusal();
    let there = Start::Offset(Offset(1));
    let created = open(&region, "placed", there).await.map(drop).expect_err("refused");
    assert_eq!(reason(created), Some(Reason::InvalidArgument));
    publish(&region, "placed", (0..20).map(|number| number.to_string())).await;
    let mut consumer = open(&region, "placed", Start::Earliest).await.expect("opens");
    assert_eq!(next(&mut consumer, 20).await.len(), 20);
    let sought = consumer.seek(there).await.expect_err("refused");
    assert_eq!(reason(sought), Some(Reason::InvalidArgument));
    let name = region.client().admin().get_topic("placed").await.expect("there").name.resource();
    consumer.seek_partition(&name, 1, there).await.expect("sought");
    assert!(next(&mut consumer, 1).await.iter().all(|(_, partition, _)| *partition == 1));
    consumer.close().await;
}
