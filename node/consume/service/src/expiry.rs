//! Settles expired messages of subscriptions without consumers, so that they do not block retention.
//!
//! A dispatcher settles an expired message when it reaches it, but runs only while consumers are attached. This task
//! therefore scans the batches that retention is waiting for, in the partitions led here. It reads each batch once, and
//! again after one of them has expired.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_api::StoredBatch;
use meridian_cluster::destinations::RetentionHolds;
use meridian_consume_runtime::DispatchRuntime;
use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_machine::partition::SubscriptionView;
use meridian_model::subscription::{DelayedRange, DelayedSettlement, Settlement};
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{
    Batch, GroupId, Offset, OffsetRange, OffsetRanges, Place, SubscriptionId, Times, UnixMs,
};
use meridian_raft::Group;
use meridian_replica::{AsPartition, Replicas};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes to read per partition and subscription in one scan.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// Minimum time before batches are scanned again, even if some expire sooner.
const AGAIN_AFTER_MS: u64 = 10_000;
/// Limit on the ranges in one settlement. The last read may exceed it slightly.
const ITEMS_MAX: usize = 1_024;

/// The background task that settles expired messages.
pub struct Expiry {
    /// This node's replicas.
    pub registry: Arc<Replicas>,
    /// This node's dispatchers.
    pub dispatch: Arc<DispatchRuntime>,
    /// Reports the partitions in which retention waits for subscriptions.
    pub retention_holds: Arc<RetentionHolds>,
}

/// How far a subscription's backlog has been scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ScanProgress {
    /// The next offset to scan.
    next: Offset,
    /// When to rescan because a scanned batch will have expired. `None` if none of them expires.
    expires_next: Option<UnixMs>,
}

/// A snapshot of a subscription that blocks retention.
struct Pending {
    id: SubscriptionId,
    seek_epoch: u64,
    floor: Offset,
    /// The end of the oldest segment (exclusive), which retention is waiting to remove.
    end: Offset,
    delivery: DeliveryPolicy,
}

/// The expired messages found by a scan.
#[derive(Default)]
struct Expired {
    main: OffsetRanges,
    passed: OffsetRanges,
    delayed: Vec<DelayedRange>,
}

impl Expired {
    /// Adds the messages of an expired batch that the subscription has not settled.
    fn take(&mut self, view: &SubscriptionView<'_>, batch: &BatchTimes) {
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

/// A batch's offsets, delivery time and expiry time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BatchTimes {
    range: OffsetRange,
    /// The delivery time, if the batch is delayed.
    due: Option<UnixMs>,
    /// Zero means that the batch never expires.
    expire_at: UnixMs,
}

impl BatchTimes {
    /// Returns `None` for an unreadable batch, which is left to the dispatcher.
    fn of(stored: StoredBatch, delivery: &DeliveryPolicy) -> Option<Self> {
        let (base, appended_at) = (stored.base, stored.appended_at);
        let batch = Batch::trust(stored.bytes).ok()?;
        let head = batch.header();
        let said = Times { deliver_at: head.deliver_at, expire_at: head.expire_at };
        let expire_at = delivery.expire_at(said, appended_at);
        Some(Self {
            range: OffsetRange::new(base, base.plus(u64::from(head.count))),
            due: (head.deliver_at > appended_at).then_some(head.deliver_at),
            // A retried message may expire before it is due, but the partition settles it only once it is due.
            expire_at: if expire_at == UnixMs(0) { expire_at } else { expire_at.max(head.deliver_at) },
        })
    }

    fn has_expired(&self, now: UnixMs) -> bool {
        self.expire_at > UnixMs(0) && now > self.expire_at
    }
}

impl Expiry {
    /// Runs the task forever.
    pub async fn run(self) {
        let mut progress = BTreeMap::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut seen = BTreeMap::new();
            for group in self.registry.all().into_iter().filter(|group| group.is_leader()) {
                // Without consumers, expiry matters only where it blocks retention.
                if self.retention_holds.of(group.id()).held_for_subscriptions_bytes > 0 {
                    self.scan(&group, &progress, &mut seen).await;
                }
            }
            progress = seen;
        }
    }

    async fn scan(
        &self,
        group: &Group,
        before: &BTreeMap<(GroupId, SubscriptionId), ScanProgress>,
        seen: &mut BTreeMap<(GroupId, SubscriptionId), ScanProgress>,
    ) {
        // Destructive decisions use the lowest clock of a majority.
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
            if self.dispatch.presence(group.id(), pending.id).consumers > 0 {
                continue;
            }
            let known = before.get(&key).copied().unwrap_or_default();
            let settled = settle_expired(group, &pending, known, now).await;
            if settled.as_ref().is_some_and(|(_, any)| *any) {
                self.dispatch.settled_elsewhere(group.id(), pending.id).await;
            }
            seen.insert(key, settled.map_or(known, |(progress, _)| progress));
        }
    }
}

/// Continues the previous scan, or restarts it if a scanned batch has expired since. Returns the progress and whether
/// anything was settled, or `None` if the scan must be retried.
async fn settle_expired(
    group: &Group,
    pending: &Pending,
    known: ScanProgress,
    now: UnixMs,
) -> Option<(ScanProgress, bool)> {
    let again = known.expires_next.is_some_and(|next| next < now);
    let from = if again { pending.floor } else { known.next.max(pending.floor) };
    let mut progress = ScanProgress { next: from, expires_next: known.expires_next.filter(|_| !again) };
    let (mut expired, mut bytes) = (Expired::default(), 0);
    while progress.next < pending.end && bytes < READ_BYTES && expired.items() < ITEMS_MAX {
        let read = group.partition().read_kept(progress.next, READ_BYTES / 4).await.ok()?;
        if read.is_empty() {
            break;
        }
        for stored in read {
            bytes += stored.bytes.len();
            let end = stored.base.plus(u64::from(stored.count));
            progress.next = progress.next.max(end);
            let Some(batch) = BatchTimes::of(stored, &pending.delivery) else { continue };
            if batch.has_expired(now) {
                let view = |machine: &meridian_machine::PartitionMachine| {
                    machine.subscription(pending.id).map(|view| expired.take(&view, &batch))
                };
                group.view().partition(view)??;
            } else if batch.expire_at > UnixMs(0) {
                let next = batch.expire_at.max(now.plus_ms(AGAIN_AFTER_MS));
                progress.expires_next = Some(progress.expires_next.map_or(next, |known| known.min(next)));
            }
        }
    }
    if expired.items() == 0 {
        return Some((progress, false));
    }
    let (settlement, id) = (expired.into_settlement(), pending.id);
    let part = SettlePart { id, seek_epoch: pending.seek_epoch, owner_epoch: None, settlement };
    let command = SubscriptionCommand::Expire { stamp: group.stamp(), parts: vec![part] };
    match group.partition().propose_subscription(command, TIMEOUT).await {
        Ok(_) => Some((progress, true)),
        Err(error) => {
            tracing::debug!(group = %group.id(), subscription = %id, %error, "failed to settle expired messages");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::{BatchBuilder, Codec, Message};

    use super::*;

    fn seen(deliver_at: u64, expire_at: u64, delivery: DeliveryPolicy) -> BatchTimes {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&Message::new("m"));
        let builder = builder.deliver_at(UnixMs(deliver_at)).expire_at(UnixMs(expire_at));
        let bytes = builder.build().expect("a batch").into_bytes();
        let stored = StoredBatch { base: Offset(4), count: 1, appended_at: UnixMs(100), bytes };
        BatchTimes::of(stored, &delivery).expect("sound")
    }

    #[test]
    fn message_that_expires_before_it_is_due_is_settled_when_it_is_due() {
        let retried = seen(300, 200, DeliveryPolicy::default());
        assert!(!retried.has_expired(UnixMs(250)) && retried.has_expired(UnixMs(301)));
    }

    #[test]
    fn message_expiry_overrides_topic_ttl() {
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
