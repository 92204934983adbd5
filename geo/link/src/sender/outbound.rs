//! The sender's state machine for one link, which takes inputs and returns effects without doing any I/O.

use std::collections::{BTreeMap, VecDeque};

use meridian_api::{OriginsError, ReadOrigin};
use meridian_geo_protocol::link::{Action as LinkAction, Backoff, Event as LinkEvent, Heartbeat, STALL_MS};
use meridian_geo_protocol::shipper::{Event, Reading};
use meridian_geo_protocol::{Frame, Link as Watchdog, Refused, RouteEpoch, StallReason};
use meridian_model::feature::{Feature, FeatureLevel};
use meridian_model::link::{Link, ShipFrom};
use meridian_model::{ClusterId, GroupId, LogId, Offset, Region, UnixMs};

use super::fair_queue::FairQueue;
use super::lane::Lane;
use super::rate::RateMeter;
use super::selection::{SelectedLog, SelectedLogs};
use super::throttle::BacklogThrottle;
use super::token_bucket::TokenBucket;
use crate::messages::{Hello, LogHeartbeat, PROTOCOL_VERSION, Welcome};
use crate::{ReceiverMessage, Refusal, Regions, SenderMessage};

/// The initial and maximum reconnect backoff, in milliseconds.
const RECONNECT_MS: (u64, u64) = (100, 10_000);
/// The handshake timeout, in milliseconds.
const WELCOME_MS: u64 = 5_000;
/// The heartbeat interval, in milliseconds.
const BEAT_MS: u64 = 1_000;
/// The maximum number of heartbeats per message.
const BEATS_MAX: usize = 1_024;
/// No heartbeats are queued while this many control messages are waiting.
const BEATS_WAITING_MAX: usize = 64;
/// No metadata or acks are queued while this many control messages are waiting.
const STATE_WAITING_MAX: usize = 64;

/// An event for the state machine.
pub(super) enum Input {
    /// The result of opening a stream.
    Dialed(Result<(), crate::LinkTransportError>),
    /// The stream ended.
    Lost,
    /// A message arrived from the other region.
    Received(ReceiverMessage),
    /// The new set of logs to send.
    Selected(SelectedLogs),
    /// A log's end offset as confirmed by a quorum, and the offset below which its batches predate the link.
    Confirmed { lane: u32, result: Result<(Offset, Offset), OriginsError> },
    /// A log has a new end offset.
    Ended { lane: u32, end: Offset },
    /// A read finished. `bytes` is the budget that was reserved for it.
    Read { lane: u32, bytes: usize, result: Result<Reading, OriginsError> },
    /// A frame has been encoded.
    Packed { lane: u32, number: u64, envelope: crate::Envelope },
    /// The periodic tick, with the wall-clock time.
    Tick(UnixMs),
}

/// An action for the task to perform.
pub(super) enum Effect {
    /// Open a stream.
    Dial(String),
    /// Close the stream.
    Hangup,
    /// Confirm a log's end offset, and answer with [`Input::Confirmed`].
    Confirm { lane: u32, selected: SelectedLog, from: ShipFrom },
    /// Read a log, and answer with [`Input::Read`]. For another region's log, `relayed` is the route epoch; the read is
    /// empty if the log now arrives under a later one.
    Read {
        lane: u32,
        group: GroupId,
        log: LogId,
        read: ReadOrigin,
        from: ShipFrom,
        relayed: Option<RouteEpoch>,
    },
    /// Encode a frame, and answer with [`Input::Packed`].
    Pack { lane: u32, number: u64, frame: Frame, compress: bool },
    /// Notify waiters that the destination has every offset of the log below `watermark`.
    Arrived { log: LogId, watermark: Offset },
}

/// The sender's state for one link.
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
    /// Control messages, such as watermark requests, probes and heartbeats. They are sent before frames.
    pub(super) control: VecDeque<SenderMessage>,
    pub(super) frames: FairQueue,
    pub(super) reads: FairQueue,
    pub(super) bucket: Option<TokenBucket>,
    pub(super) throttled_since: Option<u64>,
    pub(super) throttle: BacklogThrottle,
    pub(super) wake_at: Option<u64>,
    /// Bytes being read, queued or in flight.
    pub(super) held: usize,
    pub(super) welcomed: bool,
    welcome_by: Option<u64>,
    pub(super) dials: usize,
    pub(super) endpoint: Option<String>,
    /// The reason why the stream could not be established.
    pub(super) connect_error: Option<(Option<StallReason>, String)>,
    beat_at: u64,
    pub(super) rate: RateMeter,
    random: u64,
    pub(super) effects: Vec<Effect>,
}

impl Outbound {
    /// Creates a sender that connects on the first tick. `seed` seeds the backoff jitter.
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
            frames: FairQueue::default(),
            reads: FairQueue::default(),
            bucket: None,
            throttled_since: None,
            throttle: BacklogThrottle::new(now_ms),
            wake_at: None,
            held: 0,
            welcomed: false,
            welcome_by: None,
            dials: 0,
            endpoint: None,
            connect_error: None,
            beat_at: now_ms,
            rate: RateMeter::new(now_ms),
            random: seed | 1,
            effects: Vec::new(),
        };
        outbound.apply_link(now_ms, link, regions.nodes);
        outbound
    }

    /// Handles one input.
    pub(super) fn handle(&mut self, now_ms: u64, input: Input) {
        match input {
            Input::Dialed(Ok(())) => {
                self.control.clear();
                self.control.push_back(self.hello());
                self.welcome_by = Some(now_ms + WELCOME_MS);
            }
            Input::Dialed(Err(error)) => {
                let unauthorized = matches!(error, crate::LinkTransportError::Unauthorized(_));
                let reason = unauthorized.then_some(StallReason::Unauthorized);
                self.fail(now_ms, reason, error.to_string());
            }
            Input::Lost => self.lost(now_ms),
            Input::Received(message) => self.received(now_ms, message),
            Input::Selected(logs) => self.set_logs(now_ms, logs),
            Input::Confirmed { lane, result } => self.confirmed(now_ms, lane, result),
            Input::Ended { lane, end } => self.ended(now_ms, lane, end),
            Input::Read { lane, bytes, result } => self.read(now_ms, lane, bytes, result),
            Input::Packed { lane, number, envelope } => self.packed(lane, number, envelope),
            Input::Tick(wall) => self.tick(now_ms, wall),
        }
        self.grant_reads();
    }

    fn hello(&self) -> SenderMessage {
        SenderMessage::Hello(Hello {
            version: PROTOCOL_VERSION,
            from: self.here.clone(),
            to: self.link.region.clone(),
            cluster: self.cluster,
            token: self.link.tokens.shown.clone(),
            level: self.cluster_level,
        })
    }

    /// Passes an event to the watchdog and performs its actions.
    pub(super) fn notify_watchdog(&mut self, now_ms: u64, event: LinkEvent) {
        // xorshift64 (Marsaglia, 2003) is random enough for jitter.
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
                LinkAction::Probe { probe } if self.welcomed => {
                    self.control.push_back(SenderMessage::Probe { probe })
                }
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

    /// Closes the stream, and reports the reason until a handshake succeeds.
    fn fail(&mut self, now_ms: u64, reason: Option<StallReason>, why: String) {
        self.connect_error = Some((reason, why));
        self.effects.push(Effect::Hangup);
        self.lost(now_ms);
    }

    fn lost(&mut self, now_ms: u64) {
        self.disconnected(now_ms);
        self.notify_watchdog(now_ms, LinkEvent::Lost);
    }

    fn disconnected(&mut self, now_ms: u64) {
        (self.welcomed, self.welcome_by, self.throttled_since) = (false, None, None);
        self.control.clear();
        self.frames.clear();
        self.reads.clear();
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            if let Some(lane) = self.lanes.get_mut(&number) {
                lane.forget_frames();
                (lane.in_read_queue, lane.in_send_queue, lane.asked) = (false, false, false);
                (lane.waiting_since, lane.retry_at) = (None, None);
            }
            self.notify_shipper(now_ms, number, Event::Disconnected);
        }
    }

    fn received(&mut self, now_ms: u64, message: ReceiverMessage) {
        match message {
            ReceiverMessage::Welcome(welcome) => self.welcome(now_ms, welcome),
            ReceiverMessage::Rejected(why) => {
                let detail = format!("{}: {why}", why.reason());
                self.fail(now_ms, Some(StallReason::Unauthorized), detail);
            }
            _ if !self.welcomed => {}
            ReceiverMessage::Probed { probe } => self.notify_watchdog(now_ms, LinkEvent::Probed { probe }),
            ReceiverMessage::Watermark { lane, session, watermark, head } => {
                self.reached(now_ms, lane, session, watermark, head);
            }
            ReceiverMessage::Refused { lane, session, why } => self.refused(now_ms, lane, session, why),
            // The task handles these, because it has the metadata and the subscriptions.
            ReceiverMessage::Asks(_) | ReceiverMessage::Acks(_) => {}
        }
    }

    /// Whether metadata and acks may be queued. The limit keeps them from starving frames.
    pub(super) fn may_queue_state(&self) -> bool {
        self.welcomed && self.control.len() < STATE_WAITING_MAX
    }

    fn welcome(&mut self, now_ms: u64, welcome: Welcome) {
        if welcome.region != self.link.region || welcome.cluster == self.cluster {
            let detail = format!(
                "the endpoint unexpectedly identifies as region {}, cluster {:?}",
                welcome.region, welcome.cluster
            );
            return self.fail(now_ms, Some(StallReason::Unauthorized), detail);
        }
        (self.welcomed, self.welcome_by, self.connect_error) = (true, None, None);
        self.level = self.cluster_level.min(welcome.level);
        self.notify_watchdog(now_ms, LinkEvent::Connected);
        self.lanes.values_mut().for_each(|lane| lane.opened_at = now_ms);
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            self.start(now_ms, number);
        }
        if !self.lanes.values().any(|lane| lane.asked) {
            self.notify_watchdog(now_ms, LinkEvent::Synced);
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
                self.redirected(now_ms, number, &upstream, epoch);
            }
            Refusal::Protocol(refused) => {
                self.notify_shipper(now_ms, number, Event::Refused { session, why: refused })
            }
            other => {
                let reason = other.stall().unwrap_or(StallReason::NoProgress);
                self.block(now_ms, number, reason, detail);
            }
        }
        self.answered(now_ms, answered);
    }

    /// Records any reply, even a refusal, as progress: the link itself is not stalled.
    pub(super) fn answered(&mut self, now_ms: u64, asked: bool) {
        let outstanding = self.lanes.values().any(|lane| lane.waiting_since.is_some());
        self.notify_watchdog(
            now_ms,
            if asked { LinkEvent::Synced } else { LinkEvent::Progress { outstanding } },
        );
    }

    pub(super) fn set_logs(&mut self, now_ms: u64, logs: SelectedLogs) {
        let stays = |key: &(GroupId, LogId), number: &u32| match (logs.get(key), self.lanes.get(number)) {
            // A lane restarts when its handover begins, changes or ends.
            (Some(selected), Some(lane)) => {
                *selected == lane.selected || !(selected.leaves || lane.selected.leaves)
            }
            _ => false,
        };
        let gone: Vec<_> = self.numbers.iter().filter(|(key, number)| !stays(key, number)).collect();
        for (key, number) in gone.into_iter().map(|(key, number)| (*key, *number)).collect::<Vec<_>>() {
            self.numbers.remove(&key);
            self.held -= self.lanes.remove(&number).map_or(0, |lane| lane.held);
            if self.welcomed {
                self.control.push_back(SenderMessage::Leave { lane: number });
            }
        }
        for (key, selected) in logs {
            let epoch = selected.epoch;
            match self.numbers.get(&key).copied() {
                Some(number) => {
                    if let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.selected != selected) {
                        (lane.selected, lane.route) = (selected, epoch);
                        if std::mem::take(&mut lane.stopped) {
                            lane.retry_at = None;
                        }
                        self.notify_shipper(now_ms, number, Event::Route { epoch, ours: true });
                    }
                }
                None => {
                    let number = self.next_lane;
                    self.next_lane += 1;
                    self.numbers.insert(key, number);
                    self.lanes.insert(number, Lane::new(now_ms, selected));
                    self.start(now_ms, number);
                }
            }
        }
    }

    fn tick(&mut self, now_ms: u64, wall: UnixMs) {
        self.rate.passed(now_ms);
        self.notify_watchdog(now_ms, LinkEvent::Tick);
        if self.welcome_by.is_some_and(|at| at <= now_ms) {
            self.fail(now_ms, Some(StallReason::NoAnswer), "the handshake timed out".into());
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
                // The previous release accepts a log into any topic of that name, and does not report replacing the
                // topic.
                self.notify_shipper(now_ms, number, Event::Connected);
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
            // Only the origin sends heartbeats, because lag is measured on its clock.
            if !lane.selected.relays {
                beats.push(LogHeartbeat { lane: *number, heartbeat });
            }
        }
        // On a congested stream, heartbeats would be stale on arrival.
        beats.retain(|_| self.control.len() < BEATS_WAITING_MAX);
        self.control.extend(beats.chunks(BEATS_MAX).map(|beats| SenderMessage::Beats(beats.to_vec())));
        // Retry reads that returned less than the reported end offset.
        for number in self.numbers.values().copied().collect::<Vec<_>>() {
            if let Some(end) = self.lanes.get(&number).map(|lane| lane.end) {
                self.notify_shipper(now_ms, number, Event::End(end));
            }
        }
    }
}
