//! Restores replicated subscriptions from their rows, and validates them.

use std::collections::BTreeMap;

use meridian_geo_protocol::AckSet;
use meridian_model::{SubscriptionId, limits};

use super::Sharing;
use super::rows::{self, Head};
use crate::partition::journal::Journal;
use crate::{CorruptState, Row, Table};

/// Decoded rows by kind.
#[derive(Default)]
pub(in crate::partition) struct FoundSharing {
    heads: BTreeMap<SubscriptionId, Head>,
    acked: BTreeMap<SubscriptionId, (AckSet, u32)>,
}

impl FoundSharing {
    /// Decodes a row of one of this module's tables. Returns `false` for any other table.
    pub(in crate::partition) fn add(&mut self, row: &Row) -> Result<bool, CorruptState> {
        let malformed = CorruptState::length(row.table);
        match row.table {
            Table::Sharing => {
                let id = rows::read_subscription(&row.key).map_err(&malformed)?;
                self.heads.insert(id, Head::read(&row.value).map_err(&malformed)?);
            }
            Table::Acked => {
                let (id, log, range) = rows::read_range(&row.key, &row.value).map_err(&malformed)?;
                let (acked, rows) = self.acked.entry(id).or_default();
                acked.insert(log, range);
                *rows = rows.saturating_add(1);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(in crate::partition) fn is_empty(&self) -> bool {
        self.heads.is_empty() && self.acked.is_empty()
    }

    /// Builds the state from these rows. `expected` is the stored count, and `is_known` tells whether a subscription
    /// exists.
    pub(in crate::partition) fn restore(
        mut self,
        expected: u64,
        is_known: impl Fn(SubscriptionId) -> bool,
    ) -> Result<Sharing, CorruptState> {
        let wrong = |table, why| Err(CorruptState::row(table, why));
        if self.heads.len() as u64 != expected || !self.heads.keys().all(|id| is_known(*id)) {
            return wrong(Table::Sharing, "a row is missing, or its subscription does not exist");
        }
        let mut shared = BTreeMap::new();
        for (id, head) in self.heads {
            let (acked, rows) = self.acked.remove(&id).unwrap_or_default();
            let counter = head.epoch.as_ref().map_or(0, |epoch| epoch.counter);
            CorruptState::countable(Table::Sharing, [counter, head.untold])?;
            // Ranges that touch would have been merged.
            if acked.ranges() as u32 != rows
                || rows != head.ranges
                || acked.ranges() > limits::GEO_ACK_RANGES_MAX
            {
                return wrong(Table::Acked, "a range is missing or touches another range");
            }
            shared.insert(id, head.state(acked));
        }
        match self.acked.is_empty() {
            true => Ok(Sharing { rows: shared, journal: Journal::default() }),
            false => wrong(Table::Acked, "the subscription is not replicated"),
        }
    }
}
