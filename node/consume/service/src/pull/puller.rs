//! The consumer behind one pull.
//!
//! It collects the requested messages, releases any surplus, and lives until its messages are settled or their leases
//! end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_model::limits::RESPONSE_BYTES_MAX;
use meridian_model::{ConsumerId, NodeId};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{
    DeliveredMessages, DeliveredRange, DeliveryEpochs, ErrorReason, Failure, PulledMessage, RevokeReason,
    SourceState, SubscribeAck, SubscribeExtend, SubscribeHeartbeat, SubscribeNack, SubscribeRequest,
    SubscribeResponse, SubscribeRevoked,
};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::Status;

use super::ack_id::{AckId, Scope};
use super::recent_acks::RecentAcks;
use crate::session::{KeptRanges, ResponseReceiver};

/// How long to wait for more messages after the first.
const LINGER: Duration = Duration::from_millis(10);
/// How long operations wait for the partitions to learn which messages the pull kept.
const KEEPING_MAX: Duration = Duration::from_secs(2);
/// Interval between the consumer's heartbeats.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(10);
/// The tag and the length prefix of a message in a response.
const MESSAGE_OVERHEAD_BYTES: usize = 5;

/// What a client wants done with a pulled message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ack,
    Nack,
    Extend,
}

impl Verdict {
    /// The failure for a request that was sent but never answered.
    pub(super) fn unanswered(self) -> Failure {
        let why = match self {
            Self::Ack => "the response was lost, and the ack may or may not be stored; repeat it",
            Self::Nack => "the response was lost, and the nack may or may not have counted as an attempt",
            Self::Extend => "the response was lost, and the lease may or may not be extended; repeat it",
        };
        Failure::new(ErrorReason::Indeterminate, why)
    }
}

/// A verdict on one message. Each is a request of its own, because a request has one outcome.
pub(super) struct Operation {
    pub(super) verdict: Verdict,
    pub(super) id: AckId,
    pub(super) outcome: oneshot::Sender<Result<(), Failure>>,
}

pub(super) struct Puller {
    consumer: ConsumerId,
    node: NodeId,
    scope: Scope,
    requests: mpsc::Sender<Result<SubscribeRequest, Status>>,
    answers: ResponseReceiver,
    reconciler: mpsc::Sender<KeptRanges>,
    /// Partition numbers, by source number on this consumer's stream.
    partitions: BTreeMap<u32, u32>,
    /// The messages collected so far, each with its source number.
    pulled: Vec<(u32, AckId, PulledMessage)>,
    /// Bytes left in the response. At zero, no further message is taken.
    room_bytes: usize,
    /// Sources that have not yet learned which messages were kept.
    keeping: BTreeSet<u32>,
    /// The leases of the messages taken, by partition and offset.
    leases: BTreeMap<(u32, u64), Lease>,
    /// Operations that await a response, by request number.
    open: BTreeMap<u64, Operation>,
    numbers: u64,
    over: bool,
}

struct Lease {
    /// The source number of the message's partition.
    source: u32,
    /// Why the lease ended. If `None`, the dispatcher decides whether it is valid.
    ended: Option<ErrorReason>,
}

impl Puller {
    pub(super) fn new(
        (consumer, node, scope): (ConsumerId, NodeId, Scope),
        requests: mpsc::Sender<Result<SubscribeRequest, Status>>,
        answers: ResponseReceiver,
        reconciler: mpsc::Sender<KeptRanges>,
    ) -> Self {
        Self {
            consumer,
            node,
            scope,
            requests,
            answers,
            reconciler,
            partitions: BTreeMap::new(),
            pulled: Vec::new(),
            room_bytes: RESPONSE_BYTES_MAX,
            keeping: BTreeSet::new(),
            leases: BTreeMap::new(),
            open: BTreeMap::new(),
            numbers: 0,
            over: false,
        }
    }

    /// Collects messages until there are enough or `wait` has passed. If none arrive, the consumer leaves.
    pub(super) async fn pull(
        &mut self,
        messages_max: usize,
        wait: Duration,
    ) -> Result<Vec<PulledMessage>, Status> {
        let mut until = Instant::now() + wait;
        while self.pulled.len() < messages_max && self.room_bytes > 0 {
            match tokio::time::timeout_at(until, self.answers.recv()).await {
                Ok(Some(Ok(SubscribeResponse { response: Some(response) }))) => {
                    let before = self.pulled.len();
                    self.receive(response);
                    if before == 0 && !self.pulled.is_empty() {
                        until = until.min(Instant::now() + LINGER);
                    }
                }
                Ok(Some(Ok(_))) => {}
                Ok(Some(Err(refused))) => return Err(refused),
                Ok(None) | Err(_) => break,
            }
        }
        // Each partition may have sent its share of the credit, and more may be in flight.
        self.pulled.truncate(messages_max);
        self.room_bytes = 0;
        let mut kept = KeptRanges::new();
        self.pulled.iter().for_each(|(source, id, _)| kept.entry(*source).or_default().push(id.range()));
        self.keeping = kept.keys().copied().collect();
        if !kept.is_empty() {
            self.over |= self.reconciler.send(kept).await.is_err();
        }
        Ok(std::mem::take(&mut self.pulled).into_iter().map(|(.., message)| message).collect())
    }

    /// Serves the client's operations until no message is held. Confirmed acks are recorded in `acked`.
    pub(super) async fn serve(
        mut self,
        mut operations: mpsc::Receiver<Operation>,
        acked: &Mutex<RecentAcks>,
    ) {
        let mut heartbeat = tokio::time::interval(HEARTBEAT_EVERY);
        let kept_by = Instant::now() + KEEPING_MAX;
        // Keep receiving while a request waits for queue space: the session may itself be blocked on a response.
        let (requests, mut unsent) = (self.requests.clone(), None);
        while !self.over {
            let is_kept = self.keeping.is_empty();
            tokio::select! {
                answer = self.answers.recv() => match answer.map(|answer| answer.map(|answer| answer.response)) {
                    Some(Ok(Some(Response::Confirmed(frame)))) => {
                        frame.requests.into_iter().for_each(|request| self.confirmed(request, acked));
                    }
                    Some(Ok(Some(response))) => self.receive(response),
                    Some(Ok(None)) => {}
                    Some(Err(_)) | None => self.over = true,
                },
                () = tokio::time::sleep_until(kept_by), if !is_kept => self.keeping.clear(),
                operation = operations.recv(), if is_kept && unsent.is_none() => match operation {
                    Some(operation) => unsent = self.request(operation),
                    None => self.over = true,
                },
                room = requests.reserve(), if unsent.is_some() => match room {
                    Ok(room) => room.send(Ok(SubscribeRequest { request: unsent.take() })),
                    Err(_) => self.over = true,
                },
                _ = heartbeat.tick(), if unsent.is_none() => unsent = Some(Request::Heartbeat(SubscribeHeartbeat {})),
            }
        }
        for operation in self.open.into_values() {
            // The client may have gone.
            let _ = operation.outcome.send(Err(operation.verdict.unanswered()));
        }
    }

    /// Builds the request for an operation. If the lease is known to have ended, refuses it and returns `None`.
    fn request(&mut self, operation: Operation) -> Option<Request> {
        let id = operation.id;
        let source = match self.leases.get(&(id.partition, id.offset)) {
            Some(Lease { source, ended: None }) => *source,
            over => {
                let reason = over.and_then(|lease| lease.ended).unwrap_or(ErrorReason::NotHeld);
                let why = format!(
                    "message {} of partition {} is no longer held under this ack id",
                    id.offset, id.partition
                );
                // The client may have gone.
                let _ = operation.outcome.send(Err(Failure::new(reason, why)));
                return None;
            }
        };
        self.numbers += 1;
        // Subscriptions that can be pulled from have no owners.
        let epochs = Some(DeliveryEpochs { dispatch: id.dispatch_epoch, owner: 0, seek: id.seek_epoch });
        let (request, ranges, verdict) = (self.numbers, vec![id.range()], operation.verdict);
        self.open.insert(request, operation);
        Some(match verdict {
            Verdict::Ack => Request::Ack(SubscribeAck { request, source, epochs, ranges, cumulative: None }),
            Verdict::Nack => Request::Nack(SubscribeNack { request, source, epochs, ranges }),
            Verdict::Extend => Request::Extend(SubscribeExtend { request, source, epochs, ranges }),
        })
    }

    fn confirmed(&mut self, request: u64, acked: &Mutex<RecentAcks>) {
        let Some(Operation { verdict, id, outcome }) = self.open.remove(&request) else { return };
        match verdict {
            Verdict::Ack => {
                acked.lock().insert(&id);
                self.end_leases(id.partition, &id.range(), ErrorReason::NotHeld);
            }
            Verdict::Nack => self.end_leases(id.partition, &id.range(), ErrorReason::LeaseEnded),
            Verdict::Extend => {}
        }
        // The client may have gone.
        let _ = outcome.send(Ok(()));
    }

    fn receive(&mut self, response: Response) {
        match response {
            Response::Source(source) => {
                self.keeping.remove(&source.source);
                self.partitions.insert(source.source, source.partition);
                if source.state() == SourceState::Ended {
                    // The subscription was deleted. Messages of a later one with the same name are out of scope.
                    self.room_bytes = 0;
                }
            }
            Response::Messages(frame) => self.take(frame),
            Response::Refused(frame) => {
                if let Some(operation) = self.open.remove(&frame.request) {
                    // The client may have gone.
                    let _ = operation.outcome.send(Err(frame.failure.unwrap_or_default()));
                }
            }
            Response::Revoked(frame) => self.revoked(&frame),
            Response::Drained(_) => self.over = true,
            _ => {}
        }
    }

    fn revoked(&mut self, frame: &SubscribeRevoked) {
        let reason = match frame.reason() {
            RevokeReason::LeaseEnded => ErrorReason::LeaseEnded,
            RevokeReason::Sought => ErrorReason::StaleDelivery,
            RevokeReason::Settled | RevokeReason::Trimmed => ErrorReason::NotHeld,
            // A later dispatcher still accepts an ack of the message.
            RevokeReason::NotKept | RevokeReason::Unspecified => return,
        };
        let Some(partition) = self.partitions.get(&frame.source).copied() else { return };
        frame.ranges.iter().for_each(|range| self.end_leases(partition, range, reason));
    }

    fn end_leases(&mut self, partition: u32, range: &DeliveredRange, reason: ErrorReason) {
        for (_, lease) in
            self.leases.range_mut((partition, range.from)..(partition, range.to.max(range.from)))
        {
            lease.ended = Some(reason);
        }
    }

    fn take(&mut self, frame: DeliveredMessages) {
        let partition = self.partitions.get(&frame.source).copied().unwrap_or_default();
        let epochs = frame.epochs.unwrap_or_default();
        for message in frame.messages {
            let offset = message.message.as_ref().map_or(0, |stored| stored.offset);
            let id = AckId {
                consumer: self.consumer,
                node: self.node,
                partition,
                offset,
                deliver_at_ms: message.deliver_at_ms,
                dispatch_epoch: epochs.dispatch,
                seek_epoch: epochs.seek,
                checksum: 0,
            };
            let pulled =
                PulledMessage { ack_id: id.within(self.scope).encode(), partition, message: Some(message) };
            let Some(left) = self.room_bytes.checked_sub(pulled.encoded_len() + MESSAGE_OVERHEAD_BYTES)
            else {
                // A later, smaller message must not overtake this one: they may have the same key.
                self.room_bytes = 0;
                return;
            };
            self.room_bytes = left;
            self.leases.insert((partition, offset), Lease { source: frame.source, ended: None });
            self.pulled.push((frame.source, id, pulled));
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::{LogId, SubscriptionId};
    use meridian_proto::v1::{DeliveredMessage, PullResponse, StoredMessage};

    use super::*;
    use crate::reading::ReadBudget;
    use crate::session::outgoing;

    #[tokio::test(start_paused = true)]
    async fn pull_keeps_only_the_messages_that_fit_into_a_response() {
        let (answers, answered) = outgoing(ReadBudget::new(1 << 30), 16);
        let ((requests, _asked), (reconciler, mut keeps)) = (mpsc::channel(1), mpsc::channel(1));
        let scope = Scope { topic: LogId::from_u128(1), subscription: SubscriptionId(1) };
        let mut puller = Puller::new((ConsumerId([1; 16]), NodeId(1), scope), requests, answered, reconciler);
        for (offset, bytes) in (0..).zip([1 << 20, 1 << 20, 1 << 20, 1 << 20, 1]) {
            let message = Some(StoredMessage { offset, body: vec![0; bytes].into(), ..Default::default() });
            let messages = vec![DeliveredMessage { message, ..Default::default() }];
            let frame = DeliveredMessages { source: 1, messages, ..Default::default() };
            answers.send(Response::Messages(frame)).await.expect("there is room");
        }
        let messages = puller.pull(10, Duration::from_secs(1)).await.expect("pulled");
        assert_eq!(messages.len(), 3, "the small one does not overtake the fourth");
        assert!(PullResponse { messages }.encoded_len() <= RESPONSE_BYTES_MAX);
        let kept = (0..3).map(|from| DeliveredRange { from, to: from + 1, deliver_at_ms: 0 }).collect();
        assert_eq!(keeps.recv().await, Some(KeptRanges::from([(1, kept)])));
    }
}
