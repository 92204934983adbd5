//! The gRPC handlers of `PublishService`.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use meridian_cluster::failures::{await_partition, of_route};
use meridian_cluster::forward::{
    Forwarder, following, forwarded, is_forwarded, of_publish_at, without_redirect,
};
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Routing;
use meridian_cluster::routing::{RouteError, Routes};
use meridian_model::limits::{CLOCK_SKEW_MS_MAX, PRODUCER_INFLIGHT_BATCHES_MAX};
use meridian_model::{NodeId, TopicName, UnixMs, hash};
use meridian_net::request_limits::Held;
use meridian_proto::requests::{pack, topic_name};
use meridian_proto::v1::publish_service_server::PublishService;
use meridian_proto::v1::publish_stream_request::Request as Sent;
use meridian_proto::v1::publish_stream_response::Response as Answer;
use meridian_proto::v1::{
    Durability, ErrorReason, Failure, OpenProducerRequest, OpenProducerResponse, PublishAck, PublishBatch,
    PublishBatchAck, PublishOpened, PublishRequest, PublishResponse, PublishStreamRequest,
    PublishStreamResponse, publish_request,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::failures::of_publish;
use crate::forwarded_stream::ForwardedStream;
use crate::pinned_log::PinnedLog;
use crate::producers::Producers;
use crate::relay::{RelayReport, fail, refusal};
use crate::{PublishError, Published, Publisher};

/// Maximum responses queued for a slow client.
const RESPONSES_MAX: usize = 1_024;

/// Implements `PublishService`: appends on this node, or forwards or redirects to the leader.
#[derive(Clone)]
pub struct Publish {
    /// Appends to the partitions that this node leads.
    pub publisher: Arc<Publisher>,
    /// Opens producers.
    pub producers: Arc<Producers>,
    /// Locates partitions and their leaders.
    pub routing: Arc<Routing>,
    /// Forwards requests to other nodes.
    pub forwarder: Arc<Forwarder>,
    /// The flow-control credit announced to each publish stream, in bytes.
    pub stream_credit_bytes: u64,
}

impl Publish {
    /// Caps a producer's open time at now plus the allowed clock skew. A later time would keep the producer's state
    /// from expiring.
    fn clamp_opened_at(&self, opened_at_ms: u64) -> UnixMs {
        UnixMs(opened_at_ms).min(self.forwarder.links.clocks().now().plus_ms(CLOCK_SKEW_MS_MAX))
    }

    /// Serves `Publish`, and narrows `resource` to the partition once that is chosen.
    async fn publish_unary(
        &self,
        request: Request<PublishRequest>,
        resource: &mut Resource,
    ) -> Result<Response<PublishResponse>, Status> {
        let may_forward = !is_forwarded(&request) && !request.get_ref().accept_redirect;
        // The bytes count until the batch is admitted or answered.
        let held = request.extensions().get::<Held>().cloned();
        let pinned = PinnedLog::of(&request);
        let mut request = request.into_inner();
        let topic = topic_name(&request.topic)?;
        await_partition(&self.routing, &topic, request.partition.unwrap_or(0)).await?;
        let partition = self.partition_for(&topic, &request)?;
        *resource = resource.clone().partition(partition);
        let batch = match request.payload.take() {
            Some(publish_request::Payload::Batch(batch)) => batch,
            Some(publish_request::Payload::Messages(messages)) => {
                pack(messages, self.forwarder.links.clocks().now())?
            }
            None => return Err(Failure::invalid("payload", "either a batch or messages must be set").into()),
        };
        let opened_at = self.clamp_opened_at(request.opened_at_ms);
        pinned.check(&self.routing, &topic, partition)?;
        let outcome = self.publisher.publish(&topic, partition, batch.clone(), opened_at).await;
        let published = match outcome {
            Ok(outcome) => {
                drop(held);
                outcome.await
            }
            Err(error) => Err(error),
        };
        match published {
            Ok(published) => Ok(Response::new(PublishResponse { ack: Some(ack(partition, published)) })),
            Err(PublishError::Elsewhere { group, node }) if may_forward => {
                request.payload = Some(publish_request::Payload::Batch(batch));
                request.partition = Some(partition);
                let publish = async |node| {
                    let request = pinned.attach(forwarded(request.clone()));
                    let answer = self.forwarder.publish(node)?.publish(request).await;
                    answer.map_err(|status| of_publish_at(node, status))
                };
                following(&self.routing, (group, node), publish).await
            }
            Err(error) => Err(client_failure(&error, &self.routing, !may_forward).into()),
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

/// Converts an error for the client. A client that accepts redirects gets the leader's address; others are never
/// redirected.
fn client_failure(error: &PublishError, routing: &Routing, redirects: bool) -> Failure {
    let failure = of_publish(error);
    if !redirects {
        return without_redirect(failure);
    }
    let node = failure.metadata.get("node").and_then(|node| node.parse().ok()).map(NodeId);
    match node.and_then(|node| routing.client_address(node)) {
        Some(address) => failure.with("address", address),
        None => failure,
    }
}

fn ack(partition: u32, published: Published) -> PublishAck {
    PublishAck {
        partition,
        log_id: published.log.0.to_vec().into(),
        base_offset: published.base.0,
        count: published.count,
        duplicate: published.duplicate,
        durability: Durability::Quorum as i32,
    }
}

#[tonic::async_trait]
impl PublishService for Publish {
    type PublishStreamStream = Pin<Box<dyn Stream<Item = Result<PublishStreamResponse, Status>> + Send>>;

    async fn open_producer(
        &self,
        request: Request<OpenProducerRequest>,
    ) -> Result<Response<OpenProducerResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        resource.respond(self.producers.open(request.into_inner()).await)
    }

    async fn publish(&self, request: Request<PublishRequest>) -> Result<Response<PublishResponse>, Status> {
        let mut resource = Resource::topic(&request.get_ref().topic).partition(request.get_ref().partition);
        let result = Box::pin(self.publish_unary(request, &mut resource)).await;
        result.map_err(|status| resource.label_status(status))
    }

    async fn publish_stream(
        &self,
        request: Request<Streaming<PublishStreamRequest>>,
    ) -> Result<Response<Self::PublishStreamStream>, Status> {
        let was_forwarded = is_forwarded(&request);
        let held = request.extensions().get::<Held>().cloned();
        held.iter().for_each(Held::is_stream);
        let mut requests = request.into_inner();
        let open = match requests.message().await?.and_then(|request| request.request) {
            Some(Sent::Open(open)) => open,
            _ => {
                return Err(
                    Failure::new(ErrorReason::Protocol, "a publish stream must begin with `open`").into()
                );
            }
        };
        let resource = Resource::topic(&open.topic);
        let topic = topic_name(&open.topic).map_err(|failure| resource.label(failure))?;
        await_partition(&self.routing, &topic, 0).await.map_err(|failure| resource.label(failure))?;
        self.routing.partitions(&topic).map_err(|error| resource.label(of_route(&error)))?;
        let (answers, outgoing) = mpsc::channel(RESPONSES_MAX);
        let opened = PublishOpened {
            credit_bytes: self.stream_credit_bytes,
            inflight_batches_max: PRODUCER_INFLIGHT_BATCHES_MAX as u32,
        };
        let opened = PublishStreamResponse { response: Some(Answer::Opened(opened)) };
        answers.try_send(Ok(opened)).map_err(|_| Status::internal("the response queue is closed"))?;
        let forwarding = (!was_forwarded && !open.accept_redirect).then(|| {
            let (forwarder, routing) = (Arc::clone(&self.forwarder), Arc::clone(&self.routing));
            ForwardedStream::new(forwarder, routing, topic.resource(), answers.clone())
        });
        let stream = PublishingStream { service: self.clone(), held, topic, resource, answers, forwarding };
        tokio::spawn(stream.run(requests));
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }
}

struct PublishingStream {
    service: Publish,
    held: Option<Held>,
    topic: TopicName,
    /// The topic, for labelling failures.
    resource: Resource,
    answers: mpsc::Sender<Result<PublishStreamResponse, Status>>,
    forwarding: Option<ForwardedStream>,
}

/// Waits for the next relay report. Never completes if the stream does not forward.
async fn returned(forwarding: &mut Option<ForwardedStream>) -> RelayReport {
    match forwarding {
        Some(forwarding) => forwarding.returned().await,
        None => std::future::pending().await,
    }
}

impl PublishingStream {
    async fn run(mut self, mut requests: Streaming<PublishStreamRequest>) {
        loop {
            let request = tokio::select! {
                request = requests.message() => request,
                returned = returned(&mut self.forwarding) => {
                    if let Some(forwarding) = &mut self.forwarding {
                        forwarding.handle_report(returned).await;
                    }
                    continue;
                }
            };
            let request = match request {
                Ok(Some(request)) => request,
                Ok(None) => break,
                // Report the error, as the client may still be connected: it was throttled, or its message was too
                // large or malformed.
                Err(status) => return drop(self.answers.send(Err(self.resource.label_status(status))).await),
            };
            match request.request {
                Some(Sent::Batch(batch)) => self.batch(batch).await,
                _ => {
                    let why = format!(
                        "only batches may follow `open` on the publish stream of topic {}",
                        self.topic
                    );
                    let failure = Failure::new(ErrorReason::Protocol, why);
                    let _ = self.answers.send(Err(failure.into())).await;
                    return;
                }
            }
            if self.answers.is_closed() {
                return;
            }
        }
        // Release the bytes of the last message.
        let Self { forwarding, .. } = self;
        if let Some(forwarding) = forwarding {
            forwarding.finish().await;
        }
    }

    /// Appends one batch. Its response is sent once it is stored; later batches do not wait for that.
    async fn batch(&mut self, sent: PublishBatch) {
        let (correlation, partition) = (sent.correlation, sent.partition);
        let opened_at = self.service.clamp_opened_at(sent.opened_at_ms);
        let publisher = &self.service.publisher;
        let mut outcome = publisher.publish(&self.topic, partition, sent.batch.clone(), opened_at).await;
        if let Err(PublishError::Route(RouteError::NoPartition { .. })) = &outcome {
            // The partition may have just been added.
            if let Err(failure) = await_partition(&self.service.routing, &self.topic, partition).await {
                return fail(&self.answers, &self.topic.resource(), &sent, failure).await;
            }
            outcome = publisher.publish(&self.topic, partition, sent.batch.clone(), opened_at).await;
        }
        let redirects = self.forwarding.is_none();
        let outcome = match (outcome, &mut self.forwarding) {
            (Ok(outcome), _) => outcome,
            (Err(PublishError::Elsewhere { group, node }), Some(forwarding)) => {
                let held = self.held.as_ref().and_then(|held| held.split(sent.batch.len()));
                return forwarding.send((group, node), sent, held).await;
            }
            (Err(error), _) => {
                let failure = client_failure(&error, &self.service.routing, redirects);
                return fail(&self.answers, &self.topic.resource(), &sent, failure).await;
            }
        };
        // Reserve the response's slot before reading the next batch, so that a client that reads no responses gets
        // backpressure.
        let Ok(slot) = self.answers.clone().reserve_owned().await else { return };
        let routing = Arc::clone(&self.service.routing);
        let resource = self.resource.clone().partition(partition);
        tokio::spawn(async move {
            let response = match outcome.await {
                Ok(published) => {
                    let ack = PublishBatchAck { correlation, ack: Some(ack(partition, published)) };
                    PublishStreamResponse { response: Some(Answer::Ack(ack)) }
                }
                Err(error) => {
                    refusal(correlation, resource.label(client_failure(&error, &routing, redirects)))
                }
            };
            slot.send(Ok(response));
        });
    }
}
