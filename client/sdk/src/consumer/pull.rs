//! Consumes with unary calls, for callers that keep no stream open, such as scripts and short-lived functions.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use meridian_model::{Offset, ProducerId, UnixMs, limits};
use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient;
use meridian_proto::v1::{AcknowledgeRequest, Failure, ModifyDeadlineRequest, PullRequest, PulledMessage};

use crate::call::{Call, Repeat};
use crate::metadata::log_id;
use crate::{Client, Error};

/// A message returned by [`Client::pull`]. Until its lease expires, any client of the same principal that has its
/// `ack_id` can settle it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pulled {
    /// The id to pass to [`Client::acknowledge`], [`Client::refuse`] or [`Client::extend`].
    pub ack_id: Bytes,
    /// The partition number.
    pub partition: u32,
    /// The offset in the partition.
    pub offset: Offset,
    /// When the leader appended the message.
    pub appended_at: UnixMs,
    /// The id of the producer, or nil if the message was published without one.
    pub producer: ProducerId,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The properties, as pairs of name and value.
    pub properties: Vec<(String, Bytes)>,
    /// The payload.
    pub body: Bytes,
    /// The delivery attempt: 1 plus the number of failed attempts.
    pub attempt: u32,
    /// When the lease expires unless it is extended, by the node's clock.
    pub lease_until: UnixMs,
}

impl Client {
    /// Pulls up to `messages_max` messages from an existing subscription, waiting up to `wait` (at most 30 s) if none
    /// is available. `partition` restricts the call to one partition. Messages not acked within their lease are
    /// redelivered.
    ///
    /// # Errors
    ///
    /// `NOT_FOUND` for an unknown topic or subscription. [`Error::Indeterminate`] if the response is lost; its messages
    /// are redelivered when their leases expire.
    pub async fn pull(
        &self,
        topic: &str,
        subscription: &str,
        messages_max: u32,
        wait: Duration,
        partition: Option<u32>,
    ) -> Result<Vec<Pulled>, Error> {
        let what = format!("pull from subscription {subscription} of {topic}");
        let wait_ms_max = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let (topic, subscription) = (topic.to_string(), subscription.to_string());
        let request = PullRequest { topic, subscription, messages_max, wait_ms_max, partition };
        let usual = self.shared.usual(&what, None);
        let (attempt_timeout, timeout) = (usual.attempt_timeout + wait, usual.timeout + wait);
        let call = Call { attempt_timeout, timeout, repeat: Repeat::Unsafe, ..usual };
        let response = self.shared.call_as(call, |channel| {
            let request = request.clone();
            let mut client =
                SubscribeServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX);
            async move { client.pull(request).await }.boxed()
        });
        response.await?.messages.into_iter().map(pulled).collect()
    }

    /// Acks pulled messages and waits until the acks are durable. Returns one result per id, in order.
    ///
    /// Repeating an ack succeeds. An id from another topic or subscription fails with `INVALID_ARGUMENT`.
    ///
    /// # Errors
    ///
    /// `NOT_FOUND` for an unknown topic or subscription, in which case nothing is acked.
    pub async fn acknowledge(
        &self,
        topic: &str,
        subscription: &str,
        ack_ids: Vec<Bytes>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let what = format!("ack in subscription {subscription} of {topic}");
        let count = ack_ids.len();
        let (topic, subscription) = (topic.to_string(), subscription.to_string());
        let request = AcknowledgeRequest { topic, subscription, ack_ids };
        let response = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { SubscribeServiceClient::new(channel).acknowledge(request).await }.boxed()
        });
        Ok(outcomes(count, response.await?.refused))
    }

    /// Nacks pulled messages, which counts as a failed attempt and redelivers them after the backoff. Returns one
    /// result per id, in order.
    ///
    /// If the response is lost, the call is not retried and fails with [`Error::Indeterminate`].
    pub async fn refuse(
        &self,
        topic: &str,
        subscription: &str,
        ack_ids: Vec<Bytes>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let what = format!("nack in subscription {subscription} of {topic}");
        self.modify_deadline(&what, topic, subscription, ack_ids, true).await
    }

    /// Renews the leases of pulled messages. Returns one result per id, in order.
    pub async fn extend(
        &self,
        topic: &str,
        subscription: &str,
        ack_ids: Vec<Bytes>,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let what = format!("extend leases in subscription {subscription} of {topic}");
        self.modify_deadline(&what, topic, subscription, ack_ids, false).await
    }

    async fn modify_deadline(
        &self,
        what: &str,
        topic: &str,
        subscription: &str,
        ack_ids: Vec<Bytes>,
        nack: bool,
    ) -> Result<Vec<Result<(), Error>>, Error> {
        let count = ack_ids.len();
        let (topic, subscription) = (topic.to_string(), subscription.to_string());
        let request = ModifyDeadlineRequest { topic, subscription, ack_ids, nack };
        let repeat = if nack { Repeat::Unsafe } else { Repeat::Safe };
        let call = Call { repeat, ..self.shared.usual(what, None) };
        let response = self.shared.call_as(call, |channel| {
            let request = request.clone();
            async move { SubscribeServiceClient::new(channel).modify_deadline(request).await }.boxed()
        });
        Ok(outcomes(count, response.await?.refused))
    }
}

fn outcomes(count: usize, mut refused: std::collections::BTreeMap<u32, Failure>) -> Vec<Result<(), Error>> {
    let indices = 0..u32::try_from(count).unwrap_or(u32::MAX);
    indices.map(|index| refused.remove(&index).map_or(Ok(()), |failure| Err(failure.into()))).collect()
}

fn pulled(pulled: PulledMessage) -> Result<Pulled, Error> {
    let PulledMessage { ack_id, partition, message } = pulled;
    let delivered =
        message.ok_or_else(|| Error::internal("a pull response has an entry without a delivery"))?;
    let message = delivered
        .message
        .ok_or_else(|| Error::internal("a pull response has a delivery without a message"))?;
    let mut properties: Vec<_> = message.properties.into_iter().collect();
    properties.sort_unstable();
    Ok(Pulled {
        ack_id,
        partition,
        offset: Offset(message.offset),
        appended_at: UnixMs(message.appended_at_ms),
        producer: ProducerId(log_id(&message.producer_id).unwrap_or_default().0),
        key: message.key,
        properties,
        body: message.body,
        attempt: delivered.attempt,
        lease_until: UnixMs(delivered.lease_until_ms),
    })
}
