//! Tracks how many consumers a subscription has in a partition, and when it last had one.

use std::collections::BTreeMap;

use meridian_model::{GroupId, SubscriptionId};
use tokio::time::Instant;

/// Table size above which the entries without consumers are dropped.
const ENTRIES_MAX: usize = 65_536;

/// The consumers of one subscription in one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumerPresence {
    /// The number of attached consumers.
    pub consumers: usize,
    /// When a consumer was last attached, or `None` if none was since this node started.
    pub last: Option<Instant>,
}

/// Consumer presence for all partitions of this node, including those that it no longer leads.
#[derive(Default)]
pub(crate) struct PresenceTable {
    known: BTreeMap<(GroupId, SubscriptionId), ConsumerPresence>,
    /// When entries were last dropped. A subscription without an entry may have had consumers until then.
    forgotten_at: Option<Instant>,
}

impl PresenceTable {
    /// Replaces a partition's consumer counts. Subscriptions missing from `present` have no consumers.
    pub(crate) fn record_consumers(
        &mut self,
        group: GroupId,
        present: impl Iterator<Item = (SubscriptionId, usize)>,
        now: Instant,
    ) {
        let present: BTreeMap<SubscriptionId, usize> = present.collect();
        let of_group = (group, SubscriptionId(0))..=(group, SubscriptionId(u64::MAX));
        for ((_, id), presence) in self.known.range_mut(of_group) {
            if presence.consumers > 0 && !present.contains_key(id) {
                *presence = ConsumerPresence { consumers: 0, last: Some(now) };
            }
        }
        for (id, consumers) in present {
            let before = self.known.get(&(group, id)).copied().unwrap_or_default();
            if consumers > 0 || before.consumers > 0 {
                self.known.insert((group, id), ConsumerPresence { consumers, last: Some(now) });
            }
        }
        if self.known.len() > ENTRIES_MAX {
            self.known.retain(|_, presence| presence.consumers > 0);
            self.forgotten_at = Some(now);
        }
    }

    pub(crate) fn of(&self, group: GroupId, id: SubscriptionId) -> ConsumerPresence {
        let forgotten = ConsumerPresence { consumers: 0, last: self.forgotten_at };
        self.known.get(&(group, id)).copied().unwrap_or(forgotten)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const GROUP: GroupId = GroupId(3);
    const ID: SubscriptionId = SubscriptionId(7);

    #[test]
    fn presence_records_when_the_last_consumer_left() {
        let (begun, mut known) = (Instant::now(), PresenceTable::default());
        let at = |seconds| begun + Duration::from_secs(seconds);
        assert_eq!(known.of(GROUP, ID), ConsumerPresence::default());
        known.record_consumers(GROUP, [(ID, 2)].into_iter(), at(1));
        known.record_consumers(GROUP, [(ID, 1)].into_iter(), at(5));
        assert_eq!(known.of(GROUP, ID), ConsumerPresence { consumers: 1, last: Some(at(5)) });
        known.record_consumers(GROUP, [(ID, 0)].into_iter(), at(7));
        known.record_consumers(GROUP, [].into_iter(), at(9));
        assert_eq!(known.of(GROUP, ID), ConsumerPresence { consumers: 0, last: Some(at(7)) });
    }

    #[test]
    fn partition_that_is_no_longer_served_has_no_consumers() {
        let (begun, mut known) = (Instant::now(), PresenceTable::default());
        known.record_consumers(GROUP, [(ID, 1)].into_iter(), begun);
        known.record_consumers(GroupId(4), [(ID, 1)].into_iter(), begun);
        let later = begun + Duration::from_secs(3);
        known.record_consumers(GROUP, [].into_iter(), later);
        assert_eq!(known.of(GROUP, ID), ConsumerPresence { consumers: 0, last: Some(later) });
        assert_eq!(known.of(GroupId(4), ID).consumers, 1);
    }

    #[test]
    fn evicted_entry_counts_as_present_until_the_eviction() {
        let (begun, mut known) = (Instant::now(), PresenceTable::default());
        let many = (0..=ENTRIES_MAX as u64).map(|id| (SubscriptionId(id + 9), 1));
        known.record_consumers(GROUP, many, begun);
        assert_eq!(known.of(GROUP, ID).last, Some(begun));
    }
}
