//! A consumer session: joins one client stream on this node to the leaders of all the consumer's partitions.

mod attachment;
mod channel;
mod credit;
mod outgoing;
mod pacing;
mod selection;
mod sources;
mod unacked;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{
    ErrorReason, Failure, SubscribeConfirmed, SubscribeDrained, SubscribeHeartbeat, SubscribeRefused,
    SubscribeRequest, SubscribeResponse,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

pub use self::attachment::PartitionChannels;
use self::attachment::{AttachmentEvent, SourceEvent};
pub(super) use self::channel::{AttachSpec, consumer_id, held_max};
use self::credit::{Amount, CREDIT_BYTES_MAX, CREDIT_MESSAGES_MAX, Credit};
use self::outgoing::SendError;
pub use self::outgoing::{ResponseReceiver, ResponseSender, outgoing};
use self::pacing::{Charge, Grants, Paced, Pacer};
pub(super) use self::selection::Selection;
pub(super) use self::sources::{Consumer, KeptRanges, Sources};

/// A consumer that sends nothing for this long is considered lost.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Interval between heartbeats to the consumer. After three missed ones the client tries another node, at about the
/// time when the partitions led by a failed node have new leaders.
pub(super) const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// A heartbeat goes to the partition leaders once per this many heartbeats to the consumer.
const BEATS_TO_LEADERS: u32 = 5;
/// Interval between checks for new topics and partitions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Capacity of the queue of events from attachments.
const EVENTS_MAX: usize = 256;

/// Why a consumer's stream ends.
enum End {
    /// The consumer closed the stream.
    Closed,
    /// The stream broke, or the consumer sent or received nothing for too long.
    Lost,
    /// The node's read budget is exhausted. The consumer may reconnect and resume.
    BudgetExhausted(Failure),
    /// The consumer asked to drain and holds no more messages.
    Drained,
    Refused(Failure),
}

/// The task of one consumer.
pub(super) struct ConsumerSession {
    sources: Sources,
    credit: Credit,
    answers: ResponseSender,
    events: mpsc::Receiver<SourceEvent>,
    /// See [`ConsumerSession::reconciler`].
    keeps: mpsc::Receiver<KeptRanges>,
    /// Deliveries beyond the consumer's credit or quotas, and the partitions' responses queued after them.
    waiting: VecDeque<(Response, Option<Charge>)>,
    pacer: Pacer,
    draining: bool,
    /// Set while a pull has not responded yet, so no client has seen the deliveries.
    unseen: bool,
    last_request_at: Instant,
    beats: u32,
}

impl ConsumerSession {
    pub(super) fn new(
        consumer: Consumer,
        first: (u64, u64),
        answers: ResponseSender,
    ) -> Result<Self, Failure> {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let mut credit = Credit::default();
        if !credit.add(Amount { messages: first.0, bytes: first.1 }) {
            return Err(too_much_credit());
        }
        let control = Arc::clone(&consumer.channels.routing.control);
        let is_running = move || control.group().is_some();
        Ok(Self {
            pacer: Pacer::new(Arc::clone(&consumer.quotas), Arc::new(is_running)),
            sources: Sources::new(consumer, sender),
            credit,
            answers,
            events,
            keeps: mpsc::channel(1).1,
            waiting: VecDeque::new(),
            draining: false,
            unseen: false,
            last_request_at: Instant::now(),
            beats: 0,
        })
    }

    /// Returns the channel through which a pull ends delivery. The messages sent on it stay with the consumer until
    /// they are settled. All other deliveries, including those in flight, are released.
    pub(super) fn reconciler(&mut self, wait: Duration) -> mpsc::Sender<KeptRanges> {
        // A message that costs more than the rate yields in one wait would otherwise never be pulled.
        self.pacer.due_by = Some(Instant::now() + wait / 2);
        let (reconciler, keeps) = mpsc::channel(1);
        (self.keeps, self.unseen) = (keeps, true);
        reconciler
    }

    pub(super) async fn run(
        mut self,
        mut requests: impl Stream<Item = Result<SubscribeRequest, Status>> + Unpin,
    ) {
        let end = self.serve(&mut requests).await;
        // The messages of a lost consumer are charged an attempt, which must not happen to unseen ones.
        let stays = matches!(end, End::Lost | End::BudgetExhausted(_)) && !self.unseen;
        match end {
            // The consumer may have gone.
            End::Drained => drop(self.answers.send(Response::Drained(SubscribeDrained {})).await),
            End::Refused(failure) | End::BudgetExhausted(failure) => self.answers.fail(failure).await,
            End::Closed | End::Lost => {}
        }
        if !stays {
            self.sources.leave();
        }
    }

    async fn serve(
        &mut self,
        requests: &mut (impl Stream<Item = Result<SubscribeRequest, Status>> + Unpin),
    ) -> End {
        let mut heartbeat = tokio::time::interval(HEARTBEAT_EVERY);
        let mut look = tokio::time::interval(POLL_INTERVAL);
        loop {
            let retry_at = self.sources.retry_at();
            let done = tokio::select! {
                request = requests.next() => match request {
                    Some(Ok(SubscribeRequest { request: Some(request) })) => {
                        self.last_request_at = Instant::now();
                        self.request(request).await
                    }
                    Some(Ok(_)) => Ok(()),
                    None => Err(End::Closed),
                    Some(Err(_)) => Err(End::Lost),
                },
                Some(event) = self.events.recv() => self.receive(event).await,
                Some(kept) = self.keeps.recv() => {
                    (self.draining, self.unseen) = (true, false);
                    self.waiting.clear();
                    self.pacer.cancel();
                    self.sources.keep(kept);
                    self.end_if_drained()
                }
                paced = self.pacer.next() => match paced {
                    Paced::Delivery => self.send_waiting().await,
                    Paced::Grants(grants) => {
                        self.send_grants(grants);
                        Ok(())
                    }
                },
                () = tokio::time::sleep_until(retry_at) => {
                    self.sources.retry();
                    Ok(())
                }
                _ = look.tick() => self.look().await,
                _ = heartbeat.tick() => self.beat().await,
                () = self.answers.closed() => Err(End::Lost),
            };
            if let Err(end) = done {
                return end;
            }
            self.grant();
        }
    }

    async fn look(&mut self) -> Result<(), End> {
        let (gone, confirmed) = self.sources.look().await.map_err(End::Refused)?;
        let new = self.pacer.follow(self.sources.topics().map(|(_, topic)| topic));
        for (topic, meter) in new {
            self.sources.connection().count(&topic, &meter).await.map_err(End::Refused)?;
        }
        self.credit.set_caps(self.pacer.caps(self.sources.topics()));
        for gone in gone {
            self.credit.detached(gone.source);
            self.pass(Response::Source(gone)).await?;
        }
        if let Some(confirmed) = confirmed {
            self.answer(confirmed).await?;
        }
        self.end_if_drained()
    }

    async fn beat(&mut self) -> Result<(), End> {
        if self.last_request_at.elapsed() > SILENCE_MAX {
            return Err(End::Lost);
        }
        if self.beats.is_multiple_of(BEATS_TO_LEADERS) {
            self.sources.send_to_all(&Request::Heartbeat(SubscribeHeartbeat {}));
        }
        self.beats = self.beats.wrapping_add(1);
        self.answer(Response::Heartbeat(SubscribeHeartbeat {})).await
    }

    async fn request(&mut self, request: Request) -> Result<(), End> {
        let (number, source) = match &request {
            Request::Open(_) => {
                return Err(End::Refused(Failure::new(
                    ErrorReason::Protocol,
                    "`open` is allowed only as the first request of a subscribe stream",
                )));
            }
            Request::Credit(credit) => {
                let more = Amount { messages: credit.messages, bytes: credit.bytes };
                return match self.credit.add(more) {
                    true => self.send_waiting().await,
                    false => self.refuse(0, too_much_credit()).await,
                };
            }
            Request::Heartbeat(_) => return Ok(()),
            Request::Drain(_) => {
                self.draining = true;
                self.sources.send_to_all(&request);
                return self.end_if_drained();
            }
            Request::Ack(ack) => (ack.request, Some(ack.source)),
            Request::Nack(nack) => (nack.request, Some(nack.source)),
            Request::Extend(extend) => (extend.request, Some(extend.source)),
            Request::Seek(seek) => (seek.request, seek.source),
        };
        match self.sources.ask(number, source, request) {
            Ok(()) => Ok(()),
            Err(failure) => self.refuse(number, failure).await,
        }
    }

    async fn receive(&mut self, event: SourceEvent) -> Result<(), End> {
        let SourceEvent { source, generation, event } = event;
        if !self.sources.is_current(source, generation) {
            return Ok(());
        }
        match event {
            AttachmentEvent::Attached(channel) => {
                self.credit.attached(source);
                self.sources.attached(source, channel, self.draining);
                Ok(())
            }
            AttachmentEvent::Ended { read_failed } => {
                self.credit.detached(source);
                let (state, unanswered) = self.sources.detached(source, read_failed);
                for (request, harmless) in unanswered {
                    let (reason, why) = match harmless {
                        true => (
                            ErrorReason::Unavailable,
                            "the leader was lost; retry once the partition is attached again",
                        ),
                        false => (
                            ErrorReason::Indeterminate,
                            "the leader was lost; the nack may or may not have counted as an attempt",
                        ),
                    };
                    let failure = self.sources.failure(source, reason, why);
                    self.refuse(request, failure).await?;
                }
                match state {
                    Some(state) => self.pass(Response::Source(state)).await,
                    None => self.end_if_drained(),
                }
            }
            AttachmentEvent::Response(response) => self.on_response(source, *response).await,
        }
    }

    async fn on_response(&mut self, source: u32, response: Response) -> Result<(), End> {
        self.sources.receive(source, &response);
        match &response {
            Response::Confirmed(_) => match self.sources.confirmed(response) {
                Some(confirmed) => self.answer(confirmed).await,
                None => Ok(()),
            },
            Response::Drained(_) => {
                self.sources.drained(source);
                self.end_if_drained()
            }
            // A partition's refusal of the consumer is final and ends the whole stream. An acceptance is queued after
            // earlier responses, which include the end of the previous attachment.
            Response::Source(notice) => match &notice.failure {
                Some(failure) => Err(End::Refused(self.sources.with_label(source, failure.clone()))),
                None => {
                    let state = self.sources.accepted(source, &notice.log_id);
                    self.pass(Response::Source(state)).await
                }
            },
            Response::Refused(refused) => {
                let failure = refused.failure.clone().map(|failure| self.sources.with_label(source, failure));
                let refused = SubscribeRefused { request: refused.request, failure };
                self.answer(Response::Refused(refused)).await
            }
            _ => self.pass(response).await,
        }
    }

    fn end_if_drained(&self) -> Result<(), End> {
        match self.draining && self.sources.all_drained() {
            true => Err(End::Drained),
            false => Ok(()),
        }
    }

    /// Distributes the consumer's credit to its partitions.
    fn grant(&mut self) {
        if self.draining || !self.waiting.is_empty() || self.pacer.holds_grants() {
            return;
        }
        let (capped, mut grants): (Grants, Grants) =
            self.credit.grants().into_iter().partition(|(source, _)| self.credit.is_capped(*source));
        let topics: Vec<_> = capped.iter().filter_map(|(source, _)| self.sources.topic(*source)).collect();
        grants.extend(self.pacer.pace(capped, topics.into_iter()));
        self.send_grants(grants);
    }

    fn send_grants(&self, grants: Grants) {
        for (source, Amount { messages, bytes }) in grants {
            self.sources.grant(source, messages, bytes);
        }
    }

    /// Queues a partition's response and sends as much of the queue as the credit and the quotas allow, in order.
    async fn pass(&mut self, response: Response) -> Result<(), End> {
        let charge = Charge::of(&response, self.sources.now());
        if let Some(charge) = charge {
            self.credit.came(charge.source, charge.amount);
        }
        self.waiting.push_back((response, charge));
        self.send_waiting().await
    }

    async fn send_waiting(&mut self) -> Result<(), End> {
        while let Some(&(_, charge)) = self.waiting.front() {
            if let Some(charge) = charge {
                if !self.credit.is_left() || !self.pacer.pay(self.sources.topic(charge.source), charge) {
                    break;
                }
                self.credit.spend(charge.amount);
            }
            let Some((first, _)) = self.waiting.pop_front() else { break };
            self.answer(first).await?;
        }
        Ok(())
    }

    async fn refuse(&mut self, request: u64, failure: Failure) -> Result<(), End> {
        let failure = self.sources.with_subscription(failure);
        self.answer(Response::Refused(SubscribeRefused { request, failure: Some(failure) })).await
    }

    async fn answer(&mut self, answer: Response) -> Result<(), End> {
        self.answers.send(answer).await.map_err(|unsent| match unsent {
            SendError::Gone => End::Lost,
            SendError::BudgetExhausted(failure) => End::BudgetExhausted(failure),
        })
    }
}

/// Wraps a response for the stream.
pub(super) fn response(response: Response) -> SubscribeResponse {
    SubscribeResponse { response: Some(response) }
}

fn too_much_credit() -> Failure {
    let why =
        format!("at most {CREDIT_MESSAGES_MAX} messages and {CREDIT_BYTES_MAX} bytes may be outstanding");
    Failure::invalid("credit", why)
}

/// Combines confirmed requests into one response, or returns `None` if there are none.
fn confirmed(requests: Vec<u64>) -> Option<Response> {
    (!requests.is_empty()).then(|| Response::Confirmed(SubscribeConfirmed { requests }))
}
