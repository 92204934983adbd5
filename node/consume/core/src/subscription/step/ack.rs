//! Handles acks, nacks and lease extensions.

use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, OffsetRange, Place};

use crate::subscription::event::ConsumerRequest;
use crate::subscription::state::{MemberId, PendingRequest, one};
use crate::subscription::{Action, Dispatcher, Epochs, Refusal, Revoked};

/// The state of a request while it is handled. `late` is set if it carries an earlier dispatch epoch.
struct RequestContext {
    member: MemberId,
    late: bool,
    request: PendingRequest,
    /// At least part of the request was accepted, so it will be confirmed.
    accepted: bool,
}

impl Dispatcher {
    pub(in crate::subscription) fn acked(
        &mut self,
        incoming: ConsumerRequest<Vec<DelayedRange>>,
        out: &mut Vec<Action>,
    ) {
        let Some(mut context) = self.begin_request(&incoming, out) else { return };
        // An ack from an earlier dispatch epoch is accepted regardless of who holds the message now.
        if !context.late
            && let Err(refusal) =
                incoming.target.iter().try_for_each(|range| self.may_ack(context.member, *range))
        {
            return refuse(&incoming, refusal, out);
        }
        for range in &incoming.target {
            self.ack_range(&mut context, *range, &incoming, out);
        }
        self.confirm_on_commit(context);
    }

    pub(in crate::subscription) fn acked_cumulative(
        &mut self,
        incoming: &ConsumerRequest<Offset>,
        out: &mut Vec<Action>,
    ) {
        let Some(mut context) = self.begin_request(incoming, out) else { return };
        // Cap at the log end: nothing beyond it was delivered.
        let (below, start) = (incoming.target.min(self.window.end), Offset(0));
        if !self.rules.kind.is_owned() {
            return refuse(incoming, Refusal::CumulativeShared, out);
        }
        // Ack only what was delivered: a message that is due when the ack is applied may never have been.
        let held = self.leases.within(start, below).filter(|held| !held.message.is_delayed());
        let held: Vec<(Offset, MemberId)> = held.map(|held| (held.message.offset, held.member)).collect();
        context.accepted = !held.is_empty();
        let mut at = start;
        for (offset, member) in held {
            if offset >= at {
                let run = self.leases.run(member, offset, below);
                self.settle_run(member, run);
                at = run.to;
            }
        }
        let mine = Some(context.member);
        let unassigned =
            self.redelivery.within(start, below).filter(|unassigned| !unassigned.message.is_delayed());
        let had = unassigned.filter(|unassigned| unassigned.message.last == mine);
        let had: Vec<Offset> = had.map(|unassigned| unassigned.message.offset).collect();
        context.accepted |= !had.is_empty();
        had.into_iter().for_each(|offset| self.settle_unassigned(offset));
        for position in self.claims.of(context.member, below) {
            if self.admits_unseen(one(position)) {
                self.settle_unseen(context.member, one(position), out);
                context.accepted = true;
            } else {
                refuse(incoming, Refusal::TooManyAckRanges { offset: position.offset }, out);
            }
        }
        let first = self.main_acks.next_undecided(self.log.start);
        if first < incoming.target {
            refuse(incoming, Refusal::NotHeld { offset: first }, out);
        }
        context.accepted |= first >= incoming.target;
        self.confirm_on_commit(context);
    }

    pub(in crate::subscription) fn nacked(
        &mut self,
        incoming: ConsumerRequest<Vec<Place>>,
        out: &mut Vec<Action>,
    ) {
        let Some(mut context) = self.begin_request(&incoming, out) else { return };
        if let Err(refusal) = self.has_all(context.member, &incoming.target) {
            return refuse(&incoming, refusal, out);
        }
        // A message that is listed twice is no longer held the second time.
        for position in incoming.target.iter().copied() {
            if self.holds(context.member, position) {
                self.fail(position.offset);
            } else if self.claims.get(position) == Some(context.member) {
                self.fail_unread(position, context.member);
            }
        }
        context.accepted = !incoming.target.is_empty();
        self.confirm_on_commit(context);
    }

    /// Extends leases and confirms at once, because leases are not replicated.
    pub(in crate::subscription) fn extended(
        &mut self,
        incoming: &ConsumerRequest<Vec<Place>>,
        out: &mut Vec<Action>,
    ) {
        let Some(context) = self.begin_request(incoming, out) else { return };
        if let Err(refusal) = self.has_all(context.member, &incoming.target) {
            return refuse(incoming, refusal, out);
        }
        let until = self.now.plus_ms(self.rules.lease_ms);
        for position in incoming.target.iter().copied() {
            if self.holds(context.member, position) {
                self.leases.extend(position.offset, until);
            } else {
                self.claims.extend(position, until);
            }
        }
        if !incoming.target.is_empty() {
            out.push(Action::Confirm { consumer: incoming.consumer, request: incoming.request });
        }
    }

    /// Checks that a consumer holds or claims each of these messages. A request has one response, so it is checked
    /// as a whole before any of it takes effect.
    fn has_all(&self, member: MemberId, positions: &[Place]) -> Result<(), Refusal> {
        let has = |position: Place| self.holds(member, position) || self.claims.get(position) == Some(member);
        positions
            .iter()
            .find(|position| !has(**position))
            .map_or(Ok(()), |position| Err(self.why_not_held(*position, member)))
    }

    /// Checks that each of these messages is held by the consumer, or known to be acked.
    fn may_ack(&self, member: MemberId, positions: DelayedRange) -> Result<(), Refusal> {
        let DelayedRange { deliver_at, range } = positions;
        let acked = |from: Offset, to: Offset| {
            let unknown =
                if from < to { self.known.absent_in(OffsetRange::new(from, to)) } else { Vec::new() };
            let Some(offset) = unknown.first().map(|unknown| unknown.from) else { return Ok(()) };
            let is_unassigned = self
                .redelivery
                .get(offset)
                .is_some_and(|unassigned| unassigned.message.deliver_at == deliver_at);
            Err(if is_unassigned {
                self.why_not_held(Place { deliver_at, offset }, member)
            } else {
                Refusal::NotHeld { offset }
            })
        };
        let mut at = range.from;
        for held in
            self.leases.within(range.from, range.to).filter(|held| held.message.deliver_at == deliver_at)
        {
            let offset = held.message.offset;
            acked(at, offset)?;
            if held.member != member && !planted!(AcksForeign) {
                return Err(Refusal::Foreign { offset });
            }
            at = offset.plus(1);
        }
        acked(at, range.to)
    }

    fn holds(&self, member: MemberId, position: Place) -> bool {
        self.leases
            .get(position.offset)
            .is_some_and(|held| held.member == member && held.message.position() == position)
    }

    fn begin_request<T>(
        &mut self,
        incoming: &ConsumerRequest<T>,
        out: &mut Vec<Action>,
    ) -> Option<RequestContext> {
        let member = self.touch(incoming.consumer, Some(incoming.request), out)?;
        if let Err(refusal) = self.fenced(member, incoming.epochs) {
            refuse(incoming, refusal, out);
            return None;
        }
        let stream = self.consumers.get(member).map_or(0, |consumer| consumer.stream);
        let request = PendingRequest { member, stream, number: incoming.request };
        Some(RequestContext {
            member,
            late: incoming.epochs.dispatch < self.epochs.dispatch,
            request,
            accepted: false,
        })
    }

    fn fenced(&self, member: MemberId, epochs: Epochs) -> Result<(), Refusal> {
        let now = self.epochs;
        if epochs.seek != now.seek {
            return Err(Refusal::StaleSeek { got: epochs.seek, current: now.seek });
        }
        if epochs.dispatch > now.dispatch {
            return Err(Refusal::UnknownEpoch { got: epochs.dispatch, current: now.dispatch });
        }
        let fenced = self.rules.kind.is_owned() && !planted!(AcksUnfenced);
        if fenced && (epochs.owner != now.owner || !self.may_act(member)) {
            return Err(Refusal::StaleOwner { got: epochs.owner, current: now.owner });
        }
        let waiting = self.consumers.get(member).map_or(0, |consumer| consumer.unconfirmed);
        if waiting >= self.bounds.unconfirmed_max { Err(Refusal::Busy { since: self.now }) } else { Ok(()) }
    }

    /// Queues the request for confirmation with the next commit, if any of it was accepted.
    fn confirm_on_commit(&mut self, context: RequestContext) {
        if context.accepted {
            if let Some(consumer) = self.consumers.get_mut(context.member) {
                consumer.unconfirmed += 1;
            }
            self.pending.requests.push(context.request);
        }
    }

    fn ack_range<T>(
        &mut self,
        context: &mut RequestContext,
        positions: DelayedRange,
        incoming: &ConsumerRequest<T>,
        out: &mut Vec<Action>,
    ) {
        let DelayedRange { deliver_at, range } = positions;
        let mut at = range.from;
        while at < range.to {
            let held = self.leases.within(at, range.to).find(|held| held.message.deliver_at == deliver_at);
            let held = held.map(|held| (held.message.offset, held.member));
            let gap = OffsetRange::new(at, held.map_or(range.to, |(offset, _)| offset));
            if !gap.is_empty() {
                self.ack_gap(context, DelayedRange { deliver_at, range: gap }, incoming, out);
            }
            let Some((offset, member)) = held else { return };
            if member == context.member && deliver_at.0 == 0 {
                let run = self.leases.run(member, offset, range.to);
                self.settle_run(member, run);
                context.accepted = true;
                at = run.to;
                continue;
            }
            at = offset.plus(1);
            if member != context.member {
                self.revoke(member, Place { deliver_at, offset }, Revoked::Settled, out);
            }
            self.settle_held(offset);
            context.accepted = true;
        }
    }

    /// Acks messages that no consumer holds: they are already acked, unassigned or not delivered yet.
    fn ack_gap<T>(
        &mut self,
        context: &mut RequestContext,
        gap: DelayedRange,
        incoming: &ConsumerRequest<T>,
        out: &mut Vec<Action>,
    ) {
        let DelayedRange { deliver_at, range } = gap;
        let unassigned = self.redelivery.within(range.from, range.to);
        let unassigned = unassigned.filter(|unassigned| unassigned.message.deliver_at == deliver_at);
        let unassigned: Vec<Offset> = unassigned.map(|unassigned| unassigned.message.offset).collect();
        let mut rest = OffsetRange::new(range.from, range.from);
        for offset in unassigned.into_iter().chain([range.to]) {
            rest.to = offset;
            self.ack_rest(context, DelayedRange { deliver_at, range: rest }, incoming, out);
            rest.from = offset.plus(1);
            if offset == range.to {
                return;
            }
            if context.late {
                self.settle_unassigned(offset);
                context.accepted = true;
            } else {
                refuse(incoming, self.why_not_held(Place { deliver_at, offset }, context.member), out);
            }
        }
    }

    fn ack_rest<T>(
        &mut self,
        context: &mut RequestContext,
        rest: DelayedRange,
        incoming: &ConsumerRequest<T>,
        out: &mut Vec<Action>,
    ) {
        if rest.range.is_empty() {
            return;
        }
        let unknown = self.known.absent_in(rest.range);
        context.accepted |= unknown.is_empty();
        for range in unknown {
            let offset = range.from;
            let positions = DelayedRange { range, ..rest };
            if !context.late || range.to > self.log.end {
                refuse(incoming, Refusal::NotHeld { offset }, out);
            } else if rest.deliver_at > self.delayed.stamp {
                // An earlier dispatcher cannot have seen a later timestamp.
                refuse(incoming, Refusal::NotDue { offset }, out);
            } else if self.known.is_full() || !self.admits_unseen(positions) {
                refuse(incoming, Refusal::TooManyAckRanges { offset }, out);
            } else {
                self.settle_unseen(context.member, positions, out);
                context.accepted = true;
            }
        }
    }

    /// Whether settling these undelivered messages stays within the limit on acked ranges.
    fn admits_unseen(&self, positions: DelayedRange) -> bool {
        match positions.deliver_at.0 {
            0 => self.main_acks.admits(positions.range.from),
            _ => self.delayed_acks.admits_unread(positions, self.delayed.position),
        }
    }

    /// Acks messages that only an earlier dispatcher delivered. This one will not deliver them.
    fn settle_unseen(&mut self, by: MemberId, positions: DelayedRange, out: &mut Vec<Action>) {
        for (position, member) in self.claims.drop_within(positions) {
            self.decrement_held(member);
            if member != by {
                self.revoke(member, position, Revoked::Settled, out);
            }
        }
        if positions.deliver_at.0 > 0 {
            self.delayed_acks.opened();
            self.delayed_acks.decide_unread(positions);
            self.pending.delayed += 1;
        } else {
            self.main_acks.opened();
            self.main_acks.decide(positions.range);
            self.pending.main += 1;
        }
        self.unseen.insert(positions);
        self.known.insert(positions.range);
        self.pending.acked.insert(positions);
        self.pending.forget_nacks(positions);
    }

    fn why_not_held(&self, position: Place, member: MemberId) -> Refusal {
        let offset = position.offset;
        match (self.leases.get(offset), self.redelivery.get(offset)) {
            (Some(held), _) if held.member != member => Refusal::Foreign { offset },
            (None, Some(unassigned)) if unassigned.message.last == Some(member) => {
                Refusal::LeaseEnded { offset }
            }
            _ => Refusal::NotHeld { offset },
        }
    }
}

fn refuse<T>(incoming: &ConsumerRequest<T>, refusal: Refusal, out: &mut Vec<Action>) {
    out.push(Action::Refuse { consumer: incoming.consumer, request: Some(incoming.request), refusal });
}
