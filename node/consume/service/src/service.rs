//! Implements `SubscribeService`: streaming consumers, pulls, acks and deadline changes.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use meridian_cluster::failures::catch_up;
use meridian_cluster::forward::is_forwarded;
use meridian_cluster::resource::Resource;
use meridian_model::subscription::SubscriptionKind;
use meridian_model::{ConsumerId, TopicName, name};
use meridian_net::request_limits::Held;
use meridian_proto::requests::topic_name;
use meridian_proto::subscription as wire;
use meridian_proto::v1::subscribe_request::Request as Sent;
use meridian_proto::v1::subscribe_response::Response as Answer;
use meridian_proto::v1::subscribe_service_server::SubscribeService;
use meridian_proto::v1::{
    AcknowledgeRequest, AcknowledgeResponse, DeliveredRange, ErrorReason, Failure, HeldMessages,
    ModifyDeadlineRequest, ModifyDeadlineResponse, PullRequest, PullResponse, SubscribeOpen, SubscribeOpened,
    SubscribeRequest, SubscribeResponse,
};
use meridian_publish::ClientConnection;
use meridian_quota::Quotas;
use tonic::{Request, Response, Status, Streaming};

use crate::cursors::{PartitionCursors, begin_at};
use crate::failures::subscription_label;
use crate::pull::{MESSAGES_MAX, Pullers, Scope, SettleCall, Verdict, WAIT_MAX, principal_of};
use crate::reading::ReadBudget;
use crate::session::{
    Consumer, ConsumerSession, HEARTBEAT_EVERY, PartitionChannels, SILENCE_MAX, Selection, consumer_id,
    held_max, outgoing,
};
use crate::settings::subscription_settings;

/// Maximum number of responses queued for a slow consumer.
const ANSWERS: usize = 64;

/// Minimum wait of a pull, so that one with a zero wait still has time to find available messages.
const WAIT_MIN: Duration = Duration::from_millis(50);

/// Serves the consumers connected to this node.
#[derive(Clone)]
pub struct Subscribe {
    /// Connects consumers to partition leaders.
    pub channels: PartitionChannels,
    /// This node's pulls with unsettled messages.
    pub pullers: Pullers,
    /// The node's memory budget for responses that clients have not taken yet.
    pub read_budget: ReadBudget,
    /// Queries subscription state at partition leaders.
    pub cursors: Arc<PartitionCursors>,
    /// The node's quota runtime, to which deliveries and connections are charged.
    pub quotas: Arc<Quotas>,
}

type Holds = BTreeMap<(TopicName, u32), (u64, Vec<DeliveredRange>)>;

/// Validates the messages that a reconnecting consumer claims to hold.
fn holds(held: Vec<HeldMessages>, messages_max: u64) -> Result<Holds, Failure> {
    let (mut holds, mut messages) = (Holds::new(), 0u64);
    for of in held {
        let topic = topic_name(&of.topic)?;
        if of.ranges.iter().any(|range| range.from >= range.to) {
            let why = format!("a range of topic {topic}, partition {} is empty", of.partition);
            return Err(Failure::invalid("holds", why));
        }
        let held = of.ranges.iter().map(|range| range.to - range.from);
        messages = held.fold(messages, u64::saturating_add);
        if messages > messages_max {
            return Err(Failure::invalid("holds", format!("cannot hold more than {messages_max} messages")));
        }
        holds.insert((topic, of.partition), (of.seek_epoch, of.ranges));
    }
    Ok(holds)
}

fn fresh_id() -> ConsumerId {
    let high = u128::from(meridian_raft::runtime::next_random());
    ConsumerId((high << 64 | u128::from(meridian_raft::runtime::next_random())).to_be_bytes())
}

impl Subscribe {
    fn consumer(&self, open: SubscribeOpen, connection: ClientConnection) -> Result<Consumer, Failure> {
        let kind = wire::kind(open.kind)?;
        if open.batches && !kind.is_owned() {
            let why = "only exclusive and failover subscriptions can deliver whole batches";
            return Err(Failure::invalid("batches", why));
        }
        if !open.key_ranges.iter().all(|range| range.first <= range.last && range.last <= 0xffff) {
            return Err(Failure::invalid("key_ranges", "a range ends before it begins or exceeds 65535"));
        }
        name::check("subscription", &open.subscription).map_err(|error| {
            Failure::invalid("subscription", error.to_string().trim_start_matches("subscription: "))
        })?;
        let id = match open.consumer_id.is_empty() {
            true => fresh_id(),
            false => {
                let wrong = || Failure::invalid("consumer_id", "must be 16 bytes or empty");
                consumer_id(&open.consumer_id).ok_or_else(wrong)?
            }
        };
        let create = match open.create {
            true => {
                let settings = open.settings.unwrap_or_default();
                let settings = meridian_proto::v1::SubscriptionSettings { kind: open.kind, ..settings };
                let is_shared = settings.replicated == Some(true);
                Some((subscription_settings(Some(settings))?, begin_at(open.start), is_shared))
            }
            false => None,
        };
        Ok(Consumer {
            channels: self.channels.clone(),
            quotas: Arc::clone(&self.quotas),
            connection,
            topics: Selection::parse(&open.topics)?,
            subscription: open.subscription,
            id,
            kind,
            priority: open.priority,
            key_ranges: open.key_ranges,
            batches: open.batches,
            partition: None,
            holds: holds(open.holds, held_max(open.batches))?,
            create,
        })
    }

    /// Counts the connection against the quotas of the topics that the consumer names, before it attaches to any. Its
    /// session does the same for the topics that match a pattern.
    async fn count_connection(&self, consumer: &Consumer) -> Result<(), Failure> {
        for topic in consumer.topics.names() {
            consumer.connection.count(topic, &self.quotas.meter(topic)).await?;
        }
        Ok(())
    }
}

impl Subscribe {
    /// Looks up the current incarnation of a subscription, and its kind.
    pub async fn find(&self, topic: &TopicName, name: &str) -> Result<(Scope, SubscriptionKind), Failure> {
        let control = &self.channels.routing.control;
        let look = || {
            control.with_state(|machine| {
                let (known, first) =
                    (machine.subscription(topic, name)?, machine.topic(topic)?.partitions.first()?);
                Some((Scope { topic: first.log, subscription: known.id }, known.settings.rules.kind))
            })
        };
        let mut known = look();
        if known == Some(None) {
            catch_up(control).await?;
            known = look();
        }
        let not_ready = || Failure::new(ErrorReason::Unavailable, "this node does not know the cluster yet");
        let missing = || {
            let why = format!("topic {topic} has no subscription {name:?}; create it first");
            Failure::new(ErrorReason::NotFound, why).with("field", "subscription")
        };
        known.ok_or_else(not_ready)?.ok_or_else(missing)
    }

    /// Builds the consumer for a pull. The subscription must exist and be shared or key-shared.
    async fn puller(
        &self,
        request: &PullRequest,
        connection: ClientConnection,
    ) -> Result<(Scope, Consumer), Failure> {
        let topic = topic_name(&request.topic)?;
        let (scope, kind) = self.find(&topic, &request.subscription).await?;
        if kind.is_owned() {
            let label = subscription_label(&topic, &request.subscription);
            let why = format!("Pull requires a shared or key-shared subscription ({label})");
            return Err(Failure::new(ErrorReason::OtherKind, why));
        }
        let consumer = Consumer {
            channels: self.channels.clone(),
            quotas: Arc::clone(&self.quotas),
            connection,
            topics: Selection::parse(&[topic.resource()])?,
            subscription: request.subscription.clone(),
            id: fresh_id(),
            kind,
            priority: 0,
            key_ranges: Vec::new(),
            batches: false,
            partition: request.partition,
            holds: Holds::new(),
            create: None,
        };
        self.count_connection(&consumer).await?;
        Ok((scope, consumer))
    }
}

#[tonic::async_trait]
impl SubscribeService for Subscribe {
    type SubscribeStream = Pin<Box<dyn Stream<Item = Result<SubscribeResponse, Status>> + Send>>;

    async fn subscribe(
        &self,
        request: Request<Streaming<SubscribeRequest>>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let held = request.extensions().get::<Held>().cloned();
        held.iter().for_each(Held::is_stream);
        let connection = ClientConnection::of(&request);
        let mut requests = request.into_inner();
        let open = match requests.message().await?.and_then(|request| request.request) {
            Some(Sent::Open(open)) => open,
            _ => {
                return Err(
                    Failure::new(ErrorReason::Protocol, "a subscribe stream must begin with `open`").into()
                );
            }
        };
        let first = (open.credit_messages, open.credit_bytes);
        let resource = match open.topics.as_slice() {
            [topic] => Resource::topic(topic).subscription(&open.subscription),
            _ => Resource::default().subscription(&open.subscription),
        };
        let consumer = self.consumer(open, connection).map_err(|failure| resource.label(failure))?;
        self.count_connection(&consumer).await.map_err(|failure| resource.label(failure))?;
        let (answers, answered) = outgoing(self.read_budget.of(consumer.topics.tenant()), ANSWERS);
        let opened = SubscribeOpened {
            consumer_id: consumer.id.0.to_vec().into(),
            silence_ms_max: SILENCE_MAX.as_millis() as u64,
            heartbeat_ms: HEARTBEAT_EVERY.as_millis() as u64,
        };
        let unsent = |_| Status::internal("the response queue is closed");
        answers.send(Answer::Opened(opened)).await.map_err(unsent)?;
        let session =
            ConsumerSession::new(consumer, first, answers).map_err(|failure| resource.label(failure))?;
        tokio::spawn(async move {
            session.run(requests).await;
            drop(held);
        });
        let responses = answered.into_stream().map_err(move |status| resource.label_status(status));
        Ok(Response::new(Box::pin(responses)))
    }

    async fn pull(&self, request: Request<PullRequest>) -> Result<Response<PullResponse>, Status> {
        let (connection, owner) = (ClientConnection::of(&request), principal_of(&request));
        let request = request.into_inner();
        let resource =
            Resource::topic(&request.topic).subscription(&request.subscription).partition(request.partition);
        let (scope, consumer) =
            self.puller(&request, connection).await.map_err(|failure| resource.label(failure))?;
        let messages_max = request.messages_max.clamp(1, MESSAGES_MAX);
        let wait = Duration::from_millis(request.wait_ms_max).clamp(WAIT_MIN, WAIT_MAX);
        let node = self.channels.links.own();
        let pulled =
            self.pullers.pull((node, scope), (consumer, owner), &self.read_budget, (messages_max, wait));
        let messages = pulled.await.map_err(|status| resource.label_status(status))?;
        Ok(Response::new(PullResponse { messages }))
    }

    async fn acknowledge(
        &self,
        request: Request<AcknowledgeRequest>,
    ) -> Result<Response<AcknowledgeResponse>, Status> {
        let (may_forward, principal) = (!is_forwarded(&request), principal_of(&request));
        let AcknowledgeRequest { topic, subscription, ack_ids } = request.into_inner();
        let verdict = Verdict::Ack;
        let refused = SettleCall { service: self, verdict, topic, subscription, may_forward, principal }
            .run(&ack_ids)
            .await?;
        Ok(Response::new(AcknowledgeResponse { refused }))
    }

    async fn modify_deadline(
        &self,
        request: Request<ModifyDeadlineRequest>,
    ) -> Result<Response<ModifyDeadlineResponse>, Status> {
        let (may_forward, principal) = (!is_forwarded(&request), principal_of(&request));
        let ModifyDeadlineRequest { topic, subscription, ack_ids, nack } = request.into_inner();
        let verdict = if nack { Verdict::Nack } else { Verdict::Extend };
        let refused = SettleCall { service: self, verdict, topic, subscription, may_forward, principal }
            .run(&ack_ids)
            .await?;
        Ok(Response::new(ModifyDeadlineResponse { refused }))
    }
}
