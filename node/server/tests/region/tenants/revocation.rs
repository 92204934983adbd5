//! Revoking a token or a grant, and the expiry of a token, end open streams on every node (TEN-4).

use meridian_model::UnixMs;
use meridian_proto::admin::{self as pb, Action};
use meridian_proto::requests::pack;
use meridian_proto::v1::publish_stream_response::Response;
use meridian_proto::v1::{self, ErrorReason};
use tonic::Streaming;

use super::connection::{Connection, OpenStream, ending};
use super::requests::{
    add_grant, consumer, create_subscription, create_token, publish, publish_stream, read, remove_grant,
    revoke_token, stream_batch, subscribe,
};
use super::secured::Secured;

const TOPIC: &str = "acme/prod/orders";
const GRANTS: &[(Action, &str)] = &[(Action::Produce, TOPIC), (Action::Consume, TOPIC)];
const HOUR_MS: u64 = 3_600_000;

/// One caller's streams on one node.
struct Streams {
    publish: OpenStream<v1::PublishStreamRequest, v1::PublishStreamResponse>,
    read: Streaming<v1::ReadResponse>,
    subscribe: OpenStream<v1::SubscribeRequest, v1::SubscribeResponse>,
}

fn batch() -> v1::PublishStreamRequest {
    let message = v1::PlainMessage { body: "order".into(), ..Default::default() };
    let messages = v1::PlainMessages { messages: vec![message], ..Default::default() };
    stream_batch(1, pack(messages, UnixMs(0)).expect("a batch"), 0)
}

impl Streams {
    /// Opens streams on every node. Two of the three do not lead the partition, and two not the control group.
    async fn on_each(nodes: &[Connection], secret: &str) -> Vec<Self> {
        let mut streams = Vec::new();
        for node in nodes {
            let node = node.with_token(secret);
            let publish = node.open(publish_stream(TOPIC)).await.expect("a publish stream");
            let read = node.responses(v1::ReadRequest { follow: true, ..read(TOPIC) }).await;
            let subscribe = node.open(subscribe(consumer(&[TOPIC], "billing"))).await.expect("a consumer");
            streams.push(Self { publish, read, subscribe });
        }
        streams
    }

    /// Publishes a message on the stream.
    async fn assert_publishes(&mut self) {
        self.publish.send(batch());
        let response = self.publish.next().await.response;
        assert!(matches!(response, Some(Response::Ack(_))), "{response:?}");
    }

    async fn assert_publishing_ends(&mut self, reason: ErrorReason) {
        let failure = ending(&mut self.publish.responses).await;
        assert_eq!(failure.reason(), reason, "the publish stream: {failure:?}");
        self.publish.send(batch());
    }

    async fn assert_consuming_ends(&mut self, reason: ErrorReason) {
        for failure in [ending(&mut self.read).await, ending(&mut self.subscribe.responses).await] {
            assert_eq!(failure.reason(), reason, "{failure:?}");
        }
    }
}

async fn start() -> (Secured, Vec<Connection>) {
    let cluster = Secured::start().await;
    cluster.root.tenant("acme", &["orders"]).await;
    cluster.root.run(create_subscription(TOPIC, "billing")).await;
    cluster.root.run(publish(TOPIC, 8)).await;
    let nodes = cluster.each_node().await;
    (cluster, nodes)
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_or_expired_token_ends_its_streams_on_every_node() {
    let (cluster, nodes) = Box::pin(start()).await;
    let root = &cluster.root;
    let (revoked, kept) = (root.token("acme/app", GRANTS).await, root.token("acme/app", &[]).await);
    let mut bystanders = Streams::on_each(&nodes, &kept.secret).await;
    let mut streams = Streams::on_each(&nodes, &revoked.secret).await;
    for streams in &mut streams {
        streams.assert_publishes().await;
    }
    let stored = root.stored(TOPIC).await;

    root.run(revoke_token(&revoked)).await;
    for (streams, node) in streams.iter_mut().zip(&nodes) {
        streams.assert_publishing_ends(ErrorReason::Unauthenticated).await;
        streams.assert_consuming_ends(ErrorReason::Unauthenticated).await;
        node.with_token(&revoked.secret).refused(ErrorReason::Unauthenticated, publish(TOPIC, 8)).await;
    }
    for bystander in &mut bystanders {
        bystander.assert_publishes().await;
    }
    assert_eq!(root.stored(TOPIC).await, stored + 3, "only the principal's other token has published");

    let expiring = pb::CreateTokenRequest { lifetime_ms: Some(HOUR_MS), ..create_token("acme/app") };
    let expiring: pb::CreateTokenResponse = root.get(expiring).await;
    let token = expiring.token.as_ref().expect("a token");
    assert_eq!(token.expires_at_ms, Some(token.created_at_ms + HOUR_MS));
    let mut streams = Streams::on_each(&nodes, &expiring.secret).await;
    cluster.region.clock.forward(HOUR_MS + 60_000);
    for (streams, node) in streams.iter_mut().zip(&nodes) {
        streams.assert_publishing_ends(ErrorReason::Unauthenticated).await;
        streams.assert_consuming_ends(ErrorReason::Unauthenticated).await;
        node.with_token(&expiring.secret).refused(ErrorReason::Unauthenticated, publish(TOPIC, 8)).await;
        node.with_token(&kept.secret).run(pb::GetCallerRequest {}).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_grant_ends_only_the_streams_that_need_it() {
    let (cluster, nodes) = Box::pin(start()).await;
    let root = &cluster.root;
    let secret = root.token("acme/app", GRANTS).await.secret;
    let mut streams = Streams::on_each(&nodes, &secret).await;

    root.run(remove_grant("acme/app", Action::Consume, TOPIC)).await;
    for streams in &mut streams {
        streams.assert_consuming_ends(ErrorReason::PermissionDenied).await;
        streams.assert_publishes().await;
    }

    let stored = root.stored(TOPIC).await;
    root.run(remove_grant("acme/app", Action::Produce, TOPIC)).await;
    for (streams, node) in streams.iter_mut().zip(&nodes) {
        streams.assert_publishing_ends(ErrorReason::PermissionDenied).await;
        node.with_token(&secret).refused(ErrorReason::PermissionDenied, publish(TOPIC, 8)).await;
    }
    assert_eq!(root.stored(TOPIC).await, stored);

    root.run(add_grant("acme/app", Action::Produce, "acme")).await;
    for node in &nodes {
        node.with_token(&secret).run(publish(TOPIC, 8)).await;
    }
}
