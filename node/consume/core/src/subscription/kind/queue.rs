//! The queue of messages that wait for a consumer: redeliveries first, then due messages, then new ones.

use std::collections::{BTreeMap, VecDeque};

use super::{AckTracker, DelayedAckTracker, Message, Offset};

/// The limits on acked ranges, which decide whether a message may leave the read window.
pub(in crate::subscription) struct RangeLimits<'a> {
    pub(in crate::subscription) main: &'a AckTracker,
    pub(in crate::subscription) delayed: &'a DelayedAckTracker,
}

/// A message taken from a queue.
#[derive(Clone, Copy, Debug)]
pub(in crate::subscription) enum Popped {
    /// A redelivery. The message may have been settled since it was queued.
    Again(Offset),
    /// A first delivery by this dispatcher.
    New(Message),
}

/// Messages that wait for a consumer.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Redeliveries, as offset and key hash.
    again: BTreeMap<Offset, u64>,
    /// Messages that were parked behind their key and then released.
    released: VecDeque<Message>,
    due: VecDeque<Message>,
    fresh: VecDeque<Message>,
}

/// The contents of a drained queue.
pub(super) struct QueueContents {
    pub(super) again: BTreeMap<Offset, u64>,
    pub(super) new: Vec<Message>,
}

impl RangeLimits<'_> {
    pub(in crate::subscription) fn admit(&self, message: &Message) -> bool {
        match message.is_delayed() {
            true => self.delayed.admits(message.position()),
            false => self.main.admits(message.offset),
        }
    }
}

impl Queue {
    pub(super) fn push(&mut self, message: Message) {
        match message.is_delayed() {
            true => self.due.push_back(message),
            false => self.fresh.push_back(message),
        }
    }

    pub(super) fn push_again(&mut self, offset: Offset, key: u64) {
        self.again.insert(offset, key);
    }

    /// Queues the released messages of one key ahead of new ordinary messages.
    pub(super) fn release(&mut self, messages: VecDeque<Message>) {
        // Delayed and ordinary messages have separate range limits, so a delayed one must not block the others.
        let (due, fresh): (VecDeque<_>, VecDeque<_>) = messages.into_iter().partition(Message::is_delayed);
        self.due.extend(due);
        self.released.extend(fresh);
    }

    pub(super) fn pop(&mut self, limits: &RangeLimits<'_>) -> Option<Popped> {
        if let Some((offset, _)) = self.again.pop_first() {
            return Some(Popped::Again(offset));
        }
        for queue in [&mut self.released, &mut self.due, &mut self.fresh] {
            if queue.front().is_some_and(|message| limits.admit(message)) {
                return queue.pop_front().map(Popped::New);
            }
        }
        None
    }

    /// The message that `pop` would return, if it is a first delivery.
    pub(super) fn next_new(&self, limits: &RangeLimits<'_>) -> Option<&Message> {
        if !self.again.is_empty() {
            return None;
        }
        let mut fronts = [&self.released, &self.due, &self.fresh].into_iter().filter_map(VecDeque::front);
        fronts.find(|message| limits.admit(message))
    }

    pub(super) fn len(&self) -> usize {
        self.again.len() + self.released.len() + self.due.len() + self.fresh.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.again.is_empty() && self.released.is_empty() && self.due.is_empty() && self.fresh.is_empty()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Removes and returns all messages.
    pub(super) fn empty(&mut self) -> QueueContents {
        let Queue { again, released, due, fresh } = std::mem::take(self);
        QueueContents { again, new: released.into_iter().chain(due).chain(fresh).collect() }
    }
}
