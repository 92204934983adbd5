//! Handles seeks and log trims.

use meridian_api::{CursorState, SeekTo};
use meridian_model::{ConsumerId, Offset, OffsetRange};

use crate::subscription::kind::KeyChange;
use crate::subscription::state::{
    AckTracker, DelayedAckTracker, DelayedReader, Leases, PositionSet, RecentAcks, Redelivery,
};
use crate::subscription::state::{ReadWindow, WaitingFor};
use crate::subscription::{Action, Dispatcher, Refusal, Revoked};

impl Dispatcher {
    pub(in crate::subscription) fn seek(
        &mut self,
        consumer: ConsumerId,
        request: u64,
        to: SeekTo,
        out: &mut Vec<Action>,
    ) {
        let Some(member) = self.touch(consumer, Some(request), out) else { return };
        let (start, end) = (self.log.start, self.window.end);
        let refusal = match to {
            _ if !self.may_act(member) => Refusal::NotOwner,
            SeekTo::Offset(to) if to < start || to > end => Refusal::SeekOutside { to, start, end },
            _ => return out.push(Action::Seek { consumer, request, to }),
        };
        out.push(Action::Refuse { consumer, request: Some(request), refusal });
    }

    /// Applies a committed seek, which revokes all deliveries. A settlement in flight either preceded it or is
    /// refused.
    pub(in crate::subscription) fn sought(&mut self, cursor: CursorState, out: &mut Vec<Action>) {
        if cursor.seek_epoch <= self.epochs.seek {
            return;
        }
        let got = std::mem::replace(&mut self.epochs.seek, cursor.seek_epoch);
        for held in std::mem::take(&mut self.leases).within(Offset(0), Offset(u64::MAX)) {
            self.consumers.decrement_held(held.member);
            self.revoke(held.member, held.message.position(), Revoked::Sought, out);
        }
        for (position, member) in self.claims.drop_below(Offset(u64::MAX)) {
            self.decrement_held(member);
            self.revoke(member, position, Revoked::Sought, out);
        }
        let refusal = Refusal::StaleSeek { got, current: cursor.seek_epoch };
        let pending = std::mem::take(&mut self.pending);
        self.refuse_all(pending.requests, refusal, out);
        // A seek can return to relocated messages that the subscription passed long ago.
        self.log.start = self.log.start.min(cursor.kept_from);
        self.kind.clear();
        self.leases = Leases::default();
        self.redelivery = Redelivery::default();
        let floor = cursor.floor.max(self.log.start);
        self.main_acks = AckTracker::new(floor, &cursor.settled, self.bounds.settled_ranges_max);
        let next = self.main_acks.next_undecided(floor);
        self.window = ReadWindow::new(next, self.window.end, &self.bounds);
        let stamp = self.delayed.stamp.max(cursor.stamp);
        self.delayed = DelayedReader::new(cursor.delayed_floor, stamp);
        self.delayed_acks = DelayedAckTracker::new(&cursor.delayed_settled, self.bounds.settled_delayed_max);
        self.known = RecentAcks::new(self.bounds.settled_known_ranges_max);
        (self.delayed_from, self.committed_delayed_floor) = (cursor.delayed_from, cursor.delayed_floor);
        self.unseen = PositionSet::default();
        self.attempts = cursor.attempts;
        let members: Vec<_> = self.consumers.iter().map(|(member, _)| member).collect();
        members.into_iter().for_each(|member| self.kind.has_room(member));
    }

    /// Drops all state below the new log start. The partition counts those messages as settled.
    pub(in crate::subscription) fn trimmed(&mut self, start: Offset, out: &mut Vec<Action>) {
        if start <= self.log.start {
            return;
        }
        self.log.start = start;
        let held: Vec<Offset> =
            self.leases.within(Offset(0), start).map(|held| held.message.offset).collect();
        for offset in held {
            let Some(held) = self.end_lease(offset) else { continue };
            self.closed(&held.message);
            self.kind.key(held.message.key, KeyChange::HeldTrimmed);
            self.revoke(held.member, held.message.position(), Revoked::Trimmed, out);
        }
        let unassigned: Vec<Offset> =
            self.redelivery.within(Offset(0), start).map(|unassigned| unassigned.message.offset).collect();
        for offset in unassigned {
            let Some(unassigned) = self.redelivery.take(offset) else { continue };
            self.closed(&unassigned.message);
            self.pending.nacked.remove(&unassigned.message.position());
            let deciding = unassigned.waits == WaitingFor::Commit;
            let change = if deciding { KeyChange::Settled } else { KeyChange::UnassignedTrimmed };
            self.kind.key(unassigned.message.key, change);
        }
        self.main_acks.decide(OffsetRange::new(Offset(0), start));
        self.delayed_acks.trim(start, self.delayed.position);
        for (position, member) in self.claims.drop_below(start) {
            self.decrement_held(member);
            self.revoke(member, position, Revoked::Trimmed, out);
        }
        self.attempts.retain(|position, _| position.offset >= start);
        self.window.next = self.next_to_read(self.window.next.max(start));
        self.window.end = self.window.end.max(start);
    }
}
