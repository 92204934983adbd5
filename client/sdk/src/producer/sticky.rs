//! The sticky partitioner, which sends keyless messages to one partition for about a batch and then picks another.
//!
//! It avoids leaving an open batch half full.

use meridian_model::{Message, hash};
use parking_lot::Mutex;

use crate::random::Random;

/// The current partition for keyless messages.
#[derive(Debug, Default)]
pub(super) struct Sticky(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    partition: u32,
    /// The bytes until a switch is due, and until it no longer waits for the open batch.
    bytes_left: usize,
    bytes_left_max: usize,
}

impl Sticky {
    /// Returns the partition for a message. `has_open_batch` tells whether a partition has a batch that can still grow.
    pub(super) fn route(
        &self,
        message: &Message,
        partitions: u32,
        batch_bytes: usize,
        random: &Random,
        has_open_batch: impl Fn(u32) -> bool,
    ) -> u32 {
        if let Some(key) = &message.key {
            return hash::partition_of(key, partitions);
        }
        let mut state = self.0.lock();
        let is_due = state.bytes_left == 0 && (state.bytes_left_max == 0 || !has_open_batch(state.partition));
        if is_due || state.partition >= partitions {
            state.partition = random.below(u64::from(partitions)) as u32;
            (state.bytes_left, state.bytes_left_max) = (batch_bytes, batch_bytes * 2);
        }
        let bytes = message.size_bytes().max(1);
        state.bytes_left = state.bytes_left.saturating_sub(bytes);
        state.bytes_left_max = state.bytes_left_max.saturating_sub(bytes);
        state.partition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sticky_partition_changes_between_batches_or_after_two() {
        let (sticky, random) = (Sticky::default(), Random::new(Some(7)));
        let message = Message::new(vec![0; 100]);
        let count = |has_open_batch: bool| {
            let route = || sticky.route(&message, 1_000_000, 1_000, &random, |_| has_open_batch);
            let partition = route();
            // The message that causes the switch is the first in the next partition.
            2 + (0..).take_while(|_| route() == partition).count()
        };
        count(false);
        assert_eq!([count(false), count(true), count(false)], [10, 20, 10]);
    }
}
