//! Rate quotas slow a client down without failing it, in a region without authentication.

use std::time::{Duration, Instant};

use futures::future::join_all;
use meridian_model::limits::PRODUCER_INFLIGHT_BATCHES_MAX;
use meridian_proto::v1::publish_stream_response::Response;
use meridian_proto::v1::{self, PublishStreamRequest, PublishStreamResponse};

use super::connection::{Connection, OpenStream};
use super::limits::{connect, set_everywhere};
use super::requests::{create_subscription, publish, publish_stream, pull, read, set_quota, stream_batch};
use crate::cluster::Region;
use crate::producer::Sender;
use crate::wait::until;

const BATCHES: u64 = PRODUCER_INFLIGHT_BATCHES_MAX as u64;
const BATCH_BYTES: usize = 8 * 1024;

/// A publish stream on which [`BATCHES`] batches of one message have been sent.
struct Burst {
    stream: OpenStream<PublishStreamRequest, PublishStreamResponse>,
    acked: u64,
}

impl Burst {
    async fn send(region: &Region, connection: &Connection, topic: &str) -> Self {
        let mut sender = Sender::open(&region.address(1), topic, "").await.expect("a producer");
        let stream = connection.open(publish_stream(topic)).await.expect("a stream");
        for correlation in 0..BATCHES {
            stream.send(stream_batch(correlation, sender.batch(1, BATCH_BYTES), sender.opened_at_ms));
        }
        Self { stream, acked: 0 }
    }

    /// Reads up to the next throttle frame, or to the last ack. Every batch must be stored once and in order.
    async fn next_throttle(&mut self) -> Option<v1::PublishThrottled> {
        while self.acked < BATCHES {
            match self.stream.next().await.response {
                Some(Response::Throttled(throttled)) => return Some(throttled),
                Some(Response::Ack(v1::PublishBatchAck { correlation, ack: Some(ack) })) => {
                    assert_eq!((ack.base_offset, ack.duplicate), (correlation, false));
                    self.acked += 1;
                }
                other => panic!("after {} acks: {other:?}", self.acked),
            }
        }
        None
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn throttled_producer_loses_nothing_and_its_neighbour_proceeds() {
    let region = Region::start().await;
    let admin = connect(&region, 1);
    admin.tenant("acme", &[]).await;
    // Either limit admits about one batch a second. Node 1 leads, and node 2 forwards.
    let limits = [("publish-messages", 1), ("publish-bytes", BATCH_BYTES as u64)];
    for (node, (quota, limit)) in [1, 2].into_iter().flat_map(|node| limits.map(|limit| (node, limit))) {
        let (slow, fast) = (format!("acme/prod/{quota}-{node}"), format!("{quota}-{node}"));
        for topic in [&slow, &fast] {
            region.make_leader(1, &region.topic(topic).await).await;
        }
        set_everywhere(&region, &slow, quota, limit).await;
        let connection = connect(&region, node);
        let mut throttled = Burst::send(&region, &connection, &slow).await;
        let frame = throttled.next_throttle().await.expect("the producer is told");
        assert_eq!(
            (frame.quota.as_str(), frame.resource.as_str(), frame.limit),
            (quota, slow.as_str(), limit)
        );

        let mut neighbour = Burst::send(&region, &connection, &fast).await;
        assert_eq!(neighbour.next_throttle().await, None, "{quota} on node {node}");
        assert!(admin.stored(&slow).await < BATCHES, "{quota} on node {node} held nothing back");

        admin.run(set_quota(&slow, quota, None)).await;
        while throttled.next_throttle().await.is_some() {}
        assert_eq!(admin.stored(&slow).await, BATCHES);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unary_publish_waits_for_its_quota_and_usage_is_reported() {
    const TOPIC: &str = "acme/prod/orders";
    let region = Region::start().await;
    let client = connect(&region, 2);
    client.tenant("acme", &["orders"]).await;
    set_everywhere(&region, "acme", "publish-messages", 4).await;
    let throttled = until("a publish is delayed", async || {
        client.get::<v1::PublishResponse, _>(publish(TOPIC, 8)).await.throttled
    });
    let throttled = throttled.await;
    assert_eq!((throttled.quota.as_str(), throttled.resource.as_str()), ("publish-messages", "acme"));
    until("the rate is reported", async || {
        client.run(publish(TOPIC, 8)).await;
        client.quota(TOPIC, "acme", "publish-messages").await.usage.filter(|usage| *usage > 0)
    })
    .await;
}

const MESSAGES: usize = 40;
const MESSAGE_BYTES: usize = 1024;

/// How long it takes to get all of a topic's messages.
async fn time_to_receive(connection: &Connection, topic: &str, pulls: bool) -> Duration {
    let (begun, mut received) = (Instant::now(), 0);
    if pulls {
        until("every message is pulled", async || {
            let request = v1::PullRequest { messages_max: 2, ..pull(topic, "billing") };
            received += connection.get::<v1::PullResponse, _>(request).await.messages.len();
            (received >= MESSAGES).then_some(())
        })
        .await;
    } else {
        let mut responses = connection.responses::<v1::ReadResponse, _>(read(topic)).await;
        while let Some(response) = responses.message().await.expect("the read is not failed") {
            received += response.messages.len();
        }
        assert_eq!(received, MESSAGES);
    }
    begun.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
async fn delivery_quotas_slow_readers_and_consumers() {
    let region = Region::start().await;
    let admin = connect(&region, 1);
    admin.tenant("acme", &["a", "b", "c", "d"]).await;
    let (messages, bytes) = (("deliver-messages", 10), ("deliver-bytes", 10 * MESSAGE_BYTES as u64));
    let cases = [
        ("acme/prod/a", messages, false),
        ("acme/prod/b", messages, true),
        ("acme/prod/c", bytes, false),
        ("acme/prod/d", bytes, true),
    ];
    for (topic, (quota, limit), _) in cases {
        admin.run(create_subscription(topic, "billing")).await;
        join_all((0..MESSAGES).map(|_| admin.run(publish(topic, MESSAGE_BYTES)))).await;
        set_everywhere(&region, topic, quota, limit).await;
    }
    let connection = connect(&region, 2);
    let times = join_all(cases.map(|(topic, _, pulls)| time_to_receive(&connection, topic, pulls))).await;
    // The burst is ten messages and a batch, and the other thirty come at ten a second.
    for (case, time) in cases.iter().zip(times) {
        assert!(time >= Duration::from_secs(2), "{case:?} took {time:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_gets_a_message_that_costs_more_than_its_wait() {
    const TOPIC: &str = "acme/prod/orders";
    let region = Region::start().await;
    let client = connect(&region, 1);
    client.tenant("acme", &["orders"]).await;
    client.run(create_subscription(TOPIC, "billing")).await;
    client.run(publish(TOPIC, 100 * MESSAGE_BYTES)).await;
    set_everywhere(&region, TOPIC, "deliver-bytes", MESSAGE_BYTES as u64).await;
    let message = until("the message is pulled", async || {
        client.get::<v1::PullResponse, _>(pull(TOPIC, "billing")).await.messages.pop()
    });
    assert!(!message.await.ack_id.is_empty());
}
