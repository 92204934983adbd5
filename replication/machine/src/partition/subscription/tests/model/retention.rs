//! The model of trims, their holds and dropped backlogs.

use std::collections::BTreeSet;

use meridian_model::{Offset, OffsetRange, Place, SubscriptionId};

use super::super::coverage::{Coverage, Met};
use super::sub::Sub;
use super::{Closed, Model};
use crate::command::LiveDelayed;
use crate::partition::{DroppedBacklog, HoldReason, PartitionReply, TrimHold};

/// For whom nothing stays.
#[derive(Clone, Copy)]
pub(super) struct Drops<'a> {
    pub(super) all: bool,
    pub(super) fleeting: &'a [SubscriptionId],
}

impl Model {
    /// The lowest delayed message that a subscription waits for; the end, if there is none.
    pub(in super::super) fn live_delayed(&self) -> u64 {
        let live = |(offset, due): (&u64, &u64)| {
            !self.is_further_up(*offset) && self.subs.values().any(|sub| !sub.is_settled((*due, *offset)))
        };
        let mut retained = self.due.range(self.start..);
        retained.find(|(offset, due)| live((offset, due))).map_or(self.end, |(offset, _)| *offset)
    }

    pub(in super::super) fn bytes_after(&self, index: u64) -> u64 {
        self.batches.iter().filter(|b| b.index > index).map(|b| b.bytes).sum()
    }

    pub(super) fn trim(
        &mut self,
        before: Option<u64>,
        keep: Option<u64>,
        live: Option<LiveDelayed>,
        drops: Drops<'_>,
        met: &mut Coverage,
    ) -> PartitionReply {
        let mut open = self.batches.iter().filter(|b| b.index > self.boundary).peekable();
        if open.peek().is_some() && open.all(|b| before.is_some_and(|before| b.stamp < before)) {
            self.close();
        }
        let is_due = |c: &Closed| {
            before.is_some_and(|before| c.last_stamp < before)
                || keep.is_some_and(|keep| self.bytes_after(c.index) >= keep)
        };
        if !self.subs.is_empty() {
            met.met(Met::TrimWithSubscriptions);
        }
        let believed = live.filter(|live| (self.revived_at..=self.index).contains(&live.as_of));
        if live.is_some() && believed.is_none() && !self.subs.is_empty() {
            met.met(Met::OldBoundNotBelieved);
        }
        let failed = self.durable(drops).flat_map(|(_, sub)| sub.attempts.keys());
        let failed = failed
            .filter(|at| at.0 > 0 && !self.is_further_up(at.1))
            .map(|at| at.1)
            .min()
            .unwrap_or(u64::MAX);
        let believed = believed.map(|live| LiveDelayed { from: live.from.min(Offset(failed)), ..live });
        let hold = self.hold(believed, drops);
        let due: Vec<Closed> = self.closed.iter().copied().take_while(is_due).collect();
        let further_up = self.further_up_hold(drops);
        let held_by = |c: &Closed| {
            let further_up = further_up.filter(|(index, _)| *index <= c.index).map(|(_, hold)| hold);
            hold.filter(|hold| c.end > hold.offset.0).or(further_up)
        };
        let gone: Vec<Closed> = due.iter().take_while(|c| held_by(c).is_none()).copied().collect();
        let held = due.get(gone.len()).and_then(held_by);
        if held.is_none() && !gone.is_empty() && self.durable(drops).count() < self.subs.len() && !drops.all {
            met.met(Met::TrimmedInSpiteOfFleeting);
        }
        if let Some(held) = held {
            if !drops.fleeting.is_empty() {
                met.met(Met::HeldBesideFleeting);
            }
            met.met(match held.by {
                _ if held.offset.0 < self.start || hold != Some(held) => Met::HeldByFurtherUp,
                HoldReason::Unsettled(_) => Met::HeldByMainLane,
                HoldReason::DeadLetter(_) => Met::HeldByDeadLetter,
                HoldReason::Delayed if believed.is_some() => Met::HeldByDelayedRead,
                HoldReason::Delayed => Met::HeldByDelayedSegment,
            });
        }
        let removed = self.take(&gone, believed, drops, met);
        self.release(met);
        match (removed, held) {
            (None, None) => {
                met.met(Met::TrimNothing);
                PartitionReply::NothingToTrim
            }
            (Some((removed_bytes, dropped)), None) if dropped.is_empty() => {
                met.met(Met::TrimmedAll);
                PartitionReply::Trimmed { start: Offset(self.start), removed_bytes }
            }
            (removed, held) => {
                let (removed_bytes, dropped) = removed.unwrap_or_default();
                PartitionReply::BacklogTrimmed { start: Offset(self.start), removed_bytes, held, dropped }
            }
        }
    }

    pub(super) fn durable(&self, drops: Drops<'_>) -> impl Iterator<Item = (u64, &Sub)> {
        let all = self.subs.iter().map(|(id, sub)| (*id, sub));
        all.filter(move |(id, _)| !drops.fleeting.contains(&SubscriptionId(*id)))
    }

    fn hold(&self, believed: Option<LiveDelayed>, drops: Drops<'_>) -> Option<TrimHold> {
        let mut holds: Vec<TrimHold> = Vec::new();
        for (id, sub) in &self.subs {
            let by = HoldReason::DeadLetter(SubscriptionId(*id));
            let letters = sub.letters().filter(|(_, _, at)| !self.is_further_up(at.1));
            holds.extend(letters.map(|(_, _, at)| TrimHold { offset: Offset(at.1), by }));
        }
        if !drops.all {
            for (id, sub) in self.durable(drops) {
                let by = HoldReason::Unsettled(SubscriptionId(id));
                let settled = |offset: &u64| sub.is_settled((0, *offset)) || self.is_further_up(*offset);
                let first = (sub.floor.max(self.start)..).find(|offset| !settled(offset));
                holds.push(TrimHold { offset: Offset(first.expect("the end at last")), by });
            }
            let delayed = self.durable(drops).next().and_then(|_| self.delayed_hold(believed, drops));
            holds.extend(delayed.map(|offset| TrimHold { offset: Offset(offset), by: HoldReason::Delayed }));
        }
        let lowest = holds.iter().map(|hold| hold.offset).min()?;
        holds.into_iter().find(|hold| hold.offset == lowest)
    }

    fn delayed_hold(&self, believed: Option<LiveDelayed>, drops: Drops<'_>) -> Option<u64> {
        if let Some(live) = believed {
            return Some(live.from.0);
        }
        let from = self.durable(drops).map(|(_, sub)| sub.from).min()?;
        let ends = self.closed.iter().map(|c| c.end).chain([self.end]);
        let begins = [self.start].into_iter().chain(self.closed.iter().map(|c| c.end));
        begins.zip(ends).find(|(b, e)| *e > from && self.due.range(*b..*e).next().is_some()).map(|(b, _)| b)
    }

    fn take(
        &mut self,
        gone: &[Closed],
        believed: Option<LiveDelayed>,
        drops: Drops<'_>,
        met: &mut Coverage,
    ) -> Option<(u64, Vec<DroppedBacklog>)> {
        let last = gone.last()?;
        let start = last.end;
        let within = |b: &&super::Stored| (self.start..start).contains(&b.base);
        let bytes = self.batches.iter().filter(within).map(|b| b.bytes).sum();
        self.must_stay(start, drops, met);
        self.start = start;
        self.closed.drain(..gone.len());
        let rank = self.rank(start);
        let delayed_below = |base: &u64| *base < start && self.due.contains_key(base);
        let delayed_may_go =
            self.further_up.keys().any(delayed_below) || believed.is_none_or(|live| live.from.0 < start);
        let mut dropped = Vec::new();
        for (id, sub) in &mut self.subs {
            let is_fleeting = drops.fleeting.contains(&SubscriptionId(*id));
            if !drops.all && !is_fleeting {
                continue;
            }
            let raises = (delayed_may_go || is_fleeting) && sub.from < start;
            let lost = sub.drop_below(*id, start, rank, raises, &self.due, met);
            if lost.delayed || !lost.ranges.is_empty() {
                met.met(if is_fleeting { Met::FleetingLoses } else { Met::DroppedBacklog });
                dropped.push(lost);
            }
        }
        Some((bytes, dropped))
    }

    /// SUB-1: what goes and is still waited for can be read further up.
    fn must_stay(&self, start: u64, drops: Drops<'_>, met: &mut Coverage) {
        for offset in (self.start..start).filter(|_| !drops.all) {
            let waits = self.durable(drops).any(|(_, sub)| !sub.is_settled((0, offset)));
            if waits {
                assert!(self.is_further_up(offset), "{offset} goes, and somebody waits for it");
                met.met(Met::TrimmedBelowFurtherUp);
            }
        }
    }

    pub(super) fn sweep(&mut self, batches: &[Place], met: &mut Coverage) -> PartitionReply {
        let distinct: BTreeSet<(u64, u64)> = batches
            .iter()
            .filter(|first| !self.is_there(first.offset.0))
            .take(self.bounds.delayed_swept_max)
            .map(|first| (first.deliver_at.0, first.offset.0))
            .collect();
        let below = batches.iter().filter(|first| !self.is_there(first.offset.0)).count();
        if below < batches.len() {
            met.met(Met::SweepSparesLive);
        }
        if below > self.bounds.delayed_swept_max {
            met.met(Met::SweepAtBound);
        }
        for at in &distinct {
            if self.rows.remove(at) {
                met.met(Met::SweptBelowStart);
            }
        }
        PartitionReply::DelayedSwept { batches: distinct.len() as u64 }
    }
}

impl Sub {
    fn drop_below(
        &mut self,
        id: u64,
        start: u64,
        rank: u64,
        raises: bool,
        due: &std::collections::BTreeMap<u64, u64>,
        met: &mut Coverage,
    ) -> DroppedBacklog {
        let delayed = raises && self.before < rank;
        let hull = (self.floor, start.max(self.floor));
        let mut ranges: Vec<OffsetRange> = Vec::new();
        let mut lost = 0;
        for offset in hull.0..hull.1 {
            if !self.is_settled((0, offset)) {
                lost += 1;
                match ranges.last_mut() {
                    Some(last) if last.to.0 == offset => last.to = Offset(offset + 1),
                    _ => ranges.push(OffsetRange::one(Offset(offset))),
                }
            }
        }
        for offset in hull.0..hull.1 {
            self.settle_main(offset, due.contains_key(&offset));
        }
        if ranges.len() > 1 {
            met.met(Met::DroppedBacklogWithHoles);
        }
        let passed = self.passed.max(rank);
        let messages = lost - (passed - self.passed).min(lost);
        self.passed = passed;
        if raises {
            self.delayed.retain(|at| at.1 >= start);
            self.attempts.retain(|at, _| at.0 == 0 || at.1 >= start);
            (self.from, self.before) = (start, rank);
        }
        if delayed {
            met.met(Met::DroppedDelayed);
            self.is_exact = false;
            self.named = self.delayed.len() as u64;
        }
        if hull.0 < hull.1 {
            self.dropped = Some(hull);
            self.dropped_messages += messages;
        }
        DroppedBacklog { id: SubscriptionId(id), ranges, messages, delayed }
    }
}
