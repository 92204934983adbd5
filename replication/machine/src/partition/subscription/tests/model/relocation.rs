//! The model of relocated messages and of the subscriptions that need them.

use std::collections::BTreeMap;

use meridian_model::{Offset, SubscriptionId};

use super::super::coverage::{Coverage, Met};
use super::Model;
use super::retention::Drops;
use crate::command::RelocateItem;
use crate::partition::{HoldReason, PartitionReply, TrimHold};

/// For whom everything stays.
pub(super) const NOBODY: Drops<'static> = Drops { all: false, fleeting: &[] };

/// A batch that stands in the log a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct FurtherUp {
    pub(in super::super) count: u64,
    pub(in super::super) index: u64,
}

impl Model {
    pub(in super::super) fn is_further_up(&self, offset: u64) -> bool {
        self.further_up.range(..=offset).next_back().is_some_and(|(base, batch)| offset < base + batch.count)
    }

    /// Whether a message can still be read.
    pub(in super::super) fn is_there(&self, offset: u64) -> bool {
        offset >= self.start || self.is_further_up(offset)
    }

    /// Who waits for one of these messages.
    pub(super) fn waited_for(&self, from: u64, to: u64, drops: Drops<'_>) -> Option<HoldReason> {
        let durable = || self.durable(drops).filter(|_| !drops.all);
        let mut named: BTreeMap<u64, HoldReason> = BTreeMap::new();
        for (_, sub) in durable() {
            let failed = sub.attempts.keys().filter(|at| at.0 > 0);
            named.extend(failed.map(|at| (at.1, HoldReason::Delayed)));
        }
        for (id, sub) in &self.subs {
            named.extend(sub.letters().map(|(_, _, at)| (at.1, HoldReason::DeadLetter(SubscriptionId(*id)))));
        }
        if let Some((_, by)) = named.range(from..to).next() {
            return Some(*by);
        }
        durable().find_map(|(id, sub)| {
            let delayed =
                |offset: u64| self.due.get(&offset).is_some_and(|due| !sub.is_settled((*due, offset)));
            if (from..to).any(|offset| !sub.is_settled((0, offset))) {
                return Some(HoldReason::Unsettled(SubscriptionId(id)));
            }
            (from..to).any(delayed).then_some(HoldReason::Delayed)
        })
    }

    /// Whether anybody does.
    pub(in super::super) fn is_waited_for(&self, from: u64, to: u64) -> bool {
        self.waited_for(from, to, NOBODY).is_some()
    }

    /// The first entry that must stay, and why.
    pub(super) fn further_up_hold(&self, drops: Drops<'_>) -> Option<(u64, TrimHold)> {
        let held = self.further_up.iter().filter_map(|(base, batch)| {
            let by = self.waited_for(*base, base + batch.count, drops)?;
            Some((batch.index, TrimHold { offset: Offset(*base), by }))
        });
        held.min_by_key(|(index, hold)| (*index, hold.offset))
    }

    pub(super) fn release(&mut self, met: &mut Coverage) {
        let over = |(base, batch): &(&u64, &FurtherUp)| {
            self.waited_for(**base, **base + batch.count, NOBODY).is_none()
        };
        let over: Vec<u64> = self.further_up.iter().filter(over).map(|(base, _)| *base).collect();
        for base in over {
            met.met(Met::ReleasedFurtherUp);
            self.further_up.remove(&base);
        }
    }

    pub(super) fn relocate(&mut self, items: &[RelocateItem], met: &mut Coverage) -> PartitionReply {
        self.release(met);
        let mut batches = 0;
        for item in items {
            let base = item.base.0;
            let stored =
                self.batches.iter().find(|batch| batch.base == base).expect("a batch that was stored");
            let known = self.further_up.contains_key(&base);
            if !self.is_there(base) {
                met.met(Met::RelocatesWhatIsGone);
                continue;
            }
            if !known && self.further_up.len() >= self.bounds.relocated_max {
                met.met(Met::RelocatesAtBound);
                continue;
            }
            met.met(if known { Met::RelocatesAgain } else { Met::Relocates });
            self.further_up.insert(base, FurtherUp { count: stored.count, index: self.index });
            batches += 1;
        }
        let bytes = self.batches.iter().filter(|batch| self.further_up.contains_key(&batch.base));
        PartitionReply::Relocated { batches, bytes: bytes.map(|batch| batch.bytes).sum() }
    }
}
