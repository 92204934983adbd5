//! A publish stream to one node, shared by many partitions and limited by the credit that the node grants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_model::limits;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::publish_stream_request::Request;
use meridian_proto::v1::publish_stream_response::Response;
use meridian_proto::v1::{
    ErrorReason, Failure, PublishAck, PublishBatch, PublishOpen, PublishOpened, PublishStreamRequest,
    PublishStreamResponse,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::backpressure::BufferPermit;
use super::suspect_node::SuspectNode;
use super::throttle::{Throttle, Throttled};
use super::verdict::SendFailure;
use super::window::{Window, WindowPermit};
use crate::Error;
use crate::call::is_transport;
use crate::metadata::TopicRoute;
use crate::node_channel::NodeChannel;

/// Maximum requests queued between the stream's task and the connection.
const OUTBOUND_REQUESTS_MAX: usize = 8;

/// One transmission of a batch, and the channel for its answer.
pub(super) struct Submission {
    pub(super) partition: u32,
    pub(super) ticket: u64,
    pub(super) attempt: u64,
    pub(super) batch: Bytes,
    pub(super) opened_at_ms: u64,
    pub(super) answers: mpsc::UnboundedSender<Answer>,
    /// The permits of a partial batch, held until it is answered.
    pub(super) permits: Option<(Option<BufferPermit>, WindowPermit)>,
}

/// The result of a submission. Every submission gets exactly one.
pub(super) struct Answer {
    pub(super) ticket: u64,
    pub(super) attempt: u64,
    pub(super) result: Result<PublishAck, SendFailure>,
}

/// A handle to the stream. Its queue is bounded by the partitions' limits on batches in flight.
#[derive(Clone)]
pub(super) struct PublishStream {
    pub(super) address: String,
    pub(super) in_flight_max: usize,
    submissions: mpsc::UnboundedSender<Submission>,
    kill: Arc<Notify>,
    activity: Arc<Mutex<Activity>>,
    /// Whether this is a fallback route: the node forwards batches, because the leader was unknown or unreachable.
    pub(super) is_fallback: bool,
    /// Limits the partial batches in flight.
    pub(super) window: Arc<Window>,
}

/// What the node has recently sent on a stream.
struct Activity {
    /// When it last sent a response.
    last_response: Instant,
    /// When its next report is due, if a rate quota has delayed the stream.
    throttled_until: Option<Instant>,
}

impl Activity {
    /// When silence begins to count. It lies in the future while the stream is throttled.
    fn quiet_since(&self) -> Instant {
        self.throttled_until.map_or(self.last_response, |until| until.max(self.last_response))
    }
}

impl PublishStream {
    /// Opens the stream and waits until the node grants credit.
    pub(super) async fn open(
        channel: NodeChannel,
        suspect_node: SuspectNode,
        throttle: Arc<Throttle>,
        open: PublishOpen,
        attempt_timeout: Duration,
    ) -> Result<PublishStream, Status> {
        let address = suspect_node.address().to_string();
        let is_fallback = !open.accept_redirect;
        let (outbound, requests) = mpsc::channel(OUTBOUND_REQUESTS_MAX);
        let first = PublishStreamRequest { request: Some(Request::Open(open)) };
        outbound
            .try_send(first)
            .map_err(|_| Status::internal("cannot queue the first request of a publish stream"))?;
        let opening = async {
            let mut client =
                PublishServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX);
            let mut inbound = client.publish_stream(ReceiverStream::new(requests)).await?.into_inner();
            let opened = inbound.message().await?;
            Ok::<_, Status>((inbound, opened))
        };
        let (inbound, opened) = tokio::time::timeout(attempt_timeout, opening).await.map_err(|_| {
            Status::unavailable(format!("{address} did not open the publish stream in time"))
        })??;
        let opened = match opened.and_then(|first| first.response) {
            Some(Response::Opened(opened)) => opened,
            Some(Response::Failure(refused)) => {
                return Err(refused.failure.unwrap_or_default().into_status());
            }
            _ => return Err(Status::unavailable(format!("{address} closed the publish stream early"))),
        };
        let (submissions, queue) = mpsc::unbounded_channel();
        let in_flight_max = (opened.inflight_batches_max as usize).max(1);
        let task = StreamTask::new(queue, outbound, opened, suspect_node, throttle);
        let (kill, activity, window) = (task.kill.clone(), task.activity.clone(), task.window.clone());
        tokio::spawn(task.run(inbound));
        Ok(PublishStream { address, in_flight_max, submissions, kill, activity, is_fallback, window })
    }

    pub(super) fn is_alive(&self) -> bool {
        !self.submissions.is_closed()
    }

    /// Queues a submission. Returns `false` if the stream has ended; then nothing was sent and no answer follows.
    pub(super) fn submit(&self, submission: Submission) -> bool {
        self.submissions.send(submission).is_ok()
    }

    /// The time since the node's last response, for any partition.
    pub(super) fn silent_for(&self) -> Duration {
        Instant::now().saturating_duration_since(self.activity.lock().quiet_since())
    }

    /// When the node's next report is due, if a rate quota has delayed the stream.
    pub(super) fn throttled_until(&self) -> Option<Instant> {
        self.activity.lock().throttled_until
    }

    /// Ends the stream. Batches in flight count as lost.
    pub(super) fn kill(&self) {
        self.kill.notify_one();
    }
}

struct Outstanding {
    sent_at: Instant,
    partition: u32,
    ticket: u64,
    attempt: u64,
    bytes: u64,
    answers: mpsc::UnboundedSender<Answer>,
    _permits: Option<(Option<BufferPermit>, WindowPermit)>,
}

struct StreamTask {
    queue: mpsc::UnboundedReceiver<Submission>,
    outbound: mpsc::Sender<PublishStreamRequest>,
    kill: Arc<Notify>,
    activity: Arc<Mutex<Activity>>,
    throttle: Arc<Throttle>,
    credit_bytes: u64,
    used_bytes: u64,
    next_correlation: u64,
    outstanding: BTreeMap<u64, Outstanding>,
    /// A submission taken from the queue that waits for credit.
    waiting: Option<Submission>,
    suspect_node: SuspectNode,
    window: Arc<Window>,
    /// Since when a batch has been unanswered.
    unanswered_since: Instant,
}

impl StreamTask {
    fn new(
        queue: mpsc::UnboundedReceiver<Submission>,
        outbound: mpsc::Sender<PublishStreamRequest>,
        opened: PublishOpened,
        suspect_node: SuspectNode,
        throttle: Arc<Throttle>,
    ) -> Self {
        Self {
            queue,
            outbound,
            kill: Arc::new(Notify::new()),
            activity: Arc::new(Mutex::new(Activity { last_response: Instant::now(), throttled_until: None })),
            throttle,
            credit_bytes: opened.credit_bytes,
            used_bytes: 0,
            next_correlation: 1,
            outstanding: BTreeMap::new(),
            waiting: None,
            suspect_node,
            window: Window::new(),
            unanswered_since: Instant::now(),
        }
    }

    async fn run(mut self, mut inbound: Streaming<PublishStreamResponse>) {
        let why = self.serve(&mut inbound).await;
        self.queue.close();
        let mut lost: Vec<Submission> = self.waiting.take().into_iter().collect();
        // Drain until the channel reports its end, because a concurrent submission may still be entering it.
        while let Some(submission) = self.queue.recv().await {
            lost.push(submission);
        }
        let address = self.suspect_node.address();
        tracing::debug!(address, ?why, outstanding = self.outstanding.len(), "publish stream ended");
        for outstanding in std::mem::take(&mut self.outstanding).into_values() {
            outstanding.answer(Err(SendFailure::lost(why.clone())));
        }
        for submission in lost {
            let (ticket, attempt) = (submission.ticket, submission.attempt);
            let result = Err(SendFailure::unsent());
            let _ = submission.answers.send(Answer { ticket, attempt, result });
        }
    }

    /// Runs until the stream ends, and returns the cause.
    async fn serve(&mut self, inbound: &mut Streaming<PublishStreamResponse>) -> Failure {
        let kill = self.kill.clone();
        let outbound = self.outbound.clone();
        let mut abandoned = false;
        loop {
            let sendable = self.waiting.as_ref().is_some_and(|next| self.has_credit(next));
            let quiet_since = self.unanswered_since.max(self.activity.lock().quiet_since());
            tokio::select! {
                biased;
                () = kill.notified() => return ended("acks on the publish stream timed out"),
                received = inbound.message() => match received {
                    Ok(Some(message)) => self.answered(message),
                    Ok(None) => return ended("the node ended the publish stream"),
                    Err(status) => {
                        if is_transport(&status) {
                            self.suspect_node.suspect();
                        }
                        return Failure::from_status(&status);
                    }
                },
                permit = outbound.reserve(), if sendable => match permit {
                    Ok(permit) => self.send(permit),
                    Err(_) => return ended("the connection was lost"),
                },
                next = self.queue.recv(), if self.waiting.is_none() && !abandoned => match next {
                    Some(submission) => self.waiting = Some(submission),
                    None => abandoned = true,
                },
                route = self.suspect_node.route_from_others(quiet_since), if !self.outstanding.is_empty() => {
                    // Only batches in flight are abandoned, so none should be waiting for a permit when the new leader
                    // becomes known.
                    self.window.open();
                    self.give_up_moved(&route);
                }
            }
            if abandoned && self.outstanding.is_empty() && self.waiting.is_none() {
                return ended("the producer is closed");
            }
        }
    }

    /// A batch larger than the whole credit is sent when nothing else is in flight.
    fn has_credit(&self, next: &Submission) -> bool {
        self.outstanding.is_empty() || self.used_bytes + next.batch.len() as u64 <= self.credit_bytes
    }

    fn send(&mut self, permit: mpsc::Permit<'_, PublishStreamRequest>) {
        let Some(submission) = self.waiting.take() else { return };
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let bytes = submission.batch.len() as u64;
        self.used_bytes += bytes;
        let Submission { partition, ticket, attempt, batch, opened_at_ms, answers, permits } = submission;
        let sent_at = Instant::now();
        // If the node is still suspect, a batch that waited behind abandoned ones does not restart the silence timer.
        if self.outstanding.is_empty() && !self.suspect_node.is_suspect() {
            self.unanswered_since = sent_at;
        }
        let outstanding =
            Outstanding { sent_at, partition, ticket, attempt, bytes, answers, _permits: permits };
        self.outstanding.insert(correlation, outstanding);
        let batch = PublishBatch { correlation, partition, batch, opened_at_ms };
        permit.send(PublishStreamRequest { request: Some(Request::Batch(batch)) });
    }

    /// Fails the batches of partitions whose leader, according to `route`, is no longer this silent node.
    fn give_up_moved(&mut self, route: &TopicRoute) {
        let moved = |outstanding: &Outstanding| {
            let leader = route.leader_address(outstanding.partition);
            leader.is_some_and(|leader| leader != self.suspect_node.address())
        };
        let moved: Vec<u64> = self.outstanding.iter().filter(|(_, o)| moved(o)).map(|(id, _)| *id).collect();
        for outstanding in moved.iter().filter_map(|id| self.outstanding.remove(id)).collect::<Vec<_>>() {
            self.used_bytes -= outstanding.bytes;
            outstanding.answer(Err(SendFailure::lost(ended(
                "the node is unresponsive and the partition has a new leader",
            ))));
        }
    }

    fn answered(&mut self, message: PublishStreamResponse) {
        self.activity.lock().last_response = Instant::now();
        let (correlation, result) = match message.response {
            Some(Response::Ack(ack)) => (ack.correlation, ack.ack.ok_or_else(Failure::default)),
            Some(Response::Failure(refused)) => {
                (refused.correlation, Err(refused.failure.unwrap_or_default()))
            }
            Some(Response::Opened(opened)) => {
                self.credit_bytes = opened.credit_bytes;
                return;
            }
            Some(Response::Throttled(report)) => {
                let until = self.throttle.report(Throttled::from_wire(report), Duration::ZERO);
                self.activity.lock().throttled_until = Some(until);
                return;
            }
            None => return,
        };
        let Some(outstanding) = self.outstanding.remove(&correlation) else {
            tracing::debug!(correlation, "ignoring the response to an abandoned or unknown batch");
            return;
        };
        self.used_bytes -= outstanding.bytes;
        // A rejection is fast, and would make ordinary acks look slow.
        if result.is_ok() {
            self.window.acked(outstanding.sent_at.elapsed());
        }
        outstanding.answer(result.map_err(SendFailure::refused));
    }
}

impl Outstanding {
    /// The partition's task may have ended, in which case the answer is dropped.
    fn answer(self, result: Result<PublishAck, SendFailure>) {
        let _ = self.answers.send(Answer { ticket: self.ticket, attempt: self.attempt, result });
    }
}

fn ended(why: &str) -> Failure {
    Failure::new(ErrorReason::Unavailable, why)
}

/// Converts a status received while opening a stream.
pub(super) fn open_error(status: &Status) -> Error {
    Failure::from_status(status).into()
}
