//! A bitmap of received messages, so that millions take little memory.

use crate::publish::ledger::AckedRun;

/// The received messages, by producer and counter.
#[derive(Clone, Debug, Default)]
pub(super) struct ReceivedSet {
    producers: Vec<Vec<u64>>,
    /// Messages that were received more than once.
    pub(super) duplicates: u64,
}

impl ReceivedSet {
    /// Records a received message. Returns `false` if it is a duplicate.
    pub(super) fn note(&mut self, producer: u32, counter: u64) -> bool {
        let producer = producer as usize;
        if self.producers.len() <= producer {
            self.producers.resize_with(producer + 1, Vec::new);
        }
        let (words, word) = (&mut self.producers[producer], (counter / 64) as usize);
        if words.len() <= word {
            words.resize(word + 1, 0);
        }
        let bit = 1 << (counter % 64);
        let first = words[word] & bit == 0;
        words[word] |= bit;
        self.duplicates += u64::from(!first);
        first
    }

    /// Adds the messages that another consumer received.
    pub(super) fn merge(&mut self, other: &ReceivedSet) {
        self.duplicates += other.duplicates;
        if self.producers.len() < other.producers.len() {
            self.producers.resize_with(other.producers.len(), Vec::new);
        }
        for (own, others) in self.producers.iter_mut().zip(&other.producers) {
            if own.len() < others.len() {
                own.resize(others.len(), 0);
            }
            for (own, other) in own.iter_mut().zip(others) {
                self.duplicates += u64::from((*own & *other).count_ones());
                *own |= *other;
            }
        }
    }

    /// Counts the acked messages that were not received.
    pub(super) fn missing(&self, acked: &[AckedRun]) -> u64 {
        let missing = |run: &AckedRun| {
            let counters = run.counter..run.counter + run.count;
            counters.filter(|counter| !self.has(run.producer, *counter)).count() as u64
        };
        acked.iter().map(missing).sum()
    }

    fn has(&self, producer: u32, counter: u64) -> bool {
        let words = self.producers.get(producer as usize);
        let word = words.and_then(|words| words.get((counter / 64) as usize));
        word.is_some_and(|word| word & 1 << (counter % 64) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_counted_across_consumers() {
        let (mut one, mut other) = (ReceivedSet::default(), ReceivedSet::default());
        assert!(one.note(1, 64) && one.note(0, 3) && !one.note(1, 64));
        assert!(other.note(1, 64) && other.note(2, 1_000));
        one.merge(&other);
        assert_eq!(one.duplicates, 2);
        assert!(
            [(1, 64), (0, 3), (2, 1_000)].into_iter().all(|(producer, counter)| one.has(producer, counter))
        );
    }

    #[test]
    fn acked_but_unreceived_messages_are_missing() {
        let mut seen = ReceivedSet::default();
        for counter in (0..100).filter(|counter| counter % 10 != 0) {
            seen.note(0, counter);
        }
        let run = |producer, counter, count| AckedRun { partition: 0, offset: 0, producer, counter, count };
        assert_eq!(seen.missing(&[run(0, 1, 9), run(0, 95, 10), run(1, 0, 2)]), 5 + 2);
    }
}
