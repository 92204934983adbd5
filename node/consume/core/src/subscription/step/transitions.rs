//! State transitions of a delivered message: it is acked or becomes unassigned.

use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, OffsetRange, Place};

use crate::subscription::kind::KeyChange;
use crate::subscription::message::Message;
use crate::subscription::state::{Lease, MemberId, WaitingFor, main, one};
use crate::subscription::{Action, Dispatcher, Revoked};

impl Dispatcher {
    /// Ends the lease on a message and returns it.
    pub(super) fn end_lease(&mut self, offset: Offset) -> Option<Lease> {
        let mut held = self.leases.end(offset)?;
        self.decrement_held(held.member);
        held.message.last = Some(held.member);
        Some(held)
    }

    /// Records that a consumer holds or claims one message fewer.
    pub(super) fn decrement_held(&mut self, member: MemberId) {
        self.consumers.decrement_held(member);
        self.kind.has_room(member);
    }

    /// Notifies a consumer that it no longer holds a message.
    pub(super) fn revoke(&self, member: MemberId, position: Place, why: Revoked, out: &mut Vec<Action>) {
        if let Some(consumer) = self.consumers.get(member) {
            out.push(Action::Revoke { consumer: consumer.id, position, why });
        }
    }

    /// Makes a held message available for redelivery without counting an attempt.
    pub(super) fn release_lease(&mut self, offset: Offset) {
        let Some(held) = self.end_lease(offset) else { return };
        self.kind.key(held.message.key, KeyChange::Released);
        // A claimed message may have been held despite a running backoff or exhausted attempts.
        let not_before =
            self.attempts.get(&held.message.position()).map(|attempts| self.not_before(*attempts));
        let waits = match not_before.filter(|time| *time > self.now) {
            _ if self.is_last(held.message.attempts) => WaitingFor::Outbox,
            Some(time) => WaitingFor::Until(time),
            None => WaitingFor::Consumer,
        };
        self.redelivery.put(held.message, waits);
        if waits == WaitingFor::Consumer {
            self.kind.push_again(&held.message);
        }
    }

    /// Acks a run of adjacent ordinary messages that one consumer holds.
    pub(super) fn settle_run(&mut self, member: MemberId, run: OffsetRange) {
        let mut messages = 0;
        for offset in (run.from.0..run.to.0).map(Offset) {
            let Some(held) = self.leases.end(offset) else { continue };
            messages += 1;
            let key = held.message.key;
            if key != 0 && self.kind.keeps_keys() {
                self.kind.key(key, KeyChange::HeldDecided);
                self.pending.keys.push(key);
            }
        }
        self.consumers.decrement_held_by(member, messages);
        self.kind.has_room(member);
        self.acknowledge(main(run));
        self.main_acks.decide(run);
        self.pending.main += messages;
    }

    /// Acks a held message.
    pub(super) fn settle_held(&mut self, offset: Offset) {
        let Some(held) = self.end_lease(offset) else { return };
        self.kind.key(held.message.key, KeyChange::HeldDecided);
        self.acknowledge(one(held.message.position()));
        self.decided(&held.message);
    }

    /// Acks an unassigned message.
    pub(super) fn settle_unassigned(&mut self, offset: Offset) {
        let Some(unassigned) = self.redelivery.take(offset) else { return };
        if unassigned.waits == WaitingFor::Commit {
            // Its key already counts it as being decided. A nack in flight is committed before this ack.
            self.pending.nacked.remove(&unassigned.message.position());
        } else {
            self.kind.key(unassigned.message.key, KeyChange::UnassignedDecided);
        }
        self.acknowledge(one(unassigned.message.position()));
        self.decided(&unassigned.message);
    }

    fn acknowledge(&mut self, positions: DelayedRange) {
        let range = positions.range;
        let positions = if planted!(AcksDelayedAsOrdinary) { main(range) } else { positions };
        if planted!(AckForgotten) {
            let kept = (range.from.0..range.to.0).filter(|offset| !offset.is_multiple_of(7)).map(Offset);
            kept.for_each(|offset| {
                self.pending.acked.insert(DelayedRange { range: OffsetRange::one(offset), ..positions });
            });
        } else {
            self.pending.acked.insert(positions);
        }
        self.known.insert(range);
    }

    /// Marks a message as decided; the next commit settles it.
    pub(super) fn decided(&mut self, message: &Message) {
        if message.is_delayed() {
            self.delayed_acks.decide(message.position(), self.delayed.position);
            self.pending.delayed += 1;
        } else {
            self.main_acks.decide(OffsetRange::one(message.offset));
            self.pending.main += 1;
        }
        if message.key != 0 && self.kind.keeps_keys() {
            self.pending.keys.push(message.key);
        }
    }

    /// Counts a message that left the read window and is not settled.
    pub(super) fn opened(&mut self, message: &Message) {
        match message.is_delayed() {
            true => self.delayed_acks.opened(),
            false => self.main_acks.opened(),
        }
    }

    /// Stops counting a message that was removed without being settled.
    pub(super) fn closed(&mut self, message: &Message) {
        match message.is_delayed() {
            true => self.delayed_acks.closed(1),
            false => self.main_acks.closed(1),
        }
    }
}
