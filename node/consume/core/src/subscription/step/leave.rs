//! Handles consumers that close, drain or time out.

use meridian_model::ConsumerId;

use crate::subscription::event::LeaveReason;
use crate::subscription::state::MemberId;
use crate::subscription::{Action, Dispatcher};

impl Dispatcher {
    pub(in crate::subscription) fn consumer_left(&mut self, consumer: ConsumerId, leaving: LeaveReason) {
        let Some(member) = self.consumers.member_of(consumer) else { return };
        match leaving {
            LeaveReason::Closed => {
                self.leases.of(member).into_iter().for_each(|position| self.release_lease(position.offset));
                self.forget(member);
            }
            LeaveReason::Lost => {
                let until = self.now.plus_ms(self.bounds.grace_ms);
                if let Some(consumer) = self.consumers.get_mut(member) {
                    consumer.lost_until = Some(until);
                    consumer.reset_stream();
                }
                self.watch(until);
            }
        }
    }

    pub(in crate::subscription) fn draining(&mut self, consumer: ConsumerId, out: &mut Vec<Action>) {
        let Some(member) = self.touch(consumer, None, out) else { return };
        if let Some(consumer) = self.consumers.get_mut(member) {
            consumer.draining = true;
        }
        self.drains.insert(member);
        self.kind.draining(member);
    }

    /// Completes the drain of consumers that hold no messages and have no unconfirmed requests.
    pub(in crate::subscription) fn drain(&mut self, out: &mut Vec<Action>) {
        if self.drains.is_empty() {
            return;
        }
        let early = planted!(DrainsEarly);
        for member in self.drains.clone() {
            let Some(consumer) = self.consumers.get(member).filter(|consumer| consumer.draining) else {
                self.drains.remove(&member);
                continue;
            };
            if early || (consumer.held == 0 && consumer.unconfirmed == 0) {
                out.push(Action::DrainComplete(consumer.id));
                self.leases.of(member).into_iter().for_each(|position| self.release_lease(position.offset));
                self.forget(member);
            }
        }
    }

    /// Removes a consumer that timed out. Each of its leases counts as a failed attempt.
    pub(in crate::subscription) fn lost(&mut self, member: MemberId) {
        self.leases.of(member).into_iter().for_each(|position| self.fail(position.offset));
        self.forget(member);
    }

    fn forget(&mut self, member: MemberId) {
        self.claims.keep_of(member, &[]);
        self.kind.left(member);
        self.consumers.remove(member);
        self.drains.remove(&member);
    }
}
