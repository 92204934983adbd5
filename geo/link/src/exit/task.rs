//! The task of one exit: it does what [`Outbound`] wants, and tells it what came of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use meridian_commitlog::{Origins, OriginsError, ReadOrigin};
use meridian_geo_protocol::RouteEpoch;
use meridian_geo_protocol::shipper::Reading;
use meridian_model::link::{Link, ShipFrom};
use meridian_model::{GroupId, LogId, Offset, Region};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};

use super::ExitPorts;
use super::acks::ToldAcks;
use super::lane::Lane;
use super::outbound::{Effect, Input, Outbound};
use super::seeding::seeded;
use super::telling::Telling;
use super::wanted::{Wanted, wanted};
use crate::aside::aside;
use crate::{Arrivals, CarrierError, Envelope, Heard, LedPartition, LinkStatus, Regions, Said, Stream};

/// What a log gets for so long travels together: each frame is a write of every replica there. Who was idle is not waited for.
const GATHER: Duration = Duration::from_millis(10);
/// How often time is told.
const TICK: Duration = Duration::from_millis(100);
/// How often it is told how the link stands, in ticks.
const STATUS_TICKS: u64 = 10;
/// How often relayed logs are looked for, in ticks: a partition learns of new ones by itself.
const SEARCH_TICKS: u64 = 10;
/// How often it is looked whether there is something to tell of tenants and of acks, in ticks.
const TELL_TICKS: u64 = 2;
/// Time to open a stream.
const DIAL: Duration = Duration::from_secs(10);

/// What the task waits for, beside the stream.
enum Done {
    Input(Input),
    /// A partition applied something.
    Moved(GroupId, u64),
}

struct Exit {
    ports: ExitPorts,
    arrivals: Arc<Arrivals>,
    there: Region,
    began: Instant,
    outbound: Outbound,
    said: Option<mpsc::Sender<Said>>,
    heard: Option<mpsc::Receiver<Heard>>,
    dial: Option<BoxFuture<'static, Result<Stream, CarrierError>>>,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Logs by group, and by the number that the outbound calls them.
    groups: BTreeMap<GroupId, Vec<(u32, Wanted)>>,
    /// Groups that are waited for, once each.
    watched: BTreeSet<GroupId>,
    regions: Arc<Regions>,
    led: watch::Receiver<Arc<Vec<LedPartition>>>,
    telling: Telling,
    acks: ToldAcks,
}

/// Ships to one region until it is dropped, or the control group says nothing any more.
pub(super) async fn exit(
    ports: ExitPorts,
    regions: Arc<Regions>,
    link: Link,
    told: watch::Sender<Arc<LinkStatus>>,
    arrivals: Arc<Arrivals>,
) {
    let there = link.region.clone();
    let (began, led) = (Instant::now(), ports.led.led());
    let seed = ports.seed ^ meridian_model::hash::key_hash(there.name().as_bytes());
    let outbound = Outbound::new(0, &regions, link, seed);
    let (work, groups) = (FuturesUnordered::new(), BTreeMap::new());
    let telling = Telling::new(ports.teller.clone(), there.clone());
    let exit = Exit {
        ports,
        arrivals,
        there,
        began,
        outbound,
        said: None,
        heard: None,
        dial: None,
        work,
        groups,
        watched: BTreeSet::new(),
        regions,
        led,
        telling,
        acks: ToldAcks::default(),
    };
    exit.run(told).await;
}

impl Exit {
    async fn run(mut self, told: watch::Sender<Arc<LinkStatus>>) {
        let mut directory = self.ports.directory.clone();
        let (mut tick, mut ticks) = (interval(TICK), 0u64);
        self.search();
        loop {
            self.act();
            self.speak();
            let wake_at = self.outbound.wake_at.map(|at| self.began + Duration::from_millis(at));
            let speaks = self.outbound.has_words();
            let now_ms = self.now_ms();
            let input = tokio::select! {
                biased;
                changed = directory.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.directed(directory.borrow_and_update().clone());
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
                heard = heard(&mut self.heard) => match heard {
                    Some(Heard::Asks(asks)) if self.outbound.welcomed => {
                        let told = self.telling.answer(&asks, self.outbound.level);
                        self.outbound.control.extend(told);
                        None
                    }
                    Some(Heard::Acks(answer)) => {
                        self.acks.heard(&answer, &*self.ports.shared);
                        None
                    }
                    heard => Some(heard.map_or(Input::Lost, Input::Heard)),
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
                    self.ticked(now_ms, ticks, &told);
                    Some(Input::Tick(self.ports.clock.now()))
                }
                () = room(&self.said), if speaks => None,
                () = sleep_until(wake_at.unwrap_or(self.began)), if wake_at.is_some() => None,
            };
            if let Some(input) = input {
                if matches!(input, Input::Lost) {
                    (self.said, self.heard) = (None, None);
                    self.acks = ToldAcks::default();
                }
                let now_ms = self.now_ms();
                self.outbound.handle(now_ms, input);
            }
        }
    }

    /// What is done now and then.
    fn ticked(&mut self, now_ms: u64, ticks: u64, told: &watch::Sender<Arc<LinkStatus>>) {
        self.outbound.gives_way(now_ms, self.ports.publishing.acked_so_far());
        if ticks.is_multiple_of(SEARCH_TICKS) && self.regions.routes.is_some() {
            self.search();
        }
        if ticks.is_multiple_of(TELL_TICKS) {
            let listens = self.outbound.may_tell();
            let due = self.telling.due(now_ms, listens, self.outbound.level);
            self.outbound.control.extend(due);
            self.tell_acks(now_ms);
        }
        if ticks.is_multiple_of(STATUS_TICKS) {
            self.weigh();
        }
        if ticks.is_multiple_of(STATUS_TICKS) || self.outbound.state(now_ms) != told.borrow().state {
            told.send_replace(Arc::new(self.outbound.status(now_ms)));
        }
    }

    /// Looks how many bytes the logs have that grow here. What is relayed is weighed by its own region.
    fn weigh(&mut self) {
        let grows = |lane: &&mut Lane| !lane.wanted.relays && lane.wanted.sealed_at.is_none();
        for lane in self.outbound.lanes.values_mut().filter(grows) {
            let (led, group) = (&self.ports.led, lane.wanted.group);
            lane.weigh(|from| led.bytes_from(group, from));
        }
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn directed(&mut self, regions: Arc<Regions>) {
        let shares = std::mem::replace(&mut self.regions, regions).nodes;
        if let Some(link) = self.regions.links.get(&self.there).cloned() {
            let now_ms = self.now_ms();
            self.outbound.set_cluster_level(now_ms, self.regions.level);
            if link != self.outbound.link || shares != self.regions.nodes {
                self.outbound.linked(now_ms, link, self.regions.nodes);
            }
            self.search();
        }
    }

    /// Which logs there are to ship now.
    fn search(&mut self) {
        let led = self.led.borrow_and_update().clone();
        let logs = wanted(&self.regions, &led, &*self.ports.origins, &self.there);
        let now_ms = self.now_ms();
        self.outbound.handle(now_ms, Input::Wanted(logs));
        let mut groups: BTreeMap<GroupId, Vec<(u32, Wanted)>> = BTreeMap::new();
        let shipped: BTreeSet<LogId> = self.outbound.lanes.values().map(|lane| lane.wanted.log).collect();
        let before = self.groups.values().flatten().map(|(_, wanted)| wanted.log);
        before.filter(|log| !shipped.contains(log)).for_each(|log| self.arrivals.forget(log, &self.there));
        for (number, lane) in &self.outbound.lanes {
            groups.entry(lane.wanted.group).or_default().push((*number, lane.wanted.clone()));
        }
        for group in groups.keys() {
            if self.watched.insert(*group) {
                self.work.push(moved(&self.ports, *group, 0));
            }
        }
        self.groups = groups;
    }

    /// Tells where the logs of a group end now, and waits for more while any is shipped.
    fn moved(&mut self, group: GroupId, mark: u64) {
        let now_ms = self.now_ms();
        let Some(lanes) = self.groups.get(&group) else {
            self.watched.remove(&group);
            return;
        };
        for (lane, wanted) in lanes.clone() {
            let relayed = || self.ports.origins.origin(group, wanted.log).ok();
            let end = match wanted.relays {
                false => wanted.sealed_at.or_else(|| Some(self.ports.log.bounds(group).ok()?.end)),
                true => relayed().map(|origin| origin.coverage.watermark),
            };
            if let Some(end) = end {
                self.outbound.handle(now_ms, Input::Ended { lane, end });
            }
        }
        self.work.push(moved(&self.ports, group, mark));
    }

    /// Tells of subscriptions that both regions have, as long as the stream takes what is said.
    fn tell_acks(&mut self, now_ms: u64) {
        if !self.outbound.may_tell() {
            return;
        }
        let led = self.led.borrow().clone();
        let both = |partition: &&LedPartition| {
            let said = self.regions.of(&partition.place.topic);
            said.is_some_and(|said| {
                said.regions.contains(&self.regions.here) && said.regions.contains(&self.there)
            })
        };
        for partition in led.iter().filter(both) {
            let states = self.ports.shared.shared(partition);
            let acks = self.acks.round(now_ms, partition, states);
            self.outbound.control.extend(acks.into_iter().map(|acks| Said::Acks(Box::new(acks))));
            if !self.outbound.may_tell() {
                return;
            }
        }
    }

    fn dialed(&mut self, dialed: Result<Stream, CarrierError>) -> Input {
        self.dial = None;
        Input::Dialed(
            dialed.map(|Stream { said, heard }| (self.said, self.heard) = (Some(said), Some(heard))),
        )
    }

    fn act(&mut self) {
        for effect in std::mem::take(&mut self.outbound.effects) {
            match effect {
                Effect::Dial(endpoint) => {
                    (self.said, self.heard) = (None, None);
                    self.dial = Some(open(&self.ports, self.there.clone(), endpoint));
                }
                Effect::Hangup => (self.said, self.heard, self.dial) = (None, None, None),
                Effect::Confirm { lane, wanted, from } => {
                    self.work.push(confirm(&self.ports, lane, wanted, from))
                }
                Effect::Read { lane, group, log, read, from, relayed } => {
                    let there = self.there.clone();
                    self.work.push(reading(&self.ports, there, lane, (group, log), read, (from, relayed)));
                }
                Effect::Arrived { log, watermark } => self.arrivals.reached(log, &self.there, watermark),
                Effect::Pack { lane, number, frame, compress } => {
                    let sealed = aside(move || Envelope::around(&frame, compress));
                    let packed = sealed.map(move |envelope| match envelope {
                        Some(envelope) => Done::Input(Input::Packed { lane, number, envelope }),
                        None => Done::Input(Input::Lost),
                    });
                    self.work.push(packed.boxed());
                }
            }
        }
    }

    /// Says as much as the stream takes.
    fn speak(&mut self) {
        let now_ms = self.now_ms();
        while let Some(stream) = &self.said {
            let Ok(room) = stream.try_reserve() else { return };
            match self.outbound.next(now_ms) {
                Some(said) => room.send(said),
                None => return,
            }
        }
    }
}

/// Something heard; `None`: the stream ended. For ever without a stream.
async fn heard(stream: &mut Option<mpsc::Receiver<Heard>>) -> Option<Heard> {
    match stream {
        Some(stream) => stream.recv().await,
        None => std::future::pending().await,
    }
}

/// Until the stream takes more. One that is closed is noticed by [`heard`].
async fn room(stream: &Option<mpsc::Sender<Said>>) {
    let room = match stream {
        Some(stream) => stream.reserve().await.is_ok(),
        None => false,
    };
    if !room {
        std::future::pending().await
    }
}

async fn dialed(
    dial: &mut Option<BoxFuture<'static, Result<Stream, CarrierError>>>,
) -> Result<Stream, CarrierError> {
    match dial {
        Some(dial) => dial.await,
        None => std::future::pending().await,
    }
}

fn open(
    ports: &ExitPorts,
    there: Region,
    endpoint: String,
) -> BoxFuture<'static, Result<Stream, CarrierError>> {
    let carrier = ports.carrier.clone();
    let late = || Err(CarrierError::Unreachable("it took too long to connect".into()));
    async move { timeout(DIAL, carrier.open(&there, &endpoint)).await.unwrap_or_else(|_| late()) }.boxed()
}

fn moved(ports: &ExitPorts, group: GroupId, mark: u64) -> BoxFuture<'static, Done> {
    let led = ports.led.clone();
    let waits = async move {
        sleep(GATHER).await;
        Done::Moved(group, led.moved(group, mark).await)
    };
    waits.boxed()
}

fn confirm(ports: &ExitPorts, lane: u32, wanted: Wanted, from: ShipFrom) -> BoxFuture<'static, Done> {
    let (ports, group) = (ports.clone(), wanted.group);
    let confirm = async move {
        if wanted.relays {
            return Ok((ports.origins.origin(group, wanted.log)?.coverage.watermark, Offset(0)));
        }
        let end = ports.led.confirm(group).await?;
        let end = wanted.sealed_at.unwrap_or(end);
        let begin = match from {
            ShipFrom::Retained => Ok(Offset(0)),
            ShipFrom::Time(time) => ports.log.offset_at(group, time).await,
        };
        Ok((end, begin.map_err(|error| OriginsError::Unavailable(error.to_string()))?))
    };
    confirm.map(move |result| Done::Input(Input::Confirmed { lane, result })).boxed()
}

fn reading(
    ports: &ExitPorts,
    there: Region,
    lane: u32,
    (group, log): (GroupId, LogId),
    read: ReadOrigin,
    (from, relayed): (ShipFrom, Option<RouteEpoch>),
) -> BoxFuture<'static, Done> {
    let (origins, expired_before) = (ports.origins.clone(), ports.led.expired_before(group));
    let (bytes, read) = (read.bytes, ReadOrigin { expired_before, ..read });
    let result = async move {
        let (session, nothing) = (read.session, Vec::new());
        let nothing = Reading { session, from: read.from, before: None, pieces: nothing, expired_before };
        match origins.read_origin(group, log, read).await {
            // What came by a later route may omit this region on the way: it is not for this one to pass on.
            Ok(_) if relayed.is_some_and(|route| is_later(&*origins, group, log, route)) => Ok(nothing),
            Ok(reading) => Ok(seeded(&there, from, reading)),
            // A relay is behind its destination, and waits.
            Err(OriginsError::BeyondEnd { .. }) => Ok(nothing),
            Err(error) => Err(error),
        }
    };
    result.map(move |result| Done::Input(Input::Read { lane, bytes, result })).boxed()
}

/// Whether a log comes by a later route than this.
fn is_later(origins: &dyn Origins, group: GroupId, log: LogId, route: RouteEpoch) -> bool {
    origins.origin(group, log).is_ok_and(|known| known.coverage.epoch > route)
}
