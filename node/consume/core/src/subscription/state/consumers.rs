//! The consumers of a dispatcher, with their credit and unacked counts.

use std::collections::BTreeMap;

use meridian_model::hash::key_hash;
use meridian_model::{ConsumerId, LogId, UnixMs};

use super::Credit;

/// Identifies one membership of a consumer. Never reused, so stale references match no later member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::subscription) struct MemberId(pub(in crate::subscription) u64);

/// A consumer.
#[derive(Clone, Debug)]
pub(in crate::subscription) struct Consumer {
    pub(in crate::subscription) id: ConsumerId,
    pub(in crate::subscription) priority: u32,
    /// Orders consumers of equal priority. It differs per partition, which spreads ownership among them.
    pub(in crate::subscription) tie_breaker: u64,
    pub(in crate::subscription) credit: Credit,
    /// The number of messages that the consumer holds or claims.
    pub(in crate::subscription) held: usize,
    /// The generation of its stream. Requests from an earlier stream get no response on the current one.
    pub(in crate::subscription) stream: u64,
    /// The number of its requests that wait for a commit.
    pub(in crate::subscription) unconfirmed: usize,
    pub(in crate::subscription) draining: bool,
    /// Set if its stream broke: the deadline for reconnecting.
    pub(in crate::subscription) lost_until: Option<UnixMs>,
    pub(in crate::subscription) last_seen_at: UnixMs,
    /// The consumer receives whole batches.
    pub(in crate::subscription) batches: bool,
}

/// All consumers of a dispatcher.
#[derive(Debug, Default)]
pub(in crate::subscription) struct Consumers {
    /// The partition's log id, which seeds the tie-breaker.
    log: LogId,
    members: BTreeMap<MemberId, Consumer>,
    by_id: BTreeMap<ConsumerId, MemberId>,
    last: u64,
}

impl Consumer {
    /// Whether another message may be delivered to the consumer.
    pub(in crate::subscription) fn has_room(&self, held_max: usize) -> bool {
        self.credit.is_left() && self.may_hold_more(held_max)
    }

    /// Whether the rest of a partly delivered batch may be delivered, regardless of credit.
    pub(in crate::subscription) fn has_room_for_rest(&self, held_max: usize) -> bool {
        self.batches && self.may_hold_more(held_max)
    }

    fn may_hold_more(&self, held_max: usize) -> bool {
        let bounded = planted!(UnackedUnbounded) || self.held < held_max;
        bounded && !self.draining && self.lost_until.is_none()
    }

    /// Discards the credit and the unconfirmed requests of the consumer's stream.
    pub(in crate::subscription) fn reset_stream(&mut self) {
        self.stream += 1;
        self.unconfirmed = 0;
        self.credit = Credit::default();
    }

    /// The consumer with the lowest rank owns the partition.
    pub(in crate::subscription) fn rank(&self) -> (u32, u64) {
        (self.priority, self.tie_breaker)
    }

    /// Whether the consumer is connected and not draining.
    pub(in crate::subscription) fn is_open(&self) -> bool {
        !self.draining && self.lost_until.is_none()
    }
}

impl Consumers {
    pub(in crate::subscription) fn of(log: LogId) -> Self {
        Self { log, ..Self::default() }
    }

    /// Depends only on the log and the consumer, so a join or leave does not reorder the other consumers.
    fn tie_breaker(&self, id: ConsumerId) -> u64 {
        key_hash(&[self.log.0, id.0].concat())
    }

    pub(in crate::subscription) fn len(&self) -> usize {
        self.members.len()
    }

    pub(in crate::subscription) fn add(&mut self, id: ConsumerId, priority: u32, now: UnixMs) -> MemberId {
        self.last += 1;
        let (member, credit) = (MemberId(self.last), Credit::default());
        let consumer = Consumer {
            id,
            priority,
            tie_breaker: self.tie_breaker(id),
            credit,
            held: 0,
            stream: 0,
            unconfirmed: 0,
            draining: false,
            lost_until: None,
            last_seen_at: now,
            batches: false,
        };
        self.members.insert(member, consumer);
        self.by_id.insert(id, member);
        member
    }

    pub(in crate::subscription) fn remove(&mut self, member: MemberId) -> Option<Consumer> {
        let consumer = self.members.remove(&member)?;
        self.by_id.remove(&consumer.id);
        Some(consumer)
    }

    pub(in crate::subscription) fn member_of(&self, id: ConsumerId) -> Option<MemberId> {
        self.by_id.get(&id).copied()
    }

    pub(in crate::subscription) fn get(&self, member: MemberId) -> Option<&Consumer> {
        self.members.get(&member)
    }

    pub(in crate::subscription) fn get_mut(&mut self, member: MemberId) -> Option<&mut Consumer> {
        self.members.get_mut(&member)
    }

    pub(in crate::subscription) fn iter(&self) -> impl Iterator<Item = (MemberId, &Consumer)> {
        self.members.iter().map(|(member, consumer)| (*member, consumer))
    }

    /// Decrements the number of messages that a consumer holds.
    pub(in crate::subscription) fn decrement_held(&mut self, member: MemberId) {
        self.decrement_held_by(member, 1);
    }

    /// Subtracts from the number of messages that a consumer holds.
    pub(in crate::subscription) fn decrement_held_by(&mut self, member: MemberId, messages: usize) {
        if let Some(consumer) = self.members.get_mut(&member) {
            consumer.held = consumer.held.saturating_sub(messages);
        }
    }
}
