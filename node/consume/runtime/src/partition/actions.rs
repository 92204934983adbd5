//! Executes the dispatchers' actions.

use std::sync::Arc;
use std::time::Duration;

use meridian_api::{CursorError, Cursors, DelayedPage, ReadError, StoredBatch};
use meridian_consume_core::subscription::{Action, Delivery, Event, FetchId, LeaveReason, Stopped};
use meridian_model::limits::{SETTLE_ITEMS_MAX, SETTLE_PARTS_MAX};
use meridian_model::subscription::Settlement;
use meridian_model::{ConsumerId, GroupId, Offset, OffsetRange, SubscriptionId};
use tokio::time::Instant;

use super::PartitionTask;
use crate::batch_cache::CachedBatch;
use crate::frames::Frames;
use crate::operations::{Completion, DispatcherRef, Reader, RequestRef};

/// Minimum number of messages in a round for it to be followed by a pause.
const PAUSE_MESSAGES_MIN: u64 = 32;
/// Minimum interval after such a round.
const SETTLE_EVERY: Duration = Duration::from_millis(20);
/// The pause per settlement item, each of which is a row on every replica. This limits a partition to about 10,000
/// rows a second, unless `PAUSE_MAX` applies.
const PAUSE_EACH: Duration = Duration::from_micros(100);
/// Maximum time that an ack waits for adjacent acks.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Bytes to read when a message to deliver has been evicted from the cache.
const READ_AGAIN_BYTES: usize = 128 * 1024;

impl PartitionTask {
    pub(super) async fn act(&mut self) {
        while !self.over && (!self.actions.is_empty() || !self.outgoing.is_empty()) {
            while let Some((id, action)) = self.actions.pop_front() {
                self.execute(id, action);
            }
            self.send_queued().await;
        }
        self.settle();
    }

    fn execute(&mut self, id: SubscriptionId, action: Action) {
        let Some(generation) = self.served.get(&id).map(|served| served.generation) else { return };
        let (of, group) = (DispatcherRef { subscription: id, generation }, self.group);
        let cursors = || Arc::clone(&self.runtime.cursors);
        match action {
            Action::Fetch { fetch, from, bytes } => self.fetch(of, fetch, from, bytes),
            Action::FetchDelayed { fetch, from, through, bytes } => {
                let (cursors, is_shared) = (cursors(), self.is_shared(id));
                self.work.push(Box::pin(async move {
                    let page = cursors.delayed(group, from, through, bytes).await;
                    Completion::Due(of, fetch, with_acked(&*cursors, group, id, page, is_shared).await)
                }));
            }
            Action::Settle { token, fence, settlement } => {
                self.to_settle.push_back((of, token, fence, *settlement));
            }
            Action::Own { token, consumer } => {
                let cursors = cursors();
                self.work.push(Box::pin(async move {
                    Completion::Owned(of, token, cursors.own(group, id, Some(consumer)).await)
                }));
            }
            Action::Begin(token) => self.begin(of, Some(token), None),
            Action::Seek { consumer, request, to } => {
                self.seek(of, RequestRef { consumer, request }, to, None)
            }
            Action::Deliver(Delivery { consumer, .. })
            | Action::Confirm { consumer, .. }
            | Action::Refuse { consumer, .. }
            | Action::Revoke { consumer, .. }
            | Action::DrainComplete(consumer)
            | Action::Disconnect(consumer) => self.queue_for_consumer(id, consumer, action),
            Action::WakeAt(at) => {
                if let Some(served) = self.served.get_mut(&id) {
                    served.wake(at);
                }
            }
            // Dropping the entry closes the consumers' attachments, and they attach again.
            Action::Stop(why) => {
                self.served.remove(&id);
                self.over |= why == Stopped::NotLeader;
            }
        }
    }

    /// Queues an action for a consumer, along with the deliveries to it that follow directly. Most actions come in
    /// such runs.
    fn queue_for_consumer(&mut self, id: SubscriptionId, consumer: ConsumerId, action: Action) {
        let outgoing = self.outgoing.entry((id, consumer)).or_default();
        outgoing.push(action);
        let follows = |(of, next): &(SubscriptionId, Action)| {
            *of == id && matches!(next, Action::Deliver(delivery) if delivery.consumer == consumer)
        };
        while self.actions.front().is_some_and(follows) {
            outgoing.extend(self.actions.pop_front().map(|(_, action)| action));
        }
    }

    /// Commits the queued settlements of all subscriptions, one round at a time.
    ///
    /// A round that settles many messages is followed by a pause, in which adjacent acks merge into ranges; each
    /// range costs a row on every replica. The pause grows with the number of ranges, because key-shared consumers
    /// ack adjacent messages at slightly different times.
    fn settle(&mut self) {
        if self.over || self.settling || self.to_settle.is_empty() || Instant::now() < self.settle_at {
            return;
        }
        let (mut asked, mut parts, mut items, mut messages) = (Vec::new(), Vec::new(), 0, 0);
        while let Some((_, _, _, settlement)) = self.to_settle.front() {
            let more = settlement.items();
            if parts.len() == SETTLE_PARTS_MAX || (items + more > SETTLE_ITEMS_MAX && !parts.is_empty()) {
                break;
            }
            let Some((of, token, fence, settlement)) = self.to_settle.pop_front() else { break };
            asked.push((of, token));
            (items, messages) = (items + more, messages + messages_of(&settlement));
            parts.push((fence, settlement));
        }
        self.settling = true;
        self.settle_at = Instant::now() + pause(messages, items);
        let (cursors, group) = (Arc::clone(&self.runtime.cursors), self.group);
        self.work
            .push(Box::pin(async move { Completion::Settled(asked, cursors.settle(group, parts).await) }));
    }

    /// Serves a fetch from the cache, or starts one read for all dispatchers that fetch the same offset. When the
    /// log grows, all dispatchers at its end do.
    fn fetch(&mut self, of: DispatcherRef, fetch: FetchId, from: Offset, bytes: usize) {
        let kept = self.cache.run(from, bytes);
        if !kept.is_empty() {
            return self.complete_fetch(Reader { of, fetch, bytes }, kept);
        }
        let readers = self.reads.entry(from).or_default();
        readers.push(Reader { of, fetch, bytes });
        if readers.len() == 1 {
            let (log, group) = (Arc::clone(&self.runtime.log), self.group);
            self.work.push(Box::pin(async move {
                Completion::Read(from, log.read_kept(group, from, bytes).await)
            }));
        }
    }

    /// Completes a fetch. For a subscription shared between regions, first looks up the acks from other regions.
    pub(super) fn complete_fetch(&mut self, reader: Reader, batches: Vec<Arc<CachedBatch>>) {
        let Reader { of, fetch, .. } = reader;
        if !self.is_shared(of.subscription) {
            let batches = batches.iter().map(|cached| cached.meta(&self.tail.delivery, &[])).collect();
            return self.event(of.subscription, Event::Fetched { fetch, batches });
        }
        let (cursors, group) = (Arc::clone(&self.runtime.cursors), self.group);
        let batches: Vec<StoredBatch> = batches.iter().map(|cached| cached.stored.clone()).collect();
        self.work.push(Box::pin(async move {
            let acked = acked_of(&*cursors, group, of.subscription, &batches).await;
            let read = acked.map(|acked| (batches, acked));
            Completion::Fetched(of, fetch, read.map_err(|why| ReadError::Unavailable(why.to_string())))
        }));
    }

    /// Sends the queued actions to each consumer, in order.
    async fn send_queued(&mut self) {
        for ((id, consumer), actions) in std::mem::take(&mut self.outgoing) {
            self.send_queued_to(id, consumer, actions).await;
        }
    }

    async fn send_queued_to(&mut self, id: SubscriptionId, consumer: ConsumerId, actions: Vec<Action>) {
        let entry = self.served.get(&id).and_then(|served| served.consumers.get(&consumer));
        let Some((attachment, format)) = entry.map(|entry| (entry.attachment, entry.format)) else {
            return;
        };
        let mut frames = Frames::new(format);
        let mut gone = false;
        let mut cached: Option<Arc<CachedBatch>> = None;
        for action in actions {
            match &action {
                Action::Deliver(delivery) => {
                    let offset = delivery.position.offset;
                    if !cached.as_ref().is_some_and(|cached| cached.holds(offset)) {
                        cached = self.holding(offset).await;
                    }
                    if !cached.as_ref().is_some_and(|cached| frames.deliver(delivery, cached)) {
                        tracing::error!(
                            group = %self.group, subscription = %id, %offset,
                            "cannot deliver a message that is unreadable or too large"
                        );
                    }
                }
                Action::DrainComplete(_) | Action::Disconnect(_) => {
                    frames.push_action(&action, id, self.group);
                    gone = true;
                }
                _ => frames.push_action(&action, id, self.group),
            }
        }
        let mut lost = false;
        if let Some(entry) = self.served.get(&id).and_then(|served| served.attached(attachment)) {
            lost = frames.into_frames().into_iter().any(|frame| entry.responses.try_send(frame).is_err());
        }
        if gone {
            if let Some(served) = self.served.get_mut(&id) {
                served.consumers.remove(&consumer);
            }
        } else if lost {
            self.left(attachment, LeaveReason::Lost);
        }
    }

    /// The batch that contains an offset, read again if it was evicted.
    async fn holding(&mut self, offset: Offset) -> Option<Arc<CachedBatch>> {
        if let Some(cached) = self.cache.holding(offset) {
            return Some(Arc::clone(cached));
        }
        let read = self.runtime.log.read_kept(self.group, offset, READ_AGAIN_BYTES).await.ok()?;
        let mut holding = None;
        for stored in read {
            let cached = self.cache.keep(stored).ok()?;
            if cached.holds(offset) {
                holding = Some(cached);
            }
        }
        holding
    }
}

/// The offsets in these batches that were acked in any region.
async fn acked_of(
    cursors: &dyn Cursors,
    group: GroupId,
    id: SubscriptionId,
    batches: &[StoredBatch],
) -> Result<Vec<OffsetRange>, CursorError> {
    let mut acked = Vec::new();
    // Adjacent batches share one lookup.
    let mut run: Option<OffsetRange> = None;
    for batch in batches {
        let range = OffsetRange::new(batch.base, batch.base.plus(u64::from(batch.count)));
        match run.as_mut().filter(|run| run.to == range.from) {
            Some(run) => run.to = range.to,
            None => {
                if let Some(run) = run.replace(range) {
                    acked.extend(cursors.acked_anywhere(group, id, run).await?);
                }
            }
        }
    }
    if let Some(run) = run {
        acked.extend(cursors.acked_anywhere(group, id, run).await?);
    }
    Ok(acked)
}

async fn with_acked(
    cursors: &dyn Cursors,
    group: GroupId,
    id: SubscriptionId,
    page: Result<DelayedPage, CursorError>,
    is_shared: bool,
) -> Result<(DelayedPage, Vec<OffsetRange>), CursorError> {
    let page = page?;
    let acked = if is_shared { acked_of(cursors, group, id, &page.batches).await? } else { Vec::new() };
    Ok((page, acked))
}

/// The minimum interval between the start of a round and the next.
fn pause(messages: u64, items: usize) -> Duration {
    match messages >= PAUSE_MESSAGES_MIN {
        true => (PAUSE_EACH * items as u32).clamp(SETTLE_EVERY, PAUSE_MAX),
        false => Duration::ZERO,
    }
}

/// The number of messages in a settlement.
fn messages_of(settlement: &Settlement) -> u64 {
    let delayed = &settlement.delayed;
    let ranges = settlement.acked.iter().chain(&settlement.expired).chain(&delayed.passed);
    let late = delayed.acked.iter().chain(&delayed.expired).map(|late| &late.range);
    let (main, delayed_count) =
        (settlement.nacked.len() + settlement.dead.len(), delayed.nacked.len() + delayed.dead.len());
    ranges.chain(late).map(OffsetRange::len).sum::<u64>() + (main + delayed_count) as u64
}
