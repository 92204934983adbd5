//! Three regions, the actions of their consumers, and the expected results.

use std::collections::{BTreeMap, BTreeSet};

use meridian_geo_protocol::{AckEpoch, AckUpdate};
use meridian_model::{LogId, Offset, OffsetRange};
use meridian_random::met;

use super::CELL;
use super::region::{Place, SUB};
use crate::command::StartAt;
use crate::partition::origins::tests::dice::Dice;
use crate::partition::{PartitionReply, SettleOutcome};

met! {
    Published, Shipped, Acked, AckedHole, AckedForeign, Expired, ToldPart, ToldWhole, ToldNothing, Dropped, United,
    Adopted, AskedWhole, AckBeforeMessage, TookOver, TookOverAgain, BothAtOnce, SoughtBack, SoughtForth, SoughtMidway,
    SeekRefused, PassiveRefused, AckedLate, Followed, FollowedTooLate, Trimmed, HeldByPassive, Converged, Redelivered,
}

/// A message, by the name that it has everywhere.
type Id = (LogId, u64);

pub(super) struct World {
    places: [Place; 3],
    /// What may be acked in an epoch: what it began with, and what consumers acked in it.
    rightful: BTreeMap<AckEpoch, BTreeSet<Id>>,
    /// What each region told another one last, by (from, to).
    told: BTreeMap<(usize, usize), meridian_geo_protocol::AckSet>,
}

fn ensure(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}

impl World {
    pub(super) fn new() -> Self {
        let mut places = [Place::new("a", 1), Place::new("b", 2), Place::new("c", 3)];
        places[0].publish(2);
        for (nth, place) in places.iter_mut().enumerate() {
            place.subscribe(nth == 0, StartAt::Earliest);
        }
        let mut world = Self { places, rightful: BTreeMap::new(), told: BTreeMap::new() };
        world.begun(0);
        world
    }

    /// The real messages that a region knows as acked.
    fn acked(&self, region: usize) -> BTreeSet<Id> {
        let Some(state) = self.places[region].machine.shared(SUB) else { return BTreeSet::new() };
        self.messages()
            .into_iter()
            .filter(|(log, offset)| state.acked().contains(*log, Offset(*offset)))
            .collect()
    }

    /// Every message that was ever published and is kept in its own region.
    fn messages(&self) -> BTreeSet<Id> {
        let own = |place: &Place| {
            let log = place.log();
            let own: Vec<Id> = place
                .all()
                .into_iter()
                .filter(|piece| piece.log == log)
                .flat_map(|piece| (piece.first.0..piece.there().to.0).map(move |offset| (log, offset)))
                .collect();
            own
        };
        self.places.iter().flat_map(own).collect()
    }

    fn epoch(&self, region: usize) -> Option<AckEpoch> {
        self.places[region].machine.shared(SUB).and_then(|state| state.epoch().cloned())
    }

    fn begun(&mut self, region: usize) {
        if let Some(epoch) = self.epoch(region) {
            let base = self.acked(region);
            self.rightful.insert(epoch, base);
        }
    }

    pub(super) fn step(&mut self, cell: &[u8; CELL], met: &mut Coverage) -> Result<(), String> {
        let mut dice = Dice::new(cell);
        let (what, here) = (dice.below(16), dice.below(3) as usize);
        let there = (here + 1 + dice.below(2) as usize) % 3;
        match what {
            0 | 1 => {
                self.places[here].publish(1 + dice.below(3));
                met.met(Met::Published);
            }
            2..=4 => self.ship(here, there, met),
            5..=7 => self.ack(here, &mut dice, met)?,
            8 | 9 => self.tell(here, there, &mut dice, met),
            10 => self.tell_whole(here, there, met),
            11 => self.take_over(here, &mut dice, met),
            12 => self.seek(here, &mut dice, met)?,
            13 | 14 => self.follow(here, dice.one_in(4), met),
            _ => self.trim(here, met),
        }
        self.places[here].check_restored()
    }

    fn ship(&mut self, from: usize, to: usize, met: &mut Coverage) {
        let (log, origin) = (self.places[from].log(), self.places[from].name.clone());
        let Some(frame) = self.places[from].frame(self.places[to].has(log)) else { return };
        let early = self.places[to].machine.shared(SUB).is_some_and(|state| {
            let range = OffsetRange::new(frame.frame().from(), frame.frame().to());
            state.acked().of(log).is_some_and(|known| known.absent_in(range) != [range])
        });
        self.places[to].take(&origin, frame);
        met.met(Met::Shipped);
        if early {
            met.met(Met::AckBeforeMessage);
        }
    }

    fn ack(&mut self, here: usize, dice: &mut Dice<'_>, met: &mut Coverage) -> Result<(), String> {
        let waiting = self.places[here].deliverable();
        if waiting.is_empty() {
            return Ok(());
        }
        let first = dice.below(waiting.len().min(6) as u64) as usize;
        let run = waiting[first..].iter().zip(waiting[first].here.from.0..);
        let run = run.take_while(|(message, at)| message.here.from.0 == *at).take(1 + dice.below(4) as usize);
        let run: Vec<_> = run.map(|(message, _)| *message).collect();
        let range = OffsetRange::new(run[0].here.from, run[run.len() - 1].here.to);
        let acked = !dice.one_in(6);
        let active = self.places[here].machine.shared(SUB).is_some_and(|state| state.is_active());
        let seek_epoch = self.places[here].machine.subscription(SUB).map_or(0, |sub| sub.seek_epoch());
        if active && seek_epoch > 0 && dice.one_in(4) {
            let reply = self.places[here].settle_in(seek_epoch - 1, range, true);
            let refused =
                matches!(&reply, PartitionReply::Settled(done) if done[..] != [SettleOutcome::Applied]);
            met.met(Met::AckedLate);
            return ensure(refused, || format!("an ack from before a seek is answered with {reply:?}"));
        }
        let reply = self.places[here].settle(range, acked);
        let applied = reply == PartitionReply::Settled(vec![SettleOutcome::Applied]);
        ensure(applied == active, || format!("{} answers {reply:?}", self.places[here].name))?;
        if !active {
            met.met(Met::PassiveRefused);
            return Ok(());
        }
        met.met(if acked { Met::Acked } else { Met::Expired });
        if first > 0 && acked {
            met.met(Met::AckedHole);
        }
        if run.iter().any(|message| message.log != self.places[here].log()) {
            met.met(Met::AckedForeign);
        }
        let epoch = self.epoch(here).ok_or("active without an epoch")?;
        let known = self.rightful.entry(epoch).or_default();
        known.extend(run.iter().filter(|_| acked).map(|message| (message.log, message.first.0)));
        Ok(())
    }

    /// What is new since the last time, or nothing where that gets lost.
    fn tell(&mut self, here: usize, there: usize, dice: &mut Dice<'_>, met: &mut Coverage) {
        let Some(state) = self.places[here].machine.shared(SUB) else { return };
        let Some(epoch) = state.epoch().cloned() else { return met.met(Met::ToldNothing) };
        let before = self.told.insert((here, there), state.acked().clone()).unwrap_or_default();
        let told = AckUpdate { epoch, deleted: false, whole: false, acked: state.acked().without(&before) };
        if dice.one_in(4) {
            return;
        }
        met.met(Met::ToldPart);
        self.heard(there, told, met);
    }

    fn tell_whole(&mut self, here: usize, there: usize, met: &mut Coverage) {
        let whole = self.places[here].machine.shared(SUB).and_then(|state| state.whole());
        if let Some(told) = whole {
            met.met(Met::ToldWhole);
            self.heard(there, told, met);
        }
    }

    fn heard(&mut self, there: usize, told: AckUpdate, met: &mut Coverage) {
        use crate::partition::JoinOutcome;
        let PartitionReply::AcksJoined(joined) = self.places[there].hear(told) else { return };
        met.met(match joined {
            JoinOutcome::Dropped => Met::Dropped,
            JoinOutcome::United(_) => Met::United,
            JoinOutcome::Adopted => Met::Adopted,
            JoinOutcome::AskWhole => Met::AskedWhole,
        });
    }

    fn take_over(&mut self, here: usize, dice: &mut Dice<'_>, met: &mut Coverage) {
        let was = self.places[here].machine.shared(SUB).is_some_and(|state| state.is_active());
        let others = (0..3).filter(|other| *other != here);
        let both = others
            .filter_map(|other| self.epoch(other))
            .any(|epoch| self.epoch(here).is_some_and(|ours| ours.counter + 1 == epoch.counter));
        let above = if dice.one_in(3) { self.epoch(here).map_or(0, |epoch| epoch.counter + 1) } else { 0 };
        self.places[here].begin(above, None);
        met.met(if was { Met::TookOverAgain } else { Met::TookOver });
        if both {
            met.met(Met::BothAtOnce);
        }
        self.begun(here);
    }

    fn seek(&mut self, here: usize, dice: &mut Dice<'_>, met: &mut Coverage) -> Result<(), String> {
        let place = &self.places[here];
        let (start, end) = (place.machine.start().0, place.machine.end().0);
        let offset = Offset(start + dice.below(end - start + 1));
        let (to, kind) = match dice.below(4) {
            0 => (StartAt::Earliest, Met::SoughtBack),
            1 => (StartAt::Latest, Met::SoughtForth),
            _ => (StartAt::Offset { offset, delayed_before: 0 }, Met::SoughtMidway),
        };
        let floors = place.floors(offset);
        let active = place.machine.shared(SUB).is_some_and(|state| state.is_active());
        let reply = self.places[here].begin(0, Some((to, floors)));
        let begun = matches!(reply, PartitionReply::EpochBegun { .. });
        ensure(begun == active, || format!("a seek is answered with {reply:?}"))?;
        if !active {
            met.met(Met::SeekRefused);
            return Ok(());
        }
        met.met(kind);
        self.begun(here);
        // Exactly what lies below is settled.
        let place = &self.places[here];
        let from = match to {
            StartAt::Earliest => start,
            StartAt::Latest => end,
            StartAt::Offset { offset, .. } => offset.0,
        };
        let waiting = place.deliverable();
        let all = waiting.iter().map(|message| message.here.from.0).eq(from..end);
        ensure(all, || format!("after a seek to {from} of {end}: {waiting:?}"))
    }

    /// A region without consumers settles what is acked elsewhere. `late`: its leader looked before another epoch
    /// began.
    fn follow(&mut self, here: usize, late: bool, met: &mut Coverage) {
        let passive = self.places[here].machine.shared(SUB).is_some_and(|state| !state.is_active());
        let Some(epoch) = self.epoch(here).filter(|_| passive) else { return };
        let Some(part) = self.places[here].to_follow() else { return };
        if late {
            let other = (here + 1) % 3;
            let to = Some((StartAt::Earliest, Default::default()));
            if let PartitionReply::EpochBegun { .. } = self.places[other].begin(epoch.counter, to) {
                self.begun(other);
                self.tell_whole(other, here, met);
            }
        }
        let changed = self.epoch(here).as_ref() != Some(&epoch);
        match self.places[here].follow(part) == PartitionReply::Settled(vec![SettleOutcome::Applied]) {
            true => met.met(Met::Followed),
            false if changed => met.met(Met::FollowedTooLate),
            false => {}
        }
    }

    fn trim(&mut self, here: usize, met: &mut Coverage) {
        let before = self.places[here].machine.start();
        let passive = self.places[here].machine.shared(SUB).is_some_and(|state| !state.is_active());
        self.places[here].trim();
        let moved = self.places[here].machine.start() > before;
        if moved {
            met.met(Met::Trimmed);
        } else if passive {
            met.met(Met::HeldByPassive);
        }
    }

    /// At every moment, in every region.
    pub(super) fn check(&self) -> Result<(), String> {
        for (nth, place) in self.places.iter().enumerate() {
            let Some(epoch) = self.epoch(nth) else { continue };
            let rightful = self.rightful.get(&epoch).cloned().unwrap_or_default();
            let acked = self.acked(nth);
            let ahead: Vec<_> = acked.difference(&rightful).collect();
            ensure(ahead.is_empty(), || format!("{} knows {ahead:?} as acked under {epoch:?}", place.name))?;
            let active = place.machine.shared(SUB).is_some_and(|state| state.is_active());
            let view = place.machine.subscription(SUB).ok_or("no subscription")?;
            let state = place.machine.shared(SUB).ok_or("not shared")?;
            let below = OffsetRange::new(place.machine.start(), view.floor());
            for settled in std::iter::once(below).chain(view.settled().iter()).filter(|_| !active) {
                let messages = place.named(settled);
                let acked: u64 =
                    crate::acking::acked_here(state, &messages).iter().map(OffsetRange::len).sum();
                let all: u64 = messages.iter().map(|piece| piece.here.len()).sum();
                ensure(acked == all, || format!("{} settled what is not acked", place.name))?;
            }
        }
        Ok(())
    }

    /// Everything is shipped and told: all know the same, and whoever takes over has exactly what nobody acked.
    pub(super) fn settle_down(&mut self, met: &mut Coverage) -> Result<(), String> {
        for _ in 0..80 {
            for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
                self.ship(from, to, met);
            }
        }
        for _ in 0..2 {
            for (from, to) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)] {
                self.tell_whole(from, to, met);
            }
        }
        self.check()?;
        let digests: BTreeSet<_> =
            self.places.iter().filter_map(|place| Some(place.machine.shared(SUB)?.digest())).collect();
        ensure(digests.len() == 1, || "they do not come to know the same".into())?;
        met.met(Met::Converged);
        let acked = self.acked(0);
        for here in 0..3 {
            self.places[here].begin(0, None);
            self.begun(here);
            let delivered: BTreeSet<Id> = self.places[here]
                .deliverable()
                .iter()
                .map(|message| (message.log, message.first.0))
                .collect();
            let again: Vec<_> = delivered.intersection(&acked).collect();
            ensure(again.is_empty(), || format!("{} would deliver {again:?} again", self.places[here].name))?;
            let present = self.places[here].all();
            let view = self.places[here].machine.subscription(SUB).ok_or("no subscription")?;
            let expired = |message: &Id, offset: Offset| {
                view.is_settled(meridian_model::Place::main(offset)) && !acked.contains(message)
            };
            for piece in &present {
                for (offset, at) in (piece.first.0..piece.there().to.0).zip(piece.here.from.0..) {
                    let message = (piece.log, offset);
                    let known = acked.contains(&message)
                        || delivered.contains(&message)
                        || expired(&message, Offset(at))
                        || !self.messages().contains(&message);
                    ensure(known, || format!("{} would never deliver {message:?}", self.places[here].name))?;
                }
            }
            for other in (0..3).filter(|other| *other != here) {
                self.tell_whole(here, other, met);
            }
            if !delivered.is_empty() {
                met.met(Met::Redelivered);
            }
        }
        Ok(())
    }
}
