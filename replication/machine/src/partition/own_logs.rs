//! The partition's own origin logs: the first one, and a new one after each loss of history.
//!
//! Offsets continue across logs, but a message is also identified by its log. A reader that saw the lost messages
//! therefore never confuses new ones with them, and no region receives a message twice.

use meridian_model::{Head, LogId, Offset};

use super::journal::Journal;
use super::{PartitionMachine, PartitionReply, chain};
use crate::wire::{OutOfBytes, Reader};
use crate::{CorruptState, Row, Table};

/// One of the partition's own origin logs, as far as it is retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnLog {
    /// The log id.
    pub log: LogId,
    /// The log's first offset.
    pub base: Offset,
    /// The first retained offset.
    pub start: Offset,
    /// The hash chain head at `start`.
    pub start_head: Head,
    /// The offset after its last message.
    pub end: Offset,
    /// The hash chain head at `end`.
    pub head: Head,
    /// Whether a later log has replaced it.
    pub sealed: bool,
}

/// The start of a later log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Renewal {
    base: Offset,
    log: LogId,
    /// The final head of the previous log.
    sealed_head: Head,
}

/// Every log but the first, in order: one for each time that an operator gave up history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Renewals {
    rows: Vec<Renewal>,
    journal: Journal,
}

impl Renewals {
    pub(super) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    fn begin(&mut self, renewal: Renewal) {
        // A log to which nothing was published is replaced.
        let unused = self.rows.pop_if(|last| last.base == renewal.base);
        let sealed_head = unused.map_or(renewal.sealed_head, |unused| unused.sealed_head);
        let key = renewal.base.0.to_be_bytes().to_vec();
        let value = [&renewal.log.0[..], &sealed_head.0].concat();
        match unused {
            Some(_) => self.journal.update(Table::OwnLog, key, value),
            None => self.journal.insert(Table::OwnLog, key, value),
        }
        self.rows.push(Renewal { sealed_head, ..renewal });
    }

    pub(super) fn flush(&mut self, effects: &mut Vec<crate::Effect>) {
        self.journal.flush(effects);
    }

    /// Loads a row during a restore.
    pub(super) fn take_up(&mut self, row: &Row) -> Result<(), CorruptState> {
        let read = |row: &Row| {
            let base = Offset(u64::from_be_bytes(row.key[..].try_into().map_err(|_| OutOfBytes)?));
            let mut reader = Reader::new(&row.value);
            let renewal = Renewal { base, log: LogId(reader.array()?), sealed_head: Head(reader.array()?) };
            reader.end().map(|()| renewal)
        };
        self.rows.push(read(row).map_err(CorruptState::length(Table::OwnLog))?);
        Ok(())
    }

    /// Validates the restored rows.
    pub(super) fn check(&mut self, rows: u64, log_end: Offset) -> Result<(), CorruptState> {
        self.rows.sort_by_key(|renewal| renewal.base);
        if self.rows.len() as u64 != rows {
            return Err(CorruptState::row(Table::OwnLog, "a log is missing"));
        }
        match self.rows.iter().all(|renewal| renewal.base <= log_end) {
            true => Ok(()),
            false => Err(CorruptState::row(Table::OwnLog, "the log begins after the end of the partition")),
        }
    }
}

impl PartitionMachine {
    /// Starts a new log for later messages. Repeating the command with the same id changes nothing.
    pub(super) fn renew(&mut self, log: LogId) -> PartitionReply {
        if self.own_log(log).is_none() {
            let (base, sealed_head) = (self.core.end, Head(self.core.head));
            self.renewals.begin(Renewal { base, log, sealed_head });
            self.core.head = chain::initial(log);
            // Destinations deduplicate dead letters by this log id, and may have seen sequence numbers that were lost
            // here.
            self.subscriptions.recount_letters();
        }
        PartitionReply::Renewed { base: self.own().base }
    }

    /// The log to which new messages belong.
    pub fn log(&self) -> LogId {
        self.renewals.rows.last().map_or(self.first_log, |renewal| renewal.log)
    }

    /// The log to which a locally published message at `offset` belongs.
    pub fn log_at(&self, offset: Offset) -> LogId {
        let later = self.renewals.rows.iter().rev().find(|renewal| renewal.base <= offset);
        later.map_or(self.first_log, |renewal| renewal.log)
    }

    /// The current log.
    pub fn own(&self) -> OwnLog {
        self.nth_log(self.renewals.rows.len())
    }

    /// All own logs, the current one last.
    pub fn own_logs(&self) -> impl DoubleEndedIterator<Item = OwnLog> {
        (0..=self.renewals.rows.len()).map(|nth| self.nth_log(nth))
    }

    /// An own log by id, or `None` if it belongs to another partition or region.
    pub fn own_log(&self, log: LogId) -> Option<OwnLog> {
        self.own_logs().find(|own| own.log == log)
    }

    /// Each own log that begins below `offset`, with the end of its part below `offset`.
    pub fn own_below(&self, offset: Offset) -> impl Iterator<Item = (LogId, Offset)> {
        let within = self.own_logs().filter(move |own| own.base < offset);
        within.map(move |own| (own.log, offset.min(own.end)))
    }

    fn nth_log(&self, nth: usize) -> OwnLog {
        let begun = nth.checked_sub(1).and_then(|before| self.renewals.rows.get(before));
        let (base, log) = begun.map_or((Offset(0), self.first_log), |begun| (begun.base, begun.log));
        let next = self.renewals.rows.get(nth);
        let (end, head) =
            next.map_or((self.core.end, Head(self.core.head)), |next| (next.base, next.sealed_head));
        let (start, start_head) = match self.start() {
            start if start <= base => (base, Head::initial(log)),
            start if start >= end => (end, head),
            start => (start, self.boundary.map_or(Head::initial(log), |boundary| Head(boundary.head))),
        };
        OwnLog { log, base, start, start_head, end, head, sealed: next.is_some() }
    }
}
