//! Owner election for exclusive and failover subscriptions; the owner is committed before any delivery.

use meridian_api::CursorError;
use meridian_model::ConsumerId;

use crate::subscription::kind::{Kind, Owned};
use crate::subscription::state::MemberId;
use crate::subscription::{Action, Dispatcher, Stopped, Token};

impl Dispatcher {
    /// Proposes an owner if there is none, or if a higher-ranked consumer waits and the owner holds nothing. A
    /// partition therefore moves only to a consumer that joins or from one that leaves, never between the others.
    pub(in crate::subscription) fn elect_owner(&mut self, out: &mut Vec<Action>) {
        let waits = self.grace_until.is_some() || self.retry_at.is_some() || self.beginning.is_some();
        let Kind::Owned(owned) = &mut self.kind else { return };
        let Some(best) = Owned::candidate(&self.consumers).filter(|_| !waits && owned.proposed.is_none())
        else {
            return;
        };
        if let Some(owner) = owned.owner.and_then(|member| self.consumers.get(member)) {
            owned.yields = self.consumers.get(best).is_some_and(|best| best.rank() < owner.rank());
            // The owner's requests must be committed first, or the next owner epoch would fence them.
            if !owned.yields || owner.held > 0 || owner.unconfirmed > 0 || self.in_flight.is_some() {
                return;
            }
        } else if self.in_flight.is_some() {
            return;
        }
        let Some(consumer) = self.consumers.get(best).map(|consumer| consumer.id) else { return };
        self.numbers += 1;
        let token = Token(self.numbers);
        owned.owner = None;
        owned.reset_batch();
        owned.proposed = Some((token, best));
        out.push(Action::Own { token, consumer });
    }

    pub(in crate::subscription) fn owned(&mut self, token: Token, epoch: u64) {
        let Kind::Owned(owned) = &mut self.kind else { return };
        let Some((_, member)) = owned.proposed.take_if(|(asked, _)| *asked == token) else { return };
        if !planted!(OwnerEpochKept) {
            self.epochs.owner = epoch;
        }
        self.owner_known = true;
        owned.yields = false;
        owned.owner = self.consumers.get(member).map(|_| member);
    }

    pub(in crate::subscription) fn own_failed(
        &mut self,
        token: Token,
        error: &CursorError,
        out: &mut Vec<Action>,
    ) {
        let Kind::Owned(owned) = &mut self.kind else { return };
        if owned.proposed.take_if(|(asked, _)| *asked == token).is_none() {
            return;
        }
        match error {
            CursorError::Unavailable(_) => self.retry(),
            // A retry may raise the epoch twice. That is harmless, because nothing was delivered in between.
            CursorError::Indeterminate(_) => {
                self.owner_known = false;
                self.retry();
            }
            CursorError::NotLeader { .. } => self.stop(Stopped::NotLeader, out),
            CursorError::Refused(refusal) => self.stop(Stopped::Refused(*refusal), out),
        }
    }

    /// Ends the grace period if the previous owner has reconnected, because no other consumer can hold messages.
    pub(in crate::subscription) fn owner_reconnected(&mut self, member: MemberId, consumer: ConsumerId) {
        let Kind::Owned(owned) = &mut self.kind else { return };
        if self.grace_until.is_some() && self.previous_owner == Some(consumer) {
            owned.owner = Some(member);
            // Ending after this event lets the join record its claims first; reading then starts from the floor.
            self.grace_ends = true;
        }
    }

    /// Whether this consumer may ack, nack and seek. Always true for kinds without an owner.
    pub(in crate::subscription) fn may_act(&self, member: MemberId) -> bool {
        match &self.kind {
            Kind::Owned(owned) => owned.owner == Some(member),
            _ => true,
        }
    }
}
