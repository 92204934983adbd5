//! A gRPC client with default limits can take every response.

use std::collections::BTreeSet;

use meridian_model::{BatchBuilder, Codec};
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient;
use meridian_proto::v1::{ErrorReason, Failure, PublishRequest, PullRequest};
use meridian_sdk::Message;
use meridian_sdk::admin::NewTopic;

use crate::cluster::Region;
use crate::producer::channel;
use crate::queue::{self, NAME};
use crate::wait::until;

/// Publishes one compressed batch of messages of these sizes.
async fn publish(region: &Region, topic: &str, partition: u32, sizes: &[usize]) -> Result<(), Failure> {
    let mut builder = BatchBuilder::new(Codec::Lz4);
    sizes.iter().for_each(|bytes| builder.push(&Message::new(vec![7u8; *bytes])));
    let payload = Some(Payload::Batch(builder.build().expect("a batch").into_bytes()));
    let request =
        PublishRequest { topic: topic.into(), partition: Some(partition), payload, ..Default::default() };
    let sent = PublishServiceClient::new(channel(&region.address(1))).publish(request).await;
    sent.map(drop).map_err(|status| Failure::from_status(&status))
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_are_pulled_by_a_default_client_at_their_first_attempt() {
    const PARTITIONS: u32 = 4;
    let region = Region::start().await;
    let client = region.client();
    client.admin().create_topic(NewTopic::new("large", PARTITIONS)).await.expect("a topic");
    region.topic("dead").await;
    queue::subscribe(&client, "large", queue::one_attempt("dead")).await;
    for partition in 0..PARTITIONS {
        publish(&region, "large", partition, &[1_048_000; 6]).await.expect("published");
    }
    let mut stock = SubscribeServiceClient::new(channel(&region.address(1)));
    let (topic, subscription) = ("large".into(), NAME.into());
    let pull = PullRequest { topic, subscription, messages_max: 100, wait_ms_max: 5_000, partition: None };
    let mut seen = BTreeSet::new();
    until("every message is pulled", async || {
        for pulled in stock.pull(pull.clone()).await.expect("the response fits").into_inner().messages {
            let delivered = pulled.message.expect("a delivery");
            assert_eq!(delivered.attempt, 1);
            assert!(seen.insert((pulled.partition, delivered.message.expect("a message").offset)));
        }
        (seen.len() == 6 * PARTITIONS as usize).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_with_a_message_that_no_response_can_hold_is_refused() {
    let region = Region::start().await;
    region.topic("packed").await;
    let refused = publish(&region, "packed", 0, &[10, 5 << 20]).await.expect_err("too large");
    assert_eq!(refused.reason(), ErrorReason::TooLarge, "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn error_that_quotes_a_huge_name_reaches_the_client() {
    let region = Region::start().await;
    region.topic("quoted").await;
    let pull =
        PullRequest { topic: "quoted".into(), subscription: "s".repeat(3 << 20), ..Default::default() };
    let status =
        SubscribeServiceClient::new(channel(&region.address(1))).pull(pull).await.expect_err("unknown");
    assert_eq!(Failure::told_by(&status).map(|failure| failure.reason()), Some(ErrorReason::NotFound));
}
