//! The sender task of one link, which performs the effects of [`Outbound`] and feeds the results back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_api::{Origins, OriginsError, ReadOrigin};
use meridian_geo_protocol::RouteEpoch;
use meridian_geo_protocol::residency::backfill;
use meridian_geo_protocol::shipper::Reading;
use meridian_model::link::{Link, ShipFrom};
use meridian_model::{GroupId, LogId, Offset, Region};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

use super::SenderContext;
use super::acks::AckSync;
use super::lane::Lane;
use super::metadata::MetadataSync;
use super::outbound::{Effect, Input, Outbound};
use super::selection::{SelectedLog, select_logs};
use crate::blocking::run_blocking;
use crate::{
    Envelope, LedPartition, LinkStatus, LinkStream, LinkTransportError, ReceiverMessage, Regions,
    RemoteWatermarks, SenderMessage,
};

/// How long appends are collected into one frame, since each frame is a write on every destination replica. The first
/// append after an idle period is not delayed.
const GATHER: Duration = Duration::from_millis(10);
/// The tick interval.
const TICK: Duration = Duration::from_millis(100);
/// The interval between status updates, in ticks.
const STATUS_TICKS: u64 = 10;
/// The interval between scans for relayed logs, in ticks. A partition opens them without notifying this task.
const SEARCH_TICKS: u64 = 10;
/// The interval between checks for metadata and acks to send, in ticks.
const SYNC_TICKS: u64 = 2;
/// The connect timeout.
const DIAL: Duration = Duration::from_secs(10);

/// The result of a background operation.
enum Done {
    Input(Input),
    /// A partition applied an entry.
    Moved(GroupId, u64),
}

struct SenderTask {
    context: SenderContext,
    arrivals: Arc<RemoteWatermarks>,
    there: Region,
    began: Instant,
    outbound: Outbound,
    outgoing: Option<mpsc::Sender<SenderMessage>>,
    incoming: Option<mpsc::Receiver<ReceiverMessage>>,
    dial: Option<BoxFuture<'static, Result<LinkStream, LinkTransportError>>>,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    /// The logs of each group, with their lane numbers.
    groups: BTreeMap<GroupId, Vec<(u32, SelectedLog)>>,
    /// The groups that have a pending wait for progress. There is at most one wait per group.
    watched: BTreeSet<GroupId>,
    regions: Arc<Regions>,
    led: watch::Receiver<Arc<Vec<LedPartition>>>,
    metadata_sync: MetadataSync,
    acks: AckSync,
}

/// Replicates to one region until the future is dropped or the configuration channel closes.
pub(super) async fn run(
    context: SenderContext,
    regions: Arc<Regions>,
    link: Link,
    status: watch::Sender<Arc<LinkStatus>>,
    arrivals: Arc<RemoteWatermarks>,
) {
    let there = link.region.clone();
    let (began, led) = (Instant::now(), context.led.led());
    let seed = context.seed ^ meridian_model::hash::key_hash(there.name().as_bytes());
    let outbound = Outbound::new(0, &regions, link, seed);
    let (work, groups) = (FuturesUnordered::new(), BTreeMap::new());
    let metadata_sync = MetadataSync::new(context.metadata.clone(), there.clone());
    let task = SenderTask {
        context,
        arrivals,
        there,
        began,
        outbound,
        outgoing: None,
        incoming: None,
        dial: None,
        work,
        groups,
        watched: BTreeSet::new(),
        regions,
        led,
        metadata_sync,
        acks: AckSync::default(),
    };
    task.run(status).await;
}

impl SenderTask {
    async fn run(mut self, status: watch::Sender<Arc<LinkStatus>>) {
        let mut directory = self.context.directory.clone();
        let (mut tick, mut ticks) = (interval(TICK), 0u64);
        self.search();
        loop {
            self.act();
            self.flush();
            let wake_at = self.outbound.wake_at.map(|at| self.began + Duration::from_millis(at));
            let has_output = self.outbound.has_output();
            let now_ms = self.now_ms();
            let input = tokio::select! {
                biased;
                changed = directory.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.apply_regions(directory.borrow_and_update().clone());
                    None
                }
                changed = self.led.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.search();
                    None
                }
                dialed = dialed(&mut self.dial) => Some(self.dialed(dialed)),
                received = receive(&mut self.incoming) => match received {
                    Some(ReceiverMessage::Asks(asks)) if self.outbound.welcomed => {
                        let replies = self.metadata_sync.answer(&asks, self.outbound.level);
                        self.outbound.control.extend(replies);
                        None
                    }
                    Some(ReceiverMessage::Acks(answer)) => {
                        self.acks.on_reply(&answer, &*self.context.shared);
                        None
                    }
                    received => Some(received.map_or(Input::Lost, Input::Received)),
                },
                Some(done) = self.work.next() => match done {
                    Done::Input(input) => Some(input),
                    Done::Moved(group, mark) => {
                        self.moved(group, mark);
                        None
                    }
                },
                _ = tick.tick() => {
                    ticks += 1;
                    self.ticked(now_ms, ticks, &status);
                    Some(Input::Tick(self.context.clock.now()))
                }
                () = capacity(&self.outgoing), if has_output => None,
                () = sleep_until(wake_at.unwrap_or(self.began)), if wake_at.is_some() => None,
            };
            if let Some(input) = input {
                if matches!(input, Input::Lost) {
                    (self.outgoing, self.incoming) = (None, None);
                    self.acks = AckSync::default();
                }
                let now_ms = self.now_ms();
                self.outbound.handle(now_ms, input);
            }
        }
    }

    /// Does the periodic work.
    fn ticked(&mut self, now_ms: u64, ticks: u64, status: &watch::Sender<Arc<LinkStatus>>) {
        self.outbound.update_throttle(now_ms, self.context.publishing.acked_so_far());
        if ticks.is_multiple_of(SEARCH_TICKS) && self.regions.routes.is_some() {
            self.search();
        }
        if ticks.is_multiple_of(SYNC_TICKS) {
            let listens = self.outbound.may_queue_state();
            let due = self.metadata_sync.due(now_ms, listens, self.outbound.level);
            self.outbound.control.extend(due);
            self.queue_acks(now_ms);
        }
        if ticks.is_multiple_of(STATUS_TICKS) {
            self.measure();
        }
        if ticks.is_multiple_of(STATUS_TICKS) || self.outbound.state(now_ms) != status.borrow().state {
            status.send_replace(Arc::new(self.outbound.status(now_ms)));
        }
    }

    /// Updates the byte counts of the local, unsealed logs. A relayed log is measured by its origin.
    fn measure(&mut self) {
        let grows = |lane: &&mut Lane| !lane.selected.relays && lane.selected.sealed_at.is_none();
        for lane in self.outbound.lanes.values_mut().filter(grows) {
            let (led, group) = (&self.context.led, lane.selected.group);
            lane.measure(|from| led.bytes_from(group, from));
        }
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn apply_regions(&mut self, regions: Arc<Regions>) {
        let shares = std::mem::replace(&mut self.regions, regions).nodes;
        if let Some(link) = self.regions.links.get(&self.there).cloned() {
            let now_ms = self.now_ms();
            self.outbound.set_cluster_level(now_ms, self.regions.level);
            if link != self.outbound.link || shares != self.regions.nodes {
                self.outbound.apply_link(now_ms, link, self.regions.nodes);
            }
            self.search();
        }
    }

    /// Recomputes the set of logs to send.
    fn search(&mut self) {
        let led = self.led.borrow_and_update().clone();
        let logs = select_logs(&self.regions, &led, &*self.context.origins, &self.there);
        let now_ms = self.now_ms();
        self.outbound.handle(now_ms, Input::Selected(logs));
        let mut groups: BTreeMap<GroupId, Vec<(u32, SelectedLog)>> = BTreeMap::new();
        let shipped: BTreeSet<LogId> = self.outbound.lanes.values().map(|lane| lane.selected.log).collect();
        let before = self.groups.values().flatten().map(|(_, selected)| selected.log);
        before.filter(|log| !shipped.contains(log)).for_each(|log| self.arrivals.forget(log, &self.there));
        for (number, lane) in &self.outbound.lanes {
            groups.entry(lane.selected.group).or_default().push((*number, lane.selected.clone()));
        }
        for group in groups.keys() {
            if self.watched.insert(*group) {
                self.work.push(moved(&self.context, *group, 0));
            }
        }
        self.groups = groups;
    }

    /// Reports the new end offsets of a group's logs, and keeps watching the group while any of them is sent.
    fn moved(&mut self, group: GroupId, mark: u64) {
        let now_ms = self.now_ms();
        let Some(lanes) = self.groups.get(&group) else {
            self.watched.remove(&group);
            return;
        };
        for (lane, selected) in lanes.clone() {
            let relayed = || self.context.origins.origin(group, selected.log).ok();
            let end = match selected.relays {
                false => selected.sealed_at.or_else(|| Some(self.context.log.bounds(group).ok()?.end)),
                true => relayed().map(|origin| origin.coverage.watermark),
            };
            if let Some(end) = end {
                self.outbound.handle(now_ms, Input::Ended { lane, end });
            }
        }
        self.work.push(moved(&self.context, group, mark));
    }

    /// Queues the ack state of the subscriptions that both regions share, until the control queue is full.
    fn queue_acks(&mut self, now_ms: u64) {
        if !self.outbound.may_queue_state() {
            return;
        }
        let led = self.led.borrow().clone();
        let both = |partition: &&LedPartition| {
            let sets = self.regions.of(&partition.place.topic);
            sets.is_some_and(|sets| {
                sets.regions.contains(&self.regions.here) && sets.regions.contains(&self.there)
            })
        };
        for partition in led.iter().filter(both) {
            let states = self.context.shared.shared(partition);
            let acks = self.acks.round(now_ms, partition, states);
            self.outbound.control.extend(acks.into_iter().map(|acks| SenderMessage::Acks(Box::new(acks))));
            if !self.outbound.may_queue_state() {
                return;
            }
        }
    }

    fn dialed(&mut self, dialed: Result<LinkStream, LinkTransportError>) -> Input {
        self.dial = None;
        Input::Dialed(dialed.map(|LinkStream { outgoing, incoming }| {
            (self.outgoing, self.incoming) = (Some(outgoing), Some(incoming))
        }))
    }

    fn act(&mut self) {
        for effect in std::mem::take(&mut self.outbound.effects) {
            match effect {
                Effect::Dial(endpoint) => {
                    (self.outgoing, self.incoming) = (None, None);
                    self.dial = Some(open(&self.context, self.there.clone(), endpoint));
                }
                Effect::Hangup => (self.outgoing, self.incoming, self.dial) = (None, None, None),
                Effect::Confirm { lane, selected, from } => {
                    self.work.push(confirm(&self.context, lane, selected, from))
                }
                Effect::Read { lane, group, log, read, from, relayed } => {
                    let there = self.there.clone();
                    self.work.push(reading(&self.context, there, lane, (group, log), read, (from, relayed)));
                }
                Effect::Arrived { log, watermark } => self.arrivals.reached(log, &self.there, watermark),
                Effect::Pack { lane, number, frame, compress } => {
                    let sealed = run_blocking(move || Envelope::around(&frame, compress));
                    let packed = sealed.map(move |envelope| match envelope {
                        Some(envelope) => Done::Input(Input::Packed { lane, number, envelope }),
                        None => Done::Input(Input::Lost),
                    });
                    self.work.push(packed.boxed());
                }
            }
        }
    }

    /// Sends messages until the stream's buffer is full.
    fn flush(&mut self) {
        let now_ms = self.now_ms();
        while let Some(stream) = &self.outgoing {
            let Ok(capacity) = stream.try_reserve() else { return };
            match self.outbound.next(now_ms) {
                Some(message) => capacity.send(message),
                None => return,
            }
        }
    }
}

/// Returns the next message, or `None` when the stream ends. Never completes without a stream.
async fn receive(stream: &mut Option<mpsc::Receiver<ReceiverMessage>>) -> Option<ReceiverMessage> {
    match stream {
        Some(stream) => stream.recv().await,
        None => std::future::pending().await,
    }
}

/// Waits until the stream has capacity. A closed stream is detected by [`receive`].
async fn capacity(stream: &Option<mpsc::Sender<SenderMessage>>) {
    let capacity = match stream {
        Some(stream) => stream.reserve().await.is_ok(),
        None => false,
    };
    if !capacity {
        std::future::pending().await
    }
}

async fn dialed(
    dial: &mut Option<BoxFuture<'static, Result<LinkStream, LinkTransportError>>>,
) -> Result<LinkStream, LinkTransportError> {
    match dial {
        Some(dial) => dial.await,
        None => std::future::pending().await,
    }
}

fn open(
    context: &SenderContext,
    there: Region,
    endpoint: String,
) -> BoxFuture<'static, Result<LinkStream, LinkTransportError>> {
    let transport = context.transport.clone();
    let late = || Err(LinkTransportError::Unreachable("the connection attempt timed out".into()));
    async move { timeout(DIAL, transport.open(&there, &endpoint)).await.unwrap_or_else(|_| late()) }.boxed()
}

fn moved(context: &SenderContext, group: GroupId, mark: u64) -> BoxFuture<'static, Done> {
    let led = context.led.clone();
    let waits = async move {
        sleep(GATHER).await;
        Done::Moved(group, led.moved(group, mark).await)
    };
    waits.boxed()
}

fn confirm(
    context: &SenderContext,
    lane: u32,
    selected: SelectedLog,
    from: ShipFrom,
) -> BoxFuture<'static, Done> {
    let (context, group) = (context.clone(), selected.group);
    let confirm = async move {
        if selected.relays {
            return Ok((context.origins.origin(group, selected.log)?.coverage.watermark, Offset(0)));
        }
        let end = context.led.confirm(group).await?;
        // A recovered partition can be selected before it applies the entry that seals its log. The destination may
        // have more of a sealed log, which for an unsealed one would be divergence.
        let current =
            context.log.bounds(group).map_err(|error| OriginsError::Unavailable(error.to_string()))?;
        if selected.sealed_at.is_none() && current.log != selected.log {
            return Err(OriginsError::Unavailable("the partition has just started a new log".into()));
        }
        let end = selected.sealed_at.unwrap_or(end);
        let begin = match from {
            ShipFrom::Retained => Ok(Offset(0)),
            ShipFrom::Time(time) => context.log.offset_at(group, time).await,
        };
        Ok((end, begin.map_err(|error| OriginsError::Unavailable(error.to_string()))?))
    };
    confirm.map(move |result| Done::Input(Input::Confirmed { lane, result })).boxed()
}

fn reading(
    context: &SenderContext,
    there: Region,
    lane: u32,
    (group, log): (GroupId, LogId),
    read: ReadOrigin,
    (from, relayed): (ShipFrom, Option<RouteEpoch>),
) -> BoxFuture<'static, Done> {
    let (origins, expired_before) = (context.origins.clone(), context.led.expired_before(group));
    let (bytes, read) = (read.bytes, ReadOrigin { expired_before, ..read });
    let result = async move {
        let (session, nothing) = (read.session, Vec::new());
        let nothing = Reading { session, from: read.from, before: None, pieces: nothing, expired_before };
        match origins.read_origin(group, log, read).await {
            // Messages that came by a later route may omit this region, so it must not relay them.
            Ok(_) if relayed.is_some_and(|route| is_later(&*origins, group, log, route)) => Ok(nothing),
            Ok(reading) => Ok(backfill(&there, from, reading)),
            // A relay that is behind its destination waits.
            Err(OriginsError::BeyondEnd { .. }) => Ok(nothing),
            Err(error) => Err(error),
        }
    };
    result.map(move |result| Done::Input(Input::Read { lane, bytes, result })).boxed()
}

/// Whether the log now arrives under a route epoch later than `route`.
fn is_later(origins: &dyn Origins, group: GroupId, log: LogId, route: RouteEpoch) -> bool {
    origins.origin(group, log).is_ok_and(|known| known.coverage.epoch > route)
}
