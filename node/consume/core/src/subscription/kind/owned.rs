//! Exclusive and failover: one consumer, whose ownership is committed before its first delivery.

use super::queue::Queue;
use super::{Consumers, MemberId, Message, Offset, Popped, RangeLimits};
use crate::subscription::Token;

/// Assignment to a single owner, from one queue.
#[derive(Debug, Default)]
pub(in crate::subscription) struct Owned {
    pub(super) queue: Queue,
    /// The committed owner.
    pub(in crate::subscription) owner: Option<MemberId>,
    /// The consumer whose ownership is being committed.
    pub(in crate::subscription) proposed: Option<(Token, MemberId)>,
    /// The owner gets no more messages, because a higher-ranked consumer waits for it to finish.
    pub(in crate::subscription) yields: bool,
    /// The end offset (exclusive) of the batch that is partly delivered to the owner, if any.
    within: Option<Offset>,
}

impl Owned {
    /// Forgets the partly delivered batch, because the owner or its stream changed, or the queue was cleared.
    pub(in crate::subscription) fn reset_batch(&mut self) {
        self.within = None;
    }

    pub(super) fn left(&mut self, member: MemberId) {
        self.reset_batch();
        if self.owner == Some(member) {
            self.owner = None;
            self.yields = false;
        }
    }

    pub(super) fn next(
        &mut self,
        consumers: &Consumers,
        held_max: usize,
        limits: &RangeLimits<'_>,
    ) -> Option<(MemberId, Popped)> {
        let named = self.proposed.filter(|_| planted!(DeliversBeforeOwned)).map(|(_, member)| member);
        let owner = self.owner.filter(|_| self.proposed.is_none() && !self.yields).or(named)?;
        let consumer = consumers.get(owner)?;
        let is_rest = |message: &Message| self.within == Some(message.batch_end);
        let rest =
            || consumer.has_room_for_rest(held_max) && self.queue.next_new(limits).is_some_and(is_rest);
        if !consumer.has_room(held_max) && !rest() {
            return None;
        }
        let popped = self.queue.pop(limits)?;
        self.within = match popped {
            Popped::New(message) => Some(message.batch_end).filter(|end| message.offset.plus(1) < *end),
            Popped::Again(_) => None,
        };
        Some((owner, popped))
    }

    /// The consumer that should own the partition: the lowest priority value, with ties broken differently in each
    /// partition.
    pub(in crate::subscription) fn candidate(consumers: &Consumers) -> Option<MemberId> {
        let open = consumers.iter().filter(|(_, consumer)| consumer.is_open());
        open.min_by_key(|(member, consumer)| (consumer.rank(), *member)).map(|(member, _)| member)
    }
}
