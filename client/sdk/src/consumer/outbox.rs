//! Queues the acks, nacks and lease extensions that have not been sent yet.
//!
//! Those that arrive while a request with the same action and partition is in flight are coalesced into one request.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use tokio::time::Instant;

use super::hold::{Epochs, Slot};
use super::settling::Waiter;

/// Maximum ranges in one request, which is the limit that nodes accept.
pub(super) const RANGES_MAX: usize = 4_096;

/// What the application does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ActionKind {
    Ack,
    Nack,
    Extend,
}

/// What all ranges of one request share: the partition, the epochs and the action.
pub(super) type RequestKey = (Slot, Epochs, ActionKind);

/// An action on the offsets `[from, to)`.
#[derive(Debug)]
pub(super) struct Action {
    pub(super) from: u64,
    pub(super) to: u64,
    /// 0 if the messages were not delayed.
    pub(super) deliver_at_ms: u64,
    pub(super) waiter: Waiter,
}

impl Action {
    /// Splits the range in half. A range of one message is returned unchanged.
    fn halves(self) -> Vec<Action> {
        let middle = self.from + (self.to - self.from) / 2;
        if middle == self.from {
            return vec![self];
        }
        let (front, behind) = self.waiter.split();
        let Action { from, to, deliver_at_ms, .. } = self;
        vec![
            Action { from, to: middle, deliver_at_ms, waiter: front },
            Action { from: middle, to, deliver_at_ms, waiter: behind },
        ]
    }
}

#[derive(Debug, Default)]
struct KeyQueue {
    /// Groups to resend as separate requests, in this order, after a rejection or a lost response.
    parts: VecDeque<Vec<Action>>,
    open: Vec<Action>,
    /// Whether a request is in flight.
    busy: bool,
    not_before: Option<Instant>,
}

impl KeyQueue {
    fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.open.is_empty()
    }

    fn take(&mut self) -> Vec<Action> {
        if let Some(part) = self.parts.pop_front() {
            return part;
        }
        let left = if self.open.len() > RANGES_MAX { self.open.split_off(RANGES_MAX) } else { Vec::new() };
        std::mem::replace(&mut self.open, left)
    }
}

/// All actions that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    queues: BTreeMap<RequestKey, KeyQueue>,
    /// The key of the last request, for round-robin.
    last: Option<RequestKey>,
    count: usize,
}

impl Outbox {
    /// The number of queued ranges.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Queues a range. Returns whether the task must be woken, which is unnecessary if other ranges are already queued
    /// under this key or a response is pending.
    pub(super) fn add(&mut self, key: RequestKey, action: Action) -> bool {
        let queue = self.queues.entry(key).or_default();
        let wakeup = !queue.busy && queue.is_empty();
        queue.open.push(action);
        self.count += 1;
        wakeup
    }

    /// Takes the ranges of the next request, in offset order. Its key stays busy until [`Outbox::free`]. `is_attached`
    /// tells whether a partition can take requests.
    pub(super) fn next(
        &mut self,
        now: Instant,
        is_attached: impl Fn(Slot) -> bool,
    ) -> Option<(RequestKey, Vec<Action>)> {
        let ready = |key: &RequestKey, queue: &KeyQueue| {
            !queue.busy
                && !queue.is_empty()
                && queue.not_before.is_none_or(|at| at <= now)
                && is_attached(key.0)
        };
        let begin = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.queues.range((begin, Bound::Unbounded)).find(|(key, queue)| ready(key, queue));
        let found = behind.or_else(|| self.queues.iter().find(|(key, queue)| ready(key, queue)));
        let key = *found?.0;
        let queue = self.queues.get_mut(&key)?;
        (queue.busy, queue.not_before) = (true, None);
        let mut actions = queue.take();
        actions.sort_by_key(|action| action.from);
        self.count -= actions.len();
        self.last = Some(key);
        Some((key, actions))
    }

    /// Releases a key whose request was answered or lost.
    pub(super) fn free(&mut self, key: RequestKey) {
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.busy = false;
            if queue.is_empty() {
                self.queues.remove(&key);
            }
        }
    }

    /// Queues ranges to be resent unchanged, ahead of the others with this key.
    pub(super) fn again(&mut self, key: RequestKey, actions: Vec<Action>, not_before: Option<Instant>) {
        self.count += actions.len();
        let queue = self.queues.entry(key).or_default();
        queue.not_before = not_before;
        queue.parts.push_front(actions);
    }

    /// Queues ranges that were rejected together to be resent as two requests.
    pub(super) fn split(&mut self, key: RequestKey, mut actions: Vec<Action>) {
        if actions.len() == 1 {
            actions = actions.into_iter().flat_map(Action::halves).collect();
        }
        let behind = actions.split_off(actions.len() / 2);
        self.again(key, behind, None);
        self.again(key, actions, None);
    }

    /// Removes and returns the queued ranges of a partition that has ended.
    pub(super) fn give_up(&mut self, slot: Slot) -> Vec<Action> {
        let mut gone = Vec::new();
        for (_, queue) in self.queues.iter_mut().filter(|((of, ..), _)| *of == slot) {
            gone.extend(queue.parts.drain(..).flatten());
            gone.append(&mut queue.open);
        }
        self.queues.retain(|_, queue| queue.busy || !queue.is_empty());
        self.count -= gone.len();
        gone
    }

    /// When the next deferred request is due.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        let put_off = self.queues.values().filter(|queue| !queue.busy).filter_map(|queue| queue.not_before);
        put_off.filter(|at| *at > now).min()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ACK: RequestKey = (Slot(1), Epochs { dispatch: 5, owner: 0, seek: 0 }, ActionKind::Ack);

    fn action(offset: u64) -> Action {
        Action { from: offset, to: offset + 1, deliver_at_ms: 0, waiter: Waiter::none() }
    }

    fn sent(outbox: &mut Outbox) -> Option<(RequestKey, Vec<u64>)> {
        let (key, sent) = outbox.next(Instant::now(), |_| true)?;
        Some((key, sent.into_iter().map(|action| action.from).collect()))
    }

    #[tokio::test]
    async fn actions_coalesce_while_request_is_in_flight() {
        let mut outbox = Outbox::default();
        assert!(outbox.add(ACK, action(7)), "news");
        assert_eq!(sent(&mut outbox), Some((ACK, vec![7])));
        for offset in [10, 9, 8] {
            assert!(!outbox.add(ACK, action(offset)), "an answer will come first");
        }
        assert_eq!((sent(&mut outbox), outbox.len()), (None, 3));
        outbox.free(ACK);
        assert_eq!(sent(&mut outbox), Some((ACK, vec![8, 9, 10])));
        outbox.free(ACK);
        assert!(outbox.queues.is_empty(), "nothing is kept of what is over");
    }

    #[tokio::test]
    async fn outbox_rotates_partitions_and_skips_detached() {
        let mut outbox = Outbox::default();
        let other = (Slot(2), ACK.1, ActionKind::Ack);
        for offset in 0..RANGES_MAX as u64 + 1 {
            assert_eq!(outbox.add(ACK, action(offset)), offset == 0);
        }
        assert!(outbox.add(other, action(1)));
        let (key, first) = outbox.next(Instant::now(), |slot| slot != Slot(2)).expect("something");
        assert_eq!((key, first.len()), (ACK, RANGES_MAX));
        outbox.free(ACK);
        assert_eq!(sent(&mut outbox).map(|(key, _)| key), Some(other));
        assert_eq!(sent(&mut outbox), Some((ACK, vec![RANGES_MAX as u64])));
    }

    #[tokio::test]
    async fn rejected_request_is_bisected() {
        let mut outbox = Outbox::default();
        for offset in 0..5 {
            outbox.add(ACK, action(offset));
        }
        let mut alone = Vec::new();
        while let Some((key, sent)) = outbox.next(Instant::now(), |_| true) {
            outbox.free(key);
            match sent.len() {
                1 => alone.push(sent[0].from),
                _ => outbox.split(key, sent),
            }
        }
        assert_eq!((alone, outbox.len()), (vec![0, 1, 2, 3, 4], 0));
    }

    #[tokio::test]
    async fn rejected_range_is_bisected_to_single_messages() {
        let (settling, waiter) = super::super::settling::Settling::one();
        let mut outbox = Outbox::default();
        assert!(outbox.add(ACK, Action { from: 3, to: 8, deliver_at_ms: 0, waiter }));
        let mut alone = Vec::new();
        while let Some((key, sent)) = outbox.next(Instant::now(), |_| true) {
            outbox.free(key);
            match sent.iter().map(|action| action.to - action.from).sum() {
                1 => {
                    alone.push(sent[0].from);
                    sent.into_iter().for_each(|action| action.waiter.settle(Ok(())));
                }
                _ => outbox.split(key, sent),
            }
        }
        assert_eq!(alone, [3, 4, 5, 6, 7]);
        settling.await.expect("all of them are settled");
    }

    #[tokio::test]
    async fn deferred_actions_wait_and_abandoned_ones_are_dropped() {
        let mut outbox = Outbox::default();
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        outbox.again(ACK, vec![action(3)], Some(later));
        assert!(!outbox.add(ACK, action(4)));
        assert_eq!((sent(&mut outbox), outbox.next_due(now)), (None, Some(later)));
        let (_, first) = outbox.next(later, |_| true).expect("its time has come");
        assert_eq!(first.iter().map(|action| action.from).collect::<Vec<_>>(), [3]);
        assert_eq!(outbox.give_up(Slot(1)).len(), 1);
        outbox.free(ACK);
        assert_eq!((sent(&mut outbox), outbox.len()), (None, 0));
    }
}
