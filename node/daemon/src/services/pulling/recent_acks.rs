//! The latest ack ids of this node whose acks were confirmed.
//!
//! A partition records that a message is settled, but not whether by an ack. This tells a repeated ack from a late one
//! whose message was dead-lettered or has expired.

use std::collections::{BTreeSet, VecDeque};

use meridian_model::ConsumerId;

use super::ack_id::AckId;

/// Ids that are remembered, at about 90 bytes each.
const RECENT_ACKS_MAX: usize = 100_000;

type Key = (ConsumerId, u32, u64);

/// The oldest id is forgotten first.
#[derive(Default)]
pub(super) struct RecentAcks {
    keys: BTreeSet<Key>,
    order: VecDeque<Key>,
}

fn key(id: &AckId) -> Key {
    (id.consumer, id.partition, id.offset)
}

impl RecentAcks {
    pub(super) fn insert(&mut self, id: &AckId) {
        if self.keys.insert(key(id)) {
            self.order.push_back(key(id));
        }
        if self.order.len() > RECENT_ACKS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.keys.remove(&oldest);
        }
    }

    pub(super) fn contains(&self, id: &AckId) -> bool {
        self.keys.contains(&key(id))
    }
}
