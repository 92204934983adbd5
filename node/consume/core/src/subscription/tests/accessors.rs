//! Test-only accessors for a dispatcher's private state.

use meridian_model::{ConsumerId, Offset};

use crate::subscription::Dispatcher;

impl Dispatcher {
    /// Messages in the window, and the most that one consumer holds.
    pub(super) fn sizes(&self) -> (usize, usize) {
        let held = self.consumers.iter().map(|(_, consumer)| consumer.held).max();
        (self.window.waiting, held.unwrap_or_default())
    }

    /// Whether a message is leased.
    pub(super) fn is_held(&self, offset: Offset) -> bool {
        self.leases.get(offset).is_some()
    }

    /// The last holder of an unassigned message, if it is still a member.
    pub(super) fn taken_from(&self, offset: Offset) -> Option<ConsumerId> {
        let last = self.redelivery.get(offset)?.message.last?;
        self.consumers.get(last).map(|consumer| consumer.id)
    }

    pub(super) fn floor(&self) -> u64 {
        self.main_acks.floor().0
    }

    /// The worst-case number of acked ranges, over all orders of settling the ordinary messages that left the
    /// window.
    pub(super) fn ranges_at_worst(&self) -> usize {
        let (from, to) = (self.main_acks.floor().plus(1), Offset(u64::MAX));
        let held = self.leases.within(from, to).map(|held| held.message);
        let unassigned = self.redelivery.within(from, to).map(|unassigned| unassigned.message);
        self.main_acks.ranges() + held.chain(unassigned).filter(|message| !message.is_delayed()).count()
    }

    /// Whether the limit on acked ranges blocks messages in the window.
    pub(super) fn is_held_back(&self) -> bool {
        !self.main_acks.admits(self.window.next) && self.window.waiting > 0
    }
}
