//! Relays one client's batches over one stream to one leader.
//!
//! Responses go to the client. Redirected batches go back to the task of the client's stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_api::AppendPermit;
use meridian_cluster::forward::{
    Forwarder, broken, forwarded, may_retry_elsewhere, moved, named, not_found_as_unavailable, unreachable,
};
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Routing;
use meridian_model::{GroupId, NodeId};
use meridian_proto::v1::publish_stream_request::Request as Sent;
use meridian_proto::v1::publish_stream_response::Response as Answer;
use meridian_proto::v1::{
    ErrorReason, Failure, PublishBatch, PublishBatchFailure, PublishOpen, PublishStreamRequest,
    PublishStreamResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

/// How often a waiting relay checks whether the leader's node has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The sender of a client's response stream.
pub(super) type ResponseSender = mpsc::Sender<Result<PublishStreamResponse, Status>>;

/// A batch that is being forwarded.
pub(super) struct ForwardedBatch {
    pub(super) group: GroupId,
    pub(super) batch: PublishBatch,
    /// The batch's share of the byte budget, held until it has a response.
    pub(super) _share: AppendPermit,
    /// Whether the batch has already followed a redirect.
    pub(super) redirected: bool,
}

/// The outcome of forwarding a batch to a node.
pub(crate) struct RelayReport {
    pub(super) partition: u32,
    pub(super) group: GroupId,
    pub(super) node: NodeId,
    pub(super) redirected: bool,
    pub(super) outcome: RelayOutcome,
}

pub(super) enum RelayOutcome {
    /// The client was sent a response.
    Answered,
    /// The client was sent a failure, and the node is unreachable or knows no leader.
    Lost,
    /// The batch was redirected to this node.
    Redirected(NodeId, ForwardedBatch),
}

impl ForwardedBatch {
    pub(super) fn returned(&self, node: NodeId, outcome: RelayOutcome) -> RelayReport {
        let (partition, group, redirected) = (self.batch.partition, self.group, self.redirected);
        RelayReport { partition, group, node, redirected, outcome }
    }
}

/// The response for a failed batch.
pub(crate) fn refusal(correlation: u64, failure: Failure) -> PublishStreamResponse {
    let failure = PublishBatchFailure { correlation, failure: Some(failure) };
    PublishStreamResponse { response: Some(Answer::Failure(failure)) }
}

/// Sends the client the failure of a batch, labelled with its topic and partition.
pub(crate) async fn fail(answers: &ResponseSender, topic: &str, batch: &PublishBatch, failure: Failure) {
    let failure = Resource::topic(topic).partition(batch.partition).label(failure);
    // The client may have disconnected.
    let _ = answers.send(Ok(refusal(batch.correlation, failure))).await;
}

/// Relays batches to one leader until either side ends. Batches sent but unanswered by then are indeterminate.
pub(super) struct Relay {
    pub(super) forwarder: Arc<Forwarder>,
    pub(super) routing: Arc<Routing>,
    pub(super) node: NodeId,
    /// The group of the batch for which the relay was started.
    pub(super) first: GroupId,
    pub(super) topic: String,
    pub(super) answers: ResponseSender,
    pub(super) returns: mpsc::UnboundedSender<RelayReport>,
    pub(super) unanswered: BTreeMap<u64, ForwardedBatch>,
}

impl Relay {
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<ForwardedBatch>) {
        let (requests, outgoing) = mpsc::channel(8);
        let opened = tokio::select! {
            opened = self.open(&requests, outgoing) => opened,
            () = self.given_up() => Err(unreachable(self.node)),
        };
        let unsent = match opened {
            Ok(incoming) => {
                self.relay(requests, incoming, &mut queue).await;
                unreachable(self.node)
            }
            Err(refused) => refused,
        };
        queue.close();
        // Receive until the queue ends: a send may still be in progress.
        while let Some(pending) = queue.recv().await {
            fail(&self.answers, &self.topic, &pending.batch, unsent.clone()).await;
            self.report(
                &pending,
                if may_retry_elsewhere(&unsent) { RelayOutcome::Lost } else { RelayOutcome::Answered },
            );
        }
        for pending in std::mem::take(&mut self.unanswered).into_values() {
            let failure = Failure::new(ErrorReason::Indeterminate, broken(self.node));
            fail(&self.answers, &self.topic, &pending.batch, failure).await;
            self.report(&pending, RelayOutcome::Lost);
        }
    }

    /// Completes when the node is considered failed and no longer leads one of the groups that wait for it. If packets
    /// are dropped, the connection takes seconds to fail, and other nodes lead by then.
    async fn given_up(&self) {
        let waits = || self.unanswered.values().map(|pending| pending.group).chain([self.first]);
        while !self.routing.gives_up(self.node, waits()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn report(&self, pending: &ForwardedBatch, outcome: RelayOutcome) {
        // The task of the client's stream may have ended.
        let _ = self.returns.send(pending.returned(self.node, outcome));
    }

    /// Opens the stream to the leader. If this fails, no batch was sent.
    async fn open(
        &self,
        requests: &mpsc::Sender<PublishStreamRequest>,
        outgoing: mpsc::Receiver<PublishStreamRequest>,
    ) -> Result<Streaming<PublishStreamResponse>, Failure> {
        let open = PublishOpen { topic: self.topic.clone(), accept_redirect: true };
        let mut client = self.forwarder.publish(self.node)?;
        let opening = PublishStreamRequest { request: Some(Sent::Open(open)) };
        requests.send(opening).await.map_err(|_| unreachable(self.node))?;
        let answer = client.publish_stream(forwarded(ReceiverStream::new(outgoing))).await;
        let refused = |status: Status| match Failure::told_by(&status) {
            Some(failure) => not_found_as_unavailable(self.node, failure),
            None => unreachable(self.node),
        };
        Ok(answer.map_err(refused)?.into_inner())
    }

    async fn relay(
        &mut self,
        requests: mpsc::Sender<PublishStreamRequest>,
        mut incoming: Streaming<PublishStreamResponse>,
        queue: &mut mpsc::Receiver<ForwardedBatch>,
    ) {
        // `None` once the client has sent its last batch. Responses still arrive after that.
        let mut requests = Some(requests);
        loop {
            tokio::select! {
                pending = queue.recv(), if requests.is_some() => {
                    let (Some(pending), Some(leader)) = (pending, &requests) else {
                        requests = None;
                        continue;
                    };
                    let batch = PublishStreamRequest { request: Some(Sent::Batch(pending.batch.clone())) };
                    if let Some(same) = self.unanswered.insert(pending.batch.correlation, pending) {
                        // The client reused a correlation id, so it cannot tell the responses apart either.
                        self.report(&same, RelayOutcome::Answered);
                    }
                    if leader.send(batch).await.is_err() {
                        return;
                    }
                }
                answer = incoming.message() => {
                    let Ok(Some(answer)) = answer else { return };
                    if !self.answer(answer).await {
                        return;
                    }
                }
                () = self.given_up(), if !self.unanswered.is_empty() => return,
                // The client's stream has failed. Closing this one makes the leader drop the batches that wait there.
                () = self.returns.closed() => return,
            }
        }
    }

    /// Passes a response to the client, or returns a redirected batch. Returns false if the client has disconnected.
    async fn answer(&mut self, mut answer: PublishStreamResponse) -> bool {
        let (pending, outcome) = match &mut answer.response {
            Some(Answer::Ack(ack)) => (self.unanswered.remove(&ack.correlation), RelayOutcome::Answered),
            Some(Answer::Failure(PublishBatchFailure { correlation, failure: Some(failure) })) => {
                let pending = self.unanswered.remove(correlation);
                let pending = match (named(failure), pending) {
                    (Some(leader), Some(pending)) if !pending.redirected => {
                        let back = pending.returned(self.node, RelayOutcome::Answered);
                        let again = ForwardedBatch { redirected: true, ..pending };
                        let _ = self
                            .returns
                            .send(RelayReport { outcome: RelayOutcome::Redirected(leader, again), ..back });
                        return true;
                    }
                    (_, pending) => pending,
                };
                let outcome =
                    if may_retry_elsewhere(failure) { RelayOutcome::Lost } else { RelayOutcome::Answered };
                if named(failure).is_some() {
                    let partition = pending.as_ref().map(|pending| pending.batch.partition);
                    *failure = Resource::topic(&self.topic).partition(partition).label(moved());
                }
                (pending, outcome)
            }
            Some(Answer::Failure(failure)) => {
                (self.unanswered.remove(&failure.correlation), RelayOutcome::Answered)
            }
            Some(Answer::Throttled(_)) => (None, RelayOutcome::Answered),
            _ => return true,
        };
        let heard = self.answers.send(Ok(answer)).await.is_ok();
        if let Some(pending) = pending {
            self.report(&pending, outcome);
        }
        heard
    }
}
