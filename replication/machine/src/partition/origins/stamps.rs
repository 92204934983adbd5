//! Region stamps: the few region sets that index rows refer to by number.
//!
//! A stamp holds the namespace's settings. A batch's own regions are in its header and narrow the stamp on each read,
//! so that no client can fill this table.

use std::collections::BTreeMap;

use meridian_model::{Offset, Stamp};

use super::keys;
use crate::partition::journal::Journal;
use crate::wire::Reader;
use crate::{CorruptState, Table};

/// A stamp, and how long it is needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KnownStamp {
    pub(super) stamp: Stamp,
    /// The end of the log when the stamp was last current. Meaningless while it is current.
    pub(super) to: Offset,
}

/// Every stamp that a batch may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stamps {
    pub(super) rows: BTreeMap<u32, KnownStamp>,
    /// The number of the current stamp, or 0 for none.
    pub(super) current: u32,
    /// The number for the next stamp.
    pub(super) next: u32,
}

impl Default for Stamps {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), current: 0, next: 1 }
    }
}

impl Stamps {
    /// Sets or clears the current stamp. Returns `false` if the limit on stamps is reached.
    pub(super) fn set(
        &mut self,
        stamp: Option<&Stamp>,
        end: Offset,
        start: Offset,
        most: usize,
        journal: &mut Journal,
    ) -> bool {
        let now = self.rows.get(&self.current).map(|known| &known.stamp);
        if now == stamp {
            return true;
        }
        let again =
            self.rows.iter().find(|(_, known)| Some(&known.stamp) == stamp).map(|(number, _)| *number);
        // The current stamp frees its slot if no retained batch can have it.
        let retires = self.current > 0 && end <= start;
        let held = self.rows.len() - usize::from(retires);
        if stamp.is_some() && again.is_none() && (held >= most || self.next == u32::MAX) {
            return false;
        }
        if let Some(last) = self.rows.get_mut(&self.current) {
            last.to = end;
            journal.update(Table::Stamp, keys::stamp(self.current), last.encode());
        }
        self.current = match (stamp, again) {
            (None, _) => 0,
            (Some(_), Some(number)) => number,
            (Some(stamp), None) => {
                let number = self.next;
                self.next += 1;
                let known = KnownStamp { stamp: stamp.clone(), to: Offset(0) };
                journal.insert(Table::Stamp, keys::stamp(number), known.encode());
                self.rows.insert(number, known);
                number
            }
        };
        self.forget_below(start, journal);
        true
    }

    /// Forgets the stamps that were last current before the log's start.
    pub(super) fn forget_below(&mut self, start: Offset, journal: &mut Journal) {
        let current = self.current;
        let gone = |number: u32, known: &KnownStamp| number != current && known.to <= start;
        self.rows.retain(|number, known| {
            let goes = gone(*number, known) || (planted!(ForgetsStampEarly) && *number != current);
            if goes {
                journal.delete(Table::Stamp, keys::stamp(*number));
            }
            !goes
        });
    }
}

impl KnownStamp {
    /// Bytes: to 8, then both sets.
    fn encode(&self) -> Vec<u8> {
        let mut value = self.to.0.to_le_bytes().to_vec();
        self.stamp.encode(&mut value);
        value
    }

    pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<(u32, Self), CorruptState> {
        let read = || {
            let number = keys::read_stamp(key)?;
            let mut reader = Reader::new(value);
            let known = Self { to: Offset(reader.u64()?), stamp: reader.take(Stamp::decode)? };
            reader.end().map(|()| (number, known))
        };
        read().map_err(CorruptState::length(Table::Stamp))
    }
}
