//! Delivers queued messages as far as credit and limits allow.

use meridian_model::UnixMs;

use crate::subscription::kind::{KeyChange, Popped, RangeLimits};
use crate::subscription::message::Message;
use crate::subscription::state::{MemberId, WaitingFor, one};
use crate::subscription::{Action, Delivery, Dispatcher};

impl Dispatcher {
    pub(in crate::subscription) fn deliver(&mut self, out: &mut Vec<Action>) {
        if self.grace_until.is_some() || self.beginning.is_some() {
            return;
        }
        while self.leases.len() + self.claims.len() < self.bounds.unacked_max {
            let limits = RangeLimits { main: &self.main_acks, delayed: &self.delayed_acks };
            let held_max = self.bounds.unacked_consumer_max;
            let Some((member, popped)) = self.kind.next(&self.consumers, held_max, &limits) else { return };
            match popped {
                Popped::New(message) => self.deliver_new(message, member, out),
                Popped::Again(offset) => {
                    // The message may have been settled or trimmed since it was queued.
                    let waiting = self
                        .redelivery
                        .get(offset)
                        .filter(|unassigned| unassigned.waits == WaitingFor::Consumer);
                    if let Some(message) = waiting.map(|unassigned| unassigned.message) {
                        self.deliver_again(message, member, out);
                    }
                }
            }
        }
    }

    fn deliver_new(&mut self, mut message: Message, member: MemberId, out: &mut Vec<Action>) {
        self.window.left(message.bytes);
        if message.offset < self.log.start {
            return;
        }
        if !self.unseen.is_empty() && self.unseen.contains(message.position()) {
            if message.is_delayed() {
                self.delayed_acks.decide(message.position(), self.delayed.position);
            }
            self.hold_key(message.position(), message.key);
            return;
        }
        // A claim or a failed attempt may have been recorded while the message was in the window.
        if !self.nothing_to_restore() && self.restore(&mut message) {
            return;
        }
        self.opened(&message);
        if message.acked {
            self.pending.ack(message.position());
            self.decided(&Message { key: 0, ..message });
            return;
        }
        if message.has_expired(self.now) {
            self.expire(Message { key: 0, ..message });
            return;
        }
        self.kind.key(message.key, KeyChange::Taken(member));
        self.send_delivery(message, member, out);
    }

    fn deliver_again(&mut self, message: Message, member: MemberId, out: &mut Vec<Action>) {
        self.redelivery.take(message.offset);
        if message.has_expired(self.now) {
            self.kind.key(message.key, KeyChange::UnassignedDecided);
            self.expire(message);
            return;
        }
        self.kind.key(message.key, KeyChange::TakenAgain(member));
        self.send_delivery(message, member, out);
    }

    fn expire(&mut self, message: Message) {
        self.pending.expired.insert(one(message.position()));
        self.decided(&message);
    }

    fn send_delivery(&mut self, message: Message, member: MemberId, out: &mut Vec<Action>) {
        let lease_until = self.now.plus_ms(self.rules.lease_ms);
        let Some(consumer) = self.consumers.get_mut(member) else { return };
        consumer.held += 1;
        consumer.credit.spend(message.bytes);
        let stale = u64::from(planted!(DeliversOldEpoch));
        let delivery = Delivery {
            consumer: consumer.id,
            position: message.position(),
            attempt: message.attempts.saturating_add(1),
            lease_until,
            epochs: super::super::Epochs { dispatch: self.epochs.dispatch - stale, ..self.epochs },
        };
        out.push(Action::Deliver(delivery));
        if planted!(DeliversTwice) && message.offset.0.is_multiple_of(5) {
            self.redelivery.put(message, WaitingFor::Until(UnixMs(self.now.0 + 1)));
        }
        self.leases.begin(message, member, lease_until);
    }
}
