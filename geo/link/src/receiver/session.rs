//! One incoming stream, whose requests are validated, forwarded to partition leaders and answered.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, FuturesUnordered, SelectAll, StreamExt};
use meridian_model::feature::{Feature, FeatureLevel};
use meridian_model::home::TenantAsk;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, interval};

use super::admission::admit;
use super::handshake::authenticate;
use super::ingest::{IngestHandle, IngestRequest, IngestResponse};
use super::lane::{HandleState, Lane};
use super::{LinkReceiver, PeerCertificate};
use crate::messages::{Hello, LogHeartbeat, Welcome};
use crate::status::{InboundLog, InboundSession};
use crate::{
    AckMessage, AckReply, Envelope, ReceiverMessage, Refusal, Regions, SenderMessage, StreamRejection,
    WatermarkRequest,
};

/// The maximum number of concurrent probes. Further probes are not answered.
const PROBES_MAX: usize = 4;
/// The maximum number of metadata messages handled at once. Further ones are dropped; the sender repeats them.
const METADATA_MAX: usize = 32;
/// The maximum number of ack messages merged at once. Further ones are dropped; the sender repeats its state.
const JOINING_MAX: usize = 64;
/// The refusal reason for acks in a namespace that the two regions do not share.
const ACKS_NOT_SHARED: &str = "ACKS_NOT_SHARED";
/// How often the session publishes the status of its logs.
const PUBLISH_EVERY: Duration = Duration::from_secs(1);

type Opened = (u32, u64, Result<IngestHandle, Refusal>);
/// A lane, the generation of its handle, and a response. `None` means that the handle closed.
type LaneResponse = (u32, u64, Option<IngestResponse>);

pub(super) struct Session<'a> {
    receiver: &'a LinkReceiver,
    id: u64,
    certificate: PeerCertificate,
    hello: Hello,
    /// The feature level of the stream, as the handshake set it.
    level: FeatureLevel,
    incoming: mpsc::Receiver<SenderMessage>,
    outgoing: mpsc::Sender<ReceiverMessage>,
    directory: watch::Receiver<Arc<Regions>>,
    regions: Arc<Regions>,
    lanes: BTreeMap<u32, Lane>,
    opening: FuturesUnordered<BoxFuture<'a, Opened>>,
    responses: SelectAll<BoxStream<'static, LaneResponse>>,
    probes: FuturesUnordered<BoxFuture<'a, Option<u64>>>,
    metadata: FuturesUnordered<BoxFuture<'a, Vec<TenantAsk>>>,
    joining: FuturesUnordered<BoxFuture<'a, Option<AckReply>>>,
    /// Messages waiting to be sent.
    out: VecDeque<ReceiverMessage>,
    bytes: usize,
    full_lanes: usize,
    began: Instant,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        receiver: &'a LinkReceiver,
        id: u64,
        certificate: PeerCertificate,
        hello: Hello,
        incoming: mpsc::Receiver<SenderMessage>,
        outgoing: mpsc::Sender<ReceiverMessage>,
    ) -> Self {
        let mut directory = receiver.directory.clone();
        let regions = directory.borrow_and_update().clone();
        let welcome =
            Welcome { region: regions.here.clone(), cluster: regions.cluster, level: regions.level };
        Self {
            receiver,
            id,
            certificate,
            level: regions.level.min(hello.level),
            hello,
            incoming,
            outgoing,
            directory,
            regions,
            lanes: BTreeMap::new(),
            opening: FuturesUnordered::new(),
            responses: SelectAll::new(),
            probes: FuturesUnordered::new(),
            metadata: FuturesUnordered::new(),
            joining: FuturesUnordered::new(),
            out: VecDeque::from([ReceiverMessage::Welcome(welcome)]),
            bytes: 0,
            full_lanes: 0,
            began: Instant::now(),
        }
    }

    /// Runs until the stream ends or is rejected.
    pub(super) async fn run(&mut self) -> Result<(), StreamRejection> {
        let mut published = interval(PUBLISH_EVERY);
        // The configuration may have changed since the handshake.
        authenticate(&self.regions, &self.certificate, &self.hello)?;
        loop {
            // The sender reconnects, and both sides take the new level from that handshake.
            if self.regions.level.min(self.hello.level) != self.level {
                return Ok(());
            }
            while let Some(message) = self.out.pop_front() {
                if self.outgoing.send(message).await.is_err() {
                    return Ok(());
                }
            }
            let takes = self.bytes < self.receiver.config.session_bytes && self.full_lanes == 0;
            tokio::select! {
                biased;
                changed = self.directory.changed() => match changed {
                    Ok(()) => self.apply_regions()?,
                    Err(_) => return Ok(()),
                },
                Some((lane, generation, answer)) = self.responses.next() => self.answered(lane, generation, answer),
                Some((lane, generation, handle)) = self.opening.next() => self.opened(lane, generation, handle),
                Some(probe) = self.probes.next() => {
                    self.out.extend(probe.map(|probe| ReceiverMessage::Probed { probe }));
                }
                Some(asks) = self.metadata.next() => {
                    self.out.extend((!asks.is_empty()).then_some(ReceiverMessage::Asks(asks)));
                }
                Some(answer) = self.joining.next() => {
                    self.out.extend(answer.map(|answer| ReceiverMessage::Acks(Box::new(answer))));
                }
                message = self.incoming.recv(), if takes => match message {
                    Some(message) => self.take(message)?,
                    None => return Ok(()),
                },
                _ = published.tick() => self.publish(),
            }
        }
    }

    fn take(&mut self, message: SenderMessage) -> Result<(), StreamRejection> {
        match message {
            SenderMessage::Hello(_) => Err(StreamRejection::NotAsked),
            SenderMessage::Ask(ask) => self.ask(ask),
            SenderMessage::Frame { lane, session, frame } => self.frame(lane, session, frame),
            SenderMessage::Leave { lane } => {
                self.leave(lane);
                Ok(())
            }
            SenderMessage::Beats(beats) => {
                beats.into_iter().for_each(|beat| self.beat(beat));
                Ok(())
            }
            SenderMessage::Acks(acks) => {
                self.join(*acks);
                Ok(())
            }
            SenderMessage::Probe { probe } => {
                let ingress = &self.receiver.ingress;
                if self.probes.len() < PROBES_MAX {
                    self.probes.push(async move { ingress.probe().await.then_some(probe) }.boxed());
                }
                Ok(())
            }
            SenderMessage::Metadata(metadata) => {
                let (ingress, from, level) = (&self.receiver.ingress, self.hello.from.clone(), self.level);
                if self.metadata.len() < METADATA_MAX {
                    self.metadata
                        .push(async move { ingress.receive_metadata(&from, level, metadata).await }.boxed());
                }
                Ok(())
            }
        }
    }

    /// Merges acks, provided that the namespace is replicated in both regions.
    fn join(&mut self, acks: AckMessage) {
        let sets = self.regions.of(&acks.of.place.topic);
        let both = sets.is_some_and(|sets| {
            [&self.regions.here, &self.hello.from].iter().all(|r| sets.regions.contains(r))
        });
        if !both {
            let (from, place) = (&self.hello.from, &acks.of.place);
            return self.receiver.refused(
                from,
                place,
                ACKS_NOT_SHARED,
                &"the namespace is not replicated in both regions",
            );
        }
        if self.joining.len() < JOINING_MAX {
            let (ingress, of) = (&self.receiver.ingress, acks.of.clone());
            let join = async move { ingress.join(acks).await.map(|wanted| AckReply { of, wanted }) };
            self.joining.push(join.boxed());
        }
    }

    fn ask(&mut self, ask: WatermarkRequest) -> Result<(), StreamRejection> {
        if !self.lanes.contains_key(&ask.lane) && self.lanes.len() >= self.receiver.config.lanes_max {
            return Err(StreamRejection::TooMany);
        }
        let (number, session) = (ask.lane, ask.session);
        let lane = self.lanes.entry(number).or_insert_with(|| Lane::new(ask.clone()));
        if !lane.is_of(&ask) {
            return Err(StreamRejection::NotAsked);
        }
        lane.ask = ask;
        let (opening, handover) = match admit(&self.regions, &self.hello.from, &lane.ask) {
            Ok(admitted) => admitted,
            Err(why) => {
                self.close(number, &why.clone().into());
                self.refuse(number, session, why.into());
                return Ok(());
            }
        };
        match &lane.handle {
            HandleState::Open(_) => {
                self.forward(number, 0, IngestRequest::Ask { session, opening, handover })
            }
            HandleState::Opening => {}
            HandleState::Closed => self.open_handle(number),
        }
        Ok(())
    }

    fn open_handle(&mut self, number: u32) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        lane.handle = HandleState::Opening;
        let (ingress, place, generation) = (&self.receiver.ingress, lane.ask.place.clone(), lane.generation);
        let (peer, claim) = (self.hello.from.clone(), lane.ask.claim.clone());
        let look =
            async move { (number, generation, ingress.open_handle(&place, claim.as_ref(), &peer).await) };
        self.opening.push(look.boxed());
    }

    fn opened(&mut self, number: u32, generation: u64, handle: Result<IngestHandle, Refusal>) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.generation == generation) else {
            return;
        };
        let session = lane.ask.session;
        let admitted = admit(&self.regions, &self.hello.from, &lane.ask).map_err(Refusal::from);
        match handle.and_then(|handle| admitted.map(|admitted| (handle, admitted))) {
            Ok((IngestHandle { requests, responses }, (opening, handover))) => {
                lane.handle = HandleState::Open(requests);
                self.responses.push(lane_responses(number, generation, responses));
                self.forward(number, 0, IngestRequest::Ask { session, opening, handover });
            }
            Err(why) => {
                lane.handle = HandleState::Closed;
                self.refuse(number, session, why);
            }
        }
    }

    fn frame(&mut self, number: u32, session: u64, frame: Envelope) -> Result<(), StreamRejection> {
        let lane = self.lanes.get(&number).ok_or(StreamRejection::NotAsked)?;
        let bytes = frame.raw_bytes.map_or(0, |raw| raw as usize).max(frame.bytes.len());
        self.receiver.count(|counts| {
            counts.frames += 1;
            counts.bytes += frame.bytes.len() as u64;
        });
        match lane.handle {
            HandleState::Open(_) => self.forward(number, bytes, IngestRequest::Frame { session, frame }),
            // The handle closed while the frame was in flight.
            HandleState::Closed | HandleState::Opening => self.refuse(number, session, Refusal::NoLeader),
        }
        Ok(())
    }

    fn forward(&mut self, number: u32, bytes: usize, request: IngestRequest) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let HandleState::Open(handle) = &lane.handle else { return };
        let session = match &request {
            IngestRequest::Ask { session, .. } | IngestRequest::Frame { session, .. } => *session,
        };
        // The channel has capacity for all unanswered requests of a lane, so this fails only if the handle is closed.
        if handle.try_send(request).is_err() {
            self.close(number, &Refusal::NoLeader);
            self.refuse(number, session, Refusal::NoLeader);
            return;
        }
        lane.unanswered.push_back((session, bytes));
        self.bytes += bytes;
        self.full_lanes += usize::from(lane.is_full());
    }

    fn answered(&mut self, number: u32, generation: u64, answer: Option<IngestResponse>) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.generation == generation) else {
            return;
        };
        let Some(IngestResponse { session, result }) = answer else {
            return self.close(number, &Refusal::NoLeader);
        };
        self.full_lanes -= usize::from(lane.is_full());
        self.bytes -= lane.unanswered.pop_front().map_or(0, |(_, bytes)| bytes);
        match result {
            Ok((watermark, head)) => {
                lane.watermark = lane.watermark.max(watermark);
                lane.meter.reached(watermark);
                self.out.push_back(ReceiverMessage::Watermark { lane: number, session, watermark, head });
            }
            Err(why) => {
                let moved = why == Refusal::NoLeader;
                self.refuse(number, session, why);
                if moved {
                    self.close(number, &Refusal::NoLeader);
                }
            }
        }
    }

    /// Closes a lane's handle and refuses its unanswered requests.
    fn close(&mut self, number: u32, why: &Refusal) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        self.full_lanes -= usize::from(lane.is_full());
        let (mut sessions, bytes) = lane.close();
        self.bytes -= bytes;
        sessions.dedup();
        sessions.into_iter().for_each(|session| self.refuse(number, session, why.clone()));
    }

    fn refuse(&mut self, lane: u32, session: u64, why: Refusal) {
        let reason = why.stall().map_or("RESYNC", |stall| stall.reason());
        if let Some(lane) = self.lanes.get(&lane) {
            self.receiver.refused(&self.hello.from, &lane.ask.place, reason, &why);
        }
        let why = match why {
            Refusal::OtherTopic if !self.level.allows(Feature::TopicIds) => Refusal::TopicMissing,
            why => why,
        };
        self.out.push_back(ReceiverMessage::Refused { lane, session, why });
    }

    fn leave(&mut self, number: u32) {
        if let Some(mut lane) = self.lanes.remove(&number) {
            self.full_lanes -= usize::from(lane.is_full());
            self.bytes -= lane.close().1;
        }
    }

    fn beat(&mut self, beat: LogHeartbeat) {
        let now_ms = self.began.elapsed().as_millis() as u64;
        if let Some(lane) = self.lanes.get_mut(&beat.lane) {
            lane.meter.heard(now_ms, beat.heartbeat);
        }
    }

    /// Applies a configuration change by closing the lanes that are no longer permitted. It also closes lanes whose
    /// topic was deleted, because an idle sender would otherwise assume that its messages are still stored here.
    fn apply_regions(&mut self) -> Result<(), StreamRejection> {
        let before = std::mem::replace(&mut self.regions, self.directory.borrow_and_update().clone());
        authenticate(&self.regions, &self.certificate, &self.hello)?;
        let regions = self.regions.clone();
        let refusal = |lane: &Lane| {
            let topic = &lane.ask.place.topic;
            let deleted =
                before.topics.get(topic).is_some_and(|group| regions.topics.get(topic) != Some(group));
            let refused = admit(&regions, &self.hello.from, &lane.ask).err().map(Refusal::from);
            refused.or(deleted.then_some(Refusal::TopicMissing))
        };
        let barred: Vec<(u32, u64, Refusal)> = self
            .lanes
            .iter()
            .filter(|(_, lane)| matches!(lane.handle, HandleState::Open(_)))
            .filter_map(|(number, lane)| Some((*number, lane.ask.session, refusal(lane)?)))
            .collect();
        for (number, session, why) in barred {
            if let Some(lane) = self.lanes.get_mut(&number).filter(|_| why == Refusal::TopicMissing) {
                lane.forget_watermark();
            }
            self.close(number, &why);
            self.refuse(number, session, why);
        }
        Ok(())
    }

    pub(super) fn publish(&self) {
        let mut sessions = self.receiver.sessions.lock();
        let Some(known) = sessions.get_mut(&self.id) else { return };
        let now_ms = self.began.elapsed().as_millis() as u64;
        let logs = self.lanes.values().map(|lane| inbound_log(lane, now_ms)).collect();
        *known = (Instant::now(), InboundSession { region: Some(self.hello.from.clone()), logs });
    }
}

fn inbound_log(lane: &Lane, now_ms: u64) -> InboundLog {
    let WatermarkRequest { place, log, origin, .. } = lane.ask.clone();
    let (lag, silent_ms) = (lane.meter.lag(), lane.meter.silent_ms(now_ms));
    InboundLog { place, log, origin, watermark: lane.watermark, lag, silent_ms }
}

/// Yields every response of a handle, then `None` when the handle closes.
fn lane_responses(
    number: u32,
    generation: u64,
    responses: mpsc::Receiver<IngestResponse>,
) -> BoxStream<'static, LaneResponse> {
    let each = stream::unfold(Some(responses), move |responses| async move {
        let mut responses = responses?;
        match responses.recv().await {
            Some(answer) => Some(((number, generation, Some(answer)), Some(responses))),
            None => Some(((number, generation, None), None)),
        }
    });
    each.boxed()
}
