//! Tracks, on a partition's leader, a lower bound on how long a subscription has had no consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_consume_runtime::ConsumerPresence;
use meridian_model::{GroupId, SubscriptionId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of tracked (partition, subscription) pairs. On overflow all are dropped and count as just used.
const WATCHED_MAX: usize = 100_000;

/// When this node was first asked about each subscription in its current term as the partition's leader.
#[derive(Default)]
pub struct UnusedSince(Mutex<BTreeMap<(GroupId, SubscriptionId), Since>>);

#[derive(Clone, Copy)]
struct Since {
    /// The Raft term. If it changes, another node may have led in between.
    term: u64,
    at: Instant,
}

impl UnusedSince {
    /// Returns the time without consumers. It is zero while one is attached, and on the first query of a term.
    pub(super) fn unused(
        &self,
        of: (GroupId, SubscriptionId),
        term: u64,
        presence: ConsumerPresence,
        now: Instant,
    ) -> Duration {
        let mut unused_since = self.0.lock();
        if unused_since.len() >= WATCHED_MAX && !unused_since.contains_key(&of) {
            unused_since.clear();
        }
        let since = unused_since.entry(of).or_insert(Since { term, at: now });
        if since.term != term {
            *since = Since { term, at: now };
        }
        match presence.consumers {
            0 => now.duration_since(presence.last.map_or(since.at, |last| last.max(since.at))),
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF: (GroupId, SubscriptionId) = (GroupId(3), SubscriptionId(7));
    const NOBODY: ConsumerPresence = ConsumerPresence { consumers: 0, last: None };

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn idle_time_counts_from_first_query_or_last_consumer() {
        let (unused_since, begun) = (UnusedSince::default(), Instant::now());
        let unused = |at: u64, presence| unused_since.unused(OF, 1, presence, begun + seconds(at));
        assert_eq!(unused(100, NOBODY), Duration::ZERO, "earlier consumers are unknown");
        assert_eq!(unused(160, NOBODY), seconds(60));
        let there = ConsumerPresence { consumers: 2, last: Some(begun + seconds(165)) };
        assert_eq!(unused(170, there), Duration::ZERO);
        assert_eq!(unused(200, ConsumerPresence { consumers: 0, ..there }), seconds(35));
    }

    #[test]
    fn idle_time_restarts_in_a_new_term() {
        let (unused_since, begun) = (UnusedSince::default(), Instant::now());
        assert_eq!(unused_since.unused(OF, 1, NOBODY, begun), Duration::ZERO);
        assert_eq!(
            unused_since.unused(OF, 2, NOBODY, begun + seconds(50)),
            Duration::ZERO,
            "others led meanwhile"
        );
        assert_eq!(unused_since.unused(OF, 2, NOBODY, begun + seconds(59)), seconds(9));
    }
}
