//! Gives elections precedence: while a node has many in progress, it limits the small rounds of its other groups.
//!
//! Tasks have no priorities, so on busy processors every step of an election waits behind the rounds of all groups that
//! still have a leader. A small round costs as much as a large one, and a round that waits collects more batches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The number of leaderless groups at which the limit applies.
const ELECTIONS_MIN: usize = 16;
/// The maximum number of small rounds in flight while it applies.
const ROUNDS_MAX: usize = 8;
/// How long it lasts after the elections, while publishers find the new leaders.
const LASTS_AFTER: Duration = Duration::from_millis(500);
/// How long it lasts at most, because the elections may be unwinnable.
const LASTS_MAX: Duration = Duration::from_secs(2);
/// A round that has waited this long proceeds without a permit, because earlier rounds may lack a quorum.
const WAIT_MAX: Duration = Duration::from_millis(400);

/// Limits small rounds during mass elections. Shared by the groups of a node.
pub struct Precedence {
    turns: Arc<Semaphore>,
    period: Mutex<Option<Period>>,
}

/// A period in which elections have precedence.
#[derive(Clone, Copy)]
struct Period {
    begun: Instant,
    /// When many elections were last reported.
    seen: Instant,
}

impl Default for Precedence {
    fn default() -> Self {
        Self { turns: Arc::new(Semaphore::new(ROUNDS_MAX)), period: Mutex::default() }
    }
}

impl Precedence {
    /// Reports the number of groups on this node that are waiting for an election.
    pub fn elections(&self, count: usize) {
        if count >= ELECTIONS_MIN {
            let (mut period, now) = (self.period.lock(), Instant::now());
            let going_on = period.filter(|period| now < period.seen + LASTS_AFTER);
            *period = Some(Period { begun: going_on.map_or(now, |period| period.begun), seen: now });
        }
    }

    /// Waits up to 0.4 s until a small round may begin. Hold the permit until the round ends. `None` means that the
    /// round proceeds without one. Cancel safe.
    pub async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        let period = (*self.period.lock())?;
        let (now, ends) = (Instant::now(), (period.seen + LASTS_AFTER).min(period.begun + LASTS_MAX));
        if now >= ends {
            return None;
        }
        let turn = Arc::clone(&self.turns).acquire_owned();
        tokio::time::timeout_at(ends.min(now + WAIT_MAX), turn).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn all_turns(precedence: &Precedence) -> Vec<OwnedSemaphorePermit> {
        std::iter::from_fn(|| precedence.turn().now_or_never().flatten()).collect()
    }

    async fn waits_for(precedence: &Precedence) -> Duration {
        let begun = Instant::now();
        precedence.turn().await;
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_take_turns_only_beside_many_elections() {
        let precedence = Precedence::default();
        precedence.elections(ELECTIONS_MIN - 1);
        assert!(matches!(precedence.turn().now_or_never(), Some(None)));

        precedence.elections(ELECTIONS_MIN);
        let mut taken = all_turns(&precedence);
        assert_eq!(taken.len(), ROUNDS_MAX);
        let mut next = precedence.turn().boxed();
        assert!((&mut next).now_or_never().is_none());
        taken.pop();
        assert!(matches!(next.now_or_never(), Some(Some(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_that_are_stuck_hold_up_nobody_for_long() {
        let precedence = Precedence::default();
        precedence.elections(ELECTIONS_MIN);
        let _stuck = all_turns(&precedence);
        assert_eq!(waits_for(&precedence).await, WAIT_MAX);
        assert_eq!(waits_for(&precedence).await, LASTS_AFTER - WAIT_MAX, "the elections are over");
        assert_eq!(waits_for(&precedence).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn elections_that_nobody_wins_go_first_once() {
        let (precedence, begun) = (Precedence::default(), Instant::now());
        while begun.elapsed() < LASTS_MAX * 5 {
            precedence.elections(ELECTIONS_MIN);
            assert_eq!(precedence.turn().await.is_some(), begun.elapsed() < LASTS_MAX);
            tokio::time::advance(LASTS_AFTER / 5).await;
        }
        tokio::time::advance(LASTS_AFTER).await;
        precedence.elections(ELECTIONS_MIN);
        assert!(precedence.turn().await.is_some(), "these are new ones");
    }
}
