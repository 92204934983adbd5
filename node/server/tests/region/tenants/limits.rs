//! Quotas that refuse requests, and the management of quotas, in a region without authentication.

use meridian_proto::admin as pb;
use meridian_proto::v1::publish_stream_response::Response;
use meridian_proto::v1::{ErrorReason, Failure, PublishStreamResponse};

use super::connection::Connection;
use super::requests::{
    create_namespace, create_subscription, create_tenant, create_topic, get_quotas, publish, publish_stream,
    read, set_quota, stream_batch,
};
use crate::cluster::Region;
use crate::producer::{Sender, channel};
use crate::wait::until;

const TOPIC: &str = "acme/prod/orders";
const EXCEEDED: ErrorReason = ErrorReason::QuotaExceeded;

/// A new connection to a node.
pub(super) fn connect(region: &Region, node: u64) -> Connection {
    Connection::new(channel(&region.address(node)))
}

/// Sets a quota, and waits until every node enforces it.
///
/// A node loads all quotas together, and reports the rate of a namespace only once it has loaded a quota of it. So a
/// later quota on an unused namespace shows when it has loaded this one.
pub(super) async fn set_everywhere(region: &Region, resource: &str, quota: &str, limit: u64) {
    let admin = connect(region, 1);
    let set: pb::SetQuotasResponse = admin.get(set_quota(resource, quota, Some(limit))).await;
    let tenant = resource.split('/').next().expect("a tenant");
    let marker = format!("{tenant}/unused-{}", set.control_index);
    admin.run(set_quota(&marker, "publish-messages", Some(1))).await;
    for node in region.running() {
        let node = connect(region, node);
        until("the node has loaded the quota", async || {
            node.quota(&marker, &marker, "publish-messages").await.usage
        })
        .await;
    }
}

fn assert_names(failure: &Failure, resource: &str, quota: &str, limit: u64) {
    assert_eq!(failure.reason(), EXCEEDED, "{failure:?}");
    let details = ["resource", "quota", "limit"].map(|name| failure.metadata[name].clone());
    assert_eq!(details, [resource.to_owned(), quota.to_owned(), limit.to_string()]);
    assert!(failure.message.contains(quota) && failure.message.contains(resource), "{failure:?}");
    assert_eq!(failure.clone().into_status().code(), tonic::Code::ResourceExhausted);
}

#[tokio::test(flavor = "multi_thread")]
async fn count_quotas_are_exact_and_named() {
    let region = Region::start().await;
    let admin = connect(&region, 1);
    admin.tenant("acme", &["orders"]).await;
    admin.run(create_namespace("acme", "test")).await;

    admin.run(set_quota("acme", "topics", Some(2))).await;
    admin.run(create_topic("acme/test/second")).await;
    assert_names(&admin.refused(EXCEEDED, create_topic("acme/prod/third")).await, "acme", "topics", 2);
    admin.run(create_topic("of-another-tenant")).await;

    let grow = |total| pb::AddPartitionsRequest { topic: TOPIC.into(), total, ..Default::default() };
    admin.run(set_quota("acme/prod", "partitions", Some(2))).await;
    assert_names(&admin.refused(EXCEEDED, grow(3)).await, "acme/prod", "partitions", 2);
    admin.run(grow(2)).await;

    admin.run(set_quota(TOPIC, "subscriptions", Some(1))).await;
    admin.run(create_subscription(TOPIC, "first")).await;
    let refused = admin.refused(EXCEEDED, create_subscription(TOPIC, "second")).await;
    assert_names(&refused, TOPIC, "subscriptions", 1);

    let other_node = connect(&region, 2);
    for (owner, quota, used) in
        [("acme", "topics", 2), ("acme/prod", "partitions", 2), (TOPIC, "subscriptions", 1)]
    {
        let status = other_node.quota(TOPIC, owner, quota).await;
        assert_eq!(
            (status.limit, status.usage, status.source()),
            (Some(used), Some(used), pb::QuotaSource::Set)
        );
    }
    admin.run(set_quota(TOPIC, "subscriptions", None)).await;
    admin.run(create_subscription(TOPIC, "second")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_apply_to_new_tenants_and_invalid_quotas_change_nothing() {
    let region = Region::start().await;
    let admin = connect(&region, 1);
    admin.run(create_tenant("older")).await;
    admin.run(set_quota("*", "topics", Some(1))).await;
    admin.tenant("acme", &["orders"]).await;
    admin.run(set_quota("*", "topics", Some(5))).await;
    let status = admin.quota("acme", "acme", "topics").await;
    assert_eq!((status.limit, status.source()), (Some(1), pb::QuotaSource::Default));
    assert_names(&admin.refused(EXCEEDED, create_topic("acme/prod/second")).await, "acme", "topics", 1);
    assert_eq!(admin.quota("older", "older", "topics").await.source(), pb::QuotaSource::BuiltIn);
    assert_eq!(admin.quota("*", "*", "topics").await.limit, Some(5));
    admin.run(set_quota("acme", "weight", Some(3))).await;
    assert_eq!(admin.quota("acme", "acme", "weight").await.limit, Some(3));

    let limits = async || {
        let response: pb::GetQuotasResponse = admin.get(get_quotas(TOPIC)).await;
        response
            .quotas
            .into_iter()
            .map(|status| (status.resource, status.quota, status.limit))
            .collect::<Vec<_>>()
    };
    let before = limits().await;
    let global = pb::QuotaScope::Global as i32;
    let invalid = [
        ("acme", "publish-bytes", 0, 0),
        ("acme", "publish-bytes", u64::MAX, 0),
        ("acme", "weight", 0, 0),
        ("acme", "bandwidth", 1, 0),
        ("acme", "topics", 1, global),
        ("acme", "publish-bytes", 1, 77),
        ("acme", "producers", 8, 0),
        ("acme/prod", "weight", 1, 0),
        ("acme/prod/orders/billing", "backlog", 1, 0),
        ("acme//", "storage", 1, 0),
    ];
    for (resource, quota, limit, scope) in invalid {
        // The valid change that comes first must not take effect either.
        let mut request = set_quota(resource, "producers", Some(9));
        request.changes.push(pb::QuotaChange { quota: quota.into(), limit: Some(limit), scope });
        admin.refused(ErrorReason::InvalidArgument, request).await;
    }
    admin.refused(ErrorReason::NotFound, set_quota("missing", "topics", Some(1))).await;
    assert_eq!(limits().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_and_backlog_quotas_refuse_publishing() {
    const LIMIT: u64 = 8 * 1024;
    let region = Region::start().await;
    let admin = connect(&region, 1);
    admin.tenant("acme", &["storage", "backlog", "free"]).await;
    admin.run(create_subscription("acme/prod/backlog", "billing")).await;
    for quota in ["storage", "backlog"] {
        let topic = format!("acme/prod/{quota}");
        set_everywhere(&region, &topic, quota, LIMIT).await;
        let refused = until("publishing is refused", async || {
            admin.call::<(), _>(publish(&topic, 1024)).await.err().filter(|failure| !failure.retryable)
        });
        assert_names(&refused.await, &topic, quota, LIMIT);
        let stored = admin.stored(&topic).await * 1024;
        assert!((LIMIT / 2..=3 * LIMIT).contains(&stored), "{stored} bytes under the {quota} quota");
        until("the usage is reported", async || {
            admin.quota(&topic, &topic, quota).await.usage.filter(|usage| *usage >= LIMIT / 2)
        })
        .await;
        admin.run(publish("acme/prod/free", 1024)).await;
        admin.run(read(&topic)).await;
    }

    let clear = pb::ClearBacklogRequest {
        topic: "acme/prod/backlog".into(),
        subscription: "billing".into(),
        partition: None,
    };
    admin.run(clear).await;
    admin.run(set_quota("acme/prod/storage", "storage", Some(100 * LIMIT))).await;
    for topic in ["acme/prod/storage", "acme/prod/backlog"] {
        until("publishing resumes", async || admin.call::<(), _>(publish(topic, 1024)).await.ok()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_and_connection_quotas_count_across_nodes() {
    let region = Region::start().await;
    let admin = connect(&region, 1);
    admin.tenant("acme", &["orders"]).await;
    admin.tenant("umbrella", &["orders"]).await;

    set_everywhere(&region, "acme", "producers", 1).await;
    let open = async |name: &str| Sender::open(&region.address(1), TOPIC, name).await.expect("a producer");
    let (mut first, mut second) = (open("first").await, open("second").await);
    let (batch, waiting) = (first.batch(1, 8), second.batch(1, 8));
    first.publish_to(&region.address(1), 0, batch).await.expect("stored");
    let refused = second.publish_to(&region.address(2), 0, waiting.clone()).await.expect_err("one too many");
    assert_names(&refused, "acme", "producers", 1);
    let batch = first.batch(1, 8);
    first.publish_to(&region.address(3), 0, batch).await.expect("the same producer on another node");
    until("the idle producer's slot is released", async || {
        second.publish(&region.address(2), waiting.clone()).await.ok()
    })
    .await;

    let topic = "umbrella/prod/orders";
    set_everywhere(&region, "umbrella", "connections", 1).await;
    let (first, second) = (connect(&region, 2), connect(&region, 3));
    first.run(publish(topic, 8)).await;
    for refused in
        [second.refused(EXCEEDED, publish(topic, 8)).await, second.refused(EXCEEDED, read(topic)).await]
    {
        assert_names(&refused, "umbrella", "connections", 1);
    }
    first.run(read(topic)).await;
    until("the connection is counted", async || {
        second.quota("umbrella", "umbrella", "connections").await.usage.filter(|usage| *usage == 1)
    })
    .await;
    drop(first);
    until("the closed connection's slot is released", async || {
        second.call::<(), _>(publish(topic, 8)).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_with_a_new_id_is_not_locked_out_by_its_own_stream() {
    let region = Region::start().await;
    let connection = connect(&region, 1);
    connection.tenant("acme", &["orders"]).await;
    set_everywhere(&region, "acme", "producers", 1).await;
    let mut stream =
        connection.open::<PublishStreamResponse, _>(publish_stream(TOPIC)).await.expect("a stream");
    let mut correlation = 0;
    for what in ["the first id publishes", "the second id gets the slot of the first"] {
        let mut sender = Sender::open(&region.address(1), TOPIC, "").await.expect("a producer");
        let batch = sender.batch(1, 8);
        until(what, async || {
            correlation += 1;
            stream.send(stream_batch(correlation, batch.clone(), sender.opened_at_ms));
            matches!(stream.next().await.response, Some(Response::Ack(_))).then_some(())
        })
        .await;
    }
}
