//! Raw gRPC publishers that stay with one node and never resend a batch, so that each ack is one admission.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use meridian_history::{Admit, Admitted, OpId, Pending};
use meridian_model::batch::BatchBuilder;
use meridian_model::{Batch, Codec, Message};
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::publish_stream_request::Request as Sent;
use meridian_proto::v1::publish_stream_response::Response as Answer;
use meridian_proto::v1::{
    ErrorReason, Failure, PublishBatch, PublishOpen, PublishRequest, PublishStreamRequest,
    PublishStreamResponse,
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Streaming;

use super::{Account, PATIENCE, RETRY_AFTER, Tenants};
use crate::once::{Unanswered, attempt};
use crate::region::Region;

/// The size of a message body, with which a batch has about 1,000 bytes.
const BODY_BYTES: usize = 880;
/// How long a stream with a full window may be silent before it is given up.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Who publishes where, and how fast.
#[derive(Clone)]
pub(super) struct Publisher<'a> {
    pub(super) account: &'a Account,
    pub(super) node: u64,
    pub(super) topic: &'a str,
    /// The partitions, which take turns.
    pub(super) partitions: Range<u32>,
    /// The shortest time between two batches.
    pub(super) pause: Duration,
}

/// A batch of one message, whose body begins with the id of the operation that publishes it.
pub(super) fn batch(id: OpId) -> Bytes {
    let mut body = id.to_be_bytes().to_vec();
    body.resize(BODY_BYTES, 0);
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(&Message::new(body));
    builder.build().map(Batch::into_bytes).unwrap_or_default()
}

/// The operation that published a message with this body.
pub(super) fn published_by(body: &[u8]) -> Option<OpId> {
    body.first_chunk::<8>().copied().map(OpId::from_be_bytes)
}

fn record_failure(pending: Pending<Admit>, failure: Failure) {
    match failure.reason() {
        ErrorReason::Throttled | ErrorReason::NotLeader => pending.fail(failure.message),
        _ => pending.info(failure.message),
    }
}

impl<R: Region> Tenants<R> {
    fn begin_publish(&self, account: &Account) -> Pending<Admit> {
        let (tenant, principal) = (account.tenant.to_owned(), account.principal.clone());
        self.invoke(Admit { tenant, principal, bytes: self.batch_bytes, admitted: None })
    }

    /// Publishes forever with unary calls, one at a time.
    pub(super) async fn publish_by_calls(&self, region: &R, publisher: Publisher<'_>) {
        let Publisher { account, node, topic, partitions, pause } = publisher;
        for partition in partitions.cycle() {
            let Ok(channel) = region.channel(node) else { return };
            let pending = self.begin_publish(account);
            let request = account.sign(PublishRequest {
                topic: topic.into(),
                partition: Some(partition),
                payload: Some(Payload::Batch(batch(pending.id()))),
                ..PublishRequest::default()
            });
            let answer = attempt(PATIENCE, PublishServiceClient::new(channel).publish(request)).await;
            let pause = if answer.is_ok() { pause } else { RETRY_AFTER };
            match answer {
                Ok(response) => pending.ok(Admitted { throttled: response.throttled.is_some() }),
                Err(refused @ Unanswered::Refused(_)) => pending.fail(refused.why()),
                Err(unknown) => {
                    region.forget(node);
                    pending.info(unknown.why());
                }
            }
            sleep(pause).await;
        }
    }

    /// Publishes forever on one stream after another, with at most `window` batches unanswered.
    pub(super) async fn publish_by_stream(&self, region: &R, publisher: Publisher<'_>, window: usize) {
        while let Ok(channel) = region.channel(publisher.node) {
            let open = Sent::Open(PublishOpen { topic: publisher.topic.into(), accept_redirect: false });
            let (requests, outgoing) = mpsc::unbounded();
            let send =
                |request| requests.unbounded_send(PublishStreamRequest { request: Some(request) }).is_ok();
            send(open);
            let mut client = PublishServiceClient::new(channel);
            match attempt(PATIENCE, client.publish_stream(publisher.account.sign(outgoing))).await {
                Ok(responses) => self.feed_stream(&publisher, window, send, responses).await,
                Err(Unanswered::Refused(_)) => {}
                Err(Unanswered::Unknown(_)) => region.forget(publisher.node),
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Returns when the stream ends. Its unanswered batches are then recorded as unknown.
    async fn feed_stream(
        &self,
        publisher: &Publisher<'_>,
        window: usize,
        send: impl Fn(Sent) -> bool,
        mut responses: Streaming<PublishStreamResponse>,
    ) {
        let mut unanswered: BTreeMap<OpId, Pending<Admit>> = BTreeMap::new();
        let mut partitions = publisher.partitions.clone().cycle();
        let (mut send_at, mut throttled) = (Instant::now(), false);
        loop {
            let (now, has_room) = (Instant::now(), unanswered.len() < window);
            if has_room && now >= send_at {
                let pending = self.begin_publish(publisher.account);
                let (correlation, partition) = (pending.id(), partitions.next().unwrap_or_default());
                unanswered.insert(correlation, pending);
                if !send(Sent::Batch(PublishBatch {
                    correlation,
                    partition,
                    batch: batch(correlation),
                    opened_at_ms: 0,
                })) {
                    return;
                }
                send_at = now + publisher.pause;
                continue;
            }
            let wake_at = if has_room { send_at } else { now + SILENCE_MAX };
            let answer = match timeout_at(wake_at, responses.message()).await {
                Ok(Ok(Some(response))) => response.response,
                Err(_) if has_room => continue,
                _ => return,
            };
            match answer {
                Some(Answer::Ack(ack)) => {
                    if let Some(pending) = unanswered.remove(&ack.correlation) {
                        pending.ok(Admitted { throttled: std::mem::take(&mut throttled) });
                    }
                }
                Some(Answer::Failure(failed)) => {
                    if let Some(pending) = unanswered.remove(&failed.correlation) {
                        record_failure(pending, failed.failure.unwrap_or_default());
                    }
                    send_at = Instant::now() + RETRY_AFTER;
                }
                Some(Answer::Throttled(_)) => throttled = true,
                Some(Answer::Opened(_)) | None => {}
            }
        }
    }
}
