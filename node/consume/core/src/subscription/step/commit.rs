//! Commits settlements, one at a time, and confirms requests once they are committed.

use std::collections::VecDeque;

use meridian_api::{CursorError, CursorState, SubscriptionRefusal};
use meridian_model::{ConsumerId, Place, UnixMs};

use crate::subscription::kind::{KeyChange, Kind};
use crate::subscription::state::{DELAYED_FIRST, InFlight, PendingRequest, PendingSettlement, main};
use crate::subscription::{Action, Dispatcher, Refusal, Stopped, Token};

impl Dispatcher {
    /// Proposes the pending decisions unless a settlement is in flight.
    pub(in crate::subscription) fn flush(&mut self, out: &mut Vec<Action>) {
        let waits = self.in_flight.is_some() || self.beginning.is_some() || self.retry_at.is_some();
        if self.stopped || waits || !self.may_settle() {
            return;
        }
        self.dead_letter_exhausted();
        if self.delayed.wants_stamp(self.now) && self.stamp_again_at() <= self.now {
            self.stamp_asked = self.delayed.due_next().map(|due| (due, self.now));
            self.pending.stamp_wanted = true;
        }
        if self.pending.is_empty() {
            return;
        }
        let pending = std::mem::take(&mut self.pending);
        if pending.items() == 0 && !pending.stamp_wanted {
            // The requests only repeat decisions that are already committed.
            return self.confirm(pending.requests, out);
        }
        if planted!(ConfirmsEarly) {
            self.confirm(pending.requests.clone(), out);
        }
        let parts = pending.split(self.bounds.settle_items_max);
        self.send(parts, self.epochs.seek, out);
    }

    /// Exclusive and failover subscriptions can settle only while the owner epoch is known and not changing.
    fn may_settle(&self) -> bool {
        match &self.kind {
            Kind::Owned(owned) => self.owner_known && owned.proposed.is_none(),
            _ => true,
        }
    }

    /// Proposes the first part and keeps the rest in flight.
    fn send(&mut self, mut rest: VecDeque<PendingSettlement>, seek_epoch: u64, out: &mut Vec<Action>) {
        let Some(pending) = rest.pop_front() else { return };
        let floor = self.delayed_floor(&pending, &rest);
        let settlement = Box::new(pending.settlement(floor));
        let token = Token(self.number());
        self.in_flight = Some(InFlight { token, pending, rest, floor, seek_epoch });
        out.push(Action::Settle { token, fence: self.fence(), settlement });
    }

    /// The delayed floor that holds once `pending` is committed, if it is higher than the committed one. It does
    /// not pass unsettled messages with failed attempts, or decisions that are committed later.
    fn delayed_floor(
        &self,
        pending: &PendingSettlement,
        rest: &VecDeque<PendingSettlement>,
    ) -> Option<Place> {
        let mut floor = self.delayed_acks.floor(self.delayed.position);
        floor = self.delayed.settled_before(floor, self.window.end);
        let failed = self.attempts.range(DELAYED_FIRST..).next().map(|(position, _)| *position);
        let failing = pending.nacked.range(DELAYED_FIRST..).next().map(|(position, _)| *position);
        let later = rest.iter().chain([&self.pending]).filter_map(PendingSettlement::first_delayed);
        // The failed attempts of a message that is being settled do not hold the floor back.
        let failed = failed.filter(|position| !pending.settles(*position));
        let first = later.chain(failed).chain(failing).min();
        if !planted!(FloorTooHigh) {
            floor = first.map_or(floor, |first| first.min(floor));
        }
        Some(floor).filter(|floor| *floor > self.committed_delayed_floor && floor.is_delayed())
    }

    pub(in crate::subscription) fn committed(
        &mut self,
        token: Token,
        stamp: UnixMs,
        outbox_room: usize,
        out: &mut Vec<Action>,
    ) {
        let Some(in_flight) = self.in_flight.take_if(|asked| asked.token == token) else { return };
        self.delayed.stamped(stamp);
        self.outbox_room = outbox_room;
        self.beginning = None;
        self.apply(in_flight, out);
    }

    pub(in crate::subscription) fn commit_failed(
        &mut self,
        token: Token,
        error: CursorError,
        out: &mut Vec<Action>,
    ) {
        if self.in_flight.as_ref().is_none_or(|in_flight| in_flight.token != token) {
            return;
        }
        match error {
            CursorError::NotLeader { .. } => self.stop(Stopped::NotLeader, out),
            CursorError::Indeterminate(_) if planted!(UnknownIsCommitted) => {
                self.committed(token, self.delayed.stamp, self.outbox_room, out);
            }
            CursorError::Indeterminate(_) => {
                let begin = Token(self.number());
                self.beginning = Some(begin);
                out.push(Action::Begin(begin));
            }
            CursorError::Unavailable(_) | CursorError::Refused(SubscriptionRefusal::Bound(_)) => {
                self.requeue_in_flight(out);
                self.retry();
            }
            CursorError::Refused(SubscriptionRefusal::StaleSeek { current }) => {
                let refusal =
                    Refusal::StaleSeek { got: self.epochs.seek.min(current.saturating_sub(1)), current };
                let parts = self.in_flight.take().into_iter().flat_map(InFlight::into_parts);
                let requests = parts.flat_map(|part| part.requests).collect();
                self.refuse_all(requests, refusal, out);
            }
            CursorError::Refused(refusal) => self.stop(Stopped::Refused(refusal), out),
        }
    }

    /// Handles a new dispatch epoch. If this dispatcher requested it, the settlement in flight is now either
    /// committed or lost. The attempt counts show which, so that a nack is not counted twice. All other decisions
    /// are idempotent.
    pub(in crate::subscription) fn begun(
        &mut self,
        token: Option<Token>,
        cursor: CursorState,
        out: &mut Vec<Action>,
    ) {
        self.epochs.dispatch = self.epochs.dispatch.max(cursor.dispatch_epoch);
        self.log.end = self.window.end;
        self.delayed.stamped(cursor.stamp);
        let answers = token.is_some() && self.beginning == token;
        if answers {
            self.beginning = None;
            self.outbox_room = cursor.outbox_room;
            self.destinations.extend(cursor.destinations.iter().copied());
            if matches!(&self.kind, Kind::Owned(owned) if owned.proposed.is_none()) {
                (self.epochs.owner, self.owner_known) = (cursor.owner_epoch, cursor.owner.is_some());
            }
            self.resolve_unknown_outcome(&cursor, out);
        }
        if cursor.seek_epoch != self.epochs.seek {
            self.sought(cursor, out);
        }
    }

    fn resolve_unknown_outcome(&mut self, cursor: &CursorState, out: &mut Vec<Action>) {
        let count = |position: &Place| cursor.attempts.get(position).map_or(0, |attempts| attempts.count);
        let before = |position: &Place| self.attempts.get(position).map_or(0, |attempts| attempts.count);
        let counted = |in_flight: &mut InFlight| {
            in_flight.pending.nacked.keys().any(|position| count(position) > before(position))
        };
        match self.in_flight.take_if(counted) {
            Some(in_flight) if !planted!(NackCountedTwice) => self.apply(in_flight, out),
            Some(in_flight) => {
                self.in_flight = Some(in_flight);
                self.requeue_in_flight(out);
            }
            None => self.requeue_in_flight(out),
        }
    }

    fn apply(&mut self, in_flight: InFlight, out: &mut Vec<Action>) {
        let InFlight { pending, rest, floor, seek_epoch, .. } = in_flight;
        let current = seek_epoch == self.epochs.seek;
        if current {
            self.committed_delayed_floor = self.committed_delayed_floor.max(floor.unwrap_or_default());
            self.main_acks.closed(pending.main);
            self.delayed_acks.closed(pending.delayed);
            self.forget_attempts(&pending);
            pending.nacked.iter().for_each(|(position, not_before)| self.failed(*position, *not_before));
            pending.keys.iter().for_each(|key| self.kind.key(*key, KeyChange::Settled));
        }
        self.confirm(pending.requests, out);
        self.kind.committed();
        if current {
            self.send(rest, seek_epoch, out);
        } else {
            self.refuse_stale(rest.into_iter(), seek_epoch, out);
        }
    }

    fn forget_attempts(&mut self, settled: &PendingSettlement) {
        if self.attempts.is_empty() {
            return;
        }
        let passed = settled.passed.iter().map(main);
        for positions in settled.acked.iter().chain(settled.expired.iter()).chain(passed) {
            let (deliver_at, range) = (positions.deliver_at, positions.range);
            let within = Place { deliver_at, offset: range.from }..Place { deliver_at, offset: range.to };
            while let Some((position, _)) = self.attempts.range(within.clone()).next() {
                let position = *position;
                self.attempts.remove(&position);
            }
        }
        for position in settled.dead.keys() {
            self.attempts.remove(position);
        }
    }

    /// Returns the decisions in flight to the pending settlement, or refuses their requests after a seek.
    fn requeue_in_flight(&mut self, out: &mut Vec<Action>) {
        let Some(in_flight) = self.in_flight.take() else { return };
        let seek_epoch = in_flight.seek_epoch;
        if seek_epoch == self.epochs.seek {
            in_flight.into_parts().for_each(|part| self.pending.absorb(part));
        } else {
            self.refuse_stale(in_flight.into_parts(), seek_epoch, out);
        }
    }

    fn refuse_stale(
        &mut self,
        parts: impl Iterator<Item = PendingSettlement>,
        got: u64,
        out: &mut Vec<Action>,
    ) {
        let refusal = Refusal::StaleSeek { got, current: self.epochs.seek };
        self.refuse_all(parts.flat_map(|part| part.requests).collect(), refusal, out);
    }

    fn confirm(&mut self, requests: Vec<PendingRequest>, out: &mut Vec<Action>) {
        for request in requests {
            if let Some(consumer) = self.take_requester(&request) {
                out.push(Action::Confirm { consumer, request: request.number });
            }
        }
    }

    pub(in crate::subscription) fn refuse_all(
        &mut self,
        requests: Vec<PendingRequest>,
        refusal: Refusal,
        out: &mut Vec<Action>,
    ) {
        for request in requests {
            if let Some(consumer) = self.take_requester(&request) {
                out.push(Action::Refuse { consumer, request: Some(request.number), refusal });
            }
        }
    }

    /// Counts a request as answered and returns its consumer, unless the request's stream is gone.
    fn take_requester(&mut self, request: &PendingRequest) -> Option<ConsumerId> {
        let consumer = self.consumers.get_mut(request.member)?;
        if consumer.stream != request.stream {
            return None;
        }
        consumer.unconfirmed = consumer.unconfirmed.saturating_sub(1);
        Some(consumer.id)
    }
}
