//! Derives the needed permissions from the fields of a request.
//!
//! Each function must parse a name exactly as the handler does, or the gate would check another resource than the one
//! that the handler uses.

use std::collections::BTreeMap;

use meridian_cluster::resource::Resource as Label;
use meridian_model::access::{Action, Principal, Resource};
use meridian_model::limits::SUBJECT_BYTES_MAX;
use meridian_model::{TopicName, name};
use meridian_proto::failure::abridged;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::{ErrorReason, Failure, publish_stream_request, subscribe_request};
use meridian_proto::{admin, v1};

use crate::Need;

/// Maximum length of a detail in an audit event.
const DETAIL_BYTES_MAX: usize = 2 * SUBJECT_BYTES_MAX + 64;
/// Maximum topic names and patterns of a consumer, as in its handler.
const SELECTION_MAX: usize = 256;

/// What a request does. The default needs only an authenticated caller.
#[derive(Debug, Default)]
pub(super) struct Operation {
    pub(super) needs: Vec<Need>,
    /// The fields of the request that its audit event records.
    pub(super) details: BTreeMap<&'static str, String>,
    /// Whether it opens a named producer, which writes to the control log.
    pub(super) opens_named_producer: bool,
}

/// The operation of a request, or the failure for one that names no valid resource.
pub(super) type Inspected = Result<Operation, Failure>;

impl Operation {
    fn of(need: Need) -> Self {
        Self { needs: vec![need], ..Self::default() }
    }

    fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.details.insert(name, abridged(value.to_string(), DETAIL_BYTES_MAX));
        self
    }

    /// Adds the need to produce to the dead-letter and retry topics, to which the node publishes for the caller.
    fn with_destinations(mut self, settings: Option<&v1::SubscriptionSettings>) -> Inspected {
        let Some(settings) = settings else { return Ok(self) };
        let named =
            [("dead_letter_topic", &settings.dead_letter_topic), ("retry_topic", &settings.retry_topic)];
        for (field, name) in named {
            let Some(name) = name.as_deref().filter(|name| !name.is_empty()) else { continue };
            let topic = topic_name(name).map_err(|why| Failure::invalid(field, why.message))?;
            self.needs.push(Need::Action(Action::Produce, Resource::from(&topic)));
            self = self.with(field, Resource::from(&topic));
        }
        Ok(self)
    }
}

/// Any authenticated caller. The handler shows only what the caller may see.
pub(super) fn anybody<M>(_request: M) -> Inspected {
    Ok(Operation::default())
}

/// Only a cluster administrator.
pub(super) fn cluster<M>(_request: M) -> Inspected {
    Ok(Operation::of(Need::CLUSTER_ADMINISTRATOR))
}

/// Only a cluster administrator, with details for the audit event.
pub(super) fn cluster_with(details: &[(&'static str, &dyn ToString)]) -> Inspected {
    let operation = Operation::of(Need::CLUSTER_ADMINISTRATOR);
    Ok(details.iter().fold(operation, |operation, &(name, value)| operation.with(name, value.to_string())))
}

pub(super) fn produce(resource: Result<Resource, Failure>) -> Inspected {
    Ok(Operation::of(Need::Action(Action::Produce, resource?)))
}

pub(super) fn consume(resource: Result<Resource, Failure>) -> Inspected {
    Ok(Operation::of(Need::Action(Action::Consume, resource?)))
}

pub(super) fn administer(resource: Result<Resource, Failure>) -> Inspected {
    Ok(Operation::of(Need::Action(Action::Administer, resource?)))
}

pub(super) fn see(resource: Result<Resource, Failure>) -> Inspected {
    Ok(Operation::of(Need::Visibility(resource?)))
}

fn checked<'a>(field: &'static str, name: &'a str) -> Result<&'a str, Failure> {
    let invalid =
        |why: String| Failure::invalid(field, why.trim_start_matches(field).trim_start_matches(": "));
    name::check(field, name).map(|()| name).map_err(|error| invalid(error.to_string()))
}

/// The name, or the default tenant or namespace if it is empty.
pub(super) fn or_default(name: &str) -> &str {
    if name.is_empty() { name::DEFAULT } else { name }
}

pub(super) fn tenant(tenant: &str) -> Result<Resource, Failure> {
    Ok(Resource::new(&[checked("tenant", or_default(tenant))?])?)
}

pub(super) fn namespace(tenant: &str, namespace: &str) -> Result<Resource, Failure> {
    Ok(Resource::new(&[checked("tenant", or_default(tenant))?, checked("namespace", namespace)?])?)
}

pub(super) fn topic(topic: &str) -> Result<Resource, Failure> {
    topic_name(topic).map(|name| Resource::from(&name)).map_err(|failure| Label::topic(topic).label(failure))
}

fn subscription_of(topic: &TopicName, name: &str) -> Result<Resource, Failure> {
    Ok(Resource::new(&[topic.tenant(), topic.namespace(), topic.topic(), checked("subscription", name)?])?)
}

pub(super) fn subscription(topic: &str, name: &str) -> Result<Resource, Failure> {
    let resource = topic_name(topic).and_then(|topic| subscription_of(&topic, name));
    resource.map_err(|failure| Label::topic(topic).subscription(name).label(failure))
}

pub(super) fn resource(text: &str) -> Result<Resource, Failure> {
    Ok(text.parse::<Resource>()?)
}

pub(super) fn open_producer(request: v1::OpenProducerRequest) -> Inspected {
    Ok(Operation { opens_named_producer: !request.name.is_empty(), ..produce(topic(&request.topic))? })
}

pub(super) fn publish_stream(request: v1::PublishStreamRequest) -> Inspected {
    match request.request {
        Some(publish_stream_request::Request::Open(open)) => produce(topic(&open.topic)),
        _ => Err(Failure::new(ErrorReason::Protocol, "a publish stream must begin with `open`")),
    }
}

/// The resource behind a consumer's topic name or pattern. A pattern matches future topics, so it is its namespace.
fn selected(selector: &str, name: &str) -> Result<Resource, Failure> {
    let matched = match selector.strip_suffix('*') {
        None => return subscription(selector, name),
        Some(prefix) if prefix.ends_with('/') => topic_name(&format!("{prefix}any"))?,
        Some(prefix) => topic_name(prefix)?,
    };
    namespace(matched.tenant(), matched.namespace())
}

pub(super) fn subscribe(request: v1::SubscribeRequest) -> Inspected {
    let Some(subscribe_request::Request::Open(open)) = request.request else {
        return Err(Failure::new(ErrorReason::Protocol, "a subscribe stream must begin with `open`"));
    };
    if !(1..=SELECTION_MAX).contains(&open.topics.len()) {
        let why = format!("expected 1 to {SELECTION_MAX} names or patterns, got {}", open.topics.len());
        return Err(Failure::invalid("topics", why));
    }
    let mut operation = Operation::default();
    for selector in &open.topics {
        operation.needs.push(Need::Action(Action::Consume, selected(selector, &open.subscription)?));
    }
    // The handler ignores the settings unless it may create the subscription.
    operation.with_destinations(open.settings.as_ref().filter(|_| open.create))
}

pub(super) fn create_subscription(request: admin::CreateSubscriptionRequest) -> Inspected {
    consume(subscription(&request.topic, &request.subscription))?.with_destinations(request.settings.as_ref())
}

pub(super) fn update_subscription(request: admin::UpdateSubscriptionRequest) -> Inspected {
    administer(subscription(&request.topic, &request.subscription))?
        .with_destinations(request.settings.as_ref())
}

pub(super) fn create_token(request: admin::CreateTokenRequest) -> Inspected {
    let principal: Principal = request.principal.parse()?;
    let owner = principal.tenant().map_or(Ok(Resource::CLUSTER), tenant);
    Ok(administer(owner)?.with("principal", principal))
}

pub(super) fn revoke_token(request: admin::RevokeTokenRequest) -> Inspected {
    // Anything but an id may be a secret that was given by mistake.
    let is_id = request.id.len() == 16 && request.id.bytes().all(|byte| byte.is_ascii_hexdigit());
    Ok(if is_id { Operation::default().with("id", request.id) } else { Operation::default() })
}

pub(super) fn grant(grant: Option<admin::Grant>) -> Inspected {
    let grant = grant.ok_or_else(|| Failure::invalid("grant", "is required"))?;
    let principal: Principal = grant.principal.parse()?;
    let action = grant.action().as_str_name().trim_start_matches("ACTION_").to_ascii_lowercase();
    Ok(administer(resource(&grant.resource))?.with("principal", principal).with("action", action))
}

pub(super) fn set_quotas(request: admin::SetQuotasRequest) -> Inspected {
    let describe = |change: &admin::QuotaChange| match change.limit {
        Some(limit) => format!("{}={limit}", change.quota),
        None => format!("{}=none", change.quota),
    };
    let changes: Vec<String> = request.changes.iter().take(32).map(describe).collect();
    cluster_with(&[("resource", &request.resource), ("changes", &changes.join(","))])
}
