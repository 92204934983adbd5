//! A consumer's state as a pure state machine: time and responses go in, requests and deliveries come out.
//!
//! The application and the stream task share it. The application takes messages from the queue and acks, nacks or
//! extends them. The task asks for the next request to send, and feeds in the node's responses.

mod requests;
mod responses;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::v1::HeldMessages;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::credit::{Amount, Credit};
use super::delivery::Delivery;
use super::held::HeldSet;
use super::hold::Revoked;
use super::in_flight::{InFlight, SentRequest};
use super::outbox::{Action, ActionKind, Outbox};
use super::settling::{Waiter, in_doubt};
use super::sources::{Lag, Sources};
use crate::Error;

/// The idle timeout that is assumed until the node reports its own.
const SILENCE: Duration = Duration::from_secs(30);
/// Heartbeats per idle timeout, in either direction.
const HEARTBEATS: u32 = 3;

/// The queue to the application. Messages from one response stay in one item.
pub(super) type Ready = mpsc::UnboundedSender<Result<Vec<Delivery>, Error>>;

/// The progress of a drain.
#[derive(Debug, Default)]
struct Drain {
    wanted: bool,
    sent: bool,
    done: bool,
    waiting: Vec<Waiter>,
}

/// The state of a consumer.
#[derive(Debug)]
pub(super) struct ConsumerState {
    sources: Sources,
    held: HeldSet,
    outbox: Outbox,
    in_flight: InFlight,
    credit: Credit,
    /// Bounded by credit.
    ready: Option<Ready>,
    seeks: Vec<requests::Seek>,
    drain: Drain,
    closing: bool,
    extends: bool,
    /// How long the node tolerates silence from the consumer.
    silence: Duration,
    /// How long the consumer tolerates silence from the node.
    node_silence: Duration,
    sent_at: Instant,
    received_at: Instant,
    /// When the current stream was opened.
    listens_since: Instant,
    actions_max: usize,
    /// Whether a new action is ready to be sent.
    wakeup: bool,
    /// Why the consumer has ended.
    over: Option<Error>,
}

impl ConsumerState {
    /// With `extends`, leases are extended for as long as messages are held.
    pub(super) fn new(ready: Ready, capacity: Amount, held_max: u64, extends: bool, now: Instant) -> Self {
        Self {
            sources: Sources::default(),
            held: HeldSet::default(),
            outbox: Outbox::default(),
            in_flight: InFlight::default(),
            credit: Credit::new(capacity, held_max, now),
            ready: Some(ready),
            seeks: Vec::new(),
            drain: Drain::default(),
            closing: false,
            extends,
            silence: SILENCE,
            node_silence: SILENCE,
            sent_at: now,
            received_at: now,
            listens_since: now,
            actions_max: held_max.saturating_mul(4) as usize,
            wakeup: false,
            over: None,
        }
    }

    /// Starts a new stream. Returns the messages held from earlier streams, and the initial credit.
    pub(super) fn begin(&mut self, now: Instant) -> (Vec<HeldMessages>, Amount) {
        self.sources.begin();
        (self.sent_at, self.listens_since) = (now, now);
        let holds = self.held.ranges().into_iter().map(|((slot, seek_epoch), ranges)| {
            let source = self.sources.get(slot);
            HeldMessages { topic: source.topic.to_string(), partition: source.partition, seek_epoch, ranges }
        });
        let holds = holds.collect();
        let credit = if self.drain.wanted || self.closing {
            Amount::default()
        } else {
            self.credit.begin(self.held.len())
        };
        self.drain.sent = false;
        (holds, credit)
    }

    /// Handles a broken stream. Unanswered requests are queued again if that is safe.
    pub(super) fn broken(&mut self) {
        for sent in self.in_flight.lose_all() {
            self.lost(sent);
        }
        self.sources.begin();
        if self.drain.wanted && self.held.is_empty() {
            self.drained();
        }
    }

    /// Handles a request whose response will never arrive.
    fn lost(&mut self, sent: SentRequest) {
        match sent {
            SentRequest::Seek { waiter } => waiter.settle(Err(in_doubt())),
            SentRequest::Actions { key, actions } if key.2 == ActionKind::Nack => {
                // A repeated nack could count as two attempts.
                for action in actions {
                    self.held.revoke_range(key.0, action.from, action.to, Revoked::NotKept);
                    action.waiter.settle(Err(in_doubt()));
                }
                self.outbox.free(key);
            }
            SentRequest::Actions { key, actions } => {
                self.outbox.again(key, actions, None);
                self.outbox.free(key);
            }
        }
    }

    /// Ends the consumer with `error`, or with `None` at the application's request.
    pub(super) fn end(&mut self, error: Option<Error>) {
        let ready = self.ready.take();
        if let Some(error) = &error
            && let Some(ready) = ready
        {
            let _ = ready.send(Err(error.clone()));
        }
        self.over = Some(error.unwrap_or(Error::Closed));
        let left = self.in_flight.lose_all();
        drop(left);
        self.outbox = Outbox::default();
        self.seeks.clear();
        let outcome = self.over.clone().filter(|_| !self.drain.done);
        for waiter in self.drain.waiting.drain(..) {
            waiter.settle(outcome.clone().map_or(Ok(()), Err));
        }
    }

    /// Records that messages have left the queue. Returns whether the task now has credit to grant.
    pub(super) fn taken(&mut self, gone: Amount) -> bool {
        self.credit.taken(gone);
        !self.drain.wanted && self.credit.is_due(self.held.len())
    }

    /// The last reported backlog of each partition.
    pub(super) fn lag(&self) -> Vec<Lag> {
        self.sources.lag()
    }

    /// Whether every request has been sent and answered.
    pub(super) fn is_answered(&self) -> bool {
        self.outbox.len() == 0 && self.in_flight.is_empty() && self.seeks.is_empty()
    }

    pub(super) fn close(&mut self) {
        self.closing = true;
    }

    pub(super) fn is_closing(&self) -> bool {
        self.closing
    }

    pub(super) fn is_drained(&self) -> bool {
        self.drain.done
    }

    /// When the node counts as failed unless it sends something.
    pub(super) fn silent_at(&self) -> Instant {
        self.received_at.max(self.listens_since) + self.node_silence
    }

    /// When the next timed request is due.
    pub(super) fn next_due(&self, now: Instant) -> Instant {
        let heartbeat = self.sent_at + self.silence / HEARTBEATS;
        let due = [self.outbox.next_due(now), self.held.next_extension(), Some(heartbeat)];
        due.into_iter().flatten().min().unwrap_or(heartbeat)
    }

    pub(super) fn last_heard(&self) -> Instant {
        self.received_at
    }

    fn drained(&mut self) {
        self.drain.done = true;
        self.drain.waiting.drain(..).for_each(|waiter| waiter.settle(Ok(())));
    }

    fn forget(&mut self, actions: Vec<Action>, why: &Error) {
        actions.into_iter().for_each(|action| action.waiter.settle(Err(why.clone())));
    }
}

/// The consumer's state, and the notification that wakes the stream task.
#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) state: parking_lot::Mutex<ConsumerState>,
    pub(super) wakeup: tokio::sync::Notify,
}

impl SharedState {
    pub(super) fn new(state: ConsumerState) -> Arc<Self> {
        Arc::new(Self { state: parking_lot::Mutex::new(state), wakeup: tokio::sync::Notify::new() })
    }
}
