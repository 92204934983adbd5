//! Shared: messages go round-robin to the consumers that can take them.

use super::queue::Queue;
use super::round_robin::{RUN_MAX, RoundRobin};
use super::{Consumers, MemberId, Popped, RangeLimits};

/// Shared assignment, with one queue for all consumers.
///
/// In its turn a consumer gets its share of the queue as a run of adjacent messages. Adjacent messages are acked
/// together and form one range, whereas alternating single messages would form one range each.
#[derive(Debug, Default)]
pub(in crate::subscription) struct Shared {
    pub(super) queue: Queue,
    turns: RoundRobin,
    /// Messages left in the current turn.
    left: usize,
}

impl Shared {
    pub(super) fn has_room(&mut self, member: MemberId) {
        self.turns.enter(member);
    }

    pub(super) fn next(
        &mut self,
        consumers: &Consumers,
        held_max: usize,
        limits: &RangeLimits<'_>,
    ) -> Option<(MemberId, Popped)> {
        while let Some(member) = self.turns.first() {
            if !consumers.get(member).is_some_and(|consumer| consumer.has_room(held_max)) {
                self.turns.leave();
                self.left = 0;
                continue;
            }
            if self.left == 0 {
                self.left = self.queue.len().div_ceil(self.turns.len()).clamp(1, RUN_MAX);
            }
            let popped = self.queue.pop(limits)?;
            self.left -= 1;
            if self.left == 0 {
                self.turns.rotate();
            }
            return Some((member, popped));
        }
        None
    }
}
