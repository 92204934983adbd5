//! The sender task of one partition, which encodes and sends batches until every message is resolved.

use std::future::pending as forever;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use super::accumulator::BuilderPool;
use super::backpressure::{Backpressure, BufferPermit};
use super::delivery::Waiters;
use super::identity::{Identities, Identity};
use super::inbox::InboxReceiver;
use super::one_way::Counts;
use super::queue::SendQueue;
use super::settings::{BatchLimits, Settings};
use super::stream::{Answer, PublishStream, Submission};
use super::streams::StreamPool;
use super::throttle::{Throttle, Throttled};
use super::verdict::SendFailure;
use super::window::WindowPermit;
use crate::Error;
use crate::backoff::Backoff;
use crate::client::Shared;

/// How long a partition uses a fallback route, through a forwarding node, before it looks for the leader again.
const FALLBACK_ROUTE_MAX: Duration = Duration::from_secs(2);

/// State shared by all partitions of a producer.
pub(super) struct ProducerContext {
    pub(super) shared: Arc<Shared>,
    pub(super) topic: String,
    pub(super) settings: Settings,
    pub(super) identities: Identities,
    pub(super) streams: StreamPool,
    pub(super) backpressure: Arc<Backpressure>,
    /// The free bytes of the buffer.
    pub(super) buffer: Semaphore,
    /// The size of the buffer in bytes.
    pub(super) buffer_bytes: usize,
    /// Set once another producer with the same name has taken over.
    pub(super) fenced: OnceLock<Error>,
    pub(super) pool: BuilderPool,
    pub(super) one_way: Counts,
    pub(super) throttle: Arc<Throttle>,
}

impl ProducerContext {
    pub(super) fn batch_limits(&self) -> BatchLimits {
        self.throttle.batch_limits(&self.settings)
    }
}

pub(super) enum Done {
    Connected(Result<PublishStream, Error>),
    Renewed(Result<Identity, Error>),
    /// The producer's newest identity.
    Newest(Identity),
}

pub(super) struct PartitionSender {
    pub(super) context: Arc<ProducerContext>,
    pub(super) partition: u32,
    pub(super) inbox: InboxReceiver,
    answers_to: mpsc::UnboundedSender<Answer>,
    answers: mpsc::UnboundedReceiver<Answer>,
    pub(super) queue: SendQueue<Waiters>,
    pub(super) identity: Identity,
    pub(super) stream: Option<PublishStream>,
    pub(super) connected_at: Instant,
    /// The address of the last stream, unless that was a fallback route.
    pub(super) leader: Option<String>,
    /// Waits for a window permit on `stream`, after a backpressure permit if the buffer and the nodes are both full.
    pub(super) permit_wait: Option<BoxFuture<'static, (Option<BufferPermit>, WindowPermit)>>,
    /// The permits that were acquired. They are released unless a batch is sent in this iteration.
    permits: Option<(Option<BufferPermit>, WindowPermit)>,
    /// Connecting or renewing the identity. Nothing is sent meanwhile.
    work: Option<BoxFuture<'static, Done>>,
    pub(super) must_renew: bool,
    /// Set when a newer epoch exists (with its number, if known) and its owner is yet to be determined.
    pub(super) fenced_by: Option<Option<u32>>,
    /// Refresh the route before connecting.
    pub(super) must_look_up: bool,
    /// A new leader was found: the messages queued meanwhile follow the resent batches immediately.
    pub(super) catches_up: bool,
    /// The pause before the next `work`.
    pub(super) pause: Duration,
    pub(super) backoff: Backoff,
    /// Non-retryable errors while connecting, of which a few may be transient.
    pub(super) refused_opens: u32,
    /// The last error since the last ack.
    pub(super) last_error: Option<Error>,
    pub(super) first_error: Option<Error>,
    /// When the last throttling by a rate quota ended, or is expected to be reported again.
    pub(super) throttled_until: Option<Instant>,
    /// When the first failure since the last ack came, apart from throttling.
    pub(super) failing_since: Option<Instant>,
}

impl PartitionSender {
    pub(super) fn new(
        context: Arc<ProducerContext>,
        partition: u32,
        identity: Identity,
        inbox: InboxReceiver,
    ) -> Self {
        let (answers_to, answers) = mpsc::unbounded_channel();
        Self {
            context,
            partition,
            inbox,
            answers_to,
            answers,
            queue: SendQueue::new(),
            identity,
            stream: None,
            connected_at: Instant::now(),
            leader: None,
            permit_wait: None,
            permits: None,
            work: None,
            must_renew: false,
            fenced_by: None,
            must_look_up: false,
            catches_up: false,
            pause: Duration::ZERO,
            backoff: Backoff::for_election(),
            refused_opens: 0,
            last_error: None,
            first_error: None,
            throttled_until: None,
            failing_since: None,
        }
    }

    /// Runs until the producer is closed and every message is resolved.
    pub(super) async fn run(mut self) {
        loop {
            let now = Instant::now();
            self.expire(now);
            self.settle();
            self.start_work();
            self.send(now);
            self.permits = None;
            self.answer_flushes();
            if self.is_done() {
                return;
            }
            let wake = self.wake_at();
            let (work, wait) = (&mut self.work, &mut self.permit_wait);
            tokio::select! {
                biased;
                Some(answer) = self.answers.recv() => self.answered(answer),
                done = async { match work { Some(work) => work.await, None => forever().await } } => {
                    self.work = None;
                    self.worked(done);
                }
                permits = async { match wait { Some(wait) => wait.await, None => forever().await } } => {
                    (self.permit_wait, self.permits) = (None, Some(permits));
                }
                () = self.inbox.wakeup() => {}
                () = async {
                    match wake { Some(at) => tokio::time::sleep_until(at).await, None => forever().await }
                } => {}
            }
        }
    }

    /// Whether the inbox is closed and every message is resolved.
    fn is_done(&self) -> bool {
        let waiting = self.inbox.waiting();
        waiting.closed && waiting.pending.is_empty() && waiting.flushes.is_empty() && self.queue.is_empty()
    }

    fn answered(&mut self, first: Answer) {
        let mut next = Some(first);
        while let Some(Answer { ticket, attempt, result }) = next {
            match result {
                Ok(ack) => {
                    if let Some(outgoing) = self.queue.acked(ticket) {
                        self.backoff.reset();
                        self.resolve_acked(outgoing, &ack);
                    }
                }
                Err(failure) => {
                    if let Some(throttled) = Throttled::named_by(failure.error()) {
                        let pause = self.capped(throttled.delay);
                        let until = self.context.throttle.report(throttled, pause);
                        self.throttled_until = self.throttled_until.max(Some(until));
                    }
                    self.queue.failed(ticket, attempt, failure);
                }
            }
            next = self.answers.try_recv().ok();
        }
    }

    /// Starts any connecting or identity renewal that must precede sending, after the pending pause.
    fn start_work(&mut self) {
        let has_work = !self.queue.is_empty() || !self.inbox.waiting().pending.is_empty();
        if self.work.is_some() || self.queue.in_flight() > 0 || !has_work {
            return;
        }
        if self.fallback_expired() {
            // The leader may be directly reachable by now.
            (self.stream, self.must_look_up) = (None, true);
        }
        let pause = std::mem::take(&mut self.pause);
        let context = self.context.clone();
        if self.fenced_by.is_some() {
            self.work = Some(async move { Done::Newest(context.identities.current().await) }.boxed());
        } else if self.must_renew {
            let broken = self.identity;
            self.work = Some(
                async move {
                    tokio::time::sleep(pause).await;
                    Done::Renewed(context.identities.renew(broken).await)
                }
                .boxed(),
            );
        } else if self.stream.is_none() || !pause.is_zero() {
            let (partition, ask) = (self.partition, std::mem::take(&mut self.must_look_up));
            let kept = self.stream.take();
            self.work = Some(
                async move {
                    tokio::time::sleep(pause).await;
                    match kept.filter(PublishStream::is_alive) {
                        Some(stream) => Done::Connected(Ok(stream)),
                        None => Done::Connected(context.streams.for_partition(partition, ask).await),
                    }
                }
                .boxed(),
            );
        }
    }

    fn fallback_expired(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.is_fallback)
            && self.connected_at.elapsed() >= FALLBACK_ROUTE_MAX
    }

    /// Sends as much as is allowed. A new batch is frozen only when it can be sent at once.
    fn send(&mut self, now: Instant) {
        if self.work.is_some() || self.must_renew || self.fenced_by.is_some() {
            return;
        }
        while let Some(stream) = &self.stream {
            if self.queue.in_flight() >= stream.in_flight_max.min(self.context.settings.in_flight_max) {
                return;
            }
            let transmission = match self.queue.next_transmission(now) {
                Some(transmission) => transmission,
                // Send no new batch over an expired fallback route. Once it has drained, the leader is looked up.
                None if !self.fallback_expired() && self.freeze(now) => continue,
                None => return,
            };
            let submission = Submission {
                partition: self.partition,
                ticket: transmission.ticket,
                attempt: transmission.attempt,
                batch: transmission.batch,
                opened_at_ms: self.identity.opened_at_ms,
                answers: self.answers_to.clone(),
                permits: self.permits.take(),
            };
            if !stream.submit(submission) {
                self.stream = None;
                let gone = SendFailure::unsent();
                self.queue.failed(transmission.ticket, transmission.attempt, gone);
                self.settle();
                self.start_work();
            }
        }
    }

    /// Freezes one batch if it is full, or accumulated during a leader change, or if nothing is in flight and the batch
    /// has lingered and has a permit.
    fn freeze(&mut self, now: Instant) -> bool {
        let full = self.inbox.waiting().pending.is_full(self.context.batch_limits());
        let goes = full || std::mem::take(&mut self.catches_up);
        if self.queue.is_recovering()
            || !(goes || (self.queue.is_empty() && self.has_waited(now) && self.has_permits()))
        {
            return false;
        }
        let batch = self.inbox.waiting().pending.pop();
        let Some(batch) = batch else {
            return false;
        };
        let published_at = self.context.shared.config.clock.now();
        let sequence = self.queue.next_sequence();
        let frozen = batch.freeze(&self.context.pool, self.identity, sequence, published_at);
        match frozen.batch {
            Ok(batch) => {
                let deadline = frozen.queued + self.context.settings.delivery_timeout;
                let count = batch.header().count;
                self.queue.push(batch.into_bytes(), count, frozen.first_ordinal, deadline, frozen.waiters);
            }
            Err(error) => self.resolve_failed(frozen.waiters, &error),
        }
        true
    }

    /// Whether there is a batch that has finished lingering.
    fn has_waited(&self, now: Instant) -> bool {
        let waiting = self.inbox.waiting();
        let is_due =
            |oldest: Instant| !waiting.flushes.is_empty() || oldest + self.context.settings.linger <= now;
        waiting.pending.oldest().is_some_and(is_due)
    }

    /// Whether a partial batch has the permits to be sent. If not, starts waiting for them.
    fn has_permits(&mut self) -> bool {
        if let (None, None, Some(stream)) = (&self.permits, &self.permit_wait, &self.stream) {
            let (window, backpressure) = (&stream.window, &self.context.backpressure);
            let backpressured =
                backpressure.is_buffer_full(self.context.buffer.available_permits()) && window.is_narrowed();
            if !backpressured && let Some(permit) = window.try_enter() {
                self.permits = Some((None, permit));
                return true;
            }
            let (window, inbox) = (Arc::clone(window), self.inbox.shared());
            let bytes = move || inbox.waiting().pending.first_buffer_bytes();
            let permit = OptionFuture::from(backpressured.then(|| Arc::clone(backpressure).permit(bytes)));
            self.permit_wait = Some(async move { (permit.await, window.enter().await) }.boxed());
        }
        self.permits.is_some()
    }

    fn answer_flushes(&mut self) {
        let mut waiting = self.inbox.waiting();
        let next = waiting.pending.next_ordinal();
        let oldest = self.queue.head().map(|head| head.first_ordinal);
        let oldest = oldest.or(waiting.pending.first_ordinal()).unwrap_or(next);
        while waiting.flushes.front().is_some_and(|(until, _)| *until <= oldest) {
            let Some((_, done)) = waiting.flushes.pop_front() else { return };
            let _ = done.send(self.first_error.take().map_or(Ok(()), Err));
        }
    }

    fn wake_at(&self) -> Option<Instant> {
        let settings = &self.context.settings;
        let oldest = self.inbox.waiting().pending.oldest();
        let lingered = oldest.filter(|_| !settings.linger.is_zero() && self.queue.is_empty());
        let overdue = self.attempt_deadline();
        [
            self.head_deadline(),
            oldest.map(|at| self.unthrottled_since(at) + settings.delivery_timeout),
            lingered.map(|at| at + settings.linger).filter(|at| *at > Instant::now()),
            overdue,
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
