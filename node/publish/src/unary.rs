//! Serves the unary `Publish` call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use meridian_cluster::failures::{await_partition, of_route};
use meridian_cluster::forward::{following, forwarded, is_forwarded, of_publish_at};
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Routes;
use meridian_model::{TopicName, UnixMs, hash};
use meridian_net::request_limits::Held;
use meridian_proto::requests::{pack, topic_name};
use meridian_proto::v1::{Failure, PublishRequest, PublishResponse, PublishThrottled, publish_request};
use tokio::time::Instant;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use crate::enforcement::Limiter;
use crate::pinned_log::PinnedLog;
use crate::service::{Publish, ack, client_failure};
use crate::stream::TICK;
use crate::{ClientConnection, Outcome, PublishError, Refused, SystemPublisher};

/// The metadata key with which a forwarding node tells the leader how long the batch may wait, in milliseconds.
const WAIT_KEY: &str = "meridian-wait-ms";
/// What a waiting or forwarded call counts besides its batch. It also limits the request slots that such calls hold.
const CALL_BYTES: usize = 16 * 1024;

/// The batch of a call.
struct Call<'a> {
    topic: &'a TopicName,
    partition: u32,
    batch: Bytes,
    opened_at: UnixMs,
    /// The batch's share of the receive budget, held until it is admitted or answered.
    held: Option<Held>,
    is_system: bool,
    /// When the batch stops waiting for quotas and the fair queue.
    wait_until: Instant,
    throttled: Option<PublishThrottled>,
}

/// Why a batch was not appended on this node.
enum NotAppended {
    Error(PublishError),
    Limited(Failure),
}

impl From<PublishError> for NotAppended {
    fn from(error: PublishError) -> Self {
        Self::Error(error)
    }
}

/// How long the batch of a request may wait: most of its timeout, so that a refusal still reaches the client.
fn wait_max<T>(request: &Request<T>, request_max: Duration) -> Duration {
    let text = |key: &str| request.metadata().get(key)?.to_str().ok();
    let passed_on = text(WAIT_KEY).filter(|_| is_forwarded(request)).and_then(|ms| ms.parse().ok());
    let timeout = text("grpc-timeout").and_then(parse_timeout).unwrap_or(request_max).min(request_max);
    passed_on.map_or(timeout * 4 / 5, |ms| Duration::from_millis(ms).min(request_max))
}

/// Parses a `grpc-timeout` header.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

impl Publish {
    /// Serves `Publish`, and narrows `resource` to the partition once that is chosen.
    pub(crate) async fn publish_unary(
        &self,
        request: Request<PublishRequest>,
        resource: &mut Resource,
    ) -> Result<Response<PublishResponse>, Status> {
        let may_forward = !is_forwarded(&request) && !request.get_ref().accept_redirect;
        let held = request.extensions().get::<Held>().cloned();
        let (pinned, connection) = (PinnedLog::of(&request), ClientConnection::of(&request));
        let is_system = SystemPublisher::made(&request);
        let wait_until = Instant::now() + wait_max(&request, self.request_max);
        let mut request = request.into_inner();
        let topic = topic_name(&request.topic)?;
        await_partition(&self.routing, &topic, request.partition.unwrap_or(0)).await?;
        let partition = self.partition_for(&topic, &request)?;
        *resource = resource.clone().partition(partition);
        let batch = self.take_batch(&mut request)?;
        let opened_at = self.clamp_opened_at(request.opened_at_ms);
        let limiter = self.enforcement.quotas.uses_tenancy().then(|| self.enforcement.limiter(&topic));
        if let Some(limiter) = &limiter {
            connection.count(&topic, &limiter.meter).await?;
        }
        pinned.check(&self.routing, &topic, partition)?;
        let mut call =
            Call { topic: &topic, partition, batch, opened_at, held, is_system, wait_until, throttled: None };
        let outcome = match &limiter {
            Some(limiter) => self.append_limited(&mut call, limiter, pinned).await,
            None => {
                let outcome = self.publisher.publish(&topic, partition, call.batch.clone(), opened_at).await;
                outcome.map_err(NotAppended::Error)
            }
        };
        let published = match outcome {
            Ok(outcome) => {
                drop(call.held.take());
                outcome.await
            }
            Err(NotAppended::Error(error)) => Err(error),
            Err(NotAppended::Limited(failure)) => return Err(failure.into()),
        };
        match published {
            Ok(published) => Ok(Response::new(PublishResponse {
                ack: Some(ack(partition, published)),
                throttled: call.throttled,
            })),
            Err(PublishError::Elsewhere { group, node }) if may_forward => {
                let bytes = call.batch.len() + CALL_BYTES;
                let limiter = limiter.as_ref().filter(|_| !is_system);
                let hold =
                    limiter.map(|limiter| limiter.hold_forwarded(bytes).ok_or_else(|| limiter.refusal()));
                let _permit = hold.transpose()?;
                request.payload = Some(publish_request::Payload::Batch(call.batch.clone()));
                request.partition = Some(partition);
                let publish = async |node| {
                    let request = pinned.attach(for_leader(request.clone(), is_system, wait_until));
                    let answer = self.forwarder.publish(node)?.publish(request).await;
                    answer.map_err(|status| of_publish_at(node, status))
                };
                following(&self.routing, (group, node), publish).await
            }
            Err(error) => Err(client_failure(&error, &self.routing, !may_forward).into()),
        }
    }

    /// Appends the batch once the tenant's quotas and the fair queue allow it.
    async fn append_limited(
        &self,
        call: &mut Call<'_>,
        limiter: &Arc<Limiter>,
        pinned: PinnedLog,
    ) -> Result<Outcome, NotAppended> {
        self.publisher.route(call.topic, call.partition)?;
        let bytes = call.batch.len();
        let busy = PublishError::Refused(Refused::Busy);
        let permit = if call.is_system { None } else { Some(limiter.hold_in_flight(bytes).ok_or(busy)?) };
        let admitted = self.publisher.admit(call.topic, call.batch.clone())?;
        call.held = None;
        let turn = if call.is_system {
            limiter.meter.reserve_space(bytes as u64).await.map_err(NotAppended::Limited)?;
            None
        } else {
            let (began, mut clearance) = (Instant::now(), limiter.clear(admitted.batch()));
            let cleared = match (&mut clearance).now_or_never() {
                Some(cleared) => cleared,
                None => match limiter.hold_waiting(bytes + CALL_BYTES) {
                    Some(_waiting) => tokio::select! {
                        biased;
                        cleared = clearance => cleared,
                        error = self.route_lost(call.topic, call.partition) => return Err(error.into()),
                        () = tokio::time::sleep_until(call.wait_until) => Err(limiter.refusal()),
                    },
                    None => Err(limiter.refusal()),
                },
            };
            call.throttled = limiter.notice(began.elapsed());
            cleared.map_err(NotAppended::Limited)?
        };
        pinned.check(&self.routing, call.topic, call.partition).map_err(NotAppended::Limited)?;
        let route = self.publisher.recheck(call.topic, call.partition, &admitted)?;
        Ok(self.publisher.append(route, admitted, call.opened_at, (permit, turn)).await?)
    }

    /// Completes when the partition can no longer be appended to here, so that a waiting batch leaves uncharged.
    async fn route_lost(&self, topic: &TopicName, partition: u32) -> PublishError {
        loop {
            tokio::time::sleep(TICK).await;
            if let Err(error) = self.publisher.route(topic, partition) {
                return error;
            }
        }
    }

    fn take_batch(&self, request: &mut PublishRequest) -> Result<Bytes, Failure> {
        match request.payload.take() {
            Some(publish_request::Payload::Batch(batch)) => Ok(batch),
            Some(publish_request::Payload::Messages(messages)) => {
                pack(messages, self.forwarder.links.clocks().now())
            }
            None => Err(Failure::invalid("payload", "either a batch or messages must be set")),
        }
    }

    /// Chooses the partition: the requested one, else by the first message's key, else at random.
    fn partition_for(&self, topic: &TopicName, request: &PublishRequest) -> Result<u32, Failure> {
        if let Some(partition) = request.partition {
            return Ok(partition);
        }
        let Some(publish_request::Payload::Messages(messages)) = &request.payload else {
            return Err(Failure::invalid("partition", "is required when publishing an encoded batch"));
        };
        let partitions = self.routing.partitions(topic).map_err(|error| of_route(&error))?;
        let key = messages.messages.first().and_then(|message| message.key.as_ref());
        Ok(match key {
            Some(key) => hash::partition_of(key, partitions),
            None => (meridian_raft::runtime::next_random() % u64::from(partitions.max(1))) as u32,
        })
    }
}

/// Builds the forwarded request.
fn for_leader(message: PublishRequest, is_system: bool, wait_until: Instant) -> Request<PublishRequest> {
    let mut request = forwarded(message);
    let wait_ms = wait_until.saturating_duration_since(Instant::now()).as_millis() as u64;
    request.metadata_mut().insert(WAIT_KEY, MetadataValue::from(wait_ms));
    if is_system {
        SystemPublisher::mark(&mut request);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST_MAX: Duration = Duration::from_secs(60);

    #[test]
    fn batch_waits_for_most_of_the_shorter_timeout() {
        let mut request = Request::new(());
        assert_eq!(wait_max(&request, REQUEST_MAX), Duration::from_secs(48));
        request.set_timeout(Duration::from_secs(5));
        assert_eq!(wait_max(&request, REQUEST_MAX), Duration::from_secs(4));
        for ignored in ["99999999H", "", "S", "5x", "-1S"] {
            request.metadata_mut().insert("grpc-timeout", MetadataValue::from_static(ignored));
            assert_eq!(wait_max(&request, REQUEST_MAX), Duration::from_secs(48), "{ignored:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_waits_only_for_what_the_forwarding_node_has_left() {
        let left = Duration::from_millis(700);
        let request = for_leader(PublishRequest::default(), false, Instant::now() + left);
        assert_eq!(wait_max(&request, REQUEST_MAX), left);
    }
}
