//! Checks a dispatcher's actions against the guarantees, one guarantee per file.

mod acks;
mod keys;
mod leases;
mod owners;
pub(super) mod times;

use std::collections::{BTreeMap, BTreeSet};

use meridian_model::subscription::DelayedRange;
use meridian_model::{ConsumerId, Offset, OffsetRange, Place, UnixMs};

use super::client::Client;
use super::replica::Replica;
use crate::subscription::{Delivery, DispatchBounds};

/// The state that the checks read.
pub(super) struct Observed<'a> {
    pub(super) now: u64,
    pub(super) replica: &'a Replica,
    pub(super) clients: &'a [Client],
    pub(super) bounds: &'a DispatchBounds,
}

/// The history observed so far.
#[derive(Default)]
pub(super) struct Judge {
    /// SUB-4: the holder of each message, and the earliest end of its lease.
    pub(super) held: BTreeMap<u64, (ConsumerId, u64)>,
    /// SUB-2: acks of these were confirmed.
    pub(super) confirmed: BTreeSet<u64>,
    /// SUB-1: a consumer acked these.
    pub(super) acked_by_consumer: BTreeSet<u64>,
    /// SUB-5: delivered at least once since the last seek.
    pub(super) delivered: BTreeSet<u64>,
    /// SUB-5: the last holder of each message under this dispatcher.
    pub(super) last_holder: BTreeMap<u64, ConsumerId>,
    /// SUB-6: how often a message failed, since the last seek.
    pub(super) failures: BTreeMap<u64, u32>,
    /// SUB-6: the last attempt that was delivered in this dispatch, and whether it failed.
    pub(super) tried: BTreeMap<u64, (u32, bool)>,
    /// No delivery is allowed before this time, unless the owner has reconnected.
    pub(super) grace_until: u64,
}

impl Judge {
    pub(super) fn delivery(&mut self, delivery: &Delivery, observed: &Observed<'_>) -> Result<(), String> {
        self.owner_and_epochs(delivery, observed)?;
        self.one_lease(delivery, observed)?;
        self.not_after_ack(delivery, observed)?;
        self.key_order(delivery, observed)?;
        self.in_time(delivery, observed)?;
        let offset = delivery.position.offset.0;
        self.held.insert(offset, (delivery.consumer, delivery.lease_until.0));
        self.delivered.insert(offset);
        self.last_holder.insert(offset, delivery.consumer);
        self.tried.insert(offset, (delivery.attempt, false));
        Ok(())
    }

    /// Records that a consumer no longer holds a message.
    pub(super) fn released(&mut self, offset: u64, failed: bool) {
        self.held.remove(&offset);
        if failed {
            *self.failures.entry(offset).or_default() += 1;
            if let Some(tried) = self.tried.get_mut(&offset) {
                tried.1 = true;
            }
        }
    }

    /// Records that a consumer no longer holds any message.
    pub(super) fn released_all(&mut self, consumer: ConsumerId, failed: bool) {
        let held = self.held.iter().filter(|(_, (holder, _))| *holder == consumer);
        let held: Vec<u64> = held.map(|(offset, _)| *offset).collect();
        held.into_iter().for_each(|offset| self.released(offset, failed));
    }

    /// Resets the state that belongs to one dispatcher.
    pub(super) fn leader_changed(&mut self) {
        self.held.clear();
        self.last_holder.clear();
        self.tried.clear();
    }

    pub(super) fn sought(&mut self) {
        *self = Self { grace_until: self.grace_until, ..Self::default() };
    }
}

/// All positions in these ranges of ordinary and delayed messages.
fn positions<'a>(main: &'a [OffsetRange], delayed: &'a [DelayedRange]) -> impl Iterator<Item = Place> + 'a {
    let main = main.iter().map(|range| DelayedRange { deliver_at: UnixMs(0), range: *range });
    main.chain(delayed.iter().copied()).flat_map(|named| {
        let offsets = named.range.from.0..named.range.to.0;
        offsets.map(move |offset| Place { deliver_at: named.deliver_at, offset: Offset(offset) })
    })
}

pub(super) fn ensure(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}
