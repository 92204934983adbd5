//! Applies a node's responses to the consumer's state.

use std::time::Duration;

use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{
    DeliveredBatches, DeliveredMessages, ErrorReason, Failure, RevokeReason, SourceState, SubscribeRevoked,
    SubscribeSource,
};
use tokio::time::Instant;

use super::{ConsumerState, HEARTBEATS};
use crate::Error;
use crate::consumer::credit::Amount;
use crate::consumer::decode::Origin;
use crate::consumer::delivery::Delivery;
use crate::consumer::hold::{Epochs, Revoked, Slot};
use crate::consumer::in_flight::SentRequest;
use crate::consumer::outbox::{Action, ActionKind, RequestKey};

/// The minimum pause before a request is resent after a retryable rejection.
const AGAIN_AFTER: Duration = Duration::from_millis(50);
/// The minimum interval between extensions of a lease.
const EXTEND_EVERY_MIN: Duration = Duration::from_millis(500);

impl ConsumerState {
    /// Applies a response. `wall_ms` is the current wall-clock time, to compare with leases. An error means that the
    /// response is invalid and the stream must be abandoned.
    pub(in crate::consumer) fn apply(
        &mut self,
        response: Response,
        now: Instant,
        wall_ms: u64,
    ) -> Result<(), Error> {
        self.received_at = now;
        match response {
            Response::Opened(opened) => {
                if opened.silence_ms_max > 0 {
                    self.silence = Duration::from_millis(opened.silence_ms_max);
                }
                self.node_silence = match opened.heartbeat_ms {
                    0 => self.silence,
                    every => Duration::from_millis(every) * HEARTBEATS,
                };
            }
            Response::Source(source) => self.source(&source)?,
            Response::Messages(messages) => self.messages(messages, now, wall_ms)?,
            Response::Batches(batches) => self.batches(batches, now, wall_ms)?,
            Response::Confirmed(confirmed) => {
                confirmed.requests.into_iter().for_each(|request| self.confirmed(request));
            }
            Response::Refused(refused) => {
                self.refused(refused.request, refused.failure.unwrap_or_default(), now);
            }
            Response::Revoked(revoked) => self.revoked(&revoked)?,
            Response::Lag(lag) => {
                let slot = self.called(lag.source)?;
                self.sources.behind(slot, lag.backlog_messages);
            }
            Response::Drained(_) => self.drained(),
            Response::Heartbeat(_) => {}
        }
        Ok(())
    }

    fn called(&self, wire: u32) -> Result<Slot, Error> {
        let unknown = || Error::internal(format!("the node used source {wire} before announcing it"));
        self.sources.called(wire).ok_or_else(unknown)
    }

    fn source(&mut self, reported: &SubscribeSource) -> Result<(), Error> {
        let named = self.sources.name(reported)?;
        if let Some(old) = named.instead_of {
            self.held.revoke_all(old, Revoked::NotKept);
            let gone = self.outbox.give_up(old);
            self.forget(gone, &Revoked::NotKept.refusal());
        }
        match reported.state() {
            SourceState::Detached => {
                for sent in self.in_flight.lose(named.slot) {
                    self.lost(sent);
                }
            }
            SourceState::Ended => self.source_ended(named.slot, reported.failure.clone()),
            SourceState::Attached | SourceState::Unspecified => {}
        }
        Ok(())
    }

    fn source_ended(&mut self, slot: Slot, failure: Option<Failure>) {
        let why = failure.clone().map_or_else(|| Revoked::NotKept.refusal(), Error::from);
        for sent in self.in_flight.lose(slot) {
            if let SentRequest::Actions { key, actions } = sent {
                self.outbox.free(key);
                self.forget(actions, &why);
            }
        }
        let waiting = self.outbox.give_up(slot);
        self.forget(waiting, &why);
        self.held.revoke_all(slot, Revoked::NotKept);
        if let Some(failure) = failure {
            self.report_error(failure.into());
        }
    }

    /// Passes an error to the application.
    fn report_error(&mut self, error: Error) {
        if let Some(ready) = &self.ready {
            let _ = ready.send(Err(error));
        }
    }

    fn messages(&mut self, delivered: DeliveredMessages, now: Instant, wall_ms: u64) -> Result<(), Error> {
        let slot = self.called(delivered.source)?;
        let source = self.sources.get(slot).clone();
        let origin = Origin { slot, source: &source, epochs: Epochs::from_wire(delivered.epochs) };
        let spent = Amount { messages: delivered.messages.len() as u64, bytes: delivered.credit_bytes };
        let came = delivered.messages.into_iter().filter_map(|message| origin.message(message));
        self.deliver(came.collect(), spent, now, wall_ms)
    }

    fn batches(&mut self, delivered: DeliveredBatches, now: Instant, wall_ms: u64) -> Result<(), Error> {
        let slot = self.called(delivered.source)?;
        let source = self.sources.get(slot).clone();
        let origin = Origin { slot, source: &source, epochs: Epochs::from_wire(delivered.epochs) };
        let named = delivered.ranges.iter().map(|range| range.to.saturating_sub(range.from));
        let spent = Amount { messages: named.sum(), bytes: delivered.credit_bytes };
        let (came, damaged) = origin.batches(delivered);
        damaged.into_iter().for_each(|error| self.report_error(error));
        self.deliver(came, spent, now, wall_ms)
    }

    /// Queues received messages. Credit that was spent on undecodable messages is released.
    fn deliver(
        &mut self,
        mut came: Vec<Delivery>,
        spent: Amount,
        now: Instant,
        wall_ms: u64,
    ) -> Result<(), Error> {
        if !self.credit.arrived(spent) {
            let why = "the node sent far more messages than the consumer's credit allows";
            return Err(Failure::new(ErrorReason::Protocol, why).into());
        }
        let (count, cost_bytes) = (came.len() as u64, spent.bytes / spent.messages.max(1));
        let rest = Amount {
            messages: spent.messages.saturating_sub(count),
            bytes: spent.bytes.saturating_sub(cost_bytes * count),
        };
        self.credit.taken(rest);
        for delivery in &mut came {
            let lease = Duration::from_millis(delivery.lease_until.0.saturating_sub(wall_ms));
            let every = (lease / 2).max(EXTEND_EVERY_MIN);
            self.held.insert(delivery.hold.clone(), self.extends.then_some((now + every, every)));
            delivery.cost_bytes = cost_bytes;
        }
        if let Some(ready) = self.ready.as_ref().filter(|_| !came.is_empty()) {
            let _ = ready.send(Ok(came));
        }
        Ok(())
    }

    fn confirmed(&mut self, request: u64) {
        let Some((key, actions)) = self.answered(request) else { return };
        for action in actions {
            match key.2 {
                ActionKind::Ack => self.held.settle(key.0, action.from, action.to),
                ActionKind::Nack => self.held.revoke_range(key.0, action.from, action.to, Revoked::NotKept),
                ActionKind::Extend => {}
            }
            action.waiter.settle(Ok(()));
        }
    }

    fn refused(&mut self, request: u64, failure: Failure, now: Instant) {
        match self.in_flight.answered(request) {
            None if request == 0 => self.report_error(failure.into()),
            None => tracing::debug!(request, "ignoring the rejection of an abandoned or unknown request"),
            Some(SentRequest::Seek { waiter }) => waiter.settle(Err(failure.into())),
            Some(SentRequest::Actions { key, actions }) => {
                self.outbox.free(key);
                self.actions_refused(key, actions, failure, now);
            }
        }
    }

    fn actions_refused(&mut self, key: RequestKey, actions: Vec<Action>, failure: Failure, now: Instant) {
        let reason = failure.reason();
        let in_doubt = reason == ErrorReason::Indeterminate;
        if (failure.retryable || in_doubt) && !(in_doubt && key.2 == ActionKind::Nack) {
            let pause = Duration::from_millis(failure.retry_after_ms).max(AGAIN_AFTER);
            return self.outbox.again(key, actions, Some(now + pause));
        }
        if actions.iter().map(|action| action.to - action.from).sum::<u64>() > 1 && !in_doubt {
            // Bisect, so that the one message that caused the rejection does not fail the others.
            return self.outbox.split(key, actions);
        }
        for action in actions {
            match Revoked::implied_by(reason).or(in_doubt.then_some(Revoked::NotKept)) {
                Some(why) => self.held.revoke_range(key.0, action.from, action.to, why),
                None => self.held.undecided(key.0, action.from, action.to),
            }
            action.waiter.settle(Err(failure.clone().into()));
        }
    }

    fn revoked(&mut self, reported: &SubscribeRevoked) -> Result<(), Error> {
        let slot = self.called(reported.source)?;
        let why = match reported.reason() {
            RevokeReason::LeaseEnded => Revoked::LeaseEnded,
            RevokeReason::Settled => Revoked::Settled,
            RevokeReason::Sought => Revoked::Sought,
            RevokeReason::Trimmed => Revoked::Trimmed,
            RevokeReason::NotKept | RevokeReason::Unspecified => Revoked::NotKept,
        };
        reported.ranges.iter().for_each(|range| self.held.revoke_range(slot, range.from, range.to, why));
        Ok(())
    }
}
