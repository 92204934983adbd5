//! [`Cursors`] over logs in memory.

use async_trait::async_trait;
use meridian_model::subscription::{Settlement, SubscriptionRules};
use meridian_model::{ConsumerId, GroupId, Offset, Place, SubscriptionId, UnixMs};

use super::MemoryLog;
use super::partition::Partition;
use super::subscriptions::{SettleContext, Subscription};
use crate::{
    AppendError, CursorError, CursorFence, CursorState, CursorSummary, Cursors, DelayedPage, PartitionTail,
    SeekTo, Settled, SubscriptionRefusal,
};

impl MemoryLog {
    /// Adds a subscription that begins at the start of a partition's log.
    pub fn subscribe(&self, group: GroupId, subscription: SubscriptionId, rules: SubscriptionRules) {
        if let Some(partition) = self.state().partitions.get_mut(&group) {
            let created = Subscription::new(subscription, rules);
            partition.subscriptions.insert(subscription, created);
        }
    }

    /// Runs `look` on a partition that this node leads.
    fn led<R>(
        &self,
        group: GroupId,
        look: impl FnOnce(&mut Partition) -> Result<R, SubscriptionRefusal>,
    ) -> Result<R, CursorError> {
        let mut state = self.state();
        let now = state.now;
        match state.failures.get(&group) {
            Some(AppendError::NotLeader { leader }) => {
                return Err(CursorError::NotLeader { leader: *leader });
            }
            Some(error) => return Err(CursorError::Unavailable(error.to_string())),
            None => {}
        }
        let partition = state.partitions.get_mut(&group).ok_or(CursorError::NotLeader { leader: None })?;
        partition.stamped(now);
        Ok(look(partition)?)
    }

    fn on_replica<R>(
        &self,
        group: GroupId,
        look: impl FnOnce(&mut Partition) -> Result<R, SubscriptionRefusal>,
    ) -> Result<R, CursorError> {
        let mut state = self.state();
        let absent = || CursorError::Unavailable("the partition has no replica on this node".into());
        Ok(look(state.partitions.get_mut(&group).ok_or_else(absent)?)?)
    }
}

impl Partition {
    fn cursor_state(&self, subscription: SubscriptionId) -> Result<CursorState, SubscriptionRefusal> {
        let found = self.subscriptions.get(&subscription).ok_or(SubscriptionRefusal::Unknown)?;
        Ok(found.cursor_state(&self.bounds(), self.dispatch_epoch, self.stamp()))
    }

    fn subscription(
        &mut self,
        subscription: SubscriptionId,
    ) -> Result<&mut Subscription, SubscriptionRefusal> {
        self.subscriptions.get_mut(&subscription).ok_or(SubscriptionRefusal::Unknown)
    }
}

#[async_trait]
impl Cursors for MemoryLog {
    fn tail(&self, group: GroupId) -> Result<PartitionTail, CursorError> {
        self.led(group, |partition| {
            let (bounds, stamp) = (partition.bounds(), partition.stamp());
            let delayed_messages = partition.delayed_messages().len() as u64;
            let delivery = partition.delivery;
            Ok(PartitionTail { start: bounds.start, end: bounds.end, stamp, delayed_messages, delivery })
        })
    }

    fn cursor_summary(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
    ) -> Result<CursorSummary, CursorError> {
        self.led(group, |partition| {
            let cursor = partition.cursor_state(subscription)?;
            let settled: u64 = cursor.settled.iter().map(|range| range.len()).sum();
            let end = partition.bounds().end.0;
            Ok(CursorSummary {
                seek_epoch: cursor.seek_epoch,
                rules_at: 0,
                outbox_room: cursor.outbox_room,
                kept_from: cursor.kept_from,
                backlog_messages: end.saturating_sub(cursor.floor.0).saturating_sub(settled),
            })
        })
    }

    fn cursor_state(&self, group: GroupId, subscription: SubscriptionId) -> Result<CursorState, CursorError> {
        self.on_replica(group, |partition| partition.cursor_state(subscription))
    }

    async fn begin_dispatch(&self, group: GroupId) -> Result<u64, CursorError> {
        self.led(group, |partition| {
            partition.dispatch_epoch = partition.bounds().applied_index;
            Ok(partition.dispatch_epoch)
        })
    }

    async fn settle(
        &self,
        group: GroupId,
        parts: Vec<(CursorFence, Settlement)>,
    ) -> Result<Vec<Result<Settled, SubscriptionRefusal>>, CursorError> {
        self.led(group, |partition| {
            let (log, delayed, stamp) = (partition.bounds(), partition.delayed_messages(), partition.stamp());
            let by = SettleContext { log: &log, delayed: &delayed, stamp };
            let settle = |(fence, settlement): (CursorFence, Settlement)| {
                partition.subscription(fence.subscription)?.settle(fence, &settlement, &by)
            };
            Ok(parts.into_iter().map(settle).collect())
        })
    }

    async fn own(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        owner: Option<ConsumerId>,
    ) -> Result<u64, CursorError> {
        self.led(group, |partition| partition.subscription(subscription)?.own(owner))
    }

    async fn seek(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        to: SeekTo,
    ) -> Result<CursorState, CursorError> {
        self.led(group, |partition| {
            let log = partition.bounds();
            partition.subscription(subscription)?.seek(to, &log)?;
            partition.cursor_state(subscription)
        })
    }

    async fn delayed(
        &self,
        group: GroupId,
        from: Place,
        through: UnixMs,
        bytes: usize,
    ) -> Result<DelayedPage, CursorError> {
        self.on_replica(group, |partition| {
            let mut rows = partition.delayed_batches();
            rows.retain(|(place, batch)| {
                let last = Offset(place.offset.0 + u64::from(batch.count) - 1);
                Place { offset: last, ..*place } >= from
            });
            let due = rows.iter().take_while(|(place, _)| place.deliver_at <= through).count();
            let due_next = rows.get(due).map(|(place, _)| place.deliver_at);
            let mut total = 0;
            let within = rows[..due].iter().take_while(|(_, batch)| {
                let fits = total == 0 || total + batch.bytes.len() <= bytes;
                total += batch.bytes.len();
                fits
            });
            let taken = within.count();
            let next = rows[..due].get(taken).map(|(place, _)| *place);
            let batches = rows.drain(..taken).map(|(_, batch)| batch).collect();
            Ok(DelayedPage { batches, next, due_next })
        })
    }
}
