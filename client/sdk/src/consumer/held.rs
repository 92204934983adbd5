//! The set of unsettled messages that a consumer holds, whether or not the application has seen them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::v1::DeliveredRange;
use tokio::time::Instant;

use super::hold::{Epochs, Hold, Revoked, Slot};
use super::outbox::ActionKind;

/// The state of one held message.
#[derive(Debug)]
struct Entry {
    hold: Arc<Hold>,
    /// An ack or nack that is not confirmed yet.
    decided: Option<ActionKind>,
    /// The time of the next lease extension, and the interval.
    extend: Option<(Instant, Duration)>,
}

/// Consecutive offsets `[from, to)` of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) deliver_at_ms: u64,
    pub(super) epochs: Epochs,
}

impl Run {
    pub(super) fn one(hold: &Hold) -> Self {
        let Hold { offset, deliver_at_ms, epochs, .. } = *hold;
        Self { from: offset, to: offset + 1, deliver_at_ms, epochs }
    }
}

/// The held messages, by partition and offset.
#[derive(Debug, Default)]
pub(super) struct HeldSet {
    messages: BTreeMap<(Slot, u64), Entry>,
    extensions: BTreeSet<(Instant, Slot, u64)>,
}

impl HeldSet {
    pub(super) fn len(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Adds a message and revokes any earlier delivery of it. `extend` is the time of the first lease extension, and
    /// the interval.
    pub(super) fn insert(&mut self, hold: Arc<Hold>, extend: Option<(Instant, Duration)>) {
        let position = hold.position();
        self.drop_one(position, Revoked::NotKept);
        if let Some((at, _)) = extend {
            self.extensions.insert((at, position.0, position.1));
        }
        self.messages.insert(position, Entry { hold, decided: None, extend });
    }

    /// Whether exactly this delivery is held.
    pub(super) fn holds(&self, hold: &Arc<Hold>) -> bool {
        self.messages.get(&hold.position()).is_some_and(|entry| Arc::ptr_eq(&entry.hold, hold))
    }

    /// Whether any delivery of this offset is held.
    pub(super) fn holds_position(&self, position: (Slot, u64)) -> bool {
        self.messages.contains_key(&position)
    }

    /// Records that the message is being acked or nacked.
    pub(super) fn decide(&mut self, kind: ActionKind, hold: &Arc<Hold>) {
        if let Some(entry) = self.messages.get_mut(&hold.position()) {
            entry.decided = Some(kind);
        }
    }

    /// Records that the ack or nack of `[from, to)` had no effect.
    pub(super) fn undecided(&mut self, slot: Slot, from: u64, to: u64) {
        if from < to {
            let entries = self.messages.range_mut((slot, from)..(slot, to));
            entries.for_each(|(_, entry)| entry.decided = None);
        }
    }

    /// Marks as acked every message up to and including `offset` that the application has received and not yet acked or
    /// nacked. Returns them in order, merging consecutive offsets with the same epochs and delivery time.
    pub(super) fn ack_up_to(&mut self, slot: Slot, offset: u64) -> Vec<Run> {
        let mut runs: Vec<Run> = Vec::new();
        let entries = self.messages.range_mut((slot, 0)..=(slot, offset)).map(|(_, entry)| entry);
        for entry in entries.filter(|entry| entry.hold.is_given() && entry.decided.is_none()) {
            entry.decided = Some(ActionKind::Ack);
            let hold = &entry.hold;
            let alike = |run: &&mut Run| {
                (run.to, run.deliver_at_ms, run.epochs) == (hold.offset, hold.deliver_at_ms, hold.epochs)
            };
            match runs.last_mut().filter(alike) {
                Some(run) => run.to += 1,
                None => runs.push(Run::one(hold)),
            }
        }
        runs
    }

    /// Removes `[from, to)` as settled.
    pub(super) fn settle(&mut self, slot: Slot, from: u64, to: u64) {
        self.revoke_range(slot, from, to, Revoked::Settled);
    }

    /// Revokes all messages of a partition.
    pub(super) fn revoke_all(&mut self, slot: Slot, why: Revoked) {
        self.revoke_range(slot, 0, u64::MAX, why);
    }

    /// Revokes `[from, to)` of a partition.
    pub(super) fn revoke_range(&mut self, slot: Slot, from: u64, to: u64, why: Revoked) {
        if from >= to {
            return;
        }
        let all: Vec<(Slot, u64)> =
            self.messages.range((slot, from)..(slot, to)).map(|(position, _)| *position).collect();
        all.into_iter().for_each(|position| self.drop_one(position, why));
    }

    /// The held ranges by partition and seek epoch, which a new stream reports when it opens.
    pub(super) fn ranges(&self) -> BTreeMap<(Slot, u64), Vec<DeliveredRange>> {
        let mut held: BTreeMap<(Slot, u64), Vec<DeliveredRange>> = BTreeMap::new();
        for ((slot, offset), entry) in &self.messages {
            let of = held.entry((*slot, entry.hold.epochs.seek)).or_default();
            push(of, *offset, *offset + 1, entry.hold.deliver_at_ms);
        }
        held
    }

    /// When the next lease extension is due.
    pub(super) fn next_extension(&self) -> Option<Instant> {
        self.extensions.first().map(|(at, ..)| *at)
    }

    /// Returns up to `max` messages whose lease extension is due, and schedules their next one.
    pub(super) fn extend(&mut self, now: Instant, max: usize) -> Vec<Arc<Hold>> {
        let mut due = Vec::new();
        while due.len() < max
            && let Some((at, slot, offset)) = self.extensions.first().copied()
            && at <= now
        {
            self.extensions.pop_first();
            let Some(entry) = self.messages.get_mut(&(slot, offset)) else { continue };
            let Some((next, every)) = &mut entry.extend else { continue };
            *next = now + *every;
            self.extensions.insert((*next, slot, offset));
            if entry.decided != Some(ActionKind::Nack) {
                due.push(entry.hold.clone());
            }
        }
        due
    }

    fn drop_one(&mut self, position: (Slot, u64), why: Revoked) {
        if let Some(entry) = self.messages.remove(&position) {
            entry.hold.revoke(why);
            if let Some((at, _)) = entry.extend {
                self.extensions.remove(&(at, position.0, position.1));
            }
        }
    }
}

/// Appends a range above all existing ones, merging it with the last if possible.
pub(super) fn push(ranges: &mut Vec<DeliveredRange>, from: u64, to: u64, deliver_at_ms: u64) {
    match ranges.last_mut() {
        Some(last) if last.to == from && last.deliver_at_ms == deliver_at_ms => last.to = to,
        _ => ranges.push(DeliveredRange { from, to, deliver_at_ms }),
    }
}

#[cfg(test)]
mod tests {
    use super::super::hold::Epochs;
    use super::*;

    fn held(offsets: &[u64]) -> (HeldSet, Vec<Arc<Hold>>) {
        let mut held = HeldSet::default();
        let holds: Vec<_> = offsets
            .iter()
            .map(|offset| Arc::new(Hold::new(Slot(1), *offset, *offset / 12, Epochs::default())))
            .collect();
        holds.iter().for_each(|hold| held.insert(hold.clone(), None));
        (held, holds)
    }

    #[test]
    fn held_messages_merge_into_ranges() {
        let (mut held, holds) = held(&[3, 4, 5, 9, 11, 12]);
        held.settle(Slot(1), 4, 5);
        held.revoke_range(Slot(1), 9, 10, Revoked::NotKept);
        let ranges = held.ranges().remove(&(Slot(1), 0)).expect("held");
        let ranges: Vec<_> = ranges.iter().map(|range| (range.from, range.to, range.deliver_at_ms)).collect();
        assert_eq!(ranges, [(3, 4, 0), (5, 6, 0), (11, 12, 0), (12, 13, 1)], "times are kept apart");
        assert_eq!((holds[3].revoked(), holds[0].revoked()), (Some(Revoked::NotKept), None));
    }

    #[test]
    fn redelivery_revokes_earlier_delivery() {
        let (mut held, holds) = held(&[7]);
        assert!(holds[0].give());
        let again = Arc::new(Hold::new(Slot(1), 7, 0, Epochs { dispatch: 2, ..Epochs::default() }));
        held.insert(again.clone(), None);
        assert_eq!(holds[0].revoked(), Some(Revoked::NotKept));
        assert!(!held.holds(&holds[0]) && held.holds(&again) && !holds[0].give());
        assert_eq!((held.len(), held.ack_up_to(Slot(1), 99).len()), (1, 0));
    }

    #[test]
    fn cumulative_ack_covers_only_received_messages() {
        let (mut held, holds) = held(&[1, 2, 3, 4]);
        for at in [0, 1, 3] {
            assert!(holds[at].give());
        }
        held.decide(ActionKind::Nack, &holds[0]);
        let below =
            |held: &mut HeldSet| held.ack_up_to(Slot(1), 3).iter().map(|run| (run.from, run.to)).collect();
        let first: Vec<(u64, u64)> = below(&mut held);
        assert_eq!(first, [(2, 3)]);
        let again: Vec<(u64, u64)> = below(&mut held);
        assert_eq!(again, [], "it is said once");
        held.undecided(Slot(1), 2, 3);
        let again: Vec<(u64, u64)> = below(&mut held);
        assert_eq!(again, [(2, 3)], "unless nothing came of it");
        held.revoke_all(Slot(1), Revoked::Trimmed);
        assert!(held.is_empty() && holds.iter().all(|hold| hold.revoked() == Some(Revoked::Trimmed)));
    }

    #[tokio::test]
    async fn lease_extension_repeats_until_settled() {
        let (mut held, now, every) = (HeldSet::default(), Instant::now(), Duration::from_secs(10));
        for offset in [1, 2] {
            let hold = Arc::new(Hold::new(Slot(1), offset, 0, Epochs::default()));
            held.insert(hold, Some((now + every, every)));
        }
        assert!(held.extend(now, 10).is_empty());
        assert_eq!(held.extend(now + every, 1).len(), 1, "no more than are asked for");
        assert_eq!(held.extend(now + every, 10).len(), 1);
        held.settle(Slot(1), 1, 2);
        assert_eq!(held.next_extension(), Some(now + every * 2));
        assert_eq!(held.extend(now + every * 2, 10).len(), 1);
        held.settle(Slot(1), 2, 3);
        assert_eq!(held.next_extension(), None);
    }
}
