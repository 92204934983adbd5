//! The task that drives all dispatchers of one partition: consumer inputs, I/O completions and timers.

mod actions;
mod active_region;
mod completions;
mod inputs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_api::{CursorError, CursorFence, PartitionTail};
use meridian_consume_core::subscription::{Action, Event, LeaveReason, Token};
use meridian_model::subscription::Settlement;
use meridian_model::{ConsumerId, GroupId, LogId, Offset, SubscriptionId, UnixMs};
use meridian_proto::v1::SubscribeLag;
use meridian_proto::v1::subscribe_response::Response;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::attached::PartitionInput;
use crate::batch_cache::BatchCache;
use crate::lease_clock::LeaseClock;
use crate::operations::{DispatcherRef, Operation, Reader};
use crate::runtime::DispatchRuntime;
use crate::subscription::{ServedSubscription, State};

/// Interval of the poll for leadership, the log start, subscription changes and closed streams.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum interval between backlog reports to consumers.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
/// How long a dispatcher without consumers is kept in case they return, in milliseconds.
const IDLE_MS_MAX: u64 = 30_000;
/// Maximum inputs handled before the resulting actions are executed.
const INPUT_BATCH_MAX: usize = 256;

/// The state of one partition's dispatch task.
pub(crate) struct PartitionTask {
    runtime: Arc<DispatchRuntime>,
    group: GroupId,
    time: LeaseClock,
    inputs: mpsc::Receiver<PartitionInput>,
    served: BTreeMap<SubscriptionId, ServedSubscription>,
    cache: BatchCache,
    /// Reads in flight by start offset. Dispatchers that fetch from the same offset share one read.
    reads: BTreeMap<Offset, Vec<Reader>>,
    work: FuturesUnordered<Operation>,
    /// Settlements that are not proposed yet.
    to_settle: VecDeque<(DispatcherRef, Token, CursorFence, Settlement)>,
    /// Whether a round of settlements is in flight.
    settling: bool,
    /// The earliest start of the next round.
    settle_at: Instant,
    /// Subscriptions that were served here before, and so need no grace period.
    seen: BTreeSet<SubscriptionId>,
    /// The latest dispatch epoch with which a dispatcher started here.
    epoch: u64,
    /// For each starting dispatcher, whether it needs a grace period for consumers of an earlier one.
    awaits: BTreeMap<SubscriptionId, bool>,
    /// Actions to execute, in order.
    actions: VecDeque<(SubscriptionId, Action)>,
    /// Actions to send to each consumer, in order.
    outgoing: BTreeMap<(SubscriptionId, ConsumerId), Vec<Action>>,
    /// Reusable buffer for the actions of one event.
    out: Vec<Action>,
    tail: PartitionTail,
    generations: u64,
    poll_at: Instant,
    over: bool,
}

impl PartitionTask {
    pub(crate) fn new(
        runtime: Arc<DispatchRuntime>,
        group: GroupId,
        inputs: mpsc::Receiver<PartitionInput>,
    ) -> Self {
        let cache = BatchCache::new(Arc::clone(&runtime.budget));
        let time = LeaseClock::new(Arc::clone(&runtime.clock));
        Self {
            runtime,
            group,
            time,
            inputs,
            served: BTreeMap::new(),
            cache,
            reads: BTreeMap::new(),
            work: FuturesUnordered::new(),
            to_settle: VecDeque::new(),
            settling: false,
            settle_at: Instant::now(),
            seen: BTreeSet::new(),
            epoch: 0,
            awaits: BTreeMap::new(),
            actions: VecDeque::new(),
            outgoing: BTreeMap::new(),
            out: Vec::new(),
            tail: PartitionTail::default(),
            generations: 0,
            poll_at: Instant::now() + POLL_INTERVAL,
            over: false,
        }
    }

    /// Runs until this node loses the leadership or the partition has been without consumers for a while.
    pub(crate) async fn run(mut self) {
        let mut arrived = Vec::with_capacity(INPUT_BATCH_MAX);
        self.poll_changes();
        while !self.over {
            let wake_at = self.wake_at();
            tokio::select! {
                count = self.inputs.recv_many(&mut arrived, INPUT_BATCH_MAX) => {
                    self.over |= count == 0;
                    arrived.drain(..).for_each(|input| self.arrived(input));
                }
                Some(done) = self.work.next(), if !self.work.is_empty() => self.done(done),
                grown = self.runtime.log.wait_beyond(self.group, self.tail.end) => {
                    self.over |= grown.is_err();
                    self.poll_tail();
                }
                () = tokio::time::sleep_until(wake_at) => self.pass_time(),
            }
            self.act().await;
        }
        self.runtime.record_consumers(self.group, std::iter::empty());
        // A consumer that attaches from now on gets a new task.
        let mut partitions = self.runtime.partitions.lock();
        self.inputs.close();
        if partitions.get(&self.group).is_some_and(mpsc::Sender::is_closed) {
            partitions.remove(&self.group);
        }
    }

    fn now(&self) -> UnixMs {
        self.time.now()
    }

    fn wake_at(&self) -> Instant {
        let first = self.served.values().filter_map(|served| served.wake_at).min();
        let wait = first.map(|at| Duration::from_millis(at.0.saturating_sub(self.now().0)));
        let settle_at = (!self.settling && !self.to_settle.is_empty()).then_some(self.settle_at);
        let next = settle_at.map_or(self.poll_at, |at| at.min(self.poll_at));
        wait.map_or(next, |wait| next.min(Instant::now() + wait))
    }

    /// Passes an event to a dispatcher and queues the resulting actions.
    fn event(&mut self, id: SubscriptionId, event: Event) {
        let now = self.now();
        let Some(ServedSubscription { state: State::Dispatching(dispatcher), .. }) = self.served.get_mut(&id)
        else {
            return;
        };
        let mut out = std::mem::take(&mut self.out);
        dispatcher.handle(now, event, &mut out);
        self.actions.extend(out.drain(..).map(|action| (id, action)));
        self.out = out;
    }

    fn event_for_all(&mut self, event: impl Fn() -> Event) {
        let ids: Vec<SubscriptionId> = self.served.keys().copied().collect();
        ids.into_iter().for_each(|id| self.event(id, event()));
    }

    fn pass_time(&mut self) {
        let now = self.now();
        let due = self.served.iter_mut().filter(|(_, served)| served.wake_at.is_some_and(|at| at <= now));
        let due: Vec<SubscriptionId> = due
            .map(|(id, served)| {
                served.wake_at = None;
                *id
            })
            .collect();
        due.into_iter().for_each(|id| self.event(id, Event::Tick));
        if self.poll_at <= Instant::now() {
            self.poll_at = Instant::now() + POLL_INTERVAL;
            self.poll_changes();
        }
    }

    /// Checks for changes that produce no event: leadership, the log start and closed streams.
    fn poll_changes(&mut self) {
        self.follow_clock();
        self.poll_tail();
        let gone = |served: &ServedSubscription| {
            let closed = served.consumers.values().filter(|consumer| consumer.responses.is_closed());
            closed.map(|consumer| consumer.attachment).collect::<Vec<_>>()
        };
        let gone: Vec<_> = self.served.values().flat_map(gone).collect();
        gone.into_iter().for_each(|attachment| self.left(attachment, LeaveReason::Lost));
        let ids: Vec<SubscriptionId> = self.served.keys().copied().collect();
        for id in ids {
            match self.elsewhere(id) {
                Some(_) => self.end_elsewhere(id),
                None => self.poll_subscription(id),
            }
        }
        let now = self.now();
        for served in self.served.values_mut() {
            let nobody = served.consumers.is_empty() && matches!(served.state, State::Dispatching(_));
            served.idle_since = nobody.then(|| served.idle_since.unwrap_or(now));
        }
        let stays = |served: &ServedSubscription| {
            served.idle_since.is_none_or(|since| since.plus_ms(IDLE_MS_MAX) > now)
        };
        self.served.retain(|_, served| stays(served));
        self.record_presence();
        // No consumer can attach while the partition map is locked.
        if self.served.is_empty() && self.generations > 0 && !self.over {
            let _attach_guard = self.runtime.partitions.lock();
            self.over = self.inputs.is_empty();
            if self.over {
                self.inputs.close();
                self.runtime.emptied(self.group, self.epoch, std::mem::take(&mut self.seen));
            }
        }
    }

    /// Restarts all dispatchers after a wall clock jump, so that delays follow the new time and leases start over.
    fn follow_clock(&mut self) {
        if let Some(ahead_ms) = self.time.follow() {
            tracing::warn!(group = %self.group, ahead_ms, "wall clock jumped; restarting the dispatchers");
            let ids: Vec<SubscriptionId> = self.served.keys().copied().collect();
            ids.into_iter().for_each(|id| self.restart(id));
        }
    }

    /// Drops a dispatcher. Its consumers attach again within the next one's grace period and keep their messages.
    fn restart(&mut self, id: SubscriptionId) {
        self.served.remove(&id);
        self.seen.remove(&id);
    }

    /// Like `restart`, but leaves a dispatcher alone that is still starting and so has read nothing.
    pub(super) fn restart_if_started(&mut self, id: SubscriptionId) {
        if self.served.get(&id).is_some_and(|served| matches!(served.state, State::Dispatching(_))) {
            self.restart(id);
        }
    }

    /// Checks for outside changes to a subscription: a seek, new settings or deletion. Also reports the backlog.
    fn poll_subscription(&mut self, id: SubscriptionId) {
        let Some(ServedSubscription {
            state: State::Dispatching(dispatcher),
            rules_at,
            has_dead_letters,
            reported_lag,
            lag_reported_at,
            ..
        }) = self.served.get_mut(&id)
        else {
            return;
        };
        let summary = match self.runtime.cursors.cursor_summary(self.group, id) {
            Ok(summary) => summary,
            Err(error) => {
                self.over |= matches!(error, CursorError::NotLeader { .. });
                self.served.remove(&id);
                return;
            }
        };
        let sought = summary.seek_epoch > dispatcher.epochs().seek;
        let ruled = summary.rules_at != *rules_at;
        if ruled {
            self.restart(id);
            return;
        }
        let due = lag_reported_at.is_none_or(|at| at + LAG_INTERVAL <= Instant::now());
        let lag =
            (due && *reported_lag != Some(summary.backlog_messages)).then_some(summary.backlog_messages);
        if lag.is_some() {
            (*reported_lag, *lag_reported_at) = (lag, Some(Instant::now()));
        }
        if *has_dead_letters {
            // Messages may wait for outbox capacity, which the dead-letter mover frees without an event.
            let to = self.runtime.dead_letters.destination(self.group, id);
            self.event(id, Event::Outbox { capacity: summary.outbox_room, to });
        }
        if let Some(backlog) = lag {
            self.report_lag(id, backlog);
        }
        if sought && let Ok(cursor) = self.runtime.cursors.cursor_state(self.group, id) {
            self.event(id, Event::Sought(Box::new(cursor)));
        }
    }

    /// Publishes the consumer counts, for tasks that ask whether a subscription has consumers.
    fn record_presence(&self) {
        let present = self.served.iter().map(|(id, served)| (*id, served.consumers.len()));
        self.runtime.record_consumers(self.group, present);
    }

    fn report_lag(&mut self, id: SubscriptionId, backlog_messages: u64) {
        let Some(served) = self.served.get(&id) else { return };
        let attachments: Vec<_> =
            served.consumers.values().map(|consumer| (consumer.attachment, consumer.format.source)).collect();
        for (attachment, source) in attachments {
            self.send(attachment, Response::Lag(SubscribeLag { source, backlog_messages }));
        }
    }

    /// The dead-letter destination of a subscription, if it has one.
    fn destination(&self, id: SubscriptionId, has_dead_letters: bool) -> Option<LogId> {
        has_dead_letters.then(|| self.runtime.dead_letters.destination(self.group, id)).flatten()
    }

    fn poll_tail(&mut self) {
        let Ok(tail) = self.runtime.cursors.tail(self.group) else {
            self.over = true;
            return;
        };
        let before = std::mem::replace(&mut self.tail, tail);
        if tail.delivery != before.delivery {
            // The expiry times of messages that were already fetched have changed.
            let ids: Vec<SubscriptionId> = self.served.keys().copied().collect();
            ids.into_iter().for_each(|id| self.restart_if_started(id));
        }
        if tail.start > before.start {
            self.cache.trim(tail.start);
            let ids: Vec<SubscriptionId> = self.served.keys().copied().collect();
            for id in ids {
                // Some subscriptions keep relocated messages below the log start.
                if let Ok(summary) = self.runtime.cursors.cursor_summary(self.group, id) {
                    self.event(id, Event::Trimmed(summary.kept_from));
                }
            }
        }
        // The delivery times of new delayed messages are only in the index, so report the earliest possible one.
        let delayed = (tail.delayed_messages > before.delayed_messages).then_some(tail.stamp);
        if tail != before {
            self.event_for_all(|| Event::TailMoved { end: tail.end, stamp: tail.stamp, delayed });
        }
    }
}
