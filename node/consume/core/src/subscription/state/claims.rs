//! Claims: messages that reconnected consumers say they hold and that the dispatcher has not read yet.

use std::collections::BTreeMap;

use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, Place, UnixMs};

use super::MemberId;

/// The claimant and the expiry time of each claim.
#[derive(Debug, Default)]
pub(in crate::subscription) struct Claims {
    of: BTreeMap<Place, (MemberId, UnixMs)>,
}

impl Claims {
    pub(in crate::subscription) fn len(&self) -> usize {
        self.of.len()
    }

    pub(in crate::subscription) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Records a claim; the first claimant wins. Returns whether the claim is new, or `None` if another consumer
    /// has claimed the message.
    pub(in crate::subscription) fn claim(
        &mut self,
        position: Place,
        member: MemberId,
        until: UnixMs,
    ) -> Option<bool> {
        let known = self.of.get(&position).map(|(holder, _)| *holder);
        if known.is_some_and(|holder| holder != member) {
            return None;
        }
        self.of.insert(position, (member, until));
        Some(known.is_none())
    }

    pub(in crate::subscription) fn get(&self, position: Place) -> Option<MemberId> {
        self.of.get(&position).map(|(member, _)| *member)
    }

    pub(in crate::subscription) fn extend(&mut self, position: Place, until: UnixMs) {
        if let Some(claim) = self.of.get_mut(&position) {
            claim.1 = until;
        }
    }

    pub(in crate::subscription) fn take(&mut self, position: Place) -> Option<(MemberId, UnixMs)> {
        self.of.remove(&position)
    }

    /// A consumer's claims on ordinary messages below an offset.
    pub(in crate::subscription) fn of(&self, member: MemberId, below: Offset) -> Vec<Place> {
        let claims = self.of.range(..Place::main(below)).filter(|(_, (holder, _))| *holder == member);
        claims.map(|(position, _)| *position).collect()
    }

    /// Drops a consumer's claims except those in `kept`, which must be sorted. Returns the number dropped. Scans
    /// all claims, so use it only for joins and leaves.
    pub(in crate::subscription) fn keep_of(&mut self, member: MemberId, kept: &[Place]) -> usize {
        let before = self.of.len();
        self.of.retain(|position, (holder, _)| *holder != member || kept.binary_search(position).is_ok());
        before - self.of.len()
    }

    /// Drops the claims in a range and returns them.
    pub(in crate::subscription) fn drop_within(&mut self, positions: DelayedRange) -> Vec<(Place, MemberId)> {
        if self.of.is_empty() {
            return Vec::new();
        }
        let DelayedRange { deliver_at, range } = positions;
        let within =
            self.of.range(Place { deliver_at, offset: range.from }..Place { deliver_at, offset: range.to });
        let dropped: Vec<(Place, MemberId)> =
            within.map(|(position, (member, _))| (*position, *member)).collect();
        for (position, _) in &dropped {
            self.of.remove(position);
        }
        dropped
    }

    /// Drops the claims on ordinary and delayed messages below an offset and returns them. Scans all claims.
    pub(in crate::subscription) fn drop_below(&mut self, start: Offset) -> Vec<(Place, MemberId)> {
        let below = self.of.iter().filter(|(position, _)| position.offset < start);
        let dropped: Vec<(Place, MemberId)> =
            below.map(|(position, (member, _))| (*position, *member)).collect();
        self.of.retain(|position, _| position.offset >= start);
        dropped
    }

    /// Removes one expired claim and returns its claimant.
    pub(in crate::subscription) fn next_ended(&mut self, now: UnixMs) -> Option<MemberId> {
        let (position, (member, _)) = self.of.iter().find(|(_, (_, until))| *until <= now)?;
        let (position, member) = (*position, *member);
        self.of.remove(&position);
        Some(member)
    }

    /// When the next claim expires. Scans all claims, so use it only in the timeout check.
    pub(in crate::subscription) fn ends_next(&self) -> Option<UnixMs> {
        self.of.values().map(|(_, until)| *until).min()
    }
}
