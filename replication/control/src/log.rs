//! Trims the control group's own log.
//!
//! Each trim closes a segment. The tables hold all state, so trimming loses nothing. The last segment is kept for
//! replicas that lag a little.

use meridian_machine::{Effect, EntryId, Table};
use serde::{Deserialize, Serialize};

use super::row::Stored;
use super::{ControlDone, ControlMachine, ControlRefusal};

/// Where the log begins, and where its last closed segment ends. Index 0 means not set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ControlLog {
    start_term: u64,
    start_index: u64,
    closed_term: u64,
    closed_index: u64,
}

impl ControlLog {
    pub(super) fn start(&self) -> Option<EntryId> {
        (self.start_index > 0).then_some(EntryId { term: self.start_term, index: self.start_index })
    }

    pub(super) fn closed(&self) -> Option<EntryId> {
        (self.closed_index > 0).then_some(EntryId { term: self.closed_term, index: self.closed_index })
    }
}

impl Stored for ControlLog {
    const TABLE: Table = Table::ControlLog;

    fn key(&self) -> Vec<u8> {
        Vec::new()
    }
}

impl ControlMachine {
    /// Ends a segment at the entry being applied, and drops the one before the last. Two proposers that saw
    /// the same log trim it once.
    pub(super) fn trim_log(
        &mut self,
        closed: u64,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if closed != self.log.closed_index && !planted!(TrimsLogTwice) {
            return Err(ControlRefusal::conflict("the control log was trimmed concurrently"));
        }
        let whole = planted!(TrimsWholeLog).then(|| self.last_applied());
        if let Some(at) = whole.or(self.log.closed()) {
            (self.log.start_term, self.log.start_index) = (at.term, at.index);
            effects.push(Effect::Trimmed { at, start: meridian_model::Offset(0) });
        }
        let at = self.last_applied();
        (self.log.closed_term, self.log.closed_index) = (at.term, at.index);
        effects.push(Effect::SegmentClosed { at });
        effects.push(self.log.put());
        Ok(ControlDone::LogTrimmed { start: self.log.start_index })
    }
}
