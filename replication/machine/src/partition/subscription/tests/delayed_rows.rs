//! The write-only rows of delayed batches match the state machine's counts.

use std::collections::BTreeMap;

use super::check::ensure;
use crate::Table;
use crate::partition::PartitionMachine;
use crate::partition::subscription::DelayedBatch;

/// Both tables name the same batches from the log's start on, as many as were counted.
pub(super) fn check(
    machine: &PartitionMachine,
    rows: &BTreeMap<(Table, Vec<u8>), Vec<u8>>,
) -> Result<(), String> {
    let (delayed, start) = (&machine.subscriptions.delayed, machine.start());
    let (mut by_time, mut by_offset) = (Vec::new(), Vec::new());
    for ((table, key), value) in rows {
        let malformed = |error: crate::CorruptState| error.to_string();
        match table {
            Table::DelayedByTime => {
                by_time.push(DelayedBatch::by_time(key, value).map_err(malformed)?);
            }
            Table::DelayedByOffset => {
                by_offset.push(DelayedBatch::by_offset(key, value).map_err(malformed)?);
            }
            _ => {}
        }
    }
    by_time.retain(|batch| batch.first.offset >= start);
    by_offset.retain(|(batch, _)| batch.first.offset >= start);
    by_time.sort_unstable_by_key(|batch| batch.first.offset);
    by_offset.sort_unstable_by_key(|(batch, _)| batch.first.offset);
    let same = by_time.iter().eq(by_offset.iter().map(|(batch, _)| batch));
    ensure(same, || format!("by time {by_time:?}, by offset {by_offset:?}"))?;
    let (mut rank, mut end) = (delayed.trimmed, start);
    for (batch, before) in &by_offset {
        let follows = *before == rank && batch.first.offset >= end;
        ensure(follows, || format!("{batch:?} has {before} before it, not {rank}"))?;
        (rank, end) = (rank + u64::from(batch.count), batch.first.offset.plus(u64::from(batch.count)));
    }
    let batches =
        delayed.segments.values().map(|segment| segment.batches).sum::<u64>() + delayed.open.batches;
    let counted = (delayed.messages, batches);
    ensure((rank, by_offset.len() as u64) == counted, || format!("{counted:?} were counted: {by_offset:?}"))
}
