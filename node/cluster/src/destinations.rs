//! Replication progress of other regions, and statistics on the data that retention holds back or drops.

use std::collections::BTreeMap;

use async_trait::async_trait;
use meridian_model::{GroupId, Offset, OffsetRange};
use parking_lot::Mutex;

/// The replication progress of destination regions, as retention needs it.
#[async_trait]
pub trait Destinations: Send + Sync + 'static {
    /// The local offset (exclusive) below which every destination region has all of the partition's messages. For
    /// relayed messages this is the offset of the first batch that a destination lacks.
    ///
    /// Returns `None` if the partition has no destination, and 0 while a destination's progress is unknown because this
    /// node has just become the leader. Cancel safe.
    async fn covered(&self, group: GroupId) -> Option<Offset>;
}

/// Retention statistics of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionHold {
    /// Bytes that are due for removal but kept because a region lacks messages among them.
    pub held_bytes: u64,
    /// Messages removed since this node started although a region lacked them. That region receives a skip.
    pub given_up_messages: u64,
    /// Bytes that are due for removal but kept because a subscription has not settled messages among them.
    pub held_for_subscriptions_bytes: u64,
    /// Unsettled messages that the namespace's backlog policy dropped since this node started.
    pub dropped_messages: u64,
}

/// Retention statistics by partition. Only partitions that held back or dropped data have an entry.
#[derive(Default)]
pub struct RetentionHolds(Mutex<BTreeMap<GroupId, RetentionHold>>);

impl RetentionHolds {
    /// Sets the bytes held for other regions. Returns true if this starts a hold.
    pub fn hold(&self, group: GroupId, held_bytes: u64) -> bool {
        let mut holds = self.0.lock();
        match holds.get_mut(&group) {
            Some(hold) => std::mem::replace(&mut hold.held_bytes, held_bytes) == 0 && held_bytes > 0,
            None if held_bytes == 0 => false,
            None => {
                holds.insert(group, RetentionHold { held_bytes, ..RetentionHold::default() });
                true
            }
        }
    }

    /// Sets the bytes held for subscriptions. Returns true if this starts a hold.
    pub fn hold_for_subscriptions(&self, group: GroupId, bytes: u64) -> bool {
        let mut holds = self.0.lock();
        if bytes == 0 && !holds.contains_key(&group) {
            return false;
        }
        let held = &mut holds.entry(group).or_default().held_for_subscriptions_bytes;
        std::mem::replace(held, bytes) == 0 && bytes > 0
    }

    /// Counts messages that were removed before a subscription settled them.
    pub fn drop_backlog(&self, group: GroupId, messages: u64) {
        self.0.lock().entry(group).or_default().dropped_messages += messages;
    }

    /// The statistics of one partition.
    pub fn of(&self, group: GroupId) -> RetentionHold {
        self.0.lock().get(&group).copied().unwrap_or_default()
    }

    /// Counts messages that were removed although a region lacks them.
    pub fn give_up(&self, group: GroupId, range: OffsetRange) {
        self.0.lock().entry(group).or_default().given_up_messages += range.len();
    }

    /// Clears the held bytes of partitions that this node does not lead. Their counters are kept.
    pub fn release(&self, is_led: impl Fn(GroupId) -> bool) {
        let mut holds = self.0.lock();
        for (_, hold) in holds.iter_mut().filter(|(group, _)| !is_led(**group)) {
            (hold.held_bytes, hold.held_for_subscriptions_bytes) = (0, 0);
        }
        holds.retain(|_, hold| *hold != RetentionHold::default());
    }

    /// The statistics of all partitions that have an entry.
    pub fn all(&self) -> BTreeMap<GroupId, RetentionHold> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_up_count_survives_loss_of_leadership() {
        let (holds, range) = (RetentionHolds::default(), OffsetRange::new(Offset(3), Offset(7)));
        assert!(holds.hold(GroupId(1), 50) && !holds.hold(GroupId(1), 60), "reported once");
        assert!(holds.hold(GroupId(2), 5));
        holds.give_up(GroupId(1), range);
        holds.release(|_| false);
        let left = BTreeMap::from([(
            GroupId(1),
            RetentionHold { given_up_messages: 4, ..RetentionHold::default() },
        )]);
        assert_eq!(holds.all(), left);
        assert!(holds.hold(GroupId(1), 1), "a new hold starts");
    }
}
