//! Subscriptions without consumers are deleted when their idle limit expires.

use std::time::Duration;

use meridian_sdk::admin::{NewSubscription, SubscriptionSettings};
use meridian_sdk::{Consumer, Reason, Retention, Start};

use crate::cluster::Region;
use crate::ledger::agreed;
use crate::producer::Sender;
use crate::trimming::{SMALL_SEGMENT_BYTES, small_segments};
use crate::wait::until;

const IDLE_MS_MAX: u64 = 1_500;

async fn created(region: &Region, topic: &str, name: &str, settings: SubscriptionSettings) {
    let new = NewSubscription { settings, ..NewSubscription::new(topic, name) };
    region.client().admin().create_subscription(new).await.expect("created");
}

async fn consuming(region: &Region, topic: &str, name: &str) -> Consumer {
    let consumer = region.client().consumer([topic]).subscription(name).open().await.expect("opens");
    until("the partition's leader knows of the consumer", async || {
        let found = region.client().admin().get_subscription(topic, name).await.ok()?;
        let standing = found.partitions.into_iter().next()?.standing.ok().flatten()?;
        (standing.consumers == 1).then_some(())
    })
    .await;
    consumer
}

async fn is_gone(region: &Region, topic: &str, name: &str) -> bool {
    let found = region.client().admin().get_subscription(topic, name).await;
    found.is_err_and(|error| error.refusal() == Some(Reason::NotFound))
}

async fn until_gone(region: &Region, topic: &str, name: &str) {
    until("it is deleted", async || is_gone(region, topic, name).await.then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscription_is_deleted_after_its_idle_limit() {
    let region = Region::start().await;
    region.topic("idle").await;
    let settings = SubscriptionSettings { idle_ms_max: Some(IDLE_MS_MAX), ..Default::default() };
    created(&region, "idle", "for-ever", SubscriptionSettings::default()).await;
    created(&region, "idle", "used", settings.clone()).await;
    let consumer = consuming(&region, "idle", "used").await;
    created(&region, "idle", "unused", settings).await;
    let begun = tokio::time::Instant::now();
    until_gone(&region, "idle", "unused").await;
    assert!(begun.elapsed() >= Duration::from_millis(IDLE_MS_MAX), "not before its time");
    assert!(!is_gone(&region, "idle", "used").await, "whoever is used lives on, though it is older");
    consumer.close().await;
    until_gone(&region, "idle", "used").await;
    assert!(!is_gone(&region, "idle", "for-ever").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn namespace_sets_the_default_idle_limit() {
    let region = Region::start().await;
    region.topic("said").await;
    let admin = region.client().admin();
    let settings = SubscriptionSettings { idle_ms_max: Some(3_600_000), ..Default::default() };
    created(&region, "said", "own-word", settings).await;
    created(&region, "said", "silent", SubscriptionSettings::default()).await;
    let said = admin.set_subscription_idle("", "", Some(IDLE_MS_MAX)).await.expect("said");
    assert_eq!(said.subscription_idle_ms_max, Some(IDLE_MS_MAX));
    until_gone(&region, "said", "silent").await;
    assert!(!is_gone(&region, "said", "own-word").await);
    let said = admin.set_subscription_idle("", "", None).await.expect("said");
    assert_eq!(said.subscription_idle_ms_max, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn non_durable_subscription_holds_no_messages_and_ends_with_its_last_consumer() {
    let region = Region::start().await;
    let keep = 2 * SMALL_SEGMENT_BYTES;
    let topic = region.topic_keeping("fleeting", Retention { age_ms: None, bytes: Some(keep) }).await;
    small_segments(&region, &topic).await;
    created(&region, "fleeting", "durable", SubscriptionSettings::default()).await;
    let consumer = region.client().consumer(["fleeting"]).subscription("fleeting").create(true);
    let consumer = consumer.durable(false).start(Start::Earliest).queue_messages_max(1).open().await;
    let consumer = consumer.expect("opens");
    until("the partition knows it", async || {
        let found = region.client().admin().get_subscription("fleeting", "fleeting").await.ok()?;
        found.partitions[0].standing.clone().ok().flatten().map(drop)
    })
    .await;
    let mut sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
    let addresses: Vec<_> = region.running().into_iter().map(|node| region.address(node)).collect();
    for _ in 0..60 {
        let batch = sender.batch(4, 1_024);
        sender.publish_surely(&addresses, batch).await;
    }
    let acked = sender.next / 2;
    region.client().admin().skip_messages("fleeting", "durable", 0, acked).await.expect("skipped");
    let log = until("what the durable one has acked is gone", async || {
        let log = agreed(&region, &topic).await;
        (log.start.0 > 0).then_some(log)
    })
    .await;
    let durable = region.client().admin().get_subscription("fleeting", "durable").await.expect("it is there");
    let durable = durable.partitions[0].standing.clone().expect("told").expect("known");
    let waits_for = (durable.backlog_messages, durable.dropped_messages);
    assert_eq!(waits_for, (sender.next - acked, 0), "the log starts at {}", log.start);
    let lost = region.client().admin().get_subscription("fleeting", "fleeting").await.expect("it is there");
    let lost = lost.partitions[0].standing.clone().expect("told").expect("known");
    assert_eq!(
        (lost.dropped_messages, lost.floor),
        (lost.log_start.0, lost.log_start),
        "it is told what it lost"
    );
    let (from, to) = lost.dropped.expect("and where, the last time");
    assert!(from < to && to == lost.log_start, "{from}..{to}, the log starts at {}", lost.log_start);
    consumer.close().await;
    until_gone(&region, "fleeting", "fleeting").await;
    assert!(!is_gone(&region, "fleeting", "durable").await);
}
