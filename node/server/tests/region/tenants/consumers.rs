//! The permissions of consumers: ack ids, dead-letter and retry topics, and patterns.

use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{self, ErrorReason};

use super::connection::{Connection, OpenStream};
use super::requests::{
    add_grant, consumer, create_subscription, create_topic, dead_letters_to, earliest, publish, pull, shared,
    subscribe,
};
use super::secured::Secured;
use crate::wait::until;

const TOPIC: &str = "acme/prod/orders";
const FAILED: &str = "acme/prod/failed";
const DENIED: ErrorReason = ErrorReason::PermissionDenied;

/// Pulls a message, and returns the request that acks it.
async fn pulled(caller: &Connection, subscription: &str) -> v1::AcknowledgeRequest {
    let message = until("a message is pulled", async || {
        caller.get::<v1::PullResponse, _>(pull(TOPIC, subscription)).await.messages.pop()
    });
    let ack_ids = vec![message.await.ack_id];
    v1::AcknowledgeRequest { topic: TOPIC.into(), subscription: subscription.into(), ack_ids }
}

fn nack(ack: v1::AcknowledgeRequest) -> v1::ModifyDeadlineRequest {
    let v1::AcknowledgeRequest { topic, subscription, ack_ids } = ack;
    v1::ModifyDeadlineRequest { topic, subscription, ack_ids, nack: true }
}

#[tokio::test(flavor = "multi_thread")]
async fn ack_id_works_only_for_the_principal_that_pulled_it() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &["orders"]).await;
    root.run(create_subscription(TOPIC, "billing")).await;
    let alice = root.token("acme/alice", &[(Action::Consume, TOPIC)]).await.secret;
    let bob = root.token("acme/bob", &[(Action::Consume, TOPIC)]).await.secret;
    let nodes = cluster.each_node().await;
    // The second node forwards acks to the first, which holds the message.
    for node in &nodes[..2] {
        root.run(publish(TOPIC, 8)).await;
        let ack = pulled(&nodes[0].with_token(&alice), "billing").await;
        let acked: v1::AcknowledgeResponse = node.with_token(&bob).get(ack.clone()).await;
        let nacked: v1::ModifyDeadlineResponse = node.with_token(&bob).get(nack(ack.clone())).await;
        assert_eq!((acked.refused.len(), nacked.refused.len()), (1, 1), "{acked:?} {nacked:?}");
        let acked: v1::AcknowledgeResponse = node.with_token(&alice).get(ack).await;
        assert!(acked.refused.is_empty(), "{acked:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letter_and_retry_topics_need_the_produce_grant() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &["orders", "failed"]).await;
    root.run(create_subscription(TOPIC, "plain")).await;
    let owner = root.user("acme/owner", &[(Action::Administer, TOPIC)]).await;
    let create = |settings: &v1::SubscriptionSettings| pb::CreateSubscriptionRequest {
        settings: Some(settings.clone()),
        ..create_subscription(TOPIC, "billing")
    };
    let retrying =
        v1::SubscriptionSettings { attempts_max: Some(1), retry_topic: Some(FAILED.into()), ..shared() };
    for settings in [dead_letters_to(FAILED), retrying] {
        owner.refused(DENIED, create(&settings)).await;
        let update = pb::UpdateSubscriptionRequest {
            topic: TOPIC.into(),
            subscription: "plain".into(),
            settings: Some(settings.clone()),
            ..Default::default()
        };
        owner.refused(DENIED, update).await;
        let open =
            v1::SubscribeOpen { create: true, settings: Some(settings), ..consumer(&[TOPIC], "billing") };
        owner.refused(DENIED, subscribe(open)).await;
    }

    root.run(add_grant("acme/owner", Action::Produce, FAILED)).await;
    owner.run(create(&dead_letters_to(FAILED))).await;
    // The node publishes dead letters itself, so the consumer needs no grant on their topic.
    let worker = root.user("acme/worker", &[(Action::Consume, "acme/prod/orders/billing")]).await;
    root.run(publish(TOPIC, 8)).await;
    worker.run(nack(pulled(&worker, "billing").await)).await;
    until("the dead letter is stored", async || (root.stored(FAILED).await == 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pattern_subscription_needs_a_grant_on_the_namespace() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &["orders"]).await;
    let narrow = root.user("acme/narrow", &[(Action::Consume, TOPIC)]).await;
    let wide = root.user("acme/wide", &[(Action::Consume, "acme/prod")]).await;
    let open = |topics: &[&str]| {
        subscribe(v1::SubscribeOpen {
            create: true,
            start: earliest(),
            credit_messages: 10,
            credit_bytes: 1 << 20,
            ..consumer(topics, "billing")
        })
    };
    narrow.refused(DENIED, open(&["acme/prod/orders*"])).await;
    narrow.refused(DENIED, open(&[TOPIC, FAILED])).await;
    wide.refused(DENIED, open(&["acme/prod/orders*", "acme/other/*"])).await;

    let mut stream: OpenStream<_, v1::SubscribeResponse> =
        wide.open(open(&["acme/prod/orders*"])).await.expect("a consumer");
    root.run(create_topic("acme/prod/orders-eu")).await;
    root.run(publish("acme/prod/orders-eu", 8)).await;
    until("the new topic's message is delivered", async || {
        let heartbeat = v1::subscribe_request::Request::Heartbeat(v1::SubscribeHeartbeat {});
        stream.send(v1::SubscribeRequest { request: Some(heartbeat) });
        matches!(stream.next().await.response, Some(Response::Messages(_))).then_some(())
    })
    .await;
}
