//! Replicated subscriptions: the acks of all regions by origin log, and the active region (GEO-4).
//!
//! A subscription's lanes record what is settled *here*, in local offsets. This state records what is acked in *any*
//! region, in origin offsets. The active region updates both atomically. In other regions the leader periodically
//! settles what is acked, so that retention proceeds. When such a region becomes active, it delivers from its floor and
//! skips acked messages, whether the message or its ack arrived first.

mod commands;
mod restore;
mod rows;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use meridian_geo_protocol::acks::AckRefused;
use meridian_geo_protocol::{AckSet, AckState, AckUpdate, Joined};
use meridian_model::{LogId, OffsetRange, SubscriptionId};
use serde::{Deserialize, Serialize};

pub(super) use self::restore::FoundSharing;
use super::PartitionMachine;
use super::journal::Journal;
use crate::{Effect, Table};

/// The result of merging ack state from another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinOutcome {
    /// It had a lower epoch and was ignored.
    Dropped,
    /// It added this many offsets.
    United(u64),
    /// It had a higher epoch, which is now the current one.
    Adopted,
    /// It was partial, but the whole state is needed.
    AskWhole,
}

/// The state of a replicated subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Shared {
    state: AckState,
    /// The number of messages acked here that are not in `state`, because it had too many ranges. Other regions would
    /// deliver them again.
    untold: u64,
}

/// Every replicated subscription of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sharing {
    rows: BTreeMap<SubscriptionId, Shared>,
    journal: Journal,
}

impl Sharing {
    /// The number of subscriptions, for the core row.
    pub(super) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Whether another region is the active one, or the active region is not yet known.
    pub(super) fn is_passive(&self, id: SubscriptionId) -> bool {
        self.rows.get(&id).is_some_and(|shared| !shared.state.is_active()) && !planted!(PassiveSettles)
    }

    /// Writes each changed row once.
    pub(super) fn flush(&mut self, effects: &mut Vec<Effect>) {
        self.journal.flush(effects);
    }

    fn insert(&mut self, id: SubscriptionId, state: AckState) {
        let shared = Shared { state, untold: 0 };
        self.journal.insert(Table::Sharing, rows::subscription(id), shared.row());
        self.insert_ranges(id, shared.state.acked());
        self.rows.insert(id, shared);
    }

    /// Removes the state of a deleted subscription.
    pub(super) fn forget(&mut self, id: SubscriptionId) {
        if let Some(shared) = self.rows.remove(&id) {
            self.delete_ranges(id, shared.state.acked());
            self.journal.delete(Table::Sharing, rows::subscription(id));
        }
    }

    /// Records local acks. Above the limit on ranges they are not recorded for other regions, and consumers continue.
    fn ack(&mut self, id: SubscriptionId, acks: &AckSet) {
        let Some(shared) = self.rows.get_mut(&id) else { return };
        let all = acks.logs().flat_map(|(log, ranges)| ranges.iter().map(move |range| (log, range)));
        for (log, range) in all {
            let touched = touching(shared.state.acked(), log, range);
            match shared.state.ack(log, &[range]) {
                Ok(()) => rewrite(&mut self.journal, id, (log, range), &touched, shared.state.acked()),
                Err(AckRefused::TooManyRanges) => shared.untold = shared.untold.saturating_add(range.len()),
                Err(_) => {}
            }
        }
        // The leader derives deltas from what it sent before, so pending deltas are not replicated state.
        drop(shared.state.take_delta());
        self.write(id);
    }

    fn join(&mut self, id: SubscriptionId, told: &AckUpdate) -> Option<Joined> {
        let shared = self.rows.get_mut(&id)?;
        let before = shared.state.acked().clone();
        let joined = shared.state.join(told);
        match joined {
            Joined::Dropped | Joined::AskWhole | Joined::United(0) => return Some(joined),
            Joined::United(_) => {
                let all = told.acked.logs().flat_map(|(log, ranges)| ranges.iter().map(move |r| (log, r)));
                for (log, range) in all {
                    let touched = touching(&before, log, range);
                    rewrite(&mut self.journal, id, (log, range), &touched, shared.state.acked());
                }
            }
            Joined::Adopted => self.replace(id, &before),
        }
        self.write(id);
        Some(joined)
    }

    /// Begins an epoch here.
    fn begin(&mut self, id: SubscriptionId, above: u64, base: Option<AckSet>) -> Result<(), AckRefused> {
        let Some(shared) = self.rows.get_mut(&id) else { return Err(AckRefused::Absent) };
        let before = shared.state.acked().clone();
        shared.state.begin_above(above, base)?;
        self.replace(id, &before);
        self.write(id);
        Ok(())
    }

    /// Rewrites all ranges.
    fn replace(&mut self, id: SubscriptionId, before: &AckSet) {
        let after = self.rows.get(&id).map(|shared| shared.state.acked().clone()).unwrap_or_default();
        if after != *before {
            self.delete_ranges(id, before);
            self.insert_ranges(id, &after);
        }
    }

    fn insert_ranges(&mut self, id: SubscriptionId, acked: &AckSet) {
        for (log, range) in acked.logs().flat_map(|(log, ranges)| ranges.iter().map(move |r| (log, r))) {
            self.journal.insert(Table::Acked, rows::range(id, log, range.from), rows::end(range));
        }
    }

    fn delete_ranges(&mut self, id: SubscriptionId, acked: &AckSet) {
        for (log, range) in acked.logs().flat_map(|(log, ranges)| ranges.iter().map(move |r| (log, r))) {
            self.journal.delete(Table::Acked, rows::range(id, log, range.from));
        }
    }

    fn write(&mut self, id: SubscriptionId) {
        if let Some(shared) = self.rows.get(&id) {
            self.journal.update(Table::Sharing, rows::subscription(id), shared.row());
        }
    }
}

fn touching(acked: &AckSet, log: LogId, range: OffsetRange) -> Vec<OffsetRange> {
    acked.of(log).map(|known| known.touching(range).collect()).unwrap_or_default()
}

/// Rewrites the rows after a range was added and merged with those that it touched.
fn rewrite(
    journal: &mut Journal,
    id: SubscriptionId,
    (log, range): (LogId, OffsetRange),
    touched: &[OffsetRange],
    after: &AckSet,
) {
    for known in touched {
        journal.delete(Table::Acked, rows::range(id, log, known.from));
    }
    let whole = after.of(log).and_then(|known| known.around(range.from)).unwrap_or(range);
    if !(planted!(LosesAckedRow) && whole.len() > 3) {
        journal.insert(Table::Acked, rows::range(id, log, whole.from), rows::end(whole));
    }
}

impl PartitionMachine {
    /// The ack state of a replicated subscription, or `None` if it is not replicated.
    pub fn shared(&self, id: SubscriptionId) -> Option<&AckState> {
        self.sharing.rows.get(&id).map(|shared| &shared.state)
    }

    /// The replicated subscriptions, in order of ids.
    pub fn shared_subscriptions(&self) -> impl Iterator<Item = (SubscriptionId, &AckState)> {
        self.sharing.rows.iter().map(|(id, shared)| (*id, &shared.state))
    }

    /// The number of local acks that other regions do not receive, because there were too many acked ranges.
    pub fn untold_acks(&self, id: SubscriptionId) -> u64 {
        self.sharing.rows.get(&id).map_or(0, |shared| shared.untold)
    }
}
