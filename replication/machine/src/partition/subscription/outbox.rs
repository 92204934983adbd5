//! Dead letters in flight, numbered consecutively from 0 per destination and origin log (SUB-6).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use meridian_model::{LogId, Place, SubscriptionId};

use super::journal::Journal;
use super::{SubscriptionRefusal, keys};
use crate::Table;

/// The dead letters for one destination log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Destination {
    /// The sequence number of the next dead letter.
    pub next_sequence: u64,
    /// The local position of each dead letter in flight, by sequence number.
    pub letters: BTreeMap<u64, Place>,
}

/// A subscription's dead letters in flight. An existing destination is never forgotten: its sequence must continue, or
/// the destination would discard a new dead letter as a duplicate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Outbox {
    pub(super) destinations: BTreeMap<LogId, Destination>,
    /// Dead letters over all destinations.
    pub(super) letters: usize,
}

impl Outbox {
    /// Queues a dead letter.
    pub(super) fn send(&mut self, id: SubscriptionId, to: LogId, place: Place, journal: &mut Journal) {
        let known = self.destinations.contains_key(&to);
        let destination = self.destinations.entry(to).or_default();
        let sequence = destination.next_sequence;
        destination.letters.insert(sequence, place);
        destination.next_sequence += 1;
        self.letters += 1;
        journal.insert(Table::DeadLetter, keys::letter(id, to, sequence), letter_row(place));
        let (key, value) = (keys::destination(id, to), destination.row());
        match known {
            true => journal.update(Table::Destination, key, value),
            false => journal.insert(Table::Destination, key, value),
        }
    }

    /// Removes the dead letters through sequence `through`. Returns how many remain for that destination.
    pub(super) fn moved(
        &mut self,
        id: SubscriptionId,
        to: LogId,
        through: u64,
        journal: &mut Journal,
    ) -> Result<u64, SubscriptionRefusal> {
        let destination = self.destinations.get_mut(&to);
        let destination = destination.filter(|d| through < d.next_sequence);
        let destination = destination.ok_or(SubscriptionRefusal::NeverSent)?;
        let through = if planted!(MovesOneTooFew) { through.saturating_sub(1) } else { through };
        let left = destination.letters.split_off(&(through + 1));
        let arrived = std::mem::replace(&mut destination.letters, left);
        self.letters -= arrived.len();
        for sequence in arrived.keys() {
            journal.delete(Table::DeadLetter, keys::letter(id, to, *sequence));
        }
        if planted!(MovedForgetsSequence) && destination.letters.is_empty() {
            destination.next_sequence = 0;
        }
        journal.update(Table::Destination, keys::destination(id, to), destination.row());
        Ok(destination.letters.len() as u64)
    }

    /// Queues the dead letters for `from` after those for `to`, and forgets `from`. Afterwards `to` is a known
    /// destination, even if its queue is empty. Returns the length of that queue.
    pub(super) fn redirect(
        &mut self,
        id: SubscriptionId,
        from: LogId,
        to: LogId,
        journal: &mut Journal,
    ) -> Result<u64, SubscriptionRefusal> {
        let deleted = if from == to { None } else { self.destinations.remove(&from) };
        let deleted = deleted.ok_or(SubscriptionRefusal::NeverSent)?;
        journal.delete(Table::Destination, keys::destination(id, from));
        self.letters -= deleted.letters.len();
        if let Entry::Vacant(unknown) = self.destinations.entry(to) {
            let row = unknown.insert(Destination::default()).row();
            journal.insert(Table::Destination, keys::destination(id, to), row);
        }
        for (sequence, place) in deleted.letters {
            journal.delete(Table::DeadLetter, keys::letter(id, from, sequence));
            self.send(id, to, place, journal);
        }
        Ok(self.destinations.get(&to).map_or(0, |destination| destination.letters.len() as u64))
    }

    /// Renumbers the dead letters from 0, because they are now sent under a new log id.
    pub(super) fn recount(&mut self, id: SubscriptionId, journal: &mut Journal) {
        for (to, destination) in &mut self.destinations {
            let letters = std::mem::take(&mut destination.letters);
            for sequence in letters.keys() {
                journal.delete(Table::DeadLetter, keys::letter(id, *to, *sequence));
            }
            destination.letters = (0..).zip(letters.into_values()).collect();
            for (sequence, place) in &destination.letters {
                journal.insert(Table::DeadLetter, keys::letter(id, *to, *sequence), letter_row(*place));
            }
            destination.next_sequence = destination.letters.len() as u64;
            journal.update(Table::Destination, keys::destination(id, *to), destination.row());
        }
    }

    /// The positions of all dead letters in flight.
    pub(super) fn places(&self) -> impl Iterator<Item = Place> {
        self.destinations.values().flat_map(|destination| destination.letters.values().copied())
    }

    pub(super) fn delete_rows(&self, id: SubscriptionId, journal: &mut Journal) {
        for (to, destination) in &self.destinations {
            journal.delete(Table::Destination, keys::destination(id, *to));
            for sequence in destination.letters.keys() {
                journal.delete(Table::DeadLetter, keys::letter(id, *to, *sequence));
            }
        }
    }
}

fn letter_row(place: Place) -> Vec<u8> {
    [place.deliver_at.0, place.offset.0].map(u64::to_le_bytes).concat()
}

impl Destination {
    /// Bytes: next sequence 8, dead letters in flight 4.
    fn row(&self) -> Vec<u8> {
        [&self.next_sequence.to_le_bytes()[..], &(self.letters.len() as u32).to_le_bytes()].concat()
    }
}
