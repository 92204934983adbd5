//! Where this node leads a partition: what expired is settled also for subscriptions that nobody consumes, so that it
//! does not hold the log.
//!
//! A dispatcher settles what expired when its turn comes; without consumers there is none. So the batches that retention
//! waits for are read here, each once, and again when something among them has expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_commitlog::StoredBatch;
use meridian_dispatch::Room;
use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_machine::partition::SubscriptionView;
use meridian_model::subscription::{DelayedRange, DelayedSettlement, Settlement};
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{
    Batch, GroupId, Offset, OffsetRange, OffsetRanges, Place, SubscriptionId, Times, UnixMs,
};
use meridian_raft::{Group, Registry};

use crate::destinations::Waits;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(5);
/// Bytes that are read of one partition for one subscription in one look.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// How long what was read is not read again, whatever expires meanwhile.
const AGAIN_AFTER_MS: u64 = 10_000;
/// What one settlement names at most, a little more where a batch was settled in pieces.
const ITEMS_MAX: usize = 1_024;

/// Settles what expired.
pub(crate) struct Expiry {
    pub(crate) registry: Arc<Registry>,
    pub(crate) room: Arc<Room>,
    pub(crate) waits: Arc<Waits>,
}

/// How far a subscription was looked through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Looked {
    /// Up to here.
    next: Offset,
    /// The first of what was read and had not expired does so now. `None`: nothing does.
    expires_next: Option<UnixMs>,
}

/// What a subscription waits for, as it was looked at.
struct Pending {
    id: SubscriptionId,
    seek_epoch: u64,
    floor: Offset,
    /// Where the oldest segment ends, which retention waits for.
    end: Offset,
    delivery: DeliveryPolicy,
}

/// What was found expired.
#[derive(Default)]
struct Expired {
    main: OffsetRanges,
    passed: OffsetRanges,
    delayed: Vec<DelayedRange>,
}

impl Expired {
    /// Takes what the subscription waits for of an expired batch.
    fn take(&mut self, view: &SubscriptionView<'_>, batch: &Seen) {
        let waits = OffsetRange::new(batch.range.from.max(view.floor()), batch.range.to);
        let unsettled = view.settled().absent_in(waits);
        let main = if batch.due.is_some() { &mut self.passed } else { &mut self.main };
        for range in unsettled {
            main.insert(range);
        }
        let Some(deliver_at) = batch.due else { return };
        let mut late = OffsetRanges::new();
        for offset in (batch.range.from.0..batch.range.to.0).map(Offset) {
            if !view.is_settled(Place { deliver_at, offset }) {
                late.insert(OffsetRange::one(offset));
            }
        }
        self.delayed.extend(late.iter().map(|range| DelayedRange { deliver_at, range }));
    }

    fn items(&self) -> usize {
        self.main.ranges() + self.passed.ranges() + self.delayed.len()
    }

    fn into_settlement(self) -> Settlement {
        let delayed = DelayedSettlement {
            passed: self.passed.iter().collect(),
            expired: self.delayed,
            ..DelayedSettlement::default()
        };
        Settlement { expired: self.main.iter().collect(), delayed, ..Settlement::default() }
    }
}

/// What matters of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Seen {
    range: OffsetRange,
    /// Where it was delayed: until when.
    due: Option<UnixMs>,
    /// Zero: never.
    expire_at: UnixMs,
}

impl Seen {
    /// `None`: it cannot be read, and is left to whoever delivers it.
    fn of(stored: StoredBatch, delivery: &DeliveryPolicy) -> Option<Self> {
        let (base, appended_at) = (stored.base, stored.appended_at);
        let batch = Batch::trust(stored.bytes).ok()?;
        let head = batch.header();
        let said = Times { deliver_at: head.deliver_at, expire_at: head.expire_at };
        let expire_at = delivery.expire_at(said, appended_at);
        Some(Self {
            range: OffsetRange::new(base, base.plus(u64::from(head.count))),
            due: (head.deliver_at > appended_at).then_some(head.deliver_at),
            // A retried message may expire before it is due, and the partition settles none before that.
            expire_at: if expire_at == UnixMs(0) { expire_at } else { expire_at.max(head.deliver_at) },
        })
    }

    fn has_expired(&self, now: UnixMs) -> bool {
        self.expire_at > UnixMs(0) && now > self.expire_at
    }
}

impl Expiry {
    /// Looks for ever.
    pub(crate) async fn keep(self) {
        let mut looked = BTreeMap::new();
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let mut seen = BTreeMap::new();
            for group in self.registry.all().into_iter().filter(|group| group.is_leader()) {
                // Only what holds the log matters while nobody consumes.
                if self.waits.of(group.id()).held_for_subscriptions_bytes > 0 {
                    self.look_at(&group, &looked, &mut seen).await;
                }
            }
            looked = seen;
        }
    }

    async fn look_at(
        &self,
        group: &Group,
        before: &BTreeMap<(GroupId, SubscriptionId), Looked>,
        seen: &mut BTreeMap<(GroupId, SubscriptionId), Looked>,
    ) {
        // What is destroyed goes by the lowest clock of a majority.
        let Some(now) = group.destructive_time() else { return };
        let pending = group.view().partition(|machine| {
            let end = machine.segments().next().map_or(machine.end(), |oldest| oldest.end);
            let delivery = machine.policy().delivery;
            let pending = machine.subscriptions().map(|view| Pending {
                id: view.id(),
                seek_epoch: view.seek_epoch(),
                floor: view.kept_from(),
                end,
                delivery,
            });
            pending.filter(|pending| pending.floor < end).collect::<Vec<_>>()
        });
        for pending in pending.unwrap_or_default() {
            let key = (group.id(), pending.id);
            if self.room.attendance(group.id(), pending.id).consumers > 0 {
                continue;
            }
            let known = before.get(&key).copied().unwrap_or_default();
            let settled = settle_expired(group, &pending, known, now).await;
            if settled.as_ref().is_some_and(|(_, any)| *any) {
                self.room.settled_elsewhere(group.id(), pending.id).await;
            }
            seen.insert(key, settled.map_or(known, |(looked, _)| looked));
        }
    }
}

/// Reads on where the last look ended, or anew where something has expired since. Says how far it came, and whether
/// anything was settled. `None`: try again.
async fn settle_expired(
    group: &Group,
    pending: &Pending,
    known: Looked,
    now: UnixMs,
) -> Option<(Looked, bool)> {
    let again = known.expires_next.is_some_and(|next| next < now);
    let from = if again { pending.floor } else { known.next.max(pending.floor) };
    let mut looked = Looked { next: from, expires_next: known.expires_next.filter(|_| !again) };
    let (mut expired, mut bytes) = (Expired::default(), 0);
    while looked.next < pending.end && bytes < READ_BYTES && expired.items() < ITEMS_MAX {
        let read = group.view().read_kept(looked.next, READ_BYTES / 4).await.ok()?;
        if read.is_empty() {
            break;
        }
        for stored in read {
            bytes += stored.bytes.len();
            let end = stored.base.plus(u64::from(stored.count));
            looked.next = looked.next.max(end);
            let Some(batch) = Seen::of(stored, &pending.delivery) else { continue };
            if batch.has_expired(now) {
                let view = |machine: &meridian_machine::PartitionMachine| {
                    machine.subscription(pending.id).map(|view| expired.take(&view, &batch))
                };
                group.view().partition(view)??;
            } else if batch.expire_at > UnixMs(0) {
                let next = batch.expire_at.max(now.plus_ms(AGAIN_AFTER_MS));
                looked.expires_next = Some(looked.expires_next.map_or(next, |known| known.min(next)));
            }
        }
    }
    if expired.items() == 0 {
        return Some((looked, false));
    }
    let (settlement, id) = (expired.into_settlement(), pending.id);
    let part = SettlePart { id, seek_epoch: pending.seek_epoch, owner_epoch: None, settlement };
    let command = SubscriptionCommand::Expire { stamp: group.stamp(), parts: vec![part] };
    match group.propose_subscription(command, PATIENCE).await {
        Ok(_) => Some((looked, true)),
        Err(error) => {
            tracing::debug!(group = %group.id(), subscription = %id, %error, "what expired was not settled");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::{BatchBuilder, Codec, Message};

    use super::*;

    fn seen(deliver_at: u64, expire_at: u64, delivery: DeliveryPolicy) -> Seen {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&Message::new("m"));
        let builder = builder.deliver_at(UnixMs(deliver_at)).expire_at(UnixMs(expire_at));
        let bytes = builder.build().expect("a batch").into_bytes();
        let stored = StoredBatch { base: Offset(4), count: 1, appended_at: UnixMs(100), bytes };
        Seen::of(stored, &delivery).expect("sound")
    }

    #[test]
    fn message_that_expires_before_it_is_due_is_settled_when_it_is_due() {
        let retried = seen(300, 200, DeliveryPolicy::default());
        assert!(!retried.has_expired(UnixMs(250)) && retried.has_expired(UnixMs(301)));
    }

    #[test]
    fn a_message_expires_as_it_says_itself_or_as_its_topic_does() {
        let topic = DeliveryPolicy { ttl_ms: Some(10), ..DeliveryPolicy::default() };
        let never = seen(0, 0, DeliveryPolicy::default());
        assert!(!never.has_expired(UnixMs(u64::MAX)) && never.due.is_none());
        let (by_topic, itself) = (seen(0, 0, topic), seen(0, 500, topic));
        assert!(by_topic.has_expired(UnixMs(111)) && !by_topic.has_expired(UnixMs(110)));
        assert!(itself.has_expired(UnixMs(501)) && !itself.has_expired(UnixMs(500)));
        let delayed = seen(300, 0, topic);
        assert_eq!((delayed.due, delayed.expire_at), (Some(UnixMs(300)), UnixMs(310)));
    }
}
