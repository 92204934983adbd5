//! Handles failed attempts: a backoff, or a dead letter after the last attempt.

use meridian_model::{LogId, Offset, Place, UnixMs};

use crate::subscription::Dispatcher;
use crate::subscription::kind::KeyChange;
use crate::subscription::message::Message;
use crate::subscription::state::{InFlight, MemberId, WaitingFor};

impl Dispatcher {
    /// Records a failed attempt of a held message. The message is not redelivered before that is committed.
    pub(super) fn fail(&mut self, offset: Offset) {
        let Some(held) = self.end_lease(offset) else { return };
        let message = held.message;
        let failed = message.attempts.saturating_add(1);
        let not_before = self.now.plus_ms(self.rules.backoff.after(failed));
        if self.attempts_are_full(message.position()) {
            // The attempt table is full. Retry after the backoff without counting, so the message is neither lost
            // nor dead-lettered.
            self.kind.key(message.key, KeyChange::Released);
            self.redelivery.put(message, WaitingFor::Until(not_before));
            return;
        }
        self.kind.key(message.key, KeyChange::HeldDecided);
        if self.is_last(failed)
            && let Some(to) = self.outbox()
        {
            self.pending.dead.insert(message.position(), to);
            self.decided(&message);
        } else if planted!(AttemptNotCounted) {
            self.kind.key(message.key, KeyChange::AttemptCommitted);
            self.redelivery.put(message, WaitingFor::Until(not_before));
        } else {
            self.pending.nacked.insert(message.position(), not_before);
            self.redelivery.put(message, WaitingFor::Commit);
        }
    }

    /// Records a failed attempt of a claimed message that has not been read yet.
    pub(super) fn fail_unread(&mut self, position: Place, member: MemberId) {
        self.claims.take(position);
        self.decrement_held(member);
        if !self.attempts_are_full(position) {
            let failed = self.attempts.get(&position).map_or(1, |attempts| attempts.count.saturating_add(1));
            self.pending.nacked.insert(position, self.now.plus_ms(self.rules.backoff.after(failed)));
        }
    }

    /// Applies a committed failed attempt.
    pub(super) fn failed(&mut self, position: Place, not_before: UnixMs) {
        let offset = position.offset;
        if offset < self.log.start {
            return;
        }
        let attempts = self.attempts.entry(position).or_default();
        attempts.count += 1;
        attempts.not_before = not_before;
        let count = attempts.count;
        if position.is_delayed() && self.delayed_acks.is_decided(position, self.delayed.position) {
            // The message was acked in the meantime. The partition counts the attempt until an ack is committed.
            return self.pending.ack(position);
        }
        let Some(unassigned) =
            self.redelivery.get(offset).filter(|unassigned| unassigned.waits == WaitingFor::Commit)
        else {
            return;
        };
        let message = Message { attempts: count, ..unassigned.message };
        self.kind.key(message.key, KeyChange::AttemptCommitted);
        let waits = if self.is_last(count) { WaitingFor::Outbox } else { WaitingFor::Until(not_before) };
        self.redelivery.put(message, waits);
    }

    /// Dead-letters the messages that wait for the outbox, as far as it has capacity.
    pub(super) fn dead_letter_exhausted(&mut self) {
        while let Some(offset) = self.redelivery.first_dead()
            && let Some(to) = self.outbox()
            && let Some(unassigned) = self.redelivery.take(offset)
        {
            self.kind.key(unassigned.message.key, KeyChange::UnassignedDecided);
            self.pending.dead.insert(unassigned.message.position(), to);
            self.decided(&unassigned.message);
        }
    }

    /// Whether this many failures exhaust a message's attempts.
    pub(super) fn is_last(&self, failed: u32) -> bool {
        let early = u32::from(planted!(DeadEarly));
        self.rules.attempts_max.is_some_and(|max| failed + early >= max)
    }

    /// The destination for another dead letter, or `None` if it is unknown or a limit is reached.
    fn outbox(&mut self) -> Option<LogId> {
        let to = self.dead_letters_to?;
        let in_flight = self.in_flight.iter().flat_map(InFlight::parts).map(|part| part.dead.len());
        let room = self.outbox_room > self.pending.dead.len() + in_flight.sum::<usize>();
        let known = self.destinations.contains(&to);
        if !room || (!known && self.destinations.len() >= self.bounds.destinations_max) {
            return None;
        }
        self.destinations.insert(to);
        Some(to)
    }

    /// Whether recording a failed attempt of this message would exceed `attempts_max`.
    fn attempts_are_full(&self, position: Place) -> bool {
        let in_flight = self.in_flight.iter().flat_map(InFlight::parts).map(|part| part.nacked.len());
        let counted = self.attempts.len() + self.pending.nacked.len() + in_flight.sum::<usize>();
        counted >= self.bounds.attempts_max && !self.attempts.contains_key(&position)
    }
}
