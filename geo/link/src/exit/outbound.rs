//! The exit to one region, without its runtime: what is told to it, and what it wants done.

use std::collections::{BTreeMap, VecDeque};

use meridian_commitlog::{OriginsError, ReadOrigin};
use meridian_geo_protocol::link::{Action as LinkAction, Backoff, Event as LinkEvent, Heartbeat, STALL_MS};
use meridian_geo_protocol::shipper::{Event, Reading};
use meridian_geo_protocol::{Frame, Link as Watchdog, Refused, RouteEpoch, StallReason};
use meridian_model::feature::{Feature, FeatureLevel};
use meridian_model::link::{Link, ShipFrom};
use meridian_model::{ClusterId, GroupId, LogId, Offset, Region, UnixMs};

use super::bucket::Bucket;
use super::lane::Lane;
use super::rate::Rate;
use super::turns::Turns;
use super::wanted::{Wanted, WantedLogs};
use super::yielding::Yielding;
use crate::speech::{Beat, Hello, PROTOCOL_VERSION, Welcome};
use crate::{Heard, Refusal, Regions, Said};

/// The first wait before connecting again, and the longest, in milliseconds.
const RECONNECT_MS: (u64, u64) = (100, 10_000);
/// Time for the answer to the hello, in milliseconds.
const WELCOME_MS: u64 = 5_000;
/// How often heartbeats are sent, in milliseconds.
const BEAT_MS: u64 = 1_000;
/// Heartbeats in one message.
const BEATS_MAX: usize = 1_024;
/// Messages that wait, above which no heartbeat is added.
const BEATS_WAITING_MAX: usize = 64;
/// Messages that wait, above which nothing is told of tenants and acks.
const TELLS_WAITING_MAX: usize = 64;

/// What happened.
pub(super) enum Input {
    /// The stream stands, or why not.
    Dialed(Result<(), crate::CarrierError>),
    /// The stream ended.
    Lost,
    /// The other region said something.
    Heard(Heard),
    /// These logs are to be shipped from now on.
    Wanted(WantedLogs),
    /// A log ends here, confirmed by a quorum, and what is older than the link ends there.
    Confirmed { lane: u32, result: Result<(Offset, Offset), OriginsError> },
    /// A log ends here now.
    Ended { lane: u32, end: Offset },
    /// What was read; so many bytes were set aside for it.
    Read { lane: u32, bytes: usize, result: Result<Reading, OriginsError> },
    /// A frame is ready to travel.
    Packed { lane: u32, number: u64, envelope: crate::Envelope },
    /// Time passed.
    Tick(UnixMs),
}

/// What to do.
pub(super) enum Effect {
    /// Open a stream.
    Dial(String),
    /// Take the stream down.
    Hangup,
    /// Answer with [`Input::Confirmed`].
    Confirm { lane: u32, wanted: Wanted, from: ShipFrom },
    /// Answer with [`Input::Read`]. `relayed`: another region's log, as far as it came by this route.
    Read {
        lane: u32,
        group: GroupId,
        log: LogId,
        read: ReadOrigin,
        from: ShipFrom,
        relayed: Option<RouteEpoch>,
    },
    /// Answer with [`Input::Packed`].
    Pack { lane: u32, number: u64, frame: Frame, compress: bool },
    /// The destination has everything of a log below; tell who waits for that.
    Arrived { log: LogId, watermark: Offset },
}

/// The state of the exit to one region.
pub(super) struct Outbound {
    pub(super) here: Region,
    cluster: ClusterId,
    /// The feature level of this cluster.
    pub(super) cluster_level: FeatureLevel,
    /// The feature level of the stream, while it is `welcomed`.
    pub(super) level: FeatureLevel,
    pub(super) link: Link,
    pub(super) watchdog: Watchdog,
    pub(super) lanes: BTreeMap<u32, Lane>,
    numbers: BTreeMap<(GroupId, LogId), u32>,
    next_lane: u32,
    pub(super) sessions: u64,
    pub(super) next_frame: u64,
    /// Asks, probes and heartbeats go before frames.
    pub(super) control: VecDeque<Said>,
    pub(super) frames: Turns,
    pub(super) reads: Turns,
    pub(super) bucket: Option<Bucket>,
    pub(super) throttled_since: Option<u64>,
    pub(super) yielding: Yielding,
    pub(super) wake_at: Option<u64>,
    /// Bytes that are read, queued, or on their way.
    pub(super) held: usize,
    pub(super) welcomed: bool,
    welcome_by: Option<u64>,
    pub(super) dials: usize,
    pub(super) endpoint: Option<String>,
    /// Why the stream does not come about.
    pub(super) trouble: Option<(Option<StallReason>, String)>,
    beat_at: u64,
    pub(super) rate: Rate,
    random: u64,
    pub(super) effects: Vec<Effect>,
}

impl Outbound {
    /// Connects with the first tick. `seed` spreads its waits.
    pub(super) fn new(now_ms: u64, regions: &Regions, link: Link, seed: u64) -> Self {
        let backoff = Backoff::new(RECONNECT_MS.0, RECONNECT_MS.1);
        let watchdog = Watchdog::new(now_ms, backoff);
        let mut outbound = Self {
            here: regions.here.clone(),
            cluster: regions.cluster,
            cluster_level: regions.level,
            level: FeatureLevel::BASE,
            link: Link { paused: false, ..link.clone() },
            watchdog,
            lanes: BTreeMap::new(),
            numbers: BTreeMap::new(),
            next_lane: 0,
            sessions: 0,
            next_frame: 0,
            control: VecDeque::new(),
            frames: Turns::default(),
            reads: Turns::default(),
            bucket: None,
            throttled_since: None,
            yielding: Yielding::new(now_ms),
            wake_at: None,
            held: 0,
            welcomed: false,
            welcome_by: None,
            dials: 0,
            endpoint: None,
            trouble: None,
            beat_at: now_ms,
            rate: Rate::new(now_ms),
            random: seed | 1,
            effects: Vec::new(),
        };
        outbound.linked(now_ms, link, regions.nodes);
        outbound
    }

    /// Takes what happened.
    pub(super) fn handle(&mut self, now_ms: u64, input: Input) {
        match input {
            Input::Dialed(Ok(())) => {
                self.control.clear();
                self.control.push_back(self.hello());
                self.welcome_by = Some(now_ms + WELCOME_MS);
            }
            Input::Dialed(Err(error)) => {
                let unauthorized = matches!(error, crate::CarrierError::Unauthorized(_));
                let reason = unauthorized.then_some(StallReason::Unauthorized);
                self.fail(now_ms, reason, error.to_string());
            }
            Input::Lost => self.lost(now_ms),
            Input::Heard(heard) => self.heard(now_ms, heard),
            Input::Wanted(logs) => self.wanted(now_ms, logs),
            Input::Confirmed { lane, result } => self.confirmed(now_ms, lane, result),
            Input::Ended { lane, end } => self.ended(now_ms, lane, end),
            Input::Read { lane, bytes, result } => self.read(now_ms, lane, bytes, result),
            Input::Packed { lane, number, envelope } => self.packed(lane, number, envelope),
            Input::Tick(wall) => self.tick(now_ms, wall),
        }
        self.grant_reads();
    }

    fn hello(&self) -> Said {
        Said::Hello(Hello {
            version: PROTOCOL_VERSION,
            from: self.here.clone(),
            to: self.link.region.clone(),
            cluster: self.cluster,
            token: self.link.tokens.shown.clone(),
            level: self.cluster_level,
        })
    }

    /// Tells the watchdog, and does what it says.
    pub(super) fn guard(&mut self, now_ms: u64, event: LinkEvent) {
        // xorshift64 (Marsaglia, 2003): waits need no better chance.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        let jitter = (self.random >> 11) as f64 / (1u64 << 53) as f64;
        for action in self.watchdog.handle(now_ms, jitter, event) {
            match action {
                LinkAction::Connect => self.dial(now_ms),
                LinkAction::Close => {
                    self.effects.push(Effect::Hangup);
                    self.disconnected(now_ms);
                }
                LinkAction::Resync => self.resync(now_ms),
                LinkAction::Probe { probe } if self.welcomed => self.control.push_back(Said::Probe { probe }),
                LinkAction::Probe { .. } => {}
            }
        }
    }

    fn dial(&mut self, now_ms: u64) {
        let count = self.link.endpoints.len().max(1);
        let Some(endpoint) = self.link.endpoints.get(self.dials % count).cloned() else {
            return self.fail(now_ms, None, "the link has no endpoint".into());
        };
        self.dials += 1;
        self.endpoint = Some(endpoint.clone());
        self.effects.push(Effect::Dial(endpoint));
    }

    /// Takes the stream down, and says why until one is welcomed.
    fn fail(&mut self, now_ms: u64, reason: Option<StallReason>, why: String) {
        self.trouble = Some((reason, why));
        self.effects.push(Effect::Hangup);
        self.lost(now_ms);
    }

    fn lost(&mut self, now_ms: u64) {
        self.disconnected(now_ms);
        self.guard(now_ms, LinkEvent::Lost);
    }

    fn disconnected(&mut self, now_ms: u64) {
        (self.welcomed, self.welcome_by, self.throttled_since) = (false, None, None);
        self.control.clear();
        self.frames.clear();
        self.reads.clear();
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            if let Some(lane) = self.lanes.get_mut(&number) {
                lane.forget_frames();
                (lane.in_reads, lane.in_turn, lane.asked) = (false, false, false);
                (lane.waiting_since, lane.retry_at) = (None, None);
            }
            self.tell(now_ms, number, Event::Disconnected);
        }
    }

    fn heard(&mut self, now_ms: u64, heard: Heard) {
        match heard {
            Heard::Welcome(welcome) => self.welcome(now_ms, welcome),
            Heard::Dismissed(why) => {
                let detail = format!("{}: {why}", why.reason());
                self.fail(now_ms, Some(StallReason::Unauthorized), detail);
            }
            _ if !self.welcomed => {}
            Heard::Probed { probe } => self.guard(now_ms, LinkEvent::Probed { probe }),
            Heard::Watermark { lane, session, watermark, head } => {
                self.reached(now_ms, lane, session, watermark, head);
            }
            Heard::Refused { lane, session, why } => self.refused(now_ms, lane, session, why),
            // Answered by the task, which knows the control group and the subscriptions.
            Heard::Asks(_) | Heard::Acks(_) => {}
        }
    }

    /// Whether there is room for tenants and acks: they never keep frames waiting.
    pub(super) fn may_tell(&self) -> bool {
        self.welcomed && self.control.len() < TELLS_WAITING_MAX
    }

    fn welcome(&mut self, now_ms: u64, welcome: Welcome) {
        if welcome.region != self.link.region || welcome.cluster == self.cluster {
            let detail = format!("region {} answers as cluster {:?}", welcome.region, welcome.cluster);
            return self.fail(now_ms, Some(StallReason::Unauthorized), detail);
        }
        (self.welcomed, self.welcome_by, self.trouble) = (true, None, None);
        self.level = self.cluster_level.min(welcome.level);
        self.guard(now_ms, LinkEvent::Connected);
        self.lanes.values_mut().for_each(|lane| lane.opened_at = now_ms);
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            self.start(now_ms, number);
        }
        if !self.lanes.values().any(|lane| lane.asked) {
            self.guard(now_ms, LinkEvent::Synced);
        }
    }

    fn refused(&mut self, now_ms: u64, number: u32, session: u64, why: Refusal) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.is_in(session)) else { return };
        let answered = std::mem::take(&mut lane.asked);
        lane.waiting_since = None;
        if matches!(why, Refusal::TopicMissing | Refusal::PartitionMissing | Refusal::OtherTopic) {
            lane.rewind(Offset(0));
        }
        let detail = why.to_string();
        match why {
            Refusal::Protocol(Refused::WrongRoute { upstream, epoch }) if lane.leaving.is_some() => {
                self.turned_away(now_ms, number, &upstream, epoch);
            }
            Refusal::Protocol(refused) => self.tell(now_ms, number, Event::Refused { session, why: refused }),
            other => {
                let reason = other.stall().unwrap_or(StallReason::NoProgress);
                self.block(now_ms, number, reason, detail);
            }
        }
        self.answered(now_ms, answered);
    }

    /// The other side answers, whatever it says: the link is not what stands still.
    pub(super) fn answered(&mut self, now_ms: u64, asked: bool) {
        let outstanding = self.lanes.values().any(|lane| lane.waiting_since.is_some());
        self.guard(now_ms, if asked { LinkEvent::Synced } else { LinkEvent::Progress { outstanding } });
    }

    pub(super) fn wanted(&mut self, now_ms: u64, logs: WantedLogs) {
        let stays = |key: &(GroupId, LogId), number: &u32| match (logs.get(key), self.lanes.get(number)) {
            // What leaves, or comes back, begins anew.
            (Some(wanted), Some(lane)) => *wanted == lane.wanted || !(wanted.leaves || lane.wanted.leaves),
            _ => false,
        };
        let gone: Vec<_> = self.numbers.iter().filter(|(key, number)| !stays(key, number)).collect();
        for (key, number) in gone.into_iter().map(|(key, number)| (*key, *number)).collect::<Vec<_>>() {
            self.numbers.remove(&key);
            self.held -= self.lanes.remove(&number).map_or(0, |lane| lane.held);
            if self.welcomed {
                self.control.push_back(Said::Leave { lane: number });
            }
        }
        for (key, wanted) in logs {
            let epoch = wanted.epoch;
            match self.numbers.get(&key).copied() {
                Some(number) => {
                    if let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.wanted != wanted) {
                        (lane.wanted, lane.route) = (wanted, epoch);
                        if std::mem::take(&mut lane.stopped) {
                            lane.retry_at = None;
                        }
                        self.tell(now_ms, number, Event::Route { epoch, ours: true });
                    }
                }
                None => {
                    let number = self.next_lane;
                    self.next_lane += 1;
                    self.numbers.insert(key, number);
                    self.lanes.insert(number, Lane::new(now_ms, wanted));
                    self.start(now_ms, number);
                }
            }
        }
    }

    fn tick(&mut self, now_ms: u64, wall: UnixMs) {
        self.rate.passed(now_ms);
        self.guard(now_ms, LinkEvent::Tick);
        if self.welcome_by.is_some_and(|at| at <= now_ms) {
            self.fail(now_ms, Some(StallReason::NoAnswer), "the hello is not answered".into());
        }
        if !self.welcomed {
            return;
        }
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            let Some(lane) = self.lanes.get_mut(&number) else { continue };
            if lane.retry_at.is_some_and(|at| at <= now_ms) {
                lane.retry_at = None;
                self.start(now_ms, number);
            } else if lane.waiting_since.is_some_and(|at| now_ms.saturating_sub(at) >= STALL_MS) {
                self.silent(now_ms, number);
            } else if !self.level.allows(Feature::TopicIds) && lane.is_due_for_recheck(now_ms) {
                // The previous release takes a log into any topic of its name, and says nothing when it replaces that.
                self.tell(now_ms, number, Event::Connected);
            }
        }
        if now_ms >= self.beat_at {
            self.beat_at = now_ms + BEAT_MS;
            self.beat(now_ms, wall);
        }
    }

    fn beat(&mut self, now_ms: u64, wall: UnixMs) {
        self.leave(now_ms);
        let mut beats = Vec::new();
        for (number, lane) in self.lanes.iter_mut().filter(|(_, lane)| lane.shipper.is_some()) {
            let heartbeat = Heartbeat { at: wall, end: lane.end, bytes: lane.bytes() };
            lane.meter.heard(now_ms, heartbeat);
            // A relay's clock is not the origin's.
            if !lane.wanted.relays {
                beats.push(Beat { lane: *number, heartbeat });
            }
        }
        // Where the stream takes nothing, heartbeats are no news when they arrive.
        beats.retain(|_| self.control.len() < BEATS_WAITING_MAX);
        self.control.extend(beats.chunks(BEATS_MAX).map(|beats| Said::Beats(beats.to_vec())));
        // A source that had less than it said is asked again.
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            if let Some(end) = self.lanes.get(&number).map(|lane| lane.end) {
                self.tell(now_ms, number, Event::End(end));
            }
        }
    }
}
