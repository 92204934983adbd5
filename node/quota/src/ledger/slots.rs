//! The producers or connections that a node holds, or wants, under one limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::Decision;
use crate::protocol::{REPORT_EVERY, SlotClaim, SlotId};

/// Keeps a slot, or the request for it, in its node's reports.
pub(crate) type SlotUse = Arc<()>;

struct Entry {
    decision: Decision,
    uses: SlotUse,
    /// When it was last seen in use. `None` until every limit has granted it.
    used: Option<Instant>,
}

impl Entry {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.uses) > 1
    }
}

pub(super) struct Slots {
    pub(super) limit: u64,
    /// How long a slot is kept after its last use.
    linger: Duration,
    entries: BTreeMap<SlotId, Entry>,
    last_refusal: Option<Instant>,
}

impl Slots {
    pub(super) fn new(limit: u64, linger: Duration) -> Self {
        Self { limit, linger, entries: BTreeMap::new(), last_refusal: None }
    }

    /// Looks a slot up, and asks for it if it is new.
    pub(super) fn request(&mut self, id: SlotId, now: Instant, reporter: &Notify) -> (Decision, SlotUse) {
        let is_current = |entry: &&Entry| entry.decision != Decision::Refused || entry.is_in_use();
        if let Some(entry) = self.entries.get(&id).filter(is_current) {
            return (entry.decision, Arc::clone(&entry.uses));
        }
        // Clients that retry against a full quota wait for the regular reports.
        if self.last_refusal.is_none_or(|refused| now >= refused + REPORT_EVERY) {
            reporter.notify_one();
        }
        let uses = SlotUse::default();
        self.entries.insert(id, Entry { decision: Decision::Pending, uses: Arc::clone(&uses), used: None });
        (Decision::Pending, uses)
    }

    pub(super) fn mark_used(&mut self, id: SlotId, now: Instant) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.used = Some(now);
        }
    }

    /// The claim for the next report, after dropping the slots that are no longer used.
    pub(super) fn claim(&mut self, now: Instant) -> Option<SlotClaim> {
        let (mut claim, linger) = (SlotClaim::default(), self.linger);
        self.entries.retain(|id, entry| {
            if entry.is_in_use() {
                entry.used = entry.used.and(Some(now));
            } else if entry.used.is_none_or(|used| now >= used + linger) {
                return false;
            }
            match entry.decision {
                Decision::Granted => claim.held.extend([*id]),
                Decision::Pending => claim.wanted.push(*id),
                Decision::Refused => {}
            }
            true
        });
        (!self.entries.is_empty()).then_some(claim)
    }

    pub(super) fn grant(&mut self, granted: &[SlotId], refused: &[SlotId], now: Instant) {
        for (ids, decision) in [(granted, Decision::Granted), (refused, Decision::Refused)] {
            for id in ids {
                if let Some(entry) = self.entries.get_mut(id) {
                    entry.decision = decision;
                }
            }
        }
        if !refused.is_empty() {
            self.last_refusal = Some(now);
        }
    }
}
