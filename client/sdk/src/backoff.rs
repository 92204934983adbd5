//! Capped exponential backoff with jitter.

use std::time::Duration;

use crate::random::Random;

const FIRST: Duration = Duration::from_millis(20);
const MOST: Duration = Duration::from_secs(1);
/// The cap while waiting for a leader election, which takes about a second.
const MOST_FOR_ELECTION: Duration = Duration::from_millis(200);

/// The backoff state of one series of attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    attempts: u32,
    most: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { attempts: 0, most: MOST }
    }
}

impl Backoff {
    /// A backoff with a low cap, for partitions that wait for a leader.
    pub(crate) fn for_election() -> Self {
        Self { most: MOST_FOR_ELECTION, ..Self::default() }
    }

    /// Returns the next pause, which is the longer of two: the server's `hint` plus up to 25%, so that clients given
    /// the same hint do not retry together, and a random 50% to 100% of the exponential step.
    pub(crate) fn next(&mut self, hint: Duration, random: &Random) -> Duration {
        let step = FIRST.saturating_mul(1 << self.attempts.min(10)).min(self.most);
        self.attempts += 1;
        let half = (step / 2).as_micros() as u64;
        let spread = Duration::from_micros(random.below(hint.as_micros() as u64 / 4 + 1));
        (hint + spread).max(Duration::from_micros(half + random.below(half + 1)))
    }

    /// The number of attempts since the last reset.
    pub(crate) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Restarts from the shortest pause, after a success.
    pub(crate) fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_its_cap() {
        let random = Random::new(Some(7));
        let mut backoff = Backoff::default();
        let pauses: Vec<Duration> = (0..40).map(|_| backoff.next(Duration::ZERO, &random)).collect();
        assert!(pauses[0] <= FIRST && pauses[39] <= MOST && pauses[39] >= MOST / 2, "{pauses:?}");
        backoff.reset();
        assert!(backoff.next(Duration::ZERO, &random) <= FIRST);
    }

    #[test]
    fn backoff_jitters_above_the_hint() {
        let hint = Duration::from_secs(1);
        let pauses = |seed| {
            let (random, mut backoff) = (Random::new(Some(seed)), Backoff::for_election());
            (0..20).map(|_| backoff.next(hint, &random)).collect::<Vec<_>>()
        };
        let (one, other) = (pauses(1), pauses(2));
        assert!(one.iter().all(|pause| (hint..=hint * 5 / 4).contains(pause)), "{one:?}");
        let apart = one.iter().zip(&other).filter(|(one, other)| one.abs_diff(**other) > hint / 50);
        assert!(apart.count() > 10, "{one:?}\n{other:?}");
    }
}
