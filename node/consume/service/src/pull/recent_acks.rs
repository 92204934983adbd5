//! Remembers this node's most recently confirmed ack ids.
//!
//! A partition records that a message is settled, but not whether by an ack. This set distinguishes a repeated ack from
//! a late one whose message was dead-lettered or has expired.

use std::collections::{BTreeSet, VecDeque};

use meridian_model::ConsumerId;

use super::ack_id::AckId;

/// Maximum number of ids remembered, at about 90 bytes each.
const RECENT_ACKS_MAX: usize = 100_000;

type Key = (ConsumerId, u32, u64);

/// A bounded set that evicts the oldest id first.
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
