//! `SubscriptionService`: creates, describes, updates, seeks and deletes subscriptions.

mod sharing;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use meridian_access::Caller;
use meridian_cluster::resource::Resource;
use meridian_consume::cursors::{PartitionCursors, begin_at};
use meridian_consume::settings::{
    create_subscription, one_partition, subscription_settings, subscription_settings_to_wire,
};
use meridian_control::{BeginAt, ControlChange, ControlDone, Subscription};
use meridian_model::{SubscriptionId, TopicName};
use meridian_proto::admin as pb;
use meridian_proto::admin::subscription_service_server::SubscriptionService;
use meridian_proto::internal::move_subscription_request::To;
use meridian_proto::requests::{self, topic_name};
use meridian_proto::v1::SubscriptionStart;
use meridian_proto::v1::subscription_start::At;
use meridian_proto::v1::{ErrorReason, Failure};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::topics::missing;
use super::visibility::Visibility;
use super::{Admin, page};

/// How long a call waits for partitions to apply a change before it reports them as pending.
const APPLY_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(300);
/// Maximum number of partitions that are queried concurrently.
const CONCURRENCY_MAX: usize = 32;

/// Handles `SubscriptionService`.
#[derive(Clone)]
pub(crate) struct Subscriptions {
    pub(crate) admin: Admin,
    pub(crate) cursors: Arc<PartitionCursors>,
}

/// An existing subscription, as read from the control state.
struct FoundSubscription {
    subscription: Subscription,
    /// Whether it is replicated between regions.
    is_shared: bool,
    /// The number of partitions of its topic.
    partitions: u32,
    control_index: u64,
}

impl Subscriptions {
    async fn create(
        &self,
        request: pb::CreateSubscriptionRequest,
    ) -> Result<pb::CreateSubscriptionResponse, Failure> {
        let (topic, name) = (topic_name(&request.topic)?, request.subscription);
        let is_shared = request.settings.as_ref().and_then(|settings| settings.replicated) == Some(true);
        let (begin, settings) = (begin_at(request.start), subscription_settings(request.settings)?);
        if let BeginAt::Offset(_) = begin {
            let partitions =
                self.admin.with_state(|machine| machine.topic(&topic).map(|topic| topic.partitions.len()))?;
            one_partition("start", partitions.unwrap_or(1))?;
        }
        let change = create_subscription(
            (topic.clone(), name.clone()),
            begin,
            settings,
            is_shared,
            request.request_id,
        );
        let changed = self.admin.change(change).await?;
        let ControlDone::SubscriptionCreated { id } = changed.done else {
            let why = format!(
                "unexpected control group response to creating subscription {name:?} of topic {topic}"
            );
            return Err(Failure::new(ErrorReason::Internal, why));
        };
        let follows = |status: Option<&pb::SubscriptionStanding>| status.is_some();
        let pending_partitions = self.await_partitions(&topic, Some((&name, id)), id, follows).await;
        let subscription = Some(self.changed(&topic, &name, id)?);
        Ok(pb::CreateSubscriptionResponse { subscription, control_index: changed.index, pending_partitions })
    }

    async fn describe(
        &self,
        request: pb::GetSubscriptionRequest,
    ) -> Result<pb::GetSubscriptionResponse, Failure> {
        let topic = topic_name(&request.topic)?;
        let known = self.known(&topic, &request.subscription).await?;
        let id = known.subscription.id;
        let asked = futures::stream::iter(0..known.partitions).map(|partition| {
            let topic = &topic;
            async move {
                let (status, failure) = match self.cursors.of(topic, partition, id).await {
                    Ok(status) => (status, None),
                    Err(failure) => (None, Some(failure)),
                };
                pb::SubscriptionPartition { partition, standing: status, failure }
            }
        });
        Ok(pb::GetSubscriptionResponse {
            partitions: asked.buffered(CONCURRENCY_MAX).collect().await,
            subscription: Some(to_wire(&known.subscription, known.is_shared)),
            control_index: known.control_index,
        })
    }

    async fn list(
        &self,
        caller: &Caller,
        request: pb::ListSubscriptionsRequest,
    ) -> Result<pb::ListSubscriptionsResponse, Failure> {
        let topic = topic_name(&request.topic)?;
        let looking = self.admin.look_now(|machine| {
            let is_shared = |known: &Subscription| machine.subscription_birth(&topic, &known.name).is_some();
            let to_wire = |known: &Subscription| to_wire(known, is_shared(known));
            let mut visible = Visibility::new(caller, machine);
            let listed = machine.subscriptions_of(&topic).filter(|known| {
                visible.sees(&[topic.tenant(), topic.namespace(), topic.topic(), known.name.as_str()])
            });
            machine.topic(&topic).map(|_| listed.map(to_wire).collect::<Vec<_>>())
        });
        let (found, control_index) = looking.await?;
        let found = found.ok_or_else(|| missing(&topic).with("control_index", control_index))?;
        let names = found.iter().map(|known| known.subscription.clone()).collect();
        let (names, next_page_token) = page(names, request.page_size, &request.page_token);
        let subscriptions = found.into_iter().filter(|found| names.contains(&found.subscription)).collect();
        Ok(pb::ListSubscriptionsResponse { subscriptions, next_page_token, control_index })
    }

    async fn update(
        &self,
        request: pb::UpdateSubscriptionRequest,
    ) -> Result<pb::UpdateSubscriptionResponse, Failure> {
        let (topic, name) = (topic_name(&request.topic)?, request.subscription);
        let id = self.id_here(&topic, &name)?;
        self.check_shared(&topic, &name, request.settings.as_ref().and_then(|settings| settings.replicated))?;
        let change = ControlChange::UpdateSubscription {
            topic: topic.clone(),
            name: name.clone(),
            settings: Box::new(subscription_settings(request.settings)?),
            expected_version: requests::expected_version(&request.etag)?,
            request_id: request.request_id,
        };
        let index = self.admin.change(change).await?.index;
        let id = id.or(self.id_here(&topic, &name)?).unwrap_or_default();
        let follows = |status: Option<&pb::SubscriptionStanding>| {
            status.is_some_and(|known| known.control_index >= index)
        };
        let pending_partitions = self.await_partitions(&topic, Some((&name, id)), id, follows).await;
        let subscription = Some(self.changed(&topic, &name, id)?);
        Ok(pb::UpdateSubscriptionResponse { subscription, control_index: index, pending_partitions })
    }

    async fn delete(
        &self,
        request: pb::DeleteSubscriptionRequest,
    ) -> Result<pb::DeleteSubscriptionResponse, Failure> {
        let (topic, name) = (topic_name(&request.topic)?, request.subscription);
        let id = self.id_here(&topic, &name)?;
        let change = ControlChange::DeleteSubscription {
            topic: topic.clone(),
            name,
            expected_version: requests::expected_version(&request.etag)?,
            request_id: request.request_id,
        };
        let control_index = self.admin.change(change).await?.index;
        let pending_partitions = match id {
            // An id that was created after this deletion is not the one that was deleted.
            Some(id) if id.0 < control_index => {
                self.await_partitions(&topic, None, id, |known| known.is_none()).await
            }
            _ => Vec::new(),
        };
        Ok(pb::DeleteSubscriptionResponse { control_index, pending_partitions })
    }

    /// Moves a subscription's cursor in one partition, or in all.
    async fn move_in(
        &self,
        (topic, name): (&str, &str),
        partition: Option<u32>,
        to: &To,
    ) -> Result<Vec<pb::MovedPartition>, Failure> {
        let topic = topic_name(topic)?;
        let FoundSubscription { subscription, partitions, .. } = self.known(&topic, name).await?;
        let which = match partition {
            Some(partition) if partition >= partitions => {
                let why = format!(
                    "topic {topic} has no partition {partition}; its partition count is {partitions}"
                );
                return Err(Failure::new(ErrorReason::NotFound, why).with("field", "partition"));
            }
            Some(partition) => partition..partition + 1,
            None => 0..partitions,
        };
        if let To::Start(SubscriptionStart { at: Some(At::Offset(_)) }) = to {
            one_partition("partition", which.len())?;
        }
        let moves = futures::stream::iter(which).map(|partition| {
            let topic = &topic;
            async move { self.cursors.move_to(topic, partition, subscription.id, to).await }
        });
        let moved: Vec<Result<_, Failure>> = moves.buffered(CONCURRENCY_MAX).collect().await;
        moved.into_iter().collect()
    }

    /// Waits until `follows` holds for the subscription's status in every partition. Returns the partitions where it
    /// does not at the deadline, or none if the topic or the subscription `meant` is deleted first.
    async fn await_partitions(
        &self,
        topic: &TopicName,
        meant: Option<(&str, SubscriptionId)>,
        id: SubscriptionId,
        follows: impl Fn(Option<&pb::SubscriptionStanding>) -> bool,
    ) -> Vec<u32> {
        let (deadline, mut pause) = (Instant::now() + APPLY_MAX, POLL_INTERVAL_MIN);
        let mut pending: Option<Vec<u32>> = None;
        loop {
            let there = self.admin.with_state(|machine| {
                let is_meant =
                    |(name, id)| machine.subscription(topic, name).is_some_and(|known| known.id == id);
                let there =
                    machine.topic(topic).filter(|topic| !topic.deleting && meant.is_none_or(is_meant));
                there.map(|topic| topic.partitions.len() as u32)
            });
            let Ok(Some(partitions)) = there else { return Vec::new() };
            let asked = futures::stream::iter(pending.unwrap_or_else(|| (0..partitions).collect()));
            let asked = asked
                .map(|partition| async move { (partition, self.cursors.of_now(topic, partition, id).await) });
            let asked: Vec<_> = asked.buffered(CONCURRENCY_MAX).collect().await;
            let behind = asked
                .into_iter()
                .filter(|(_, status)| !status.as_ref().is_ok_and(|status| follows(status.as_ref())));
            let behind: Vec<u32> = behind.map(|(partition, _)| partition).collect();
            if behind.is_empty() || Instant::now() >= deadline {
                return behind;
            }
            pending = Some(behind);
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(POLL_INTERVAL_MAX);
        }
    }

    /// Reads a subscription linearizably.
    async fn known(&self, topic: &TopicName, name: &str) -> Result<FoundSubscription, Failure> {
        let looking = self.admin.look_now(|machine| {
            let partitions = machine.topic(topic).map(|topic| topic.partitions.len() as u32);
            let is_shared = machine.subscription_birth(topic, name).is_some();
            partitions.map(|partitions| (partitions, machine.subscription(topic, name).cloned(), is_shared))
        });
        let (found, control_index) = looking.await?;
        let (partitions, found, is_shared) =
            found.ok_or_else(|| missing(topic).with("control_index", control_index))?;
        let subscription = found.ok_or_else(|| {
            let why = format!("topic {topic} has no subscription {name:?}");
            let failure = Failure::new(ErrorReason::NotFound, why).with("field", "subscription");
            failure.with("control_index", control_index)
        })?;
        Ok(FoundSubscription { subscription, is_shared, partitions, control_index })
    }

    /// The id of the subscription that currently has this name, according to the local control state.
    fn id_here(&self, topic: &TopicName, name: &str) -> Result<Option<SubscriptionId>, Failure> {
        self.admin.with_state(|machine| machine.subscription(topic, name).map(|known| known.id))
    }

    /// Describes a subscription after a change. If it has been deleted since, the change still succeeded.
    fn changed(
        &self,
        topic: &TopicName,
        name: &str,
        id: SubscriptionId,
    ) -> Result<pb::Subscription, Failure> {
        let found = self.admin.with_state(|machine| {
            let known = machine.subscription(topic, name).filter(|known| known.id == id);
            known.map(|known| to_wire(known, machine.subscription_birth(topic, name).is_some()))
        })?;
        let (topic, subscription) = (topic.resource(), name.to_owned());
        let gone = || pb::Subscription { topic, subscription, id: id.0, ..Default::default() };
        Ok(found.unwrap_or_else(gone))
    }
}

fn to_wire(subscription: &Subscription, is_shared: bool) -> pb::Subscription {
    let at = match subscription.begin {
        BeginAt::Earliest => At::Earliest(true),
        BeginAt::Latest => At::Latest(true),
        BeginAt::Time(time) => At::TimeMs(time.0),
        BeginAt::Offset(offset) => At::Offset(offset.0),
    };
    pb::Subscription {
        topic: subscription.topic.resource(),
        subscription: subscription.name.clone(),
        id: subscription.id.0,
        settings: Some(subscription_settings_to_wire(&subscription.settings, is_shared)),
        start: Some(SubscriptionStart { at: Some(at) }),
        etag: subscription.version.to_string(),
    }
}

#[tonic::async_trait]
impl SubscriptionService for Subscriptions {
    async fn create_subscription(
        &self,
        request: Request<pb::CreateSubscriptionRequest>,
    ) -> Result<Response<pb::CreateSubscriptionResponse>, Status> {
        let request = request.into_inner();
        let resource = Resource::topic(&request.topic).subscription(&request.subscription);
        resource.respond(self.create(request).await)
    }

    async fn get_subscription(
        &self,
        request: Request<pb::GetSubscriptionRequest>,
    ) -> Result<Response<pb::GetSubscriptionResponse>, Status> {
        let request = request.into_inner();
        let resource = Resource::topic(&request.topic).subscription(&request.subscription);
        resource.respond(self.describe(request).await)
    }

    async fn list_subscriptions(
        &self,
        request: Request<pb::ListSubscriptionsRequest>,
    ) -> Result<Response<pb::ListSubscriptionsResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        let caller = Caller::of(&request);
        resource.respond(self.list(&caller, request.into_inner()).await)
    }

    async fn update_subscription(
        &self,
        request: Request<pb::UpdateSubscriptionRequest>,
    ) -> Result<Response<pb::UpdateSubscriptionResponse>, Status> {
        let request = request.into_inner();
        let resource = Resource::topic(&request.topic).subscription(&request.subscription);
        resource.respond(self.update(request).await)
    }

    async fn take_over_subscription(
        &self,
        request: Request<pb::TakeOverSubscriptionRequest>,
    ) -> Result<Response<pb::TakeOverSubscriptionResponse>, Status> {
        let request = request.into_inner();
        let resource = Resource::topic(&request.topic).subscription(&request.subscription);
        resource.respond(self.take_over(request).await)
    }

    async fn delete_subscription(
        &self,
        request: Request<pb::DeleteSubscriptionRequest>,
    ) -> Result<Response<pb::DeleteSubscriptionResponse>, Status> {
        let request = request.into_inner();
        let resource = Resource::topic(&request.topic).subscription(&request.subscription);
        resource.respond(self.delete(request).await)
    }

    async fn seek_subscription(
        &self,
        request: Request<pb::SeekSubscriptionRequest>,
    ) -> Result<Response<pb::SeekSubscriptionResponse>, Status> {
        let pb::SeekSubscriptionRequest { topic, subscription, partition, to } = request.into_inner();
        let resource = Resource::topic(&topic).subscription(&subscription).partition(partition);
        let required =
            || Failure::invalid("to", "is required: earliest, latest, a time, or an offset in one partition");
        let to = to.filter(|to| to.at.is_some()).ok_or_else(|| resource.label(required()))?;
        let moved = self.move_in((&topic, &subscription), partition, &To::Start(to)).await;
        resource.respond(moved.map(|partitions| pb::SeekSubscriptionResponse { partitions }))
    }

    async fn skip_messages(
        &self,
        request: Request<pb::SkipMessagesRequest>,
    ) -> Result<Response<pb::SkipMessagesResponse>, Status> {
        let pb::SkipMessagesRequest { topic, subscription, partition, messages } = request.into_inner();
        let resource = Resource::topic(&topic).subscription(&subscription).partition(partition);
        if messages == 0 {
            return Err(resource.label(Failure::invalid("messages", "must be at least 1")).into());
        }
        let to = To::SkipMessages(messages);
        let moved = self.move_in((&topic, &subscription), Some(partition), &to).await;
        resource.respond(moved.map(|moved| pb::SkipMessagesResponse { partition: moved.into_iter().next() }))
    }

    async fn clear_backlog(
        &self,
        request: Request<pb::ClearBacklogRequest>,
    ) -> Result<Response<pb::ClearBacklogResponse>, Status> {
        let pb::ClearBacklogRequest { topic, subscription, partition } = request.into_inner();
        let resource = Resource::topic(&topic).subscription(&subscription).partition(partition);
        let to = To::Start(SubscriptionStart { at: Some(At::Latest(true)) });
        let moved = self.move_in((&topic, &subscription), partition, &to).await;
        resource.respond(moved.map(|partitions| pb::ClearBacklogResponse { partitions }))
    }
}
