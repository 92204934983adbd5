//! Administers subscriptions.

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_model::limits;
use meridian_proto::admin as wire;
use meridian_proto::admin::subscription_service_client::SubscriptionServiceClient;
use tonic::{Response, Status};

use super::subscription_types::{
    MovedPartition, NewSubscription, StandingInfo, SubscriptionCreated, SubscriptionDeleted,
    SubscriptionInfo, SubscriptionSettings, SubscriptionStandings, TakenOver, settings_to_wire,
    start_to_wire,
};
use super::{Admin, PAGE_ROWS};
use crate::call::{Call, Repeat};
use crate::node_channel::NodeChannel;
use crate::{Error, Start};

type Client = SubscriptionServiceClient<NodeChannel>;

impl Admin {
    /// Creates a subscription, and waits a bounded time for the topic's partitions to apply it.
    pub async fn create_subscription(&self, new: NewSubscription) -> Result<SubscriptionCreated, Error> {
        let what = format!("create subscription {} of {}", new.name, new.topic);
        let request = wire::CreateSubscriptionRequest {
            topic: new.topic,
            subscription: new.name,
            settings: Some(settings_to_wire(&new.settings)),
            start: Some(start_to_wire(new.start)),
            request_id: self.request_id(),
        };
        let response = self.change_idempotent(&what, request, |mut client, request| {
            async move { client.create_subscription(request).await }.boxed()
        });
        let response = response.await?;
        Ok(SubscriptionCreated {
            subscription: SubscriptionInfo::from_wire(response.subscription)?,
            control_index: response.control_index,
            pending_partitions: response.pending_partitions,
        })
    }

    /// Returns a subscription's settings and its status in each partition.
    pub async fn get_subscription(&self, topic: &str, name: &str) -> Result<SubscriptionStandings, Error> {
        let what = format!("describe subscription {name} of {topic}");
        let request = wire::GetSubscriptionRequest { topic: topic.into(), subscription: name.into() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).get_subscription(request).await }.boxed()
        });
        let response = call.await?;
        Ok(SubscriptionStandings {
            subscription: SubscriptionInfo::from_wire(response.subscription)?,
            partitions: response.partitions.into_iter().map(StandingInfo::from_wire).collect(),
        })
    }

    /// Lists the subscriptions of a topic.
    pub async fn list_subscriptions(&self, topic: &str) -> Result<Vec<SubscriptionInfo>, Error> {
        let what = format!("list the subscriptions of {topic}");
        let (mut found, mut page_token) = (Vec::new(), String::new());
        loop {
            let topic = topic.to_string();
            let request = wire::ListSubscriptionsRequest { topic, page_size: PAGE_ROWS, page_token };
            let call = self.shared.call(&what, |channel| {
                let request = request.clone();
                async move { service(channel).list_subscriptions(request).await }.boxed()
            });
            let page = call.await?;
            for subscription in page.subscriptions {
                found.push(SubscriptionInfo::from_wire(Some(subscription))?);
            }
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(found);
            }
        }
    }

    /// Replaces a subscription's settings, except that the kind cannot change. With an `etag`, the call fails if the
    /// subscription has changed since it was read; without one it is unconditional.
    pub async fn update_subscription(
        &self,
        topic: &str,
        name: &str,
        settings: &SubscriptionSettings,
        etag: Option<&str>,
    ) -> Result<SubscriptionCreated, Error> {
        let what = format!("update subscription {name} of {topic}");
        let request = wire::UpdateSubscriptionRequest {
            topic: topic.into(),
            subscription: name.into(),
            settings: Some(settings_to_wire(settings)),
            etag: etag.unwrap_or_default().into(),
            request_id: self.request_id(),
        };
        let response = self.change_idempotent(&what, request, |mut client, request| {
            async move { client.update_subscription(request).await }.boxed()
        });
        let response = response.await?;
        Ok(SubscriptionCreated {
            subscription: SubscriptionInfo::from_wire(response.subscription)?,
            control_index: response.control_index,
            pending_partitions: response.pending_partitions,
        })
    }

    /// Deletes a subscription and its acks. `etag` works as in [`Admin::update_subscription`].
    pub async fn delete_subscription(
        &self,
        topic: &str,
        name: &str,
        etag: Option<&str>,
    ) -> Result<SubscriptionDeleted, Error> {
        let what = format!("delete subscription {name} of {topic}");
        let request = wire::DeleteSubscriptionRequest {
            topic: topic.into(),
            subscription: name.into(),
            etag: etag.unwrap_or_default().into(),
            request_id: self.request_id(),
        };
        let response = self.change_idempotent(&what, request, |mut client, request| {
            async move { client.delete_subscription(request).await }.boxed()
        });
        let response = response.await?;
        let (control_index, pending_partitions) = (response.control_index, response.pending_partitions);
        Ok(SubscriptionDeleted { control_index, pending_partitions })
    }

    /// Moves a subscription to `to` in one partition or, with `None`, in all. Every message from there on is delivered
    /// again. After an unknown outcome the call is not retried and fails with [`Error::Indeterminate`].
    pub async fn seek_subscription(
        &self,
        topic: &str,
        name: &str,
        partition: Option<u32>,
        to: Start,
    ) -> Result<Vec<MovedPartition>, Error> {
        let what = format!("seek subscription {name} of {topic}");
        let request = wire::SeekSubscriptionRequest {
            topic: topic.into(),
            subscription: name.into(),
            partition,
            to: Some(start_to_wire(to)),
        };
        let response = self.change_once(&what, request, |mut client, request| {
            async move { client.seek_subscription(request).await }.boxed()
        });
        Ok(response.await?.partitions.into_iter().map(MovedPartition::from_wire).collect())
    }

    /// Makes this region the active one for a replicated subscription. It serves the consumers from now on, and those
    /// in the previous region end. Messages whose acks have not arrived here are redelivered. Repeating the call only
    /// starts another epoch, which is harmless.
    ///
    /// # Errors
    ///
    /// `CONFLICT` if the subscription is not replicated, and `UNAVAILABLE` if no partition has a leader.
    pub async fn take_over_subscription(&self, topic: &str, name: &str) -> Result<TakenOver, Error> {
        let what = format!("take over subscription {name} of {topic}");
        let request = wire::TakeOverSubscriptionRequest { topic: topic.into(), subscription: name.into() };
        let call = self.shared.change(&what, |channel| {
            let request = request.clone();
            async move { service(channel).take_over_subscription(request).await }.boxed()
        });
        let wire::TakeOverSubscriptionResponse { epoch, pending_partitions } = call.await?;
        Ok(TakenOver { epoch, pending_partitions })
    }

    /// Acks the next `messages` messages of a partition without delivering them. Not retried after an unknown outcome.
    pub async fn skip_messages(
        &self,
        topic: &str,
        name: &str,
        partition: u32,
        messages: u64,
    ) -> Result<MovedPartition, Error> {
        let what = format!("skip messages in subscription {name} of {topic} partition {partition}");
        let (topic, subscription) = (topic.into(), name.into());
        let request = wire::SkipMessagesRequest { topic, subscription, partition, messages };
        let response = self.change_once(&what, request, |mut client, request| {
            async move { client.skip_messages(request).await }.boxed()
        });
        let moved = response.await?.partition;
        moved
            .map(MovedPartition::from_wire)
            .ok_or_else(|| Error::internal(format!("{what}: the response lacks the partition")))
    }

    /// Moves a subscription to the end of one partition or, with `None`, of all. Not retried after an unknown outcome.
    pub async fn clear_backlog(
        &self,
        topic: &str,
        name: &str,
        partition: Option<u32>,
    ) -> Result<Vec<MovedPartition>, Error> {
        let what = format!("clear the backlog of subscription {name} of {topic}");
        let (topic, subscription) = (topic.into(), name.into());
        let request = wire::ClearBacklogRequest { topic, subscription, partition };
        let response = self.change_once(&what, request, |mut client, request| {
            async move { client.clear_backlog(request).await }.boxed()
        });
        Ok(response.await?.partitions.into_iter().map(MovedPartition::from_wire).collect())
    }

    /// Makes a change that a request id makes idempotent.
    async fn change_idempotent<R: Clone, T>(
        &self,
        what: &str,
        request: R,
        call: impl Fn(Client, R) -> BoxFuture<'static, Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        self.shared.change(what, |channel| call(service(channel), request.clone())).await
    }

    /// Makes a change that has no request id and is not idempotent.
    async fn change_once<R: Clone, T>(
        &self,
        what: &str,
        request: R,
        call: impl Fn(Client, R) -> BoxFuture<'static, Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        let usual = self.shared.usual(what, None);
        let attempt_timeout = usual.attempt_timeout.max(usual.timeout / 2);
        let once = Call { repeat: Repeat::Unsafe, attempt_timeout, ..usual };
        self.shared.call_as(once, |channel| call(service(channel), request.clone())).await
    }
}

fn service(channel: NodeChannel) -> Client {
    SubscriptionServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX)
}
