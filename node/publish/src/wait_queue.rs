//! The batches of one publish stream that wait for a quota or for the fair queue, in the client's order.
//!
//! The queue follows each partition's sequences, so that a tenant does not pay for batches that cannot be stored: those
//! behind a refused one, and copies that a client resends because it timed the originals out.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use meridian_model::ProducerId;
use meridian_model::batch::BatchHeader;
use meridian_proto::v1::PublishBatch;
use tokio::time::Instant;

/// How long after a refusal the batches that were pipelined behind it are refused too.
const GAP_FOR: Duration = Duration::from_secs(1);
/// How long batches may wait behind the first once the client has timed one out. The SDK of release 0.1 does so after
/// five seconds, whatever the node sends.
const RESENDING_WAIT_MAX: Duration = Duration::from_secs(2);

/// A batch's partition, and its place among the batches of its producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) partition: u32,
    /// The producer and its epoch. `None` without a producer or a valid header.
    producer: Option<(ProducerId, u32)>,
    first: u64,
    next: u64,
}

impl Position {
    pub(crate) fn of(sent: &PublishBatch) -> Self {
        let partition = sent.partition;
        match BatchHeader::decode(&sent.batch) {
            Ok(header) if !header.producer.is_nil() => {
                let (producer, first) = (Some((header.producer, header.epoch)), header.first_sequence);
                Self { partition, producer, first, next: first.saturating_add(u64::from(header.count)) }
            }
            _ => Self { partition, producer: None, first: 0, next: 0 },
        }
    }
}

/// A waiting batch.
pub(crate) struct Entry<T> {
    /// Unique in its queue.
    pub(crate) id: u64,
    pub(crate) position: Position,
    pub(crate) arrived_at: Instant,
    pub(crate) item: T,
    bytes: u64,
}

/// What is known of a partition that has waiting or recently refused batches.
#[derive(Default)]
struct Tail {
    waiting: usize,
    producer: Option<(ProducerId, u32)>,
    /// The sequence with which the producer's next batch must start.
    next: u64,
    refused_at: Option<Instant>,
}

/// A FIFO queue of batches `T`.
pub(crate) struct WaitQueue<T> {
    entries: VecDeque<Entry<T>>,
    /// At most one for each partition of the topic.
    tails: BTreeMap<u32, Tail>,
    bytes: u64,
    pushed: u64,
    /// The client has resent batches that were still waiting.
    is_resending: bool,
}

impl<T> WaitQueue<T> {
    pub(crate) fn new() -> Self {
        Self { entries: VecDeque::new(), tails: BTreeMap::new(), bytes: 0, pushed: 0, is_resending: false }
    }

    pub(crate) fn front(&self) -> Option<&Entry<T>> {
        self.entries.front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The total size of the waiting batches.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The partitions that have waiting batches.
    pub(crate) fn partitions(&self) -> Vec<u32> {
        self.tails.iter().filter(|(_, tail)| tail.waiting > 0).map(|(partition, _)| *partition).collect()
    }

    pub(crate) fn push(&mut self, position: Position, bytes: u64, item: T, now: Instant) {
        let tail = self.tails.entry(position.partition).or_default();
        let (producer, next) = (position.producer, position.next);
        *tail = Tail { waiting: tail.waiting + 1, producer, next, refused_at: None };
        self.bytes += bytes;
        self.pushed += 1;
        self.entries.push_back(Entry { id: self.pushed, position, arrived_at: now, item, bytes });
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let entry = self.entries.pop_front()?;
        self.forget(&entry);
        Some(entry.item)
    }

    /// Removes the batches of a partition, and returns them in order.
    pub(crate) fn take_partition(&mut self, partition: u32) -> Vec<T> {
        if self.tails.get(&partition).is_none_or(|tail| tail.waiting == 0) {
            return Vec::new();
        }
        let (taken, kept): (VecDeque<_>, VecDeque<_>) =
            self.entries.drain(..).partition(|entry| entry.position.partition == partition);
        self.entries = kept;
        taken.iter().for_each(|entry| self.forget(entry));
        taken.into_iter().map(|entry| entry.item).collect()
    }

    /// If the batch goes back behind waiting batches of its producer, the client has given those up. Removes and
    /// returns the batches to refuse. The first is partly paid for, so it stays unless it follows the batch.
    pub(crate) fn supersede(&mut self, position: Position, now: Instant) -> Vec<T> {
        if !self.tail(position).is_some_and(|tail| tail.waiting > 0 && position.first < tail.next) {
            return Vec::new();
        }
        self.is_resending = true;
        let first_is_later = self.entries.front().is_some_and(|Entry { position: first, .. }| {
            (first.partition, first.producer) == (position.partition, position.producer)
                && position.first < first.first
        });
        self.shed(usize::from(!first_is_later), now)
    }

    /// Removes and returns the batches to refuse before a client that has resent batches times them out again.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<T> {
        let is_late = self.entries.get(1).is_some_and(|second| second.arrived_at + RESENDING_WAIT_MAX <= now);
        if self.is_resending && is_late { self.shed(1, now) } else { Vec::new() }
    }

    /// Whether the batch may be queued: it is no copy of a waiting batch, and does not follow a gap.
    pub(crate) fn accepts(&mut self, position: Position, now: Instant) -> bool {
        let Some(tail) = self.tail(position) else { return true };
        if tail.waiting > 0 {
            return position.first == tail.next;
        }
        if position.first > tail.next && tail.refused_at.is_some_and(|at| now < at + GAP_FOR) {
            return false;
        }
        self.tails.remove(&position.partition);
        true
    }

    /// Records the refusal of a batch that [`WaitQueue::accepts`] allowed.
    pub(crate) fn refused(&mut self, position: Position, now: Instant) {
        if position.producer.is_some() {
            let tail = self.tails.entry(position.partition).or_default();
            (tail.producer, tail.next, tail.refused_at) = (position.producer, position.first, Some(now));
        }
    }

    fn tail(&self, position: Position) -> Option<&Tail> {
        let tail = self.tails.get(&position.partition)?;
        (position.producer.is_some() && tail.producer == position.producer).then_some(tail)
    }

    /// Removes all but the first `keep` batches.
    fn shed(&mut self, keep: usize, now: Instant) -> Vec<T> {
        let shed = self.entries.split_off(keep.min(self.entries.len()));
        // Backwards, so that each partition ends up expecting its oldest refused batch.
        for entry in shed.iter().rev() {
            self.refused(entry.position, now);
            self.forget(entry);
        }
        shed.into_iter().map(|entry| entry.item).collect()
    }

    fn forget(&mut self, entry: &Entry<T>) {
        self.bytes -= entry.bytes;
        if let Some(tail) = self.tails.get_mut(&entry.position.partition) {
            tail.waiting -= 1;
            if tail.waiting == 0 && tail.refused_at.is_none() {
                self.tails.remove(&entry.position.partition);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(partition: u32, first: u64) -> Position {
        Position { partition, producer: Some((ProducerId::from_u128(5), 1)), first, next: first + 1 }
    }

    fn queue_of(batches: &[(u32, u64)], now: Instant) -> WaitQueue<(u32, u64)> {
        let mut queue = WaitQueue::new();
        for &(partition, first) in batches {
            assert!(queue.supersede(at(partition, first), now).is_empty());
            assert!(queue.accepts(at(partition, first), now));
            queue.push(at(partition, first), 10, (partition, first), now);
        }
        queue
    }

    #[tokio::test]
    async fn partition_leaves_in_order_and_the_others_keep_theirs() {
        let mut queue = queue_of(&[(0, 0), (1, 0), (0, 1), (1, 1), (2, 0)], Instant::now());
        assert_eq!(queue.take_partition(0), [(0, 0), (0, 1)]);
        assert_eq!((queue.partitions(), queue.bytes()), (vec![1, 2], 30));
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [(1, 0), (1, 1), (2, 0)]);
        assert!(queue.tails.is_empty());
    }

    #[tokio::test]
    async fn batches_behind_a_refused_one_are_refused_until_it_is_resent() {
        let now = Instant::now();
        let mut queue = queue_of(&[(0, 0)], now);
        queue.refused(at(1, 4), now);
        assert!(!queue.accepts(at(1, 5), now));
        assert!(queue.accepts(at(1, 4), now));
        assert!(queue.accepts(at(1, 5), now), "the resent batch did not have to wait");
        queue.refused(at(2, 4), now);
        assert!(queue.accepts(at(2, 5), now + GAP_FOR), "it may have been resent on another stream");
        assert!(!queue.accepts(at(0, 2), now), "a waiting batch shows the gap");
    }

    #[tokio::test]
    async fn resent_batches_replace_the_waiting_ones_except_the_first() {
        let now = Instant::now();
        let mut queue = queue_of(&[(0, 3), (0, 4), (0, 5)], now);
        assert_eq!(queue.supersede(at(0, 3), now), [(0, 4), (0, 5)]);
        assert!(!queue.accepts(at(0, 3), now), "the original is still waiting");
        assert!(queue.accepts(at(0, 4), now));
        assert_eq!(queue.supersede(at(0, 2), now), [(0, 3)], "it cannot be stored before its predecessor");
        assert!(queue.accepts(at(0, 2), now));
    }

    #[tokio::test]
    async fn batches_expire_only_after_the_client_has_resent_some() {
        let now = Instant::now();
        let mut queue = queue_of(&[(0, 0), (0, 1)], now);
        assert!(queue.expire(now + 100 * RESENDING_WAIT_MAX).is_empty());
        assert_eq!(queue.supersede(at(0, 1), now), [(0, 1)]);
        queue.push(at(0, 1), 10, (0, 1), now);
        assert!(queue.expire(now).is_empty());
        assert_eq!(queue.expire(now + RESENDING_WAIT_MAX), [(0, 1)]);
        assert_eq!(queue.pop(), Some((0, 0)));
    }
}
