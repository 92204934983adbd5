//! Leases: the messages that consumers hold, and their expiry times.

use std::collections::{BTreeMap, VecDeque};

use meridian_model::{Offset, OffsetRange, Place, UnixMs};

use super::MemberId;
use crate::subscription::message::Message;

/// A consumer's lease on one message.
#[derive(Clone, Copy, Debug)]
pub(in crate::subscription) struct Lease {
    pub(in crate::subscription) message: Message,
    pub(in crate::subscription) member: MemberId,
    pub(in crate::subscription) until: UnixMs,
}

/// All leases. They have the same length and time is monotonic, so they expire in the order in which they begin and
/// the expiry queue needs no sorting.
#[derive(Debug, Default)]
pub(in crate::subscription) struct Leases {
    held: BTreeMap<Offset, Lease>,
    /// Expiry times in order. Entries of leases that were extended or ended are skipped.
    ends: VecDeque<(UnixMs, Offset)>,
}

impl Leases {
    pub(in crate::subscription) fn len(&self) -> usize {
        self.held.len()
    }

    pub(in crate::subscription) fn get(&self, offset: Offset) -> Option<&Lease> {
        self.held.get(&offset)
    }

    pub(in crate::subscription) fn begin(&mut self, message: Message, member: MemberId, until: UnixMs) {
        self.held.insert(message.offset, Lease { message, member, until });
        self.queue(until, message.offset);
    }

    /// Extends a lease; never shortens it.
    pub(in crate::subscription) fn extend(&mut self, offset: Offset, until: UnixMs) {
        let Some(held) = self.held.get_mut(&offset) else { return };
        if held.until < until {
            held.until = until;
            self.queue(until, offset);
        }
    }

    pub(in crate::subscription) fn end(&mut self, offset: Offset) -> Option<Lease> {
        self.held.remove(&offset)
    }

    /// The offset of the next message whose lease has expired.
    pub(in crate::subscription) fn next_ended(&mut self, now: UnixMs) -> Option<Offset> {
        let (until, offset) = self.first()?;
        (until <= now).then_some(offset)
    }

    /// When the next lease expires.
    pub(in crate::subscription) fn ends_next(&mut self) -> Option<UnixMs> {
        self.first().map(|(until, _)| until)
    }

    /// The leases in `[from, to)`, in offset order.
    pub(in crate::subscription) fn within(&self, from: Offset, to: Offset) -> impl Iterator<Item = &Lease> {
        self.held.range(from..to.max(from)).map(|(_, held)| held)
    }

    /// The run of adjacent ordinary messages that one consumer holds, from `from` up to at most `to` (exclusive).
    pub(in crate::subscription) fn run(&self, member: MemberId, from: Offset, to: Offset) -> OffsetRange {
        let mut run = OffsetRange::new(from, from);
        for held in self.within(from, to) {
            if held.member != member || held.message.is_delayed() || held.message.offset != run.to {
                break;
            }
            run.to = run.to.plus(1);
        }
        run
    }

    /// The positions that one consumer holds. Scans all leases, so use it only for joins and leaves.
    pub(in crate::subscription) fn of(&self, member: MemberId) -> Vec<Place> {
        self.held.values().filter(|held| held.member == member).map(|held| held.message.position()).collect()
    }

    fn first(&mut self) -> Option<(UnixMs, Offset)> {
        while let Some((until, offset)) = self.ends.front().copied() {
            if self.held.get(&offset).is_some_and(|held| held.until == until) {
                return Some((until, offset));
            }
            self.ends.pop_front();
        }
        None
    }

    fn queue(&mut self, until: UnixMs, offset: Offset) {
        self.ends.push_back((until, offset));
        // Remove stale entries once they outnumber the live ones, which keeps the queue proportional to the leases.
        if self.ends.len() > 2 * self.held.len() + 64 {
            let held = &self.held;
            self.ends.retain(|(until, offset)| held.get(offset).is_some_and(|held| held.until == *until));
        }
    }
}
