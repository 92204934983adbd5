//! Unassigned messages: delivered before, not settled, and held by no consumer.

use std::collections::{BTreeMap, BTreeSet};

use meridian_model::{Offset, UnixMs};

use crate::subscription::message::Message;

/// What an unassigned message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::subscription) enum WaitingFor {
    /// The commit of its failed attempt.
    Commit,
    /// The end of its backoff.
    Until(UnixMs),
    /// A consumer.
    Consumer,
    /// Capacity in the dead-letter outbox.
    Outbox,
}

/// An unassigned message and what it waits for.
#[derive(Clone, Copy, Debug)]
pub(in crate::subscription) struct Unassigned {
    pub(in crate::subscription) message: Message,
    pub(in crate::subscription) waits: WaitingFor,
}

/// All unassigned messages. The limit on acked ranges bounds their number.
#[derive(Debug, Default)]
pub(in crate::subscription) struct Redelivery {
    unassigned: BTreeMap<Offset, Unassigned>,
    by_time: BTreeSet<(UnixMs, Offset)>,
    outbox: BTreeSet<Offset>,
}

impl Redelivery {
    pub(in crate::subscription) fn put(&mut self, message: Message, waits: WaitingFor) {
        self.take(message.offset);
        match waits {
            WaitingFor::Until(time) => {
                self.by_time.insert((time, message.offset));
            }
            WaitingFor::Outbox => {
                self.outbox.insert(message.offset);
            }
            WaitingFor::Commit | WaitingFor::Consumer => {}
        }
        self.unassigned.insert(message.offset, Unassigned { message, waits });
    }

    pub(in crate::subscription) fn take(&mut self, offset: Offset) -> Option<Unassigned> {
        let unassigned = self.unassigned.remove(&offset)?;
        match unassigned.waits {
            WaitingFor::Until(time) => {
                self.by_time.remove(&(time, offset));
            }
            WaitingFor::Outbox => {
                self.outbox.remove(&offset);
            }
            WaitingFor::Commit | WaitingFor::Consumer => {}
        }
        Some(unassigned)
    }

    pub(in crate::subscription) fn get(&self, offset: Offset) -> Option<&Unassigned> {
        self.unassigned.get(&offset)
    }

    /// Returns a message whose backoff has ended, which from now on waits for a consumer.
    pub(in crate::subscription) fn next_due(&mut self, now: UnixMs) -> Option<Message> {
        let (time, offset) = self.by_time.first().copied()?;
        let early = if planted!(BackoffIgnored) { 1_000 } else { 0 };
        if time > now.plus_ms(early) {
            return None;
        }
        let unassigned = self.take(offset)?;
        self.put(unassigned.message, WaitingFor::Consumer);
        Some(unassigned.message)
    }

    /// When the next backoff ends.
    pub(in crate::subscription) fn due_next(&self) -> Option<UnixMs> {
        self.by_time.first().map(|(time, _)| *time)
    }

    /// The first message that waits for capacity in the dead-letter outbox.
    pub(in crate::subscription) fn first_dead(&self) -> Option<Offset> {
        self.outbox.first().copied()
    }

    /// The unassigned messages in `[from, to)`.
    pub(in crate::subscription) fn within(
        &self,
        from: Offset,
        to: Offset,
    ) -> impl Iterator<Item = &Unassigned> {
        self.unassigned.range(from..to.max(from)).map(|(_, unassigned)| unassigned)
    }
}
