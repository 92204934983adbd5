//! Tracks each partition's acks after a fault.
//!
//! It records the first ack of a message sent after the fault, and the longest gap between acks.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Longer than any fault takes to install.
const NOT_YET: Duration = Duration::from_secs(3_600);

/// One partition's ack timing since the last fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionAcks {
    last_ack: Instant,
    /// From the fault to the first ack of a message that was sent after it.
    pub(super) resumed: Option<Duration>,
    /// The longest time between two acks, or between the fault and the first.
    pub(super) longest: Duration,
}

/// The ack timing of all partitions.
pub(super) struct AckTracker(Mutex<State>);

struct State {
    fault: Instant,
    /// When the fault took effect. An ack of a message sent earlier may still come from the failed node.
    installed: Instant,
    partitions: Vec<PartitionAcks>,
    errors: u64,
}

impl AckTracker {
    pub(super) fn new(partitions: u32) -> Self {
        let now = Instant::now();
        let state = State { fault: now, installed: now, partitions: Vec::new(), errors: 0 };
        let tracker = Self(Mutex::new(state));
        tracker.begin(partitions, now);
        tracker
    }

    /// Restarts all measurements at the beginning of a fault.
    pub(super) fn begin(&self, partitions: u32, fault: Instant) {
        let fresh = PartitionAcks { last_ack: fault, resumed: None, longest: Duration::ZERO };
        let mut state = self.0.lock();
        (state.fault, state.installed) = (fault, fault + NOT_YET);
        state.partitions = vec![fresh; partitions as usize];
    }

    /// Marks the fault as installed. Only messages sent from now on show that a partition has recovered.
    pub(super) fn installed(&self) {
        self.0.lock().installed = Instant::now();
    }

    /// Records that a message sent at `sent` was acked at `now`.
    pub(super) fn acked(&self, partition: u32, sent: Instant, now: Instant) {
        let mut state = self.0.lock();
        let (fault, installed) = (state.fault, state.installed);
        let Some(watched) = state.partitions.get_mut(partition as usize) else { return };
        watched.longest = watched.longest.max(now.saturating_duration_since(watched.last_ack));
        watched.last_ack = now.max(watched.last_ack);
        if sent >= installed && watched.resumed.is_none() {
            watched.resumed = Some(now.saturating_duration_since(fault));
        }
    }

    pub(super) fn failed(&self) {
        self.0.lock().errors += 1;
    }

    pub(super) fn errors(&self) -> u64 {
        self.0.lock().errors
    }

    /// The ack timing of `partitions` since the fault.
    pub(super) fn snapshot(&self, partitions: &[u32]) -> Vec<PartitionAcks> {
        let state = self.0.lock();
        partitions.iter().filter_map(|partition| state.partitions.get(*partition as usize)).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_of_an_in_flight_message_is_not_a_recovery() {
        let fault = Instant::now();
        let at = |ms| fault + Duration::from_millis(ms);
        let tracker = AckTracker::new(1);
        tracker.begin(1, fault);
        tracker.acked(0, at(1), at(2));
        tracker.0.lock().installed = at(3);
        tracker.acked(0, at(2), at(3));
        assert_eq!(tracker.snapshot(&[0])[0].resumed, None);
        tracker.acked(0, at(100), at(1_300));
        tracker.acked(0, at(300), at(1_301));
        let seen = tracker.snapshot(&[0])[0];
        assert_eq!(seen.resumed, Some(Duration::from_millis(1_300)));
        assert_eq!(seen.longest, Duration::from_millis(1_297), "since the last ack of the one that died");
    }
}
