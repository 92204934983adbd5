//! Records the application's actions and turns them into requests.

use std::sync::Arc;

use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::{
    DeliveredRange, ErrorReason, Failure, SubscribeAck, SubscribeCredit, SubscribeDrain, SubscribeExtend,
    SubscribeHeartbeat, SubscribeNack, SubscribeSeek, SubscriptionStart,
};
use tokio::time::Instant;

use super::{ConsumerState, HEARTBEATS};
use crate::Error;
use crate::consumer::held::{Run, push};
use crate::consumer::hold::{Hold, Revoked, Slot};
use crate::consumer::in_flight::SentRequest;
use crate::consumer::outbox::{Action, ActionKind, RANGES_MAX, RequestKey};
use crate::consumer::settling::{Settling, Waiter};

/// Maximum queued seeks.
const SEEKS_MAX: usize = 16;

/// A queued seek.
#[derive(Debug)]
pub(super) struct Seek {
    /// The partition to seek, or `None` for all.
    slot: Option<Slot>,
    to: SubscriptionStart,
    waiter: Waiter,
}

impl ConsumerState {
    /// Queues an action on one message.
    pub(in crate::consumer) fn submit(&mut self, kind: ActionKind, hold: &Arc<Hold>) -> Settling {
        if let Err(error) = self.check_accepting(1).and_then(|()| self.check(hold)) {
            return Settling::refused(error);
        }
        let (settling, waiter) = Settling::one();
        if kind != ActionKind::Extend {
            self.held.decide(kind, hold);
        }
        self.enqueue(kind, hold.slot, Run::one(hold), waiter);
        settling
    }

    /// Acks every message of the partition that the application has received, up to and including this one. Earlier
    /// acks are not repeated, since they are confirmed first.
    pub(in crate::consumer) fn ack_up_to(&mut self, hold: &Arc<Hold>) -> Settling {
        if let Err(error) = self.check_accepting(1).and_then(|()| self.check(hold)) {
            return Settling::refused(error);
        }
        let mut all = self.held.ack_up_to(hold.slot, hold.offset);
        if all.is_empty() {
            all.push(Run::one(hold));
        }
        let (settling, waiters) = Settling::of(all.len());
        for (run, waiter) in all.into_iter().zip(waiters) {
            self.enqueue(ActionKind::Ack, hold.slot, run, waiter);
        }
        settling
    }

    /// Returns whether an action has become ready to send since the last call.
    pub(in crate::consumer) fn needs_wakeup(&mut self) -> bool {
        std::mem::take(&mut self.wakeup)
    }

    fn enqueue(&mut self, kind: ActionKind, slot: Slot, run: Run, waiter: Waiter) {
        let Run { from, to, deliver_at_ms, epochs } = run;
        self.wakeup |= self.outbox.add((slot, epochs, kind), Action { from, to, deliver_at_ms, waiter });
    }

    fn check(&self, hold: &Arc<Hold>) -> Result<(), Error> {
        match hold.revoked() {
            Some(why) => Err(why.refusal()),
            None if self.held.holds(hold) => Ok(()),
            None => Err(Revoked::NotKept.refusal()),
        }
    }

    fn check_accepting(&self, more: usize) -> Result<(), Error> {
        if let Some(over) = &self.over {
            return Err(over.clone());
        }
        if self.closing {
            return Err(Error::Closed);
        }
        if self.outbox.len() + more > self.actions_max {
            let why = format!("{} acks, nacks and lease extensions are already queued", self.outbox.len());
            return Err(Failure::new(ErrorReason::Throttled, why).into());
        }
        Ok(())
    }

    /// Queues a seek of all partitions, or of the one in `only`.
    pub(in crate::consumer) fn seek(&mut self, only: Option<(&str, u32)>, to: SubscriptionStart) -> Settling {
        if let Err(error) = self.check_accepting(0) {
            return Settling::refused(error);
        }
        if self.seeks.len() >= SEEKS_MAX {
            return Settling::refused(
                Failure::new(ErrorReason::Throttled, "too many seeks are queued").into(),
            );
        }
        let slot = only.and_then(|(topic, partition)| self.sources.find(topic, partition));
        if let (Some((topic, partition)), None) = (only, slot) {
            let why = format!("this consumer has no partition {partition} of {topic}");
            return Settling::refused(Failure::new(ErrorReason::NotFound, why).into());
        }
        let (settling, waiter) = Settling::one();
        self.seeks.push(Seek { slot, to, waiter });
        settling
    }

    /// Stops further deliveries. Resolves when no message is held any more.
    pub(in crate::consumer) fn drain(&mut self) -> Settling {
        if self.drain.done {
            return Settling::of(0).0;
        }
        if let Err(error) = self.check_accepting(0) {
            return Settling::refused(error);
        }
        self.drain.wanted = true;
        let (settling, waiter) = Settling::one();
        self.drain.waiting.push(waiter);
        settling
    }

    /// Returns the next request to send, if any.
    pub(in crate::consumer) fn next_request(&mut self, now: Instant) -> Option<Request> {
        let request = self.credit_request(now).or_else(|| self.actions_request(now));
        let request = request.or_else(|| self.seek_request()).or_else(|| self.drain_request());
        let request = request.or_else(|| {
            let quiet = self.sent_at + self.silence / HEARTBEATS <= now;
            quiet.then_some(Request::Heartbeat(SubscribeHeartbeat {}))
        });
        if request.is_some() {
            self.sent_at = now;
        }
        request
    }

    fn credit_request(&mut self, now: Instant) -> Option<Request> {
        if self.drain.wanted || self.closing {
            return None;
        }
        let more = self.credit.due(self.held.len(), now)?;
        Some(Request::Credit(SubscribeCredit { messages: more.messages, bytes: more.bytes }))
    }

    fn actions_request(&mut self, now: Instant) -> Option<Request> {
        if self.extends {
            // Leases in detached partitions cannot be extended.
            let mut due = self.held.extend(now, RANGES_MAX);
            due.retain(|hold| self.sources.wire(hold.slot).is_some());
            for hold in due {
                self.enqueue(ActionKind::Extend, hold.slot, Run::one(&hold), Waiter::none());
            }
        }
        loop {
            let sources = &self.sources;
            let (key, actions) = self.outbox.next(now, |slot| sources.wire(slot).is_some())?;
            let (slot, epochs, kind) = key;
            let source = self.sources.wire(slot)?;
            let mut actions = actions;
            if kind == ActionKind::Extend {
                // A message that was settled meanwhile needs no extension.
                let gone = |action: &mut Action| !self.held.holds_position((slot, action.from));
                actions.extract_if(.., gone).for_each(|action| {
                    action.waiter.settle(Err(Revoked::Settled.refusal()));
                });
            }
            if actions.is_empty() {
                self.outbox.free(key);
                continue;
            }
            let ranges = ranges(&actions);
            let request = self.in_flight.register(SentRequest::Actions { key, actions });
            let epochs = Some(epochs.to_wire());
            return Some(match kind {
                ActionKind::Ack => {
                    Request::Ack(SubscribeAck { request, source, epochs, ranges, cumulative: None })
                }
                ActionKind::Nack => Request::Nack(SubscribeNack { request, source, epochs, ranges }),
                ActionKind::Extend => Request::Extend(SubscribeExtend { request, source, epochs, ranges }),
            });
        }
    }

    fn seek_request(&mut self) -> Option<Request> {
        let sources = &self.sources;
        let ready = |seek: &Seek| seek.slot.is_none_or(|slot| sources.wire(slot).is_some());
        let Seek { slot, to, waiter } = {
            let at = self.seeks.iter().position(ready)?;
            self.seeks.remove(at)
        };
        let source = slot.and_then(|slot| self.sources.wire(slot));
        let request = self.in_flight.register(SentRequest::Seek { waiter });
        Some(Request::Seek(SubscribeSeek { request, source, to: Some(to) }))
    }

    fn drain_request(&mut self) -> Option<Request> {
        if !self.drain.wanted || self.drain.sent {
            return None;
        }
        self.drain.sent = true;
        Some(Request::Drain(SubscribeDrain {}))
    }

    /// Completes a confirmed request, and returns its ranges unless it was a seek.
    pub(super) fn answered(&mut self, request: u64) -> Option<(RequestKey, Vec<Action>)> {
        match self.in_flight.answered(request)? {
            SentRequest::Seek { waiter } => {
                waiter.settle(Ok(()));
                None
            }
            SentRequest::Actions { key, actions } => {
                self.outbox.free(key);
                Some((key, actions))
            }
        }
    }
}

/// Converts sorted ranges to their wire form, merging duplicates.
fn ranges(actions: &[Action]) -> Vec<DeliveredRange> {
    let mut ranges: Vec<DeliveredRange> = Vec::new();
    for action in actions {
        let from = ranges.last().map_or(action.from, |last| action.from.max(last.to));
        if from < action.to {
            push(&mut ranges, from, action.to, action.deliver_at_ms);
        }
    }
    ranges
}
