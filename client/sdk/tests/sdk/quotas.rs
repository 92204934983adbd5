//! Tests that a rate quota slows a producer without failing it, and that a used-up quota fails only its batches.

use std::time::Duration;

use futures::FutureExt;
use meridian_proto::v1::Failure;
use meridian_sdk::{Client, Delivery, Error, Message, Producer, Reason};

use crate::fake_cluster::{FakeCluster, Fault};

const TIMEOUT: Duration = Duration::from_secs(1);

fn refusal(reason: Reason, quota: &str) -> Failure {
    Failure::new(reason, "no room").with("quota", quota).with("resource", "default").with("limit", 1_000)
}

async fn until(cluster: &FakeCluster, holds: impl Fn() -> bool) {
    cluster.changes.subscribe().wait_for(|_| holds()).await.map(drop).expect("the cluster lives");
}

async fn send(producer: &Producer, numbers: std::ops::Range<u32>) -> Vec<Delivery> {
    let mut deliveries = Vec::new();
    for number in numbers {
        deliveries.push(producer.send(Message::new(format!("{number:0100}"))).await.expect("buffered"));
    }
    deliveries
}

fn stored(cluster: &FakeCluster) -> Vec<u32> {
    let number = |message: &Message| String::from_utf8_lossy(&message.body).parse::<u32>().expect("a number");
    cluster.messages(0).iter().map(number).collect()
}

/// A producer with short timeouts and a buffer for four messages, of which two can be in flight.
async fn impatient(cluster: &FakeCluster) -> Producer {
    let client = Client::connect(cluster.config().with_attempt_timeout(TIMEOUT)).await.expect("connects");
    let buffer_bytes = 4 * (Message::new(vec![0; 100]).size_bytes() + 128);
    let builder = client.producer("t").delivery_timeout(TIMEOUT).buffer_bytes_max(buffer_bytes);
    builder.batch_messages_max(1).in_flight_max(2).build().await.expect("opened")
}

#[tokio::test]
async fn throttled_producer_waits_beyond_its_timeouts() {
    let cluster = FakeCluster::with_topic(1).await;
    let producer = impatient(&cluster).await;
    assert_eq!(producer.throttled(), None);
    cluster.tenancy(|tenancy| tenancy.throttled_at = Some(1_000));
    send(&producer, 0..4).await;
    until(&cluster, || cluster.with(|state| state.tenancy.reports) >= 30).await;
    let throttled = producer.throttled().expect("throttled");
    assert_eq!((throttled.quota.as_str(), throttled.limit), ("publish-bytes", 1_000));
    assert!(throttled.delay > TIMEOUT, "{throttled:?}");
    assert!(producer.send(Message::new("more")).now_or_never().is_none(), "the buffer is full");
    cluster.tenancy(|tenancy| tenancy.throttled_at = None);
    producer.flush().await.expect("nothing timed out");
    assert_eq!(stored(&cluster), [0, 1, 2, 3]);
    assert_eq!(cluster.with(|state| state.batches_received), 4, "nothing was resent");
}

#[tokio::test]
async fn throttled_failure_suspends_the_timeout_only_if_it_names_a_quota() {
    let cluster = FakeCluster::with_topic(1).await;
    let producer = impatient(&cluster).await;
    let named = Failure { retry_after_ms: 200, ..refusal(Reason::Throttled, "publish-messages") };
    cluster.tenancy(|tenancy| tenancy.refusal = Some(named));
    send(&producer, 0..1).await;
    until(&cluster, || cluster.with(|state| state.batches_received) >= 15).await;
    assert_eq!(producer.throttled().expect("throttled").quota, "publish-messages");
    cluster.tenancy(|tenancy| tenancy.refusal = None);
    producer.flush().await.expect("nothing timed out");

    cluster.tenancy(|tenancy| tenancy.refusal = Some(Failure::new(Reason::Throttled, "overloaded")));
    send(&producer, 1..2).await;
    assert!(producer.flush().await.expect_err("no quota is named").is_unavailable());
    assert_eq!(stored(&cluster), [0]);
}

#[tokio::test]
async fn throttled_stream_does_not_suspend_the_timeout_of_a_failing_partition() {
    let cluster = FakeCluster::with_topic(1).await;
    let producer = impatient(&cluster).await;
    let full = Failure::new(Reason::DiskFull, "no room");
    cluster.tenancy(|tenancy| (tenancy.throttled_at, tenancy.refusal) = (Some(1_000), Some(full)));
    send(&producer, 0..1).await;
    let flushed = tokio::time::timeout(60 * TIMEOUT, producer.flush()).await.expect("the delivery times out");
    assert!(matches!(flushed, Err(Error::Timeout { .. })), "{flushed:?}");
}

#[tokio::test]
async fn batches_are_small_under_a_low_byte_rate() {
    let cluster = FakeCluster::with_topic(1).await;
    cluster.tenancy(|tenancy| tenancy.publish_bytes_limit = Some(16_000));
    let producer = cluster.client().await.producer("t").build().await.expect("opened");
    send(&producer, 0..500).await;
    producer.flush().await.expect("delivered");
    let largest =
        cluster.partition(0, |log| log.batches.iter().map(|stored| stored.batch.header().count).max());
    assert!(largest.is_some_and(|messages| (2..=20).contains(&messages)), "{largest:?}");
    assert_eq!(stored(&cluster), (0..500).collect::<Vec<u32>>());
}

#[tokio::test]
async fn used_up_quota_fails_batches_and_the_producer_keeps_its_identity() {
    let cluster = FakeCluster::with_topic(1).await;
    let builder = cluster.client().await.producer("t").name("loader").batch_messages_max(2);
    let producer = builder.build().await.expect("opened");
    send(&producer, 0..3).await;
    producer.flush().await.expect("delivered");
    cluster.tenancy(|tenancy| tenancy.refusal = Some(refusal(Reason::QuotaExceeded, "storage")));
    for delivery in send(&producer, 3..100).await {
        let error = delivery.await.expect_err("refused");
        assert_eq!(error.refusal(), Some(Reason::QuotaExceeded));
        assert!(error.hint().contains("meridian quota show default"), "{}", error.hint());
    }
    assert!(producer.flush().await.is_err());
    cluster.tenancy(|tenancy| tenancy.refusal = None);
    cluster.script(0, [Fault::BreakAfterStore]);
    send(&producer, 100..105).await;
    producer.flush().await.expect("delivered");
    assert_eq!(stored(&cluster), [0, 1, 2, 100, 101, 102, 103, 104]);
    assert_eq!(cluster.with(|state| state.opens), 1);
}

#[tokio::test]
async fn used_up_quota_after_a_lost_ack_is_indeterminate_and_drops_no_later_message() {
    let cluster = FakeCluster::with_topic(1).await;
    cluster.script(0, [Fault::BreakAfterStore, Fault::Refuse(Reason::QuotaExceeded)]);
    let producer = cluster.client().await.producer("t").build().await.expect("opened");
    send(&producer, 0..1).await;
    assert!(matches!(producer.flush().await, Err(Error::Indeterminate { .. })));
    send(&producer, 1..2).await;
    producer.flush().await.expect("delivered");
    assert_eq!(stored(&cluster), [0, 1], "a reused sequence would be taken for a duplicate");
}
