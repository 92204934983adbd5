//! The gRPC handlers of `PublishService`.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use meridian_cluster::failures::{await_partition, of_route};
use meridian_cluster::forward::{Forwarder, is_forwarded, without_redirect};
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::{Routes, Routing};
use meridian_model::limits::{CLOCK_SKEW_MS_MAX, PRODUCER_INFLIGHT_BATCHES_MAX};
use meridian_model::{NodeId, UnixMs};
use meridian_net::request_limits::Held;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::publish_service_server::PublishService;
use meridian_proto::v1::publish_stream_request::Request as Sent;
use meridian_proto::v1::publish_stream_response::Response as Answer;
use meridian_proto::v1::{
    Durability, ErrorReason, Failure, OpenProducerRequest, OpenProducerResponse, PublishAck, PublishOpened,
    PublishRequest, PublishResponse, PublishStreamRequest, PublishStreamResponse,
};
use meridian_quota::Direction;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::failures::of_publish;
use crate::forwarded_stream::ForwardedStream;
use crate::producers::Producers;
use crate::stream::PublishingStream;
use crate::{ClientConnection, Enforcement, PublishError, Published, Publisher};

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
    /// Applies quotas and shares the node among tenants.
    pub enforcement: Arc<Enforcement>,
    /// The timeout of a client's request, unless the client sets a shorter one.
    pub request_max: Duration,
}

impl Publish {
    /// Caps a producer's open time at now plus the allowed clock skew. A later time would keep the producer's state
    /// from expiring.
    pub(crate) fn clamp_opened_at(&self, opened_at_ms: u64) -> UnixMs {
        UnixMs(opened_at_ms).min(self.forwarder.links.clocks().now().plus_ms(CLOCK_SKEW_MS_MAX))
    }

    /// Opens a producer, and tells it the topic's rate limits.
    async fn open(&self, request: OpenProducerRequest) -> Result<OpenProducerResponse, Failure> {
        let topic = topic_name(&request.topic)?;
        let opened = self.producers.open(request).await?;
        let (publish_bytes_limit, publish_messages_limit) =
            self.enforcement.quotas.meter(&topic).rate(Direction::Publish);
        Ok(OpenProducerResponse { publish_bytes_limit, publish_messages_limit, ..opened })
    }
}

/// Converts an error for the client. A client that accepts redirects gets the leader's address; others are never
/// redirected.
pub(crate) fn client_failure(error: &PublishError, routing: &Routing, redirects: bool) -> Failure {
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

pub(crate) fn ack(partition: u32, published: Published) -> PublishAck {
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
        resource.respond(self.open(request.into_inner()).await)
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
        let (was_forwarded, connection) = (is_forwarded(&request), ClientConnection::of(&request));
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
        let limiter = self.enforcement.limiter(&topic);
        connection.count(&topic, &limiter.meter).await.map_err(|failure| resource.label(failure))?;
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
        let stream =
            PublishingStream::new(self.clone(), (topic, resource), limiter, held, answers, forwarding);
        tokio::spawn(stream.run(requests));
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }
}
