//! A stream that another region opened: what it says is judged, passed to the leaders, and answered.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, FuturesUnordered, SelectAll, StreamExt};
use meridian_model::feature::{Feature, FeatureLevel};
use meridian_model::home::TenantAsk;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval};

use super::door::{Answer, Door, Knock};
use super::hello::believe;
use super::judge::judge;
use super::lane::{Lane, Way};
use super::{Entry, Shown};
use crate::speech::{Beat, Hello, Welcome};
use crate::status::{EntryLog, EntrySession};
use crate::{Acks, AcksAnswer, Ask, Dismissal, Envelope, Heard, Refusal, Regions, Said};

/// Probes that may be on their way at once; more are not answered.
const PROBES_MAX: usize = 4;
/// Tidings of tenants that are taken at once. More are left: they are said again.
const TIDINGS_MAX: usize = 32;
/// Words about acks that are taken in at once. More are left: they are said again.
const JOINING_MAX: usize = 64;
/// Why acks are refused that the link may not tell.
const ACKS_NOT_SHARED: &str = "ACKS_NOT_SHARED";
/// How often it is told how the logs stand.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);

type Opened = (u32, u64, Result<Door, Refusal>);
/// An answer through a door of a lane, by its generation. `None`: the door closed.
type Through = (u32, u64, Option<Answer>);

pub(super) struct Session<'a> {
    entry: &'a Entry,
    id: u64,
    shown: Shown,
    hello: Hello,
    /// The feature level of the stream, as the handshake set it.
    level: FeatureLevel,
    said: mpsc::Receiver<Said>,
    heard: mpsc::Sender<Heard>,
    directory: watch::Receiver<Arc<Regions>>,
    regions: Arc<Regions>,
    lanes: BTreeMap<u32, Lane>,
    opening: FuturesUnordered<BoxFuture<'a, Opened>>,
    answers: SelectAll<BoxStream<'static, Through>>,
    probes: FuturesUnordered<BoxFuture<'a, Option<u64>>>,
    tidings: FuturesUnordered<BoxFuture<'a, Vec<TenantAsk>>>,
    joining: FuturesUnordered<BoxFuture<'a, Option<AcksAnswer>>>,
    /// To be said.
    out: VecDeque<Heard>,
    bytes: usize,
    full_lanes: usize,
    began: Instant,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        entry: &'a Entry,
        id: u64,
        shown: Shown,
        hello: Hello,
        said: mpsc::Receiver<Said>,
        heard: mpsc::Sender<Heard>,
    ) -> Self {
        let mut directory = entry.directory.clone();
        let regions = directory.borrow_and_update().clone();
        let welcome =
            Welcome { region: regions.here.clone(), cluster: regions.cluster, level: regions.level };
        Self {
            entry,
            id,
            shown,
            level: regions.level.min(hello.level),
            hello,
            said,
            heard,
            directory,
            regions,
            lanes: BTreeMap::new(),
            opening: FuturesUnordered::new(),
            answers: SelectAll::new(),
            probes: FuturesUnordered::new(),
            tidings: FuturesUnordered::new(),
            joining: FuturesUnordered::new(),
            out: VecDeque::from([Heard::Welcome(welcome)]),
            bytes: 0,
            full_lanes: 0,
            began: Instant::now(),
        }
    }

    /// Until the stream ends, or may not go on.
    pub(super) async fn run(&mut self) -> Result<(), Dismissal> {
        let mut published = interval(PUBLISH_EVERY);
        // What it says may have changed since the hello was believed.
        believe(&self.regions, &self.shown, &self.hello)?;
        loop {
            // The sender reconnects, and both sides take the new level from that handshake.
            if self.regions.level.min(self.hello.level) != self.level {
                return Ok(());
            }
            while let Some(heard) = self.out.pop_front() {
                if self.heard.send(heard).await.is_err() {
                    return Ok(());
                }
            }
            let takes = self.bytes < self.entry.config.session_bytes && self.full_lanes == 0;
            tokio::select! {
                biased;
                changed = self.directory.changed() => match changed {
                    Ok(()) => self.directed()?,
                    Err(_) => return Ok(()),
                },
                Some((lane, generation, answer)) = self.answers.next() => self.answered(lane, generation, answer),
                Some((lane, generation, door)) = self.opening.next() => self.opened(lane, generation, door),
                Some(probe) = self.probes.next() => {
                    self.out.extend(probe.map(|probe| Heard::Probed { probe }));
                }
                Some(asks) = self.tidings.next() => {
                    self.out.extend((!asks.is_empty()).then_some(Heard::Asks(asks)));
                }
                Some(answer) = self.joining.next() => {
                    self.out.extend(answer.map(|answer| Heard::Acks(Box::new(answer))));
                }
                said = self.said.recv(), if takes => match said {
                    Some(said) => self.take(said)?,
                    None => return Ok(()),
                },
                _ = published.tick() => self.publish(),
            }
        }
    }

    fn take(&mut self, said: Said) -> Result<(), Dismissal> {
        match said {
            Said::Hello(_) => Err(Dismissal::NotAsked),
            Said::Ask(ask) => self.ask(ask),
            Said::Frame { lane, session, frame } => self.frame(lane, session, frame),
            Said::Leave { lane } => {
                self.leave(lane);
                Ok(())
            }
            Said::Beats(beats) => {
                beats.into_iter().for_each(|beat| self.beat(beat));
                Ok(())
            }
            Said::Acks(acks) => {
                self.join(*acks);
                Ok(())
            }
            Said::Probe { probe } => {
                let ingress = &self.entry.ingress;
                if self.probes.len() < PROBES_MAX {
                    self.probes.push(async move { ingress.probe().await.then_some(probe) }.boxed());
                }
                Ok(())
            }
            Said::Tidings(tidings) => {
                let (ingress, from, level) = (&self.entry.ingress, self.hello.from.clone(), self.level);
                if self.tidings.len() < TIDINGS_MAX {
                    self.tidings.push(async move { ingress.hear(&from, level, tidings).await }.boxed());
                }
                Ok(())
            }
        }
    }

    /// Another region may only speak of what both of them have.
    fn join(&mut self, acks: Acks) {
        let said = self.regions.of(&acks.of.place.topic);
        let both = said.is_some_and(|said| {
            [&self.regions.here, &self.hello.from].iter().all(|r| said.regions.contains(r))
        });
        if !both {
            let (from, place) = (&self.hello.from, &acks.of.place);
            return self.entry.refused(from, place, ACKS_NOT_SHARED, &"both do not share the namespace");
        }
        if self.joining.len() < JOINING_MAX {
            let (ingress, of) = (&self.entry.ingress, acks.of.clone());
            let join = async move { ingress.join(acks).await.map(|wanted| AcksAnswer { of, wanted }) };
            self.joining.push(join.boxed());
        }
    }

    fn ask(&mut self, ask: Ask) -> Result<(), Dismissal> {
        if !self.lanes.contains_key(&ask.lane) && self.lanes.len() >= self.entry.config.lanes_max {
            return Err(Dismissal::TooMany);
        }
        let (number, session) = (ask.lane, ask.session);
        let lane = self.lanes.entry(number).or_insert_with(|| Lane::new(ask.clone()));
        if !lane.is_of(&ask) {
            return Err(Dismissal::NotAsked);
        }
        lane.ask = ask;
        let (opening, succession) = match judge(&self.regions, &self.hello.from, &lane.ask) {
            Ok(judged) => judged,
            Err(why) => {
                self.shut(number, &why.clone().into());
                self.refuse(number, session, why.into());
                return Ok(());
            }
        };
        match &lane.way {
            Way::Open(_) => self.knock(number, 0, Knock::Ask { session, opening, succession }),
            Way::Opening => {}
            Way::Shut => self.look_for_a_door(number),
        }
        Ok(())
    }

    fn look_for_a_door(&mut self, number: u32) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        lane.way = Way::Opening;
        let (ingress, place, generation) = (&self.entry.ingress, lane.ask.place.clone(), lane.generation);
        let (peer, claim) = (self.hello.from.clone(), lane.ask.claim.clone());
        let look = async move { (number, generation, ingress.door(&place, claim.as_ref(), &peer).await) };
        self.opening.push(look.boxed());
    }

    fn opened(&mut self, number: u32, generation: u64, door: Result<Door, Refusal>) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.generation == generation) else {
            return;
        };
        let session = lane.ask.session;
        let judged = judge(&self.regions, &self.hello.from, &lane.ask).map_err(Refusal::from);
        match door.and_then(|door| judged.map(|judged| (door, judged))) {
            Ok((Door { knocks, answers }, (opening, succession))) => {
                lane.way = Way::Open(knocks);
                self.answers.push(through(number, generation, answers));
                self.knock(number, 0, Knock::Ask { session, opening, succession });
            }
            Err(why) => {
                lane.way = Way::Shut;
                self.refuse(number, session, why);
            }
        }
    }

    fn frame(&mut self, number: u32, session: u64, frame: Envelope) -> Result<(), Dismissal> {
        let lane = self.lanes.get(&number).ok_or(Dismissal::NotAsked)?;
        let bytes = frame.raw_bytes.map_or(0, |raw| raw as usize).max(frame.bytes.len());
        self.entry.count(|counts| {
            counts.frames += 1;
            counts.bytes += frame.bytes.len() as u64;
        });
        match lane.way {
            Way::Open(_) => self.knock(number, bytes, Knock::Frame { session, frame }),
            // Its door closed while the frame was on its way.
            Way::Shut | Way::Opening => self.refuse(number, session, Refusal::NoLeader),
        }
        Ok(())
    }

    fn knock(&mut self, number: u32, bytes: usize, knock: Knock) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let Way::Open(door) = &lane.way else { return };
        let session = match &knock {
            Knock::Ask { session, .. } | Knock::Frame { session, .. } => *session,
        };
        // There is room for every knock that a lane may have unanswered, so only a closed door fails.
        if door.try_send(knock).is_err() {
            self.shut(number, &Refusal::NoLeader);
            self.refuse(number, session, Refusal::NoLeader);
            return;
        }
        lane.unanswered.push_back((session, bytes));
        self.bytes += bytes;
        self.full_lanes += usize::from(lane.is_full());
    }

    fn answered(&mut self, number: u32, generation: u64, answer: Option<Answer>) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.generation == generation) else {
            return;
        };
        let Some(Answer { session, result }) = answer else { return self.shut(number, &Refusal::NoLeader) };
        self.full_lanes -= usize::from(lane.is_full());
        self.bytes -= lane.unanswered.pop_front().map_or(0, |(_, bytes)| bytes);
        match result {
            Ok((watermark, head)) => {
                lane.watermark = lane.watermark.max(watermark);
                lane.meter.reached(watermark);
                self.out.push_back(Heard::Watermark { lane: number, session, watermark, head });
            }
            Err(why) => {
                let moved = why == Refusal::NoLeader;
                self.refuse(number, session, why);
                if moved {
                    self.shut(number, &Refusal::NoLeader);
                }
            }
        }
    }

    /// Takes the way of a lane down; what was brought and not answered is refused.
    fn shut(&mut self, number: u32, why: &Refusal) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        self.full_lanes -= usize::from(lane.is_full());
        let (mut sessions, bytes) = lane.shut();
        self.bytes -= bytes;
        sessions.dedup();
        sessions.into_iter().for_each(|session| self.refuse(number, session, why.clone()));
    }

    fn refuse(&mut self, lane: u32, session: u64, why: Refusal) {
        let reason = why.stall().map_or("RESYNC", |stall| stall.reason());
        if let Some(lane) = self.lanes.get(&lane) {
            self.entry.refused(&self.hello.from, &lane.ask.place, reason, &why);
        }
        let why = match why {
            Refusal::OtherTopic if !self.level.allows(Feature::TopicIds) => Refusal::TopicMissing,
            why => why,
        };
        self.out.push_back(Heard::Refused { lane, session, why });
    }

    fn leave(&mut self, number: u32) {
        if let Some(mut lane) = self.lanes.remove(&number) {
            self.full_lanes -= usize::from(lane.is_full());
            self.bytes -= lane.shut().1;
        }
    }

    fn beat(&mut self, beat: Beat) {
        let now_ms = self.began.elapsed().as_millis() as u64;
        if let Some(lane) = self.lanes.get_mut(&beat.lane) {
            lane.meter.heard(now_ms, beat.heartbeat);
        }
    }

    /// The region says something else now: what may not come any more is shut at once. So is a lane whose topic was
    /// deleted: an idle sender would go on believing that its messages are here.
    fn directed(&mut self) -> Result<(), Dismissal> {
        let before = std::mem::replace(&mut self.regions, self.directory.borrow_and_update().clone());
        believe(&self.regions, &self.shown, &self.hello)?;
        let regions = self.regions.clone();
        let judged = |lane: &Lane| {
            let topic = &lane.ask.place.topic;
            let deleted =
                before.topics.get(topic).is_some_and(|group| regions.topics.get(topic) != Some(group));
            let refused = judge(&regions, &self.hello.from, &lane.ask).err().map(Refusal::from);
            refused.or(deleted.then_some(Refusal::TopicMissing))
        };
        let barred: Vec<(u32, u64, Refusal)> = self
            .lanes
            .iter()
            .filter(|(_, lane)| matches!(lane.way, Way::Open(_)))
            .filter_map(|(number, lane)| Some((*number, lane.ask.session, judged(lane)?)))
            .collect();
        for (number, session, why) in barred {
            if let Some(lane) = self.lanes.get_mut(&number).filter(|_| why == Refusal::TopicMissing) {
                lane.forget_watermark();
            }
            self.shut(number, &why);
            self.refuse(number, session, why);
        }
        Ok(())
    }

    pub(super) fn publish(&self) {
        let mut sessions = self.entry.sessions.lock();
        let Some(known) = sessions.get_mut(&self.id) else { return };
        let now_ms = self.began.elapsed().as_millis() as u64;
        let logs = self.lanes.values().map(|lane| entry_log(lane, now_ms)).collect();
        *known = (Instant::now(), EntrySession { region: Some(self.hello.from.clone()), logs });
    }
}

fn entry_log(lane: &Lane, now_ms: u64) -> EntryLog {
    let Ask { place, log, origin, .. } = lane.ask.clone();
    let (lag, silent_ms) = (lane.meter.lag(), lane.meter.silent_ms(now_ms));
    EntryLog { place, log, origin, watermark: lane.watermark, lag, silent_ms }
}

/// Everything that comes through a door, and that it closed.
fn through(number: u32, generation: u64, answers: mpsc::Receiver<Answer>) -> BoxStream<'static, Through> {
    let each = stream::unfold(Some(answers), move |answers| async move {
        let mut answers = answers?;
        match answers.recv().await {
            Some(answer) => Some(((number, generation, Some(answer)), Some(answers))),
            None => Some(((number, generation, None), None)),
        }
    });
    each.boxed()
}
