//! Round-robin order of the consumers that may be able to take messages.

use std::collections::{BTreeSet, VecDeque};

use super::MemberId;

/// Maximum messages per consumer and turn.
pub(super) const RUN_MAX: usize = 64;

/// A ring of consumers without duplicates.
#[derive(Debug, Default)]
pub(super) struct RoundRobin {
    ring: VecDeque<MemberId>,
    members: BTreeSet<MemberId>,
}

impl RoundRobin {
    pub(super) fn enter(&mut self, member: MemberId) {
        if self.members.insert(member) {
            self.ring.push_back(member);
        }
    }

    /// The number of consumers in the ring.
    pub(super) fn len(&self) -> usize {
        self.ring.len()
    }

    /// The consumer whose turn it is.
    pub(super) fn first(&self) -> Option<MemberId> {
        self.ring.front().copied()
    }

    /// Moves the first consumer to the back.
    pub(super) fn rotate(&mut self) {
        if self.ring.len() > 1 {
            self.ring.rotate_left(1);
        }
    }

    /// Removes the first consumer.
    pub(super) fn leave(&mut self) {
        if let Some(member) = self.ring.pop_front() {
            self.members.remove(&member);
        }
    }
}
