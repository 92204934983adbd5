//! Handles joins, reconnects and credit grants.

use meridian_model::{ConsumerId, Place, UnixMs};

use crate::subscription::event::Join;
use crate::subscription::state::{Consumers, MemberId};
use crate::subscription::{Action, Dispatcher, Refusal, Revoked};

impl Dispatcher {
    pub(in crate::subscription) fn joined(&mut self, join: &Join, out: &mut Vec<Action>) {
        let member = self.consumers.member_of(join.consumer);
        if let Err(refusal) = self.admits(join, member) {
            out.push(Action::Refuse { consumer: join.consumer, request: None, refusal });
            return;
        }
        let member = match member {
            Some(member) => {
                self.reconnect(member, join);
                member
            }
            None => self.consumers.add(join.consumer, join.priority, self.now),
        };
        if let Some(consumer) = self.consumers.get_mut(member) {
            consumer.batches = join.batches;
        }
        self.watch(self.now.plus_ms(self.bounds.silence_ms));
        self.kind.joined(member, join);
        self.owner_reconnected(member, join.consumer);
        self.keep(member, join, out);
    }

    pub(in crate::subscription) fn credit(
        &mut self,
        consumer: ConsumerId,
        messages: u64,
        bytes: u64,
        out: &mut Vec<Action>,
    ) {
        let Some(member) = self.touch(consumer, None, out) else { return };
        let max = (self.bounds.credit_messages_max, self.bounds.credit_bytes_max);
        let granted = self.consumers.get_mut(member).is_some_and(|c| c.credit.grant(messages, bytes, max));
        if granted {
            self.kind.has_room(member);
        } else {
            let refusal = Refusal::CreditOverflow { messages: max.0, bytes: max.1 };
            out.push(Action::Refuse { consumer, request: None, refusal });
        }
    }

    /// Looks up a consumer and records that it is alive. Refuses the request if the consumer has not joined.
    pub(in crate::subscription) fn touch(
        &mut self,
        consumer: ConsumerId,
        request: Option<u64>,
        out: &mut Vec<Action>,
    ) -> Option<MemberId> {
        let Some(member) = self.consumers.member_of(consumer) else {
            out.push(Action::Refuse { consumer, request, refusal: Refusal::UnknownConsumer });
            return None;
        };
        if let Some(consumer) = self.consumers.get_mut(member) {
            consumer.last_seen_at = self.now;
        }
        Some(member)
    }

    fn admits(&self, join: &Join, member: Option<MemberId>) -> Result<(), Refusal> {
        if join.kind != self.rules.kind {
            return Err(Refusal::OtherKind { is: self.rules.kind });
        }
        if join.holds.len() > self.bounds.kept_max {
            return Err(Refusal::TooManyHeld { max: self.bounds.kept_max });
        }
        if member.is_none() && self.consumers.len() >= self.bounds.consumers_max {
            return Err(Refusal::TooManyConsumers { max: self.bounds.consumers_max });
        }
        self.check_exclusive(join.consumer, member, &self.consumers)?;
        self.kind.admits(join, member)
    }

    /// An exclusive subscription admits one consumer, and during the grace period only the previous owner.
    fn check_exclusive(
        &self,
        joins: ConsumerId,
        member: Option<MemberId>,
        all: &Consumers,
    ) -> Result<(), Refusal> {
        let exclusive = self.rules.kind == meridian_model::subscription::SubscriptionKind::Exclusive;
        let others = all.len() > usize::from(member.is_some());
        let awaited = self.grace_until.and(self.previous_owner).is_some_and(|owner| owner != joins);
        if exclusive && (others || awaited) { Err(Refusal::OwnerPresent) } else { Ok(()) }
    }

    /// Moves a consumer to a new stream. Its credit is reset, and messages that it no longer lists become
    /// unassigned.
    fn reconnect(&mut self, member: MemberId, join: &Join) {
        if let Some(consumer) = self.consumers.get_mut(member) {
            consumer.lost_until = None;
            consumer.draining = false;
            consumer.reset_stream();
            consumer.priority = join.priority;
            consumer.last_seen_at = self.now;
        }
        let current = join.seek_epoch == self.epochs.seek;
        let mut holds = if current { join.holds.clone() } else { Vec::new() };
        holds.sort_unstable();
        for _ in 0..self.claims.keep_of(member, &holds) {
            self.decrement_held(member);
        }
        for position in self.leases.of(member) {
            match holds.binary_search(&position) {
                Ok(_) => self.leases.extend(position.offset, self.now.plus_ms(self.rules.lease_ms)),
                Err(_) => self.release_lease(position.offset),
            }
        }
    }

    /// Lets a joining consumer keep the messages that it still leases or can claim, and revokes the others.
    fn keep(&mut self, member: MemberId, join: &Join, out: &mut Vec<Action>) {
        let may = self.may_act(member) && join.seek_epoch == self.epochs.seek;
        let until = self.now.plus_ms(self.rules.lease_ms);
        for position in join.holds.iter().copied() {
            let held = self.leases.get(position.offset).map(|held| (held.member, held.message.position()));
            let mine = held == Some((member, position));
            let kept = mine || (may && held.is_none() && self.claimed(position, member, until));
            if !kept {
                out.push(Action::Revoke { consumer: join.consumer, position, why: Revoked::NotKept });
            }
        }
        if !self.claims.is_empty() {
            self.watch(until);
        }
    }

    /// Claims a message that this dispatcher has not delivered. The claim becomes a lease when the message is read.
    fn claimed(&mut self, position: Place, member: MemberId, until: UnixMs) -> bool {
        let decided = match position.is_delayed() {
            true => self.delayed_acks.is_decided(position, self.delayed.position),
            false => self.main_acks.is_decided(position.offset),
        };
        // Key-shared: after the grace period, later messages of the key may have been delivered, so only existing
        // claims hold.
        let known = self.claims.get(position) == Some(member);
        let open = !decided && (known || self.grace_until.is_some() || !self.kind.keeps_keys());
        let unassigned = self.redelivery.get(position.offset).is_some();
        let inside = position.offset >= self.log.start && position.offset < self.log.end;
        let due = position.deliver_at <= self.delayed.stamp;
        if !open || unassigned || !inside || !due || self.claims.len() >= self.bounds.unacked_max {
            return false;
        }
        let claimed = self.claims.claim(position, member, until);
        if claimed == Some(true)
            && let Some(consumer) = self.consumers.get_mut(member)
        {
            consumer.held += 1;
        }
        claimed.is_some()
    }
}
