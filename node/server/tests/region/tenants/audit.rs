//! Administrative and refused calls are recorded in the audit topic.

use meridian_proto::admin::Action;
use meridian_proto::v1::{self, ErrorReason};
use serde_json::Value;

use super::connection::Connection;
use super::requests::{create_namespace, create_topic, publish, read, set_quota};
use super::secured::Secured;
use crate::wait::until;

pub(super) const AUDIT_TOPIC: &str = "meridian/system/audit";

/// The events so far. The topic is created with the first.
async fn events(root: &Connection) -> Option<Vec<Value>> {
    root.call::<(), _>(v1::LookupTopicRequest { topic: AUDIT_TOPIC.into() }).await.ok()?;
    let mut responses = root.responses::<v1::ReadResponse, _>(read(AUDIT_TOPIC)).await;
    let mut events = Vec::new();
    while let Some(response) = responses.message().await.ok()? {
        let bodies = response.messages.iter().map(|message| &message.body);
        events.extend(bodies.map(|body| serde_json::from_slice::<Value>(body).expect("JSON")));
    }
    Some(events)
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_topic_records_changes_and_refusals_without_secrets() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &["orders"]).await;
    let secret = root.token("acme/admin", &[(Action::Administer, "acme")]).await.secret;
    let nodes = cluster.each_node().await;
    let admin = nodes[1].with_token(&secret);
    admin.run(publish("acme/prod/orders", 8)).await;
    admin.run(create_namespace("acme", "test")).await;
    admin.refused(ErrorReason::AlreadyExists, create_topic("acme/prod/orders")).await;
    admin.refused(ErrorReason::PermissionDenied, read(AUDIT_TOPIC)).await;
    admin.refused(ErrorReason::PermissionDenied, publish(AUDIT_TOPIC, 8)).await;
    let mistyped = nodes[2].with_token(&format!("{secret}0"));
    mistyped.refused(ErrorReason::Unauthenticated, create_topic("acme/prod/other")).await;

    let expected = [
        ("CreateToken", Some("token:bootstrap"), "OK"),
        ("AddGrant", Some("token:bootstrap"), "OK"),
        ("CreateNamespace", Some("token:acme/admin"), "OK"),
        ("CreateTopic", Some("token:acme/admin"), "ALREADY_EXISTS"),
        ("Read", Some("token:acme/admin"), "PERMISSION_DENIED"),
        ("Publish", Some("token:acme/admin"), "PERMISSION_DENIED"),
        ("CreateTopic", None, "UNAUTHENTICATED"),
    ];
    let is = |event: &Value, (method, principal, outcome): (&str, Option<&str>, &str)| {
        event["method"].as_str().is_some_and(|name| name.ends_with(method))
            && event["principal"].as_str() == principal
            && event["outcome"] == outcome
    };
    let events = until("every event is recorded", async || {
        let events = events(root).await?;
        expected.iter().all(|wanted| events.iter().any(|event| is(event, *wanted))).then_some(events)
    })
    .await;
    for event in &events {
        assert!(!is(event, ("Publish", Some("token:acme/admin"), "OK")), "a data call is audited: {event}");
        for secret in [&secret, &cluster.credentials.bootstrap_token] {
            assert!(!event.to_string().contains(&secret[4..20]), "{event}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn default_quotas_do_not_stop_the_audit_topic() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    // This is the first audited call, so the topic's tenant is created after the default exists.
    root.run(set_quota("*", "topics", Some(0))).await;
    let is_recorded = |event: &Value| event["method"] == "/meridian.admin.v1.QuotaService/SetQuotas";
    until("the call is recorded", async || events(root).await?.iter().any(is_recorded).then_some(())).await;
}
