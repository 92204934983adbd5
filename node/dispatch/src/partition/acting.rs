//! Doing what dispatchers want done.

use std::sync::Arc;
use std::time::Duration;

use meridian_commitlog::{CursorError, Cursors, DelayedPage, ReadError, StoredBatch};
use meridian_deliver::subscription::{Action, Delivery, Event, FetchId, Leaving, Stopped};
use meridian_model::limits::{SETTLE_ITEMS_MAX, SETTLE_PARTS_MAX};
use meridian_model::subscription::Settlement;
use meridian_model::{ConsumerId, GroupId, Offset, OffsetRange, SubscriptionId};
use tokio::time::Instant;

use super::Partition;
use crate::frames::Frames;
use crate::pages::Opened;
use crate::work::{Asked, Done, For, Reader};

/// Messages in one round that make a pause worth it.
const MANY: u64 = 32;
/// How often rounds of so many begin.
const SETTLE_EVERY: Duration = Duration::from_millis(20);
/// The pause for each thing that a round names, which is a row on every replica: so there are about 10,000 of them a second,
/// and more only where they would wait too long.
const PAUSE_EACH: Duration = Duration::from_micros(100);
/// How long what is said may wait for its neighbours.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Bytes that are read where a message to be delivered is not kept any more.
const READ_AGAIN_BYTES: usize = 128 * 1024;

impl Partition {
    pub(super) async fn act(&mut self) {
        while !self.over && (!self.actions.is_empty() || !self.told.is_empty()) {
            while let Some((id, action)) = self.actions.pop_front() {
                self.execute(id, action);
            }
            self.tell().await;
        }
        self.settle();
    }

    fn execute(&mut self, id: SubscriptionId, action: Action) {
        let Some(life) = self.served.get(&id).map(|served| served.life) else { return };
        let (of, group) = (For { subscription: id, life }, self.group);
        let cursors = || Arc::clone(&self.room.cursors);
        match action {
            Action::Fetch { fetch, from, bytes } => self.fetch(of, fetch, from, bytes),
            Action::FetchDelayed { fetch, from, through, bytes } => {
                let (cursors, is_shared) = (cursors(), self.is_shared(id));
                self.work.push(Box::pin(async move {
                    let page = cursors.delayed(group, from, through, bytes).await;
                    Done::Due(of, fetch, with_acked(&*cursors, group, id, page, is_shared).await)
                }));
            }
            Action::Settle { token, mandate, settlement } => {
                self.to_settle.push_back((of, token, mandate, *settlement));
            }
            Action::Own { token, consumer } => {
                let cursors = cursors();
                self.work.push(Box::pin(async move {
                    Done::Owned(of, token, cursors.own(group, id, Some(consumer)).await)
                }));
            }
            Action::Begin(token) => self.begin(of, Some(token), None),
            Action::Seek { consumer, request, to } => self.seek(of, Asked { consumer, request }, to, None),
            Action::Deliver(Delivery { consumer, .. })
            | Action::Confirm { consumer, .. }
            | Action::Refuse { consumer, .. }
            | Action::Revoke { consumer, .. }
            | Action::DrainComplete(consumer)
            | Action::Disconnect(consumer) => self.tell_later(id, consumer, action),
            Action::WakeAt(at) => {
                if let Some(served) = self.served.get_mut(&id) {
                    served.wake(at);
                }
            }
            // Consumers see that their part ends, and come again.
            Action::Stop(why) => {
                self.served.remove(&id);
                self.over |= why == Stopped::NotLeader;
            }
        }
    }

    /// Puts aside what a consumer is to be told, with what follows for it: most actions come in such runs.
    fn tell_later(&mut self, id: SubscriptionId, consumer: ConsumerId, action: Action) {
        let told = self.told.entry((id, consumer)).or_default();
        told.push(action);
        let follows = |next: &(SubscriptionId, Action)| matches!(next, (of, Action::Deliver(delivery)) if *of == id && delivery.consumer == consumer);
        while self.actions.front().is_some_and(follows) {
            told.extend(self.actions.pop_front().map(|(_, action)| action));
        }
    }

    /// Commits what was decided meanwhile for all subscriptions, one round at a time. A round that settles many messages
    /// is followed by a pause: of many more, neighbours are settled together then, and each row of what is settled costs
    /// every replica. The more scattered they are, the longer it is: consumers that each have a part of the keys ack
    /// neighbours a little apart from each other.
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
            let Some((of, token, mandate, settlement)) = self.to_settle.pop_front() else { break };
            asked.push((of, token));
            (items, messages) = (items + more, messages + messages_of(&settlement));
            parts.push((mandate, settlement));
        }
        self.settling = true;
        self.settle_at = Instant::now() + pause(messages, items);
        let (cursors, group) = (Arc::clone(&self.room.cursors), self.group);
        self.work.push(Box::pin(async move { Done::Settled(asked, cursors.settle(group, parts).await) }));
    }

    /// What is kept is there at once. What is not is read once for all who want it meanwhile: when the tail moves, all
    /// who wait there do.
    fn fetch(&mut self, of: For, fetch: FetchId, from: Offset, bytes: usize) {
        let kept = self.pages.run(from, bytes);
        if !kept.is_empty() {
            return self.give(Reader { of, fetch, bytes }, kept);
        }
        let readers = self.reads.entry(from).or_default();
        readers.push(Reader { of, fetch, bytes });
        if readers.len() == 1 {
            let (log, group) = (Arc::clone(&self.room.log), self.group);
            self.work
                .push(Box::pin(async move { Done::Read(from, log.read_kept(group, from, bytes).await) }));
        }
    }

    /// Gives a dispatcher what it wanted to read, with what was acked of it in other regions.
    pub(super) fn give(&mut self, reader: Reader, batches: Vec<Arc<Opened>>) {
        let Reader { of, fetch, .. } = reader;
        if !self.is_shared(of.subscription) {
            let batches = batches.iter().map(|opened| opened.meta(&self.tail.delivery, &[])).collect();
            return self.event(of.subscription, Event::Fetched { fetch, batches });
        }
        let (cursors, group) = (Arc::clone(&self.room.cursors), self.group);
        let batches: Vec<StoredBatch> = batches.iter().map(|opened| opened.stored.clone()).collect();
        self.work.push(Box::pin(async move {
            let acked = acked_of(&*cursors, group, of.subscription, &batches).await;
            let read = acked.map(|acked| (batches, acked));
            Done::Fetched(of, fetch, read.map_err(|why| ReadError::Unavailable(why.to_string())))
        }));
    }

    /// Tells the consumers everything, in order for each.
    async fn tell(&mut self) {
        for ((id, consumer), actions) in std::mem::take(&mut self.told) {
            self.tell_one(id, consumer, actions).await;
        }
    }

    async fn tell_one(&mut self, id: SubscriptionId, consumer: ConsumerId, actions: Vec<Action>) {
        let way = self.served.get(&id).and_then(|served| served.consumers.get(&consumer));
        let Some((seat, form)) = way.map(|way| (way.seat, way.form)) else { return };
        let mut frames = Frames::new(form);
        let mut gone = false;
        let mut opened: Option<Arc<Opened>> = None;
        for action in actions {
            match &action {
                Action::Deliver(delivery) => {
                    let offset = delivery.place.offset;
                    if !opened.as_ref().is_some_and(|opened| opened.holds(offset)) {
                        opened = self.holding(offset).await;
                    }
                    if !opened.as_ref().is_some_and(|opened| frames.deliver(delivery, opened)) {
                        tracing::error!(group = %self.group, %offset, "a message cannot be delivered: it is unreadable or too large");
                    }
                }
                Action::DrainComplete(_) | Action::Disconnect(_) => {
                    frames.tell(&action);
                    gone = true;
                }
                _ => frames.tell(&action),
            }
        }
        let mut lost = false;
        if let Some(way) = self.served.get(&id).and_then(|served| served.seated(seat)) {
            lost = frames.into_frames().into_iter().any(|frame| way.answers.try_send(frame).is_err());
        }
        if gone {
            if let Some(served) = self.served.get_mut(&id) {
                served.consumers.remove(&consumer);
            }
        } else if lost {
            self.left(seat, Leaving::Lost);
        }
    }

    /// The batch that holds a message, read again if it is not kept.
    async fn holding(&mut self, offset: Offset) -> Option<Arc<Opened>> {
        if let Some(opened) = self.pages.holding(offset) {
            return Some(Arc::clone(opened));
        }
        let read = self.room.log.read_kept(self.group, offset, READ_AGAIN_BYTES).await.ok()?;
        let mut holding = None;
        for stored in read {
            let opened = self.pages.keep(stored).ok()?;
            if opened.holds(offset) {
                holding = Some(opened);
            }
        }
        holding
    }
}

/// What was acked of these batches, in whatever region.
async fn acked_of(
    cursors: &dyn Cursors,
    group: GroupId,
    id: SubscriptionId,
    batches: &[StoredBatch],
) -> Result<Vec<OffsetRange>, CursorError> {
    let mut acked = Vec::new();
    // Neighbours are asked about together.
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

/// How long after a round the next one begins at the earliest.
fn pause(messages: u64, items: usize) -> Duration {
    match messages >= MANY {
        true => (PAUSE_EACH * items as u32).clamp(SETTLE_EVERY, PAUSE_MAX),
        false => Duration::ZERO,
    }
}

/// How many messages a settlement names.
fn messages_of(settlement: &Settlement) -> u64 {
    let delayed = &settlement.delayed;
    let ranges = settlement.acked.iter().chain(&settlement.expired).chain(&delayed.passed);
    let late = delayed.acked.iter().chain(&delayed.expired).map(|late| &late.range);
    let (main, lane) =
        (settlement.nacked.len() + settlement.dead.len(), delayed.nacked.len() + delayed.dead.len());
    ranges.chain(late).map(OffsetRange::len).sum::<u64>() + (main + lane) as u64
}
