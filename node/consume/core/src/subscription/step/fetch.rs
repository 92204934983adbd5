//! Fetches messages and hands each to its claimant, its backoff or the read window.

use meridian_model::subscription::Attempts;
use meridian_model::{Offset, OffsetRange, Place, UnixMs};

use crate::subscription::event::BatchMeta;
use crate::subscription::kind::{KeyChange, RangeLimits};
use crate::subscription::message::Message;
use crate::subscription::state::{DELAYED_FIRST, InFlight, WaitingFor, main};
use crate::subscription::{Action, Dispatcher, FetchId, Revoked};

impl Dispatcher {
    /// Starts fetches if the read window has space.
    pub(in crate::subscription) fn fetch(&mut self, out: &mut Vec<Action>) {
        let waits = self.grace_until.is_some() || self.retry_at.is_some();
        if waits || self.consumers.len() == 0 {
            return;
        }
        let bytes = self.bounds.fetch_bytes;
        let stuck = self.window.stuck && !self.main_acks.admits(self.window.next);
        if self.window.wants_fetch() && !stuck {
            self.window.stuck = false;
            let fetch = FetchId(self.number());
            self.window.fetch = Some(fetch);
            out.push(Action::Fetch { fetch, from: self.window.next, bytes });
        }
        if self.delayed.wants_fetch() && self.window.has_room() {
            let (fetch, from) = (FetchId(self.number()), self.delayed.position);
            let early = if planted!(DelayedEarly) { 50 } else { 0 };
            let through = self.delayed.stamp.plus_ms(early);
            self.delayed.fetch = Some((fetch, through));
            out.push(Action::FetchDelayed { fetch, from, through, bytes });
        }
    }

    pub(in crate::subscription) fn fetched(
        &mut self,
        fetch: FetchId,
        batches: &[BatchMeta],
        out: &mut Vec<Action>,
    ) {
        if self.window.fetch.take_if(|asked| *asked == fetch).is_none() {
            return;
        }
        if batches.is_empty() {
            // The log should continue here. An immediate retry would probably be empty too, so wait.
            self.retry();
        }
        for batch in batches {
            if batch.end() <= self.window.next {
                continue;
            }
            let from = batch.base.max(self.window.next);
            if from > self.window.next {
                self.main_acks.decide(OffsetRange::new(self.window.next, from));
            }
            if batch.is_delayed() && !self.pass(OffsetRange::new(from, batch.end()), out) {
                self.window.next = from;
                self.window.stuck = true;
                return;
            }
            self.window.next = batch.end();
            if batch.is_delayed() {
                continue;
            }
            let first = (from.0 - batch.base.0) as usize;
            for (meta, number) in batch.messages[first..].iter().zip(0..) {
                let offset = from.plus(number);
                if self.main_acks.is_decided(offset) && !planted!(RedeliversSettled) {
                    if let Some((member, _)) = self.claims.take(Place::main(offset)) {
                        self.decrement_held(member);
                    }
                    self.hold_key(Place::main(offset), meta.key_hash);
                } else {
                    self.enqueue(Message::of(batch, offset, *meta), out);
                }
            }
        }
        self.window.next = self.next_to_read(self.window.next);
    }

    /// The offset at which reading continues. Decided messages are skipped, except in key-shared subscriptions,
    /// which need their keys until the decision is committed.
    pub(super) fn next_to_read(&self, next: Offset) -> Offset {
        match self.kind.keeps_keys() {
            true => next,
            false => self.main_acks.next_undecided(next),
        }
    }

    /// Passes delayed messages: they count as settled in offset order and are delivered from the delay index.
    /// Returns `false` if that would exceed the limit on acked ranges.
    fn pass(&mut self, range: OffsetRange, out: &mut Vec<Action>) -> bool {
        if self.main_acks.next_undecided(range.from) >= range.to {
            return true;
        }
        if !self.main_acks.admits(range.from) {
            return false;
        }
        for (position, member) in self.claims.drop_within(main(range)) {
            self.decrement_held(member);
            self.revoke(member, position, Revoked::NotKept, out);
        }
        self.main_acks.opened();
        self.main_acks.decide(range);
        if !planted!(PassNotCommitted) {
            self.pending.passed.insert(range);
        }
        self.pending.main += 1;
        true
    }

    pub(in crate::subscription) fn due(
        &mut self,
        fetch: FetchId,
        batches: &[BatchMeta],
        next: Option<Place>,
        due_next: Option<UnixMs>,
        out: &mut Vec<Action>,
    ) {
        let Some((_, through)) = self.delayed.fetch.take_if(|(asked, _)| *asked == fetch) else { return };
        let before = self.delayed.position;
        let first = self.delayed_from.max(self.log.start);
        for batch in batches.iter().filter(|batch| batch.is_delayed() && batch.deliver_at <= through) {
            self.window.end = self.window.end.max(batch.end());
            for (meta, number) in batch.messages.iter().zip(0..) {
                let position = Place { deliver_at: batch.deliver_at, offset: batch.base.plus(number) };
                if position < before || position.offset < first || !self.delayed_acks.read(position) {
                    continue;
                }
                if self.unseen.contains(position) {
                    self.delayed_acks.decide(position, before);
                    self.hold_key(position, meta.key_hash);
                } else {
                    self.enqueue(Message::of(batch, position.offset, *meta), out);
                }
            }
        }
        self.delayed.read(through, next, due_next);
        self.delayed_acks.forget_before(self.delayed.position);
        self.ack_phantom_attempts(before);
    }

    /// Acks positions that have failed attempts but turned out not to exist in the delay index, because a consumer
    /// nacked a wrong position. Otherwise the delayed floor could never pass them.
    fn ack_phantom_attempts(&mut self, from: Place) {
        let read = from.max(DELAYED_FIRST)..self.delayed.position.max(from.max(DELAYED_FIRST));
        for (position, _) in self.attempts.range(read) {
            if self.delayed_acks.is_decided(*position, self.delayed.position) {
                self.pending.ack(*position);
            }
        }
    }

    pub(in crate::subscription) fn fetch_failed(&mut self, fetch: FetchId) {
        let main = self.window.fetch.take_if(|asked| *asked == fetch).is_some();
        if main || self.delayed.fetch.take_if(|(asked, _)| *asked == fetch).is_some() {
            self.retry();
        }
    }

    pub(in crate::subscription) fn tail_moved(
        &mut self,
        end: Offset,
        stamp: UnixMs,
        delayed: Option<UnixMs>,
    ) {
        self.window.end = self.window.end.max(end);
        self.delayed.stamped(stamp);
        delayed.into_iter().for_each(|due| self.delayed.stored(due));
    }

    /// Takes in a fetched message. A restored message can be settled at any time, so like a delivery it must fit
    /// the limit on acked ranges. If it does not, it waits in the window and is restored when it leaves.
    fn enqueue(&mut self, mut message: Message, out: &mut Vec<Action>) {
        let limits = RangeLimits { main: &self.main_acks, delayed: &self.delayed_acks };
        if limits.admit(&message) && self.restore(&mut message) {
            return;
        }
        // While the message waits, its key may move to another consumer.
        if self.kind.keeps_keys()
            && let Some((member, _)) = self.claims.take(message.position())
        {
            self.decrement_held(member);
            self.revoke(member, message.position(), Revoked::NotKept, out);
        }
        self.window.entered(message.bytes);
        self.kind.push(message);
    }

    /// Restores the state of a message that an earlier dispatcher delivered: claimed, failed or exhausted. Returns
    /// `false` if the message can be delivered normally.
    pub(super) fn restore(&mut self, message: &mut Message) -> bool {
        let attempts = self.attempts.get(&message.position()).copied().unwrap_or_default();
        message.attempts = attempts.count;
        if self.give_to_claimant(*message) {
            return true;
        }
        let not_before = self.not_before(attempts);
        let waits = if self.is_failing(message.position()) {
            WaitingFor::Commit
        } else if self.is_last(attempts.count) {
            WaitingFor::Outbox
        } else if not_before > self.now && !planted!(BackoffForgotten) {
            WaitingFor::Until(not_before)
        } else {
            return false;
        };
        self.opened(message);
        self.redelivery.put(*message, waits);
        self.kind.key(message.key, KeyChange::ReadUnassigned);
        if waits == WaitingFor::Commit {
            self.kind.key(message.key, KeyChange::UnassignedDecided);
        }
        true
    }

    /// The earliest redelivery time, capped at one backoff from now, because the leader that recorded the time may
    /// have had a clock that was years ahead.
    pub(super) fn not_before(&self, attempts: Attempts) -> UnixMs {
        attempts.not_before.min(self.now.plus_ms(self.rules.backoff.after(attempts.count)))
    }

    /// Turns a claim into a lease without delivering the message again. Returns whether there was a claim.
    fn give_to_claimant(&mut self, message: Message) -> bool {
        let Some((member, _)) = self.claims.take(message.position()) else { return false };
        self.opened(&message);
        self.kind.key(message.key, KeyChange::Taken(member));
        self.leases.begin(message, member, self.now.plus_ms(self.rules.lease_ms));
        true
    }

    /// Blocks the key of a message that was acked before this dispatcher delivered it, until the ack is committed.
    pub(super) fn hold_key(&mut self, position: Place, key: u64) {
        if key == 0 || !self.kind.keeps_keys() || !self.unseen.contains(position) {
            return;
        }
        let in_flight = self.in_flight.iter_mut().flat_map(InFlight::parts_mut);
        let pending = in_flight.chain([&mut self.pending]).find(|part| part.acked.contains(position));
        if let Some(pending) = pending {
            pending.keys.push(key);
            self.kind.key(key, KeyChange::ReadUnassigned);
            self.kind.key(key, KeyChange::UnassignedDecided);
        }
    }

    /// Whether there are no claims, failed attempts or uncommitted nacks to restore.
    pub(super) fn nothing_to_restore(&self) -> bool {
        let failing = self.in_flight.iter().flat_map(InFlight::parts).any(|part| !part.nacked.is_empty());
        !failing && self.pending.nacked.is_empty() && self.claims.is_empty() && self.attempts.is_empty()
    }

    /// Whether a nack of this message is pending or in flight.
    fn is_failing(&self, position: Place) -> bool {
        let here = self.in_flight.as_ref().filter(|in_flight| in_flight.seek_epoch == self.epochs.seek);
        let mut parts = here.into_iter().flat_map(InFlight::parts).chain([&self.pending]);
        parts.any(|part| part.nacked.contains_key(&position))
    }
}
