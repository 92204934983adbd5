//! One consumer: its stream ends here, its parts are wherever the partitions are led.

mod credit;
mod held;
mod outgoing;
mod part;
mod selection;
mod sources;
mod way;

use std::collections::VecDeque;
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

use self::credit::{Amount, CREDIT_BYTES_MAX, CREDIT_MESSAGES_MAX, Credit};
use self::outgoing::Unsent;
pub(super) use self::outgoing::{Answered, Answers, outgoing};
pub(crate) use self::part::Ways;
use self::part::{FromPart, Heard};
pub(super) use self::selection::Selection;
pub(super) use self::sources::{Consumer, Kept, Sources};
pub(super) use self::way::{Wanted, consumer_id, held_max};

/// A consumer that says nothing for so long counts as gone.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How often a consumer hears something: where its stream's node goes without a word, it looks for another one after
/// three times as long, about when partitions that were led there have other leaders.
pub(super) const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// How many of these it takes for the leaders to hear of a consumer that is there.
const BEATS_TO_LEADERS: u32 = 5;
/// How often new topics and partitions are looked for.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// What parts say that may wait for this task.
const HEARD: usize = 256;

/// Why a consumer's stream ends.
enum End {
    /// The consumer closed it.
    Closed,
    /// It broke, or the consumer said nothing, or took nothing, for too long.
    Lost,
    /// The node has no room for what the consumer is to get. It may come back, and goes on.
    NoRoom(Failure),
    /// The consumer holds nothing any more.
    Drained,
    Refused(Failure),
}

/// The task of one consumer.
pub(super) struct Subscribing {
    sources: Sources,
    credit: Credit,
    answers: Answers,
    heard: mpsc::Receiver<Heard>,
    /// See [`Subscribing::keeper`].
    keeps: mpsc::Receiver<Kept>,
    /// What came beyond the credit, and what came behind it from partitions.
    waiting: VecDeque<Response>,
    draining: bool,
    /// A pull that has not answered yet: no client has seen what was delivered.
    unseen: bool,
    said_at: Instant,
    beats: u32,
}

impl Subscribing {
    pub(super) fn new(consumer: Consumer, first: (u64, u64), answers: Answers) -> Result<Self, Failure> {
        let (hears, heard) = mpsc::channel(HEARD);
        let mut credit = Credit::default();
        if !credit.add(Amount { messages: first.0, bytes: first.1 }) {
            return Err(too_much_credit());
        }
        Ok(Self {
            sources: Sources::new(consumer, hears),
            credit,
            answers,
            heard,
            keeps: mpsc::channel(1).1,
            waiting: VecDeque::new(),
            draining: false,
            unseen: false,
            said_at: Instant::now(),
            beats: 0,
        })
    }

    /// What ends deliveries, for who takes just some messages: those that are said to be kept stay the consumer's until
    /// they are settled, and whatever else is on its way to it goes back.
    pub(super) fn keeper(&mut self) -> mpsc::Sender<Kept> {
        let (keeper, keeps) = mpsc::channel(1);
        (self.keeps, self.unseen) = (keeps, true);
        keeper
    }

    pub(super) async fn run(
        mut self,
        mut requests: impl Stream<Item = Result<SubscribeRequest, Status>> + Unpin,
    ) {
        let end = self.serve(&mut requests).await;
        // What a lost consumer holds fails an attempt, which an unseen message must not.
        let stays = matches!(end, End::Lost | End::NoRoom(_)) && !self.unseen;
        match end {
            // The consumer may have gone.
            End::Drained => drop(self.answers.send(Response::Drained(SubscribeDrained {})).await),
            End::Refused(failure) | End::NoRoom(failure) => self.answers.fail(failure).await,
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
        let mut look = tokio::time::interval(LOOK_EVERY);
        loop {
            let retry_at = self.sources.retry_at();
            let done = tokio::select! {
                request = requests.next() => match request {
                    Some(Ok(SubscribeRequest { request: Some(request) })) => {
                        self.said_at = Instant::now();
                        self.request(request).await
                    }
                    Some(Ok(_)) => Ok(()),
                    None => Err(End::Closed),
                    Some(Err(_)) => Err(End::Lost),
                },
                Some(heard) = self.heard.recv() => self.hear(heard).await,
                Some(kept) = self.keeps.recv() => {
                    (self.draining, self.unseen) = (true, false);
                    self.waiting.clear();
                    self.sources.keep(kept);
                    self.end_if_drained()
                }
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
        if self.said_at.elapsed() > SILENCE_MAX {
            return Err(End::Lost);
        }
        if self.beats.is_multiple_of(BEATS_TO_LEADERS) {
            self.sources.say_to_all(&Request::Heartbeat(SubscribeHeartbeat {}));
        }
        self.beats = self.beats.wrapping_add(1);
        self.answer(Response::Heartbeat(SubscribeHeartbeat {})).await
    }

    async fn request(&mut self, request: Request) -> Result<(), End> {
        let (number, source) = match &request {
            Request::Open(_) => {
                return Err(End::Refused(Failure::new(
                    ErrorReason::Protocol,
                    "a subscribe stream has one `open`, its first request",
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
                self.sources.say_to_all(&request);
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

    async fn hear(&mut self, heard: Heard) -> Result<(), End> {
        let Heard { source, life, what } = heard;
        if !self.sources.is_current(source, life) {
            return Ok(());
        }
        match what {
            FromPart::Attached(way) => {
                self.credit.attached(source);
                self.sources.attached(source, way, self.draining);
                Ok(())
            }
            FromPart::Ended { unread } => {
                self.credit.detached(source);
                let (state, unanswered) = self.sources.detached(source, unread);
                for (request, harmless) in unanswered {
                    let (reason, why) = match harmless {
                        true => {
                            (ErrorReason::Unavailable, "its leader is gone; say it again once it is attached")
                        }
                        false => (
                            ErrorReason::Indeterminate,
                            "its leader is gone; it may count as an attempt, or not",
                        ),
                    };
                    self.refuse(request, Failure::new(reason, why)).await?;
                }
                match state {
                    Some(state) => self.pass(Response::Source(state)).await,
                    None => self.end_if_drained(),
                }
            }
            FromPart::Said(response) => self.said(source, *response).await,
        }
    }

    async fn said(&mut self, source: u32, response: Response) -> Result<(), End> {
        self.sources.hear(source, &response);
        match &response {
            Response::Messages(frame) => {
                let messages = frame.messages.len() as u64;
                self.credit.came(source, Amount { messages, bytes: frame.credit_bytes });
                self.pass(response).await
            }
            Response::Batches(frame) => {
                let messages = frame.ranges.iter().map(|range| range.to - range.from).sum();
                self.credit.came(source, Amount { messages, bytes: frame.credit_bytes });
                self.pass(response).await
            }
            Response::Confirmed(_) => match self.sources.confirmed(response) {
                Some(confirmed) => self.answer(confirmed).await,
                None => Ok(()),
            },
            Response::Drained(_) => {
                self.sources.drained(source);
                self.end_if_drained()
            }
            // A partition refuses a consumer for good: the whole stream ends with its reason. One that takes it in is
            // told of behind what still waits from before, the end of its last part among it.
            Response::Source(told) => match &told.failure {
                Some(failure) => Err(End::Refused(failure.clone())),
                None => {
                    let state = self.sources.taken_in(source, &told.log_id);
                    self.pass(Response::Source(state)).await
                }
            },
            Response::Refused(_) => self.answer(response).await,
            _ => self.pass(response).await,
        }
    }

    fn end_if_drained(&self) -> Result<(), End> {
        match self.draining && self.sources.all_drained() {
            true => Err(End::Drained),
            false => Ok(()),
        }
    }

    /// Grants partitions what the consumer takes.
    fn grant(&mut self) {
        if self.draining || !self.waiting.is_empty() {
            return;
        }
        for (source, Amount { messages, bytes }) in self.credit.grants() {
            self.sources.grant(source, messages, bytes);
        }
    }

    /// Sends what comes from partitions, in order, as far as there is credit.
    async fn pass(&mut self, response: Response) -> Result<(), End> {
        self.waiting.push_back(response);
        self.send_waiting().await
    }

    async fn send_waiting(&mut self) -> Result<(), End> {
        while let Some(first) = self.waiting.front() {
            let amount = match first {
                Response::Messages(frame) => {
                    Some(Amount { messages: frame.messages.len() as u64, bytes: frame.credit_bytes })
                }
                Response::Batches(frame) => {
                    let messages = frame.ranges.iter().map(|range| range.to - range.from).sum();
                    Some(Amount { messages, bytes: frame.credit_bytes })
                }
                _ => None,
            };
            if let Some(amount) = amount {
                if !self.credit.is_left() {
                    break;
                }
                self.credit.spend(amount);
            }
            let Some(first) = self.waiting.pop_front() else { break };
            self.answer(first).await?;
        }
        Ok(())
    }

    async fn refuse(&mut self, request: u64, failure: Failure) -> Result<(), End> {
        self.answer(Response::Refused(SubscribeRefused { request, failure: Some(failure) })).await
    }

    async fn answer(&mut self, answer: Response) -> Result<(), End> {
        self.answers.send(answer).await.map_err(|unsent| match unsent {
            Unsent::Gone => End::Lost,
            Unsent::NoRoom(failure) => End::NoRoom(failure),
        })
    }
}

/// As it goes out.
pub(super) fn response(response: Response) -> SubscribeResponse {
    SubscribeResponse { response: Some(response) }
}

fn too_much_credit() -> Failure {
    let why =
        format!("at most {CREDIT_MESSAGES_MAX} messages and {CREDIT_BYTES_MAX} bytes may be outstanding");
    Failure::invalid("credit", why)
}

/// Requests that are confirmed, as one answer.
fn confirmed(requests: Vec<u64>) -> Option<Response> {
    (!requests.is_empty()).then(|| Response::Confirmed(SubscribeConfirmed { requests }))
}
