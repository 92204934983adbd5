//! Adaptive linger: decides whether a partial batch that could be sent waits for more messages.
//!
//! The next batch fills while the previous one is in flight, so batch size follows ack latency. On busy nodes that is
//! too small, because many small batches are what keeps them busy. A batch then lingers briefly, as long as messages
//! keep arriving. An application that sends a burst and awaits its acks adds nothing meanwhile; this is detected, and
//! lingering is then only tried occasionally.

use std::time::Duration;

use tokio::time::Instant;

/// Lingering ends if no message has arrived for this long.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// After `TRIES_MAX` fruitless waits, net of the fruitful ones, the next `SKIPPED_BATCHES` are sent without lingering.
const TRIES_MAX: u32 = 8;
const SKIPPED_BATCHES: u32 = 256;

/// The linger state of one partition.
#[derive(Debug)]
pub(super) struct AdaptiveLinger {
    /// When the lingering batch was last checked, and the next message ordinal at that time.
    checked: Option<(Instant, u64)>,
    tries: u32,
    /// How many more batches are sent without lingering.
    skips_left: u32,
}

impl AdaptiveLinger {
    pub(super) fn new() -> Self {
        Self { checked: None, tries: 1, skips_left: 0 }
    }

    /// Decides about a batch whose oldest message arrived at `since`; `end` is the ordinal of the next message. Returns
    /// when to check again, or `None` to send now. No message waits longer than `most`.
    pub(super) fn check_again_at(
        &mut self,
        now: Instant,
        end: u64,
        since: Instant,
        most: Duration,
    ) -> Option<Instant> {
        let until = since + most;
        // The batch that was last checked may have left already, because it filled up or was flushed.
        self.checked = self.checked.filter(|(at, _)| *at >= since);
        let checked = match self.checked {
            None if until <= now => return None,
            None if self.skips_left > 0 => {
                self.skips_left -= 1;
                return None;
            }
            Some(checked) if now < until.min(checked.0 + CHECK_INTERVAL) => checked,
            Some((_, then)) if then == end => {
                self.record_fruitless_wait();
                return None;
            }
            checked => {
                self.tries = TRIES_MAX.min(self.tries + u32::from(checked.is_some()));
                (now, end)
            }
        };
        self.checked = Some(checked).filter(|_| now < until);
        self.checked.map(|(at, _)| until.min(at + CHECK_INTERVAL))
    }

    fn record_fruitless_wait(&mut self) {
        self.checked = None;
        self.tries -= 1;
        if self.tries == 0 {
            (self.tries, self.skips_left) = (1, SKIPPED_BATCHES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: Duration = Duration::from_millis(5);

    /// How long a batch lingers that starts with `begins_with` messages and gains `each_ms` per millisecond.
    fn goes_after(linger: &mut AdaptiveLinger, begins_with: u64, each_ms: u64) -> Duration {
        let since = Instant::now();
        let mut now = since;
        let count = |now: Instant| begins_with + (now - since).as_millis() as u64 * each_ms;
        while let Some(at) = linger.check_again_at(now, count(now), since, MOST) {
            assert!(at > now && at <= since + MOST);
            now = at;
        }
        now - since
    }

    #[test]
    fn linger_continues_while_messages_arrive() {
        let mut linger = AdaptiveLinger::new();
        assert_eq!(goes_after(&mut linger, 20, 30), MOST);
        assert_eq!(goes_after(&mut linger, 1, 1), MOST);
        let now = Instant::now();
        assert_eq!(linger.check_again_at(now, 99, now, Duration::ZERO), None, "nodes have time");
    }

    #[test]
    fn linger_backs_off_for_senders_that_await_acks() {
        let mut linger = AdaptiveLinger::new();
        (0..100).for_each(|_| assert_eq!(goes_after(&mut linger, 20, 30), MOST));
        let waits = (0..10_000).filter(|_| !goes_after(&mut linger, 64, 0).is_zero()).count();
        assert_eq!(waits, TRIES_MAX as usize + 10_000 / (SKIPPED_BATCHES as usize + 1));
        let mut linger = AdaptiveLinger::new();
        let now = Instant::now();
        assert!(linger.check_again_at(now, 8, now, MOST).is_some(), "this one leaves with a flush");
        let next = now + MOST;
        assert!(linger.check_again_at(next, 16, next, MOST).is_some());
        assert!(linger.check_again_at(next + CHECK_INTERVAL, 16, next, MOST).is_none());
        assert_eq!(linger.skips_left, SKIPPED_BATCHES, "a larger next batch does not count as growth");
        let little = Duration::from_micros(300);
        let begun = Instant::now();
        let waits = (0..10_000).filter(|_| {
            let waits = linger.check_again_at(begun, 7, begun, little).is_some();
            waits && linger.check_again_at(begun + little, 7, begun, little).is_none()
        });
        assert!(waits.count() < 50, "nor where a batch could only wait for a moment");
        for _ in 0..SKIPPED_BATCHES {
            goes_after(&mut linger, 20, 30);
        }
        assert_eq!(goes_after(&mut linger, 20, 30), MOST, "others send now");
    }
}
