//! Applied entries that a replica lacks at the start of its log, and the messages in them.
//!
//! Release d5f08dd could delete the first entry that a purge keeps. Such a replica moves its snapshot boundary past the
//! missing entry when it opens (`boundary.rs`), so that Raft sees a dense log. The tables do not change and nothing is
//! replicated, so replicas of every version stay identical. A *gap* is then the entries between the start of the log as
//! the state machine knows it and the boundary; a replica that installs a snapshot with such a boundary has the same
//! gap.
//!
//! The replica asks its peers for these entries (`repair.rs`). Until it has their answers, reads of the gap fail with a
//! retryable error. If no peer has an entry, its messages are *lost*: readers are told which offsets they skip. The gap
//! ends when a peer supplies the entries or retention passes them.

mod boundary;
mod repair;

use std::ops::Range;

use meridian_model::{Head, OffsetRange};
use tokio::time::Instant;

pub(crate) use boundary::skip_missing_entries;

/// The gap of one replica.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    /// The index of the snapshot boundary, which is the last entry of the gap as it was found.
    pub(crate) boundary: u64,
    /// The indexes of the entries that are still missing. Never empty.
    pub(crate) entries: Range<u64>,
    /// Set once they are given up.
    pub(crate) lost: Option<LostMessages>,
    found_at: Instant,
    /// When peers are asked next.
    ask_at: Instant,
}

impl Gap {
    /// The gap between `start`, the last entry that retention has removed, and a snapshot boundary, if there is one.
    pub(crate) fn between(start: u64, boundary: u64) -> Option<Gap> {
        let now = Instant::now();
        let entries = start + 1..boundary + 1;
        (!entries.is_empty()).then_some(Gap { boundary, entries, lost: None, found_at: now, ask_at: now })
    }
}

/// Acknowledged messages at the start of a log that no reachable replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostMessages {
    /// Their offsets. Empty if the missing entries held no messages.
    pub offsets: OffsetRange,
    /// The head of the hash chain behind them.
    pub head: Head,
}
