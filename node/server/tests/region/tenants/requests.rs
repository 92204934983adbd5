//! The requests that the tests of tenants have in common.

use bytes::Bytes;
use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1;

use super::connection::Connection;
use crate::producer::body;

pub(super) fn create_tenant(tenant: &str) -> pb::CreateTenantRequest {
    pb::CreateTenantRequest { tenant: tenant.into(), ..Default::default() }
}

pub(super) fn create_namespace(tenant: &str, namespace: &str) -> pb::CreateNamespaceRequest {
    pb::CreateNamespaceRequest { tenant: tenant.into(), namespace: namespace.into(), ..Default::default() }
}

/// A topic with one partition.
pub(super) fn create_topic(topic: &str) -> pb::CreateTopicRequest {
    pb::CreateTopicRequest { topic: topic.into(), partitions: 1, ..Default::default() }
}

/// The settings of a shared subscription.
pub(super) fn shared() -> v1::SubscriptionSettings {
    v1::SubscriptionSettings { kind: v1::SubscriptionKind::Shared.into(), ..Default::default() }
}

/// The settings of a shared subscription whose failed messages go to `topic`.
pub(super) fn dead_letters_to(topic: &str) -> v1::SubscriptionSettings {
    v1::SubscriptionSettings { attempts_max: Some(1), dead_letter_topic: Some(topic.into()), ..shared() }
}

pub(super) fn earliest() -> Option<v1::SubscriptionStart> {
    Some(v1::SubscriptionStart { at: Some(v1::subscription_start::At::Earliest(true)) })
}

/// A shared subscription that starts at the first message.
pub(super) fn create_subscription(topic: &str, subscription: &str) -> pb::CreateSubscriptionRequest {
    pb::CreateSubscriptionRequest {
        topic: topic.into(),
        subscription: subscription.into(),
        settings: Some(shared()),
        start: earliest(),
        request_id: String::new(),
    }
}

pub(super) fn create_token(principal: &str) -> pb::CreateTokenRequest {
    pb::CreateTokenRequest { principal: principal.into(), lifetime_ms: None }
}

pub(super) fn revoke_token(created: &pb::CreateTokenResponse) -> pb::RevokeTokenRequest {
    let id = created.token.as_ref().expect("a token").id.clone();
    pb::RevokeTokenRequest { id, request_id: String::new() }
}

pub(super) fn add_grant(principal: &str, action: Action, resource: &str) -> pb::AddGrantRequest {
    let grant = pb::Grant { principal: principal.into(), action: action.into(), resource: resource.into() };
    pb::AddGrantRequest { grant: Some(grant), request_id: String::new() }
}

pub(super) fn remove_grant(principal: &str, action: Action, resource: &str) -> pb::RemoveGrantRequest {
    pb::RemoveGrantRequest { grant: add_grant(principal, action, resource).grant, request_id: String::new() }
}

/// Sets one quota, or with `None` removes it.
pub(super) fn set_quota(resource: &str, quota: &str, limit: Option<u64>) -> pb::SetQuotasRequest {
    let changes = vec![pb::QuotaChange { quota: quota.into(), limit, ..Default::default() }];
    pb::SetQuotasRequest { resource: resource.into(), changes, request_id: String::new() }
}

pub(super) fn get_quotas(resource: &str) -> pb::GetQuotasRequest {
    pb::GetQuotasRequest { resource: resource.into() }
}

fn one_message(bytes: usize) -> v1::PlainMessages {
    let message = v1::PlainMessage { body: body(bytes as u64, bytes), ..Default::default() };
    v1::PlainMessages { messages: vec![message], ..Default::default() }
}

/// Publishes one incompressible message to partition 0.
pub(super) fn publish(topic: &str, bytes: usize) -> v1::PublishRequest {
    let payload = Some(v1::publish_request::Payload::Messages(one_message(bytes)));
    v1::PublishRequest { topic: topic.into(), partition: Some(0), payload, ..Default::default() }
}

/// Opens a publish stream that the node forwards if it is not the leader.
pub(super) fn publish_stream(topic: &str) -> v1::PublishStreamRequest {
    let open = v1::PublishOpen { topic: topic.into(), accept_redirect: false };
    v1::PublishStreamRequest { request: Some(v1::publish_stream_request::Request::Open(open)) }
}

/// A batch for partition 0 on a publish stream.
pub(super) fn stream_batch(correlation: u64, batch: Bytes, opened_at_ms: u64) -> v1::PublishStreamRequest {
    let batch = v1::PublishBatch { correlation, partition: 0, batch, opened_at_ms };
    v1::PublishStreamRequest { request: Some(v1::publish_stream_request::Request::Batch(batch)) }
}

/// Reads the messages of partition 0, from the first to the present end.
pub(super) fn read(topic: &str) -> v1::ReadRequest {
    v1::ReadRequest {
        topic: topic.into(),
        start: Some(v1::read_request::Start::Earliest(true)),
        format: v1::ReadFormat::Messages.into(),
        ..Default::default()
    }
}

pub(super) fn get_log(topic: &str) -> v1::GetLogRequest {
    v1::GetLogRequest { topic: topic.into(), linearizable: true, ..Default::default() }
}

/// Joins a shared subscription, without credit for messages.
pub(super) fn consumer(topics: &[&str], subscription: &str) -> v1::SubscribeOpen {
    v1::SubscribeOpen {
        topics: topics.iter().map(ToString::to_string).collect(),
        subscription: subscription.into(),
        kind: v1::SubscriptionKind::Shared.into(),
        ..Default::default()
    }
}

pub(super) fn subscribe(open: v1::SubscribeOpen) -> v1::SubscribeRequest {
    v1::SubscribeRequest { request: Some(v1::subscribe_request::Request::Open(open)) }
}

/// Pulls one message, and waits up to a second for it.
pub(super) fn pull(topic: &str, subscription: &str) -> v1::PullRequest {
    let (topic, subscription) = (topic.into(), subscription.into());
    v1::PullRequest { topic, subscription, messages_max: 1, wait_ms_max: 1_000, partition: None }
}

impl Connection {
    /// Creates a tenant with the namespace `prod` and these topics in it.
    pub(super) async fn tenant(&self, tenant: &str, topics: &[&str]) {
        self.run(create_tenant(tenant)).await;
        self.run(create_namespace(tenant, "prod")).await;
        for topic in topics {
            self.run(create_topic(&format!("{tenant}/prod/{topic}"))).await;
        }
    }

    /// Creates a token, and gives its principal these grants.
    pub(super) async fn token(&self, principal: &str, grants: &[(Action, &str)]) -> pb::CreateTokenResponse {
        for (action, resource) in grants {
            self.run(add_grant(principal, *action, resource)).await;
        }
        self.get(create_token(principal)).await
    }

    /// Like [`Connection::token`], but returns this connection with the new token.
    pub(super) async fn user(&self, principal: &str, grants: &[(Action, &str)]) -> Connection {
        self.with_token(&self.token(principal, grants).await.secret)
    }

    /// The number of messages that partition 0 has stored.
    pub(super) async fn stored(&self, topic: &str) -> u64 {
        self.get::<v1::GetLogResponse, _>(get_log(topic)).await.log_end
    }

    /// The status of a quota of `owner`, as `GetQuotas` reports it for `resource`.
    pub(super) async fn quota(&self, resource: &str, owner: &str, quota: &str) -> pb::QuotaStatus {
        let response: pb::GetQuotasResponse = self.get(get_quotas(resource)).await;
        let found = response.quotas.iter().find(|status| status.resource == owner && status.quota == quota);
        found.unwrap_or_else(|| panic!("no {quota} quota of {owner}: {response:?}")).clone()
    }
}
