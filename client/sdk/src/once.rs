//! Publishes messages in a single call, without a producer.

use std::time::Duration;

use futures::FutureExt;
use meridian_model::{Message, MessageId, Offset, Times, UnixMs, hash, limits};
use meridian_proto::v1::plain_messages::{Deliver, Expire};
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::{PlainMessage, PlainMessages, PublishRequest};
use tokio::time::Instant;

use crate::call::{Call, Repeat};
use crate::metadata::log_id;
use crate::{Client, Error};

/// The longest timeout that the node is told. gRPC cannot express every `Duration`.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);
/// Added to the timeout that the node is told, so that the attempt's own timer fires first.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(10);

/// Where [`Client::publish_once`] stored its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublishedOnce {
    /// The partition number.
    pub partition: u32,
    /// The id of the first message. The others follow at consecutive offsets.
    pub first: MessageId,
    /// The number of messages.
    pub count: u32,
}

impl Client {
    /// Publishes messages to one partition without a producer identity. The partition is `partition` if given, or else
    /// is chosen by the first message's key.
    ///
    /// The cluster cannot deduplicate such a call, so it is not retried after an unknown outcome and fails with
    /// [`Error::Indeterminate`]. Use a [`Producer`](crate::Producer) for deduplicated retries and for throughput.
    pub async fn publish_once(
        &self,
        topic: &str,
        partition: Option<u32>,
        messages: Vec<Message>,
    ) -> Result<PublishedOnce, Error> {
        let what = format!("publish to {topic}");
        let first =
            messages.first().ok_or_else(|| Error::invalid("messages", "at least one message is required"))?;
        if messages.len() > limits::BATCH_MESSAGES_MAX as usize {
            return Err(Error::invalid(
                "messages",
                format!("at most {} are allowed in one call", limits::BATCH_MESSAGES_MAX),
            ));
        }
        for message in &messages {
            message.check().map_err(|error| Error::invalid("messages", error))?;
            if (message.deliver, message.expire) != (first.deliver, first.expire) {
                return Err(Error::invalid(
                    "messages",
                    "all messages of one call must have the same delivery and expiry times",
                ));
            }
        }
        let times = first.times(self.shared.config.clock.now());
        let Times { deliver_at, expire_at } = times.map_err(|error| Error::invalid("messages", error))?;
        let route = self.shared.route(topic).await?;
        let by_key = first.key.as_ref().map(|key| hash::partition_of(key, route.partition_count()));
        let partition = partition.or(by_key);
        let leader = partition.and_then(|partition| route.leader_address(partition).map(String::from));
        let request = PublishRequest {
            topic: topic.into(),
            partition,
            payload: Some(Payload::Messages(PlainMessages {
                messages: messages.into_iter().map(plain).collect(),
                deliver: Some(Deliver::DeliverAtMs(deliver_at.0)).filter(|_| deliver_at > UnixMs(0)),
                expire: Some(Expire::ExpireAtMs(expire_at.0)).filter(|_| expire_at > UnixMs(0)),
            })),
            opened_at_ms: 0,
            accept_redirect: false,
        };
        let first = leader.filter(|address| !self.shared.channels.is_suspect(address));
        let call = Call { repeat: Repeat::Unsafe, ..self.shared.usual(&what, first) };
        let (deadline, attempt_timeout) = (Instant::now() + call.timeout, call.attempt_timeout);
        let response = self.shared.call_as(call, |channel| {
            let mut request = tonic::Request::new(request.clone());
            // A node that cannot fit the batch into a rate quota in this time refuses it, which is safe to retry.
            let left = deadline.saturating_duration_since(Instant::now());
            request.set_timeout(left.min(attempt_timeout).min(TIMEOUT_MAX) + TIMEOUT_MARGIN);
            async move { PublishServiceClient::new(channel).publish(request).await }.boxed()
        });
        let ack =
            response.await?.ack.ok_or_else(|| Error::internal(format!("{what}: the response has no ack")))?;
        let first = MessageId { log: log_id(&ack.log_id)?, offset: Offset(ack.base_offset) };
        Ok(PublishedOnce { partition: ack.partition, first, count: ack.count })
    }
}

fn plain(message: Message) -> PlainMessage {
    PlainMessage {
        key: message.key,
        properties: message.properties.into_iter().collect(),
        body: message.body,
    }
}
