//! The task of one publish stream: appends, queues or forwards each batch.
//!
//! The stream is read even while batches wait. Unread data would use up the flow-control window of its HTTP/2
//! connection, which other streams share, and between nodes also Raft.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_api::AppendPermit;
use meridian_cluster::failures::await_partition;
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::{Route, RouteError};
use meridian_model::TopicName;
use meridian_net::request_limits::Held;
use meridian_proto::v1::publish_stream_request::Request as Sent;
use meridian_proto::v1::publish_stream_response::Response as Answer;
use meridian_proto::v1::{
    ErrorReason, Failure, PublishBatch, PublishBatchAck, PublishStreamRequest, PublishStreamResponse,
};
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::enforcement::{Clearance, Limiter};
use crate::forwarded_stream::ForwardedStream;
use crate::relay::{RelayReport, ResponseSender, fail, refusal};
use crate::scheduler::Turn;
use crate::service::{Publish, ack, client_failure};
use crate::tenant_budget::TenantPermit;
use crate::wait_queue::{Position, WaitQueue};
use crate::{Admitted, Outcome, PublishError, Refused};

/// How often the client is told that batches wait, and their leaders are checked. The SDK suspects a node that is
/// silent for 600 ms.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// How long the task may be blocked before its first waiting batch gives up its place in the node's queues.
const BLOCKED_MAX: Duration = Duration::from_millis(100);
/// The memory of a waiting or forwarded batch besides its bytes.
const ENTRY_BYTES: usize = 512;

/// A verified batch that is not appended yet.
struct Pending {
    sent: PublishBatch,
    admitted: Admitted,
    in_flight: TenantPermit,
    /// `None` for a batch that found the queue empty, so that every stream makes progress.
    waiting: Option<TenantPermit>,
}

/// The clearance of the first waiting batch, with that batch's id.
type Clearing = Option<(u64, Clearance)>;

pub(crate) struct PublishingStream {
    service: Publish,
    held: Option<Held>,
    topic: TopicName,
    /// The topic, for labelling failures.
    resource: Resource,
    answers: ResponseSender,
    forwarding: Option<ForwardedStream>,
    limiter: Arc<Limiter>,
    queue: WaitQueue<Pending>,
    clearing: Clearing,
}

enum Event {
    Request(Result<Option<PublishStreamRequest>, Status>),
    Returned(RelayReport),
    Cleared(Result<Option<Turn>, Failure>),
    Tick,
}

/// Waits for the next relay report. Never completes if the stream does not forward.
async fn returned(forwarding: &mut Option<ForwardedStream>) -> RelayReport {
    match forwarding {
        Some(forwarding) => forwarding.returned().await,
        None => std::future::pending().await,
    }
}

/// Waits for the clearance. Never completes if there is none. Cancel safe.
async fn cleared(clearing: &mut Clearing) -> Result<Option<Turn>, Failure> {
    let Some((_, clearance)) = clearing.as_mut() else { return std::future::pending().await };
    let cleared = clearance.await;
    *clearing = None;
    cleared
}

/// Awaits `work`, which can block for as long as the client reads no responses. A clearance that is not polled would
/// hold up other streams, so it is dropped if that takes long, and started again later.
async fn blocking<T>(clearing: &mut Clearing, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    if clearing.is_some() {
        match tokio::time::timeout(BLOCKED_MAX, &mut work).await {
            Ok(done) => return done,
            Err(_) => *clearing = None,
        }
    }
    work.await
}

impl PublishingStream {
    pub(crate) fn new(
        service: Publish,
        (topic, resource): (TopicName, Resource),
        limiter: Arc<Limiter>,
        held: Option<Held>,
        answers: ResponseSender,
        forwarding: Option<ForwardedStream>,
    ) -> Self {
        let (queue, clearing) = (WaitQueue::new(), None);
        Self { service, held, topic, resource, answers, forwarding, limiter, queue, clearing }
    }

    pub(crate) async fn run(mut self, mut requests: Streaming<PublishStreamRequest>) {
        let served = self.serve(&mut requests).await;
        // After an error, such as a revocation, the waiting batches are dropped and never stored.
        (self.queue, self.clearing, self.held) = (WaitQueue::new(), None, None);
        drop(requests);
        match (served, self.forwarding.take()) {
            (Ok(()), Some(forwarding)) => forwarding.finish().await,
            (Ok(()), None) => {}
            // The client may still be connected: it was throttled, or its message was too large or malformed.
            (Err(status), _relays) => drop(self.answers.send(Err(status)).await),
        }
    }

    /// Runs until the client has sent its last batch and none is waiting, or until it has disconnected.
    async fn serve(&mut self, requests: &mut Streaming<PublishStreamRequest>) -> Result<(), Status> {
        let (mut is_open, mut tick_at) = (true, Instant::now());
        while (is_open || !self.queue.is_empty()) && !self.answers.is_closed() {
            let is_waiting = !self.queue.is_empty();
            let event = tokio::select! {
                request = requests.message(), if is_open => Event::Request(request),
                returned = returned(&mut self.forwarding) => Event::Returned(returned),
                cleared = cleared(&mut self.clearing), if is_waiting => Event::Cleared(cleared),
                () = async { tokio::time::sleep_until(tick_at).await }, if is_waiting => Event::Tick,
                () = self.answers.closed(), if is_waiting => return Ok(()),
            };
            match event {
                Event::Request(Ok(Some(PublishStreamRequest { request: Some(Sent::Batch(sent)) }))) => {
                    self.receive(sent).await;
                }
                Event::Request(Ok(Some(_))) => {
                    let topic = &self.topic;
                    let why =
                        format!("only batches may follow `open` on the publish stream of topic {topic}");
                    return Err(Failure::new(ErrorReason::Protocol, why).into());
                }
                Event::Request(Ok(None)) => is_open = false,
                Event::Request(Err(status)) => return Err(self.resource.label_status(status)),
                Event::Returned(report) => {
                    if let Some(forwarding) = &mut self.forwarding {
                        blocking(&mut self.clearing, forwarding.handle_report(report)).await;
                    }
                }
                Event::Cleared(cleared) => {
                    if let Some(pending) = self.queue.pop() {
                        self.append_cleared(pending, cleared).await;
                    }
                }
                Event::Tick => {
                    tick_at = Instant::now() + TICK;
                    self.tick().await;
                }
            }
            self.clear_first().await;
        }
        Ok(())
    }

    async fn receive(&mut self, sent: PublishBatch) {
        let mut route = self.service.publisher.route(&self.topic, sent.partition);
        if let Err(PublishError::Route(RouteError::NoPartition { .. })) = &route {
            // The partition may have just been added.
            let known = Box::pin(await_partition(&self.service.routing, &self.topic, sent.partition));
            if let Err(failure) = blocking(&mut self.clearing, known).await {
                return self.fail(&sent, failure).await;
            }
            route = self.service.publisher.route(&self.topic, sent.partition);
        }
        match route {
            Ok(route) if self.queue.is_empty() && !self.service.enforcement.quotas.uses_tenancy() => {
                match self.service.publisher.admit(&self.topic, sent.batch.clone()) {
                    Ok(admitted) => self.append(route, sent, admitted, ()).await,
                    Err(error) => self.reject(&sent, &error).await,
                }
            }
            Ok(_) => self.enforce(sent).await,
            Err(error) => {
                // The partition's waiting batches go first, so that this one does not overtake them.
                self.evict(sent.partition, &error).await;
                let held = self.held.as_ref().and_then(|held| held.split(sent.batch.len()));
                self.divert(sent, Box::new(held), &error).await;
            }
        }
    }

    /// Appends a batch at once if the quotas and the fair queue allow it. Otherwise queues or refuses it.
    async fn enforce(&mut self, sent: PublishBatch) {
        let (position, now, bytes) = (Position::of(&sent), Instant::now(), sent.batch.len() as u64);
        let superseded = self.queue.supersede(position, now);
        self.refuse_all(superseded).await;
        if !self.queue.accepts(position, now) {
            return self.fail(&sent, self.limiter.refusal()).await;
        }
        let pending = match self.admit(&sent) {
            Ok(pending) => pending,
            Err(failure) => {
                if failure.reason() == ErrorReason::Throttled {
                    self.queue.refused(position, now);
                }
                return self.fail(&sent, failure).await;
            }
        };
        if !self.queue.is_empty() {
            return self.queue.push(position, bytes, pending, now);
        }
        let mut clearance = self.limiter.clear(pending.admitted.batch());
        match (&mut clearance).now_or_never() {
            Some(cleared) => self.append_cleared(pending, cleared).await,
            None => {
                self.queue.push(position, bytes, pending, now);
                self.clearing = self.queue.front().map(|first| (first.id, clearance));
            }
        }
    }

    /// Verifies a batch, and takes its size from the stream's credit and the tenant's budgets.
    fn admit(&self, sent: &PublishBatch) -> Result<Pending, Failure> {
        let bytes = sent.batch.len();
        let waiting = match self.queue.is_empty() {
            true => None,
            false => {
                let has_credit = self.queue.bytes() + bytes as u64 <= self.service.stream_credit_bytes;
                let permit = has_credit.then(|| self.limiter.hold_waiting(bytes + ENTRY_BYTES)).flatten();
                Some(permit.ok_or_else(|| self.limiter.refusal())?)
            }
        };
        let in_flight =
            self.limiter.hold_in_flight(bytes).ok_or_else(|| self.failure(&Refused::Busy.into()))?;
        let admitted = self.service.publisher.admit(&self.topic, sent.batch.clone());
        let admitted = admitted.map_err(|error| self.failure(&error))?;
        Ok(Pending { sent: sent.clone(), admitted, in_flight, waiting })
    }

    /// Starts the clearance of the first waiting batch, unless it is running. Batches that can no longer be appended
    /// here leave the queue before they are charged.
    async fn clear_first(&mut self) {
        while let Some(first) = self.queue.front() {
            if self.clearing.as_ref().is_some_and(|(id, _)| *id == first.id) {
                return;
            }
            self.clearing = None;
            let (partition, admitted) = (first.position.partition, &first.item.admitted);
            match self.service.publisher.recheck(&self.topic, partition, admitted) {
                Ok(_) => self.clearing = Some((first.id, self.limiter.clear(admitted.batch()))),
                Err(error @ PublishError::Regions(_)) => {
                    if let Some(pending) = self.queue.pop() {
                        self.reject(&pending.sent, &error).await;
                    }
                }
                Err(error) => self.evict(partition, &error).await,
            }
        }
        self.clearing = None;
    }

    async fn tick(&mut self) {
        for partition in self.queue.partitions() {
            if let Err(error) = self.service.publisher.route(&self.topic, partition) {
                self.evict(partition, &error).await;
            }
        }
        let expired = self.queue.expire(Instant::now());
        self.refuse_all(expired).await;
        if let Some(notice) =
            self.queue.front().and_then(|first| self.limiter.notice(first.arrived_at.elapsed()))
        {
            // A client that has responses to read needs no notice.
            let _ = self
                .answers
                .try_send(Ok(PublishStreamResponse { response: Some(Answer::Throttled(notice)) }));
        }
    }

    /// Appends a batch whose clearance has completed. Its leader and regions may have changed while it waited.
    async fn append_cleared(&mut self, pending: Pending, cleared: Result<Option<Turn>, Failure>) {
        let Pending { sent, admitted, in_flight, waiting } = pending;
        drop(waiting);
        let turn = match cleared {
            Ok(turn) => turn,
            Err(failure) => return self.fail(&sent, failure).await,
        };
        match self.service.publisher.recheck(&self.topic, sent.partition, &admitted) {
            Ok(route) => self.append(route, sent, admitted, (in_flight, turn)).await,
            Err(error) => {
                drop(turn);
                self.divert(sent, Box::new((admitted, in_flight)), &error).await;
            }
        }
    }

    /// Appends one batch. Its response is sent once it is stored; later batches do not wait for that.
    async fn append(
        &mut self,
        route: Route,
        sent: PublishBatch,
        admitted: Admitted,
        held: impl Send + Sync + 'static,
    ) {
        let opened_at = self.service.clamp_opened_at(sent.opened_at_ms);
        let appended = self.service.publisher.append(route, admitted, opened_at, held).await;
        match appended {
            Ok(outcome) => self.respond(sent.correlation, sent.partition, outcome).await,
            Err(error) => self.reject(&sent, &error).await,
        }
    }

    async fn respond(&mut self, correlation: u64, partition: u32, outcome: Outcome) {
        // Reserve the response's slot before reading the next batch, so that a client that reads no responses gets
        // backpressure.
        let Ok(slot) = self.answers.clone().reserve_owned().await else { return };
        let (routing, redirects) = (Arc::clone(&self.service.routing), self.forwarding.is_none());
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

    /// Forwards or fails the waiting batches of a partition that cannot be appended to here, in order.
    async fn evict(&mut self, partition: u32, error: &PublishError) {
        for Pending { sent, admitted, in_flight, .. } in self.queue.take_partition(partition) {
            self.divert(sent, Box::new((admitted, in_flight)), error).await;
        }
    }

    /// Forwards a batch that another node leads, if the stream forwards, and otherwise fails it with `error`. `share`
    /// accounts for its memory.
    async fn divert(&mut self, sent: PublishBatch, mut share: AppendPermit, error: &PublishError) {
        let (PublishError::Elsewhere { group, node }, true) = (error, self.forwarding.is_some()) else {
            return self.reject(&sent, error).await;
        };
        if self.service.enforcement.quotas.uses_tenancy() {
            let Some(permit) = self.limiter.hold_forwarded(sent.batch.len() + ENTRY_BYTES) else {
                return self.fail(&sent, self.limiter.refusal()).await;
            };
            share = Box::new((share, permit));
        }
        if let Some(forwarding) = &mut self.forwarding {
            blocking(&mut self.clearing, forwarding.send((*group, *node), sent, share)).await;
        }
    }

    async fn refuse_all(&mut self, batches: Vec<Pending>) {
        for pending in batches {
            self.fail(&pending.sent, self.limiter.refusal()).await;
        }
    }

    fn failure(&self, error: &PublishError) -> Failure {
        client_failure(error, &self.service.routing, self.forwarding.is_none())
    }

    async fn reject(&mut self, sent: &PublishBatch, error: &PublishError) {
        let failure = self.failure(error);
        self.fail(sent, failure).await;
    }

    async fn fail(&mut self, sent: &PublishBatch, failure: Failure) {
        let topic = self.topic.resource();
        blocking(&mut self.clearing, fail(&self.answers, &topic, sent, failure)).await;
    }
}
