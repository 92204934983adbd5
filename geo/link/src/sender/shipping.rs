//! Drives a link's shippers, and schedules their reads and frames within the byte budget and the bandwidth cap.

use meridian_api::{OriginsError, ReadOrigin};
use meridian_geo_protocol::link::Event as LinkEvent;
use meridian_geo_protocol::shipper::{Action, Event, Reading, ShipperConfig, Stopped};
use meridian_geo_protocol::{Frame, Shipper, StallReason};
use meridian_model::link::{Link, ShipFrom};
use meridian_model::{Head, Offset};

use super::lane::{Lane, Queued, WantsRead};
use super::outbound::{Effect, Outbound};
use super::throttle;
use crate::{Envelope, SenderMessage, WatermarkRequest};

/// The maximum bytes being read, queued or in flight per stream.
const STREAM_BYTES: usize = 64 * 1024 * 1024;
/// The maximum bytes in flight per log.
const LANE_BYTES: usize = 16 * 1024 * 1024;
/// The maximum bytes per read.
const READ_BYTES: usize = 1024 * 1024;
/// The lower and upper bound of the target frame size, in bytes. Between them it is one second of the bandwidth cap.
const FRAME_BYTES: (usize, usize) = (16 * 1024, 1024 * 1024);
/// Frames larger than this many bytes are encoded on the blocking pool.
const BLOCKING_PACK_BYTES: usize = 32 * 1024;

/// The frame size that fits a link's bandwidth cap.
pub(super) fn frame_bytes(link: &Link) -> usize {
    let cap = link.bytes_per_second.map_or(usize::MAX, |cap| cap as usize);
    cap.clamp(FRAME_BYTES.0, FRAME_BYTES.1)
}

impl Outbound {
    /// Starts sending a log, or resumes it after a stall.
    pub(super) fn start(&mut self, now_ms: u64, number: u32) {
        let goes = |lane: &&mut Lane| !lane.diverged && !lane.has_left();
        let Some(lane) = self.lanes.get_mut(&number).filter(goes) else { return };
        let epoch = lane.route;
        match lane.shipper {
            None if lane.confirming => {}
            None => {
                lane.confirming = true;
                let (selected, from) = (lane.selected.clone(), self.link.ship_from);
                self.effects.push(Effect::Confirm { lane: number, selected, from });
            }
            Some(_) if !self.welcomed => {}
            Some(_) if lane.stopped => {
                lane.stopped = false;
                self.notify_shipper(now_ms, number, Event::Connected);
                self.notify_shipper(now_ms, number, Event::Route { epoch, ours: true });
            }
            Some(_) => self.notify_shipper(now_ms, number, Event::Connected),
        }
    }

    pub(super) fn confirmed(
        &mut self,
        now_ms: u64,
        number: u32,
        result: Result<(Offset, Offset), OriginsError>,
    ) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        lane.confirming = false;
        if let (Some(leaving), Some(_)) = (&mut lane.leaving, &lane.shipper) {
            leaving.barrier = result.map_or(leaving.barrier, |(end, _)| end);
            return;
        }
        let (end, begin) = match result {
            Ok(confirmed) => confirmed,
            Err(error) => {
                return self.block(now_ms, number, StallReason::SourceUnreadable, error.to_string());
            }
        };
        if let Some(watermark) = lane.ahead.take().filter(|watermark| *watermark > end) {
            let why = format!("the destination's watermark {watermark} is beyond the local log's end {end}");
            return self.diverged(now_ms, number, why);
        }
        lane.end = end;
        let config = ShipperConfig {
            log: lane.selected.log,
            destination: self.link.region.clone(),
            begin,
            window_bytes: LANE_BYTES,
            frame_bytes: frame_bytes(&self.link),
            relays: lane.selected.relays || lane.selected.sealed_at.is_some(),
        };
        self.sessions += 1 << 32;
        lane.shipper = Some(Shipper::new(config, lane.route, self.sessions));
        self.notify_shipper(now_ms, number, Event::End(end));
        self.start(now_ms, number);
    }

    pub(super) fn ended(&mut self, now_ms: u64, number: u32, end: Offset) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| end > lane.end) else { return };
        lane.end = end;
        self.notify_shipper(now_ms, number, Event::End(end));
    }

    pub(super) fn reached(&mut self, now_ms: u64, number: u32, session: u64, watermark: Offset, head: Head) {
        let Some(lane) = self.lanes.get_mut(&number).filter(|lane| lane.is_in(session)) else { return };
        let rose = watermark > lane.watermark;
        let answered = std::mem::take(&mut lane.asked);
        if answered {
            lane.rewind(watermark);
        }
        lane.watermark = lane.watermark.max(watermark);
        lane.meter.reached(watermark);
        if rose || watermark >= lane.end {
            lane.stall = None;
            lane.backoff.reset();
        }
        lane.waiting_since = lane.is_waiting().then_some(now_ms);
        self.effects.push(Effect::Arrived { log: lane.selected.log, watermark: lane.watermark });
        self.notify_shipper(now_ms, number, Event::Watermark { session, watermark, head });
        self.answered(now_ms, answered);
    }

    pub(super) fn read(
        &mut self,
        now_ms: u64,
        number: u32,
        bytes: usize,
        result: Result<Reading, OriginsError>,
    ) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        lane.reading -= bytes;
        match result {
            Ok(reading) => self.notify_shipper(now_ms, number, Event::Read(reading)),
            Err(error) => self.block(now_ms, number, StallReason::SourceUnreadable, error.to_string()),
        }
    }

    pub(super) fn packed(&mut self, number: u32, frame: u64, envelope: Envelope) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        if let Some(queued) = lane.queue.iter_mut().find(|queued| queued.number == frame) {
            if queued.tries {
                lane.compression.tried(&envelope);
            }
            queued.envelope = Some(envelope);
        }
        self.schedule_send(number);
    }

    /// Requests the watermark again on every lane that is waiting for a reply.
    pub(super) fn resync(&mut self, now_ms: u64) {
        let waits = self.lanes.iter().filter(|(_, lane)| lane.waiting_since.is_some());
        for number in waits.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.silent(now_ms, number);
        }
    }

    /// Handles a reply timeout on one lane by requesting the watermark again.
    pub(super) fn silent(&mut self, now_ms: u64, number: u32) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let reason = if lane.asked { StallReason::NoAnswer } else { StallReason::NoProgress };
        lane.stall
            .get_or_insert_with(|| (reason, "timed out waiting for a reply from the destination".into()));
        lane.waiting_since = Some(now_ms);
        self.notify_shipper(now_ms, number, Event::Silence);
    }

    /// Stalls a log and stops its shipper. The lane reports the reason and retries after a backoff.
    pub(super) fn block(&mut self, now_ms: u64, number: u32, reason: StallReason, why: String) {
        self.stall(now_ms, number, reason, why);
        self.notify_shipper(now_ms, number, Event::Disconnected);
    }

    fn stall(&mut self, now_ms: u64, number: u32, reason: StallReason, why: String) {
        let jitter = (self.sessions.wrapping_add(u64::from(number)) % 16) as f64 / 16.0;
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let known = lane.stall.as_ref().is_some_and(|(known, _)| *known == reason);
        if !known {
            let (partition, log) = (&lane.selected.place, lane.selected.log);
            let (region, reason) = (&self.link.region, reason.reason());
            tracing::warn!(%region, %partition, ?log, reason, "replication of a log is stalled: {why}");
        }
        lane.forget_frames();
        lane.stall = Some((reason, why));
        lane.retry_at = Some(now_ms + lane.backoff.next_ms(jitter));
        (lane.asked, lane.waiting_since) = (false, None);
    }

    /// Passes an event to a log's shipper and performs its actions.
    pub(super) fn notify_shipper(&mut self, now_ms: u64, number: u32, event: Event) {
        let shipper = self.lanes.get_mut(&number).and_then(|lane| lane.shipper.as_mut());
        for action in shipper.map(|shipper| shipper.handle(event)).unwrap_or_default() {
            match action {
                Action::Ask { session } => self.ask(now_ms, number, session),
                Action::Read { session, from, bytes } => {
                    self.want(number, WantsRead { session, from, bytes })
                }
                Action::Send { session, frame } => self.queue(number, session, frame),
                Action::Stop(why) => self.stopped(now_ms, number, why),
            }
        }
        self.settle(number);
    }

    fn ask(&mut self, now_ms: u64, number: u32, session: u64) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        lane.forget_frames();
        (lane.asked, lane.asked_at) = (true, now_ms);
        lane.waiting_since = Some(now_ms);
        let Lane { selected, .. } = lane;
        self.control.push_back(SenderMessage::Ask(WatermarkRequest {
            lane: number,
            session,
            place: selected.place.clone(),
            claim: selected.claim.clone(),
            log: selected.log,
            origin: selected.origin.clone(),
            epoch: lane.route,
            leaving: lane.leaving.map(|leaving| leaving.barrier),
        }));
        self.notify_watchdog(now_ms, LinkEvent::Sent);
    }

    fn want(&mut self, number: u32, read: WantsRead) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        lane.wants_read = Some(read);
        if !std::mem::replace(&mut lane.in_read_queue, true) {
            self.reads.push(&lane.namespace, number);
        }
    }

    fn queue(&mut self, number: u32, session: u64, frame: Frame) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let (to, id) = (frame.to(), self.next_frame);
        self.next_frame += 1;
        let tries = lane.compression.next(&frame);
        lane.queue.push_back(Queued { number: id, session, to, envelope: None, tries });
        if frame.bytes() <= BLOCKING_PACK_BYTES {
            self.packed(number, id, Envelope::around(&frame, tries));
        } else {
            self.effects.push(Effect::Pack { lane: number, number: id, frame, compress: tries });
        }
    }

    fn schedule_send(&mut self, number: u32) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        if lane.queue.front().is_some_and(|first| first.envelope.is_some()) && !lane.in_send_queue {
            lane.in_send_queue = true;
            self.frames.push(&lane.namespace, number);
        }
    }

    /// Stops the whole link on this node, until an operator resumes it.
    fn diverged(&mut self, now_ms: u64, number: u32, why: String) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let (region, partition, log) = (&self.link.region, &lane.selected.place, lane.selected.log);
        tracing::error!(%region, %partition, ?log, "the regions have diverged and this node stops replicating: {why}");
        lane.diverged = true;
        lane.stall = Some((StallReason::NoProgress, why));
        self.notify_watchdog(now_ms, LinkEvent::Diverged);
    }

    fn stopped(&mut self, now_ms: u64, number: u32, why: Stopped) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let detail = why.to_string();
        lane.stopped = true;
        let reason = match why {
            Stopped::Diverged(_) => return self.diverged(now_ms, number, detail),
            // An earlier leader may have sent entries that this one has not yet seen committed, so ask a quorum.
            Stopped::Ahead { watermark, .. } => {
                (lane.shipper, lane.stopped, lane.ahead) = (None, false, Some(watermark));
                lane.waiting_since = None;
                return self.start(now_ms, number);
            }
            Stopped::NotUpstream => StallReason::WrongRoute,
            Stopped::Foreign => StallReason::ForeignOrigin,
            Stopped::Residency { .. } => StallReason::Residency,
            Stopped::Oversized { .. } => StallReason::Oversized,
            Stopped::Source(_) => StallReason::SourceUnreadable,
        };
        self.stall(now_ms, number, reason, detail);
    }

    /// Recomputes a lane's share of the stream's byte budget.
    pub(super) fn settle(&mut self, number: u32) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        let running = lane.shipper.as_ref().filter(|shipper| shipper.is_running());
        let holds = lane.reading + running.map_or(0, Shipper::inflight_bytes);
        self.held = self.held + holds - lane.held;
        lane.held = holds;
    }

    /// Starts pending reads, fairly across namespaces, until the stream's byte budget is used up.
    pub(super) fn grant_reads(&mut self) {
        let read_bytes = if self.throttle.rate().is_some() { throttle::READ_BYTES } else { READ_BYTES };
        while self.held < STREAM_BYTES {
            let Some(number) = self.reads.take() else { return };
            let Some(lane) = self.lanes.get_mut(&number) else { continue };
            lane.in_read_queue = false;
            let Some(WantsRead { session, from, bytes }) = lane.wants_read.take() else { continue };
            let bytes = bytes.min(read_bytes);
            lane.reading += bytes;
            let read = ReadOrigin { session, from, bytes, expired_before: None };
            let (group, log) = (lane.selected.group, lane.selected.log);
            // A relayed log is cut off by the origin's timestamps. A local log's cutoff is already an offset.
            let from = if lane.selected.relays { self.link.ship_from } else { ShipFrom::Retained };
            let relayed = lane.selected.relays.then_some(lane.route);
            self.reads.charge(&lane.namespace, bytes);
            self.effects.push(Effect::Read { lane: number, group, log, read, from, relayed });
            self.settle(number);
        }
    }

    /// Whether a control message is waiting, or a frame that no rate limit is delaying.
    pub(super) fn has_output(&self) -> bool {
        !self.control.is_empty() || (self.welcomed && !self.frames.is_empty() && self.wake_at.is_none())
    }

    /// Returns the next message to send, if any. If a rate limit delays it, [`Outbound::wake_at`] says until when.
    pub(super) fn next(&mut self, now_ms: u64) -> Option<SenderMessage> {
        self.wake_at = None;
        if let Some(message) = self.control.pop_front() {
            return Some(message);
        }
        while self.welcomed && !self.frames.is_empty() {
            if let Some(wait_ms) = self.bucket.as_mut().and_then(|bucket| bucket.wait_ms(now_ms)) {
                self.throttled_since.get_or_insert(now_ms);
                self.wake_at = Some(now_ms + wait_ms);
                return None;
            }
            if let Some(wait_ms) = self.throttle.wait_ms(now_ms) {
                self.wake_at = Some(now_ms + wait_ms);
                return None;
            }
            let number = self.frames.take()?;
            if let Some(message) = self.frame(now_ms, number) {
                return Some(message);
            }
        }
        self.throttled_since = None;
        None
    }

    fn frame(&mut self, now_ms: u64, number: u32) -> Option<SenderMessage> {
        let lane = self.lanes.get_mut(&number)?;
        lane.in_send_queue = false;
        let frame = lane.queue.front_mut()?.envelope.take()?;
        let Queued { session, to, .. } = lane.queue.pop_front()?;
        let bytes = frame.bytes.len();
        lane.sent_to = lane.sent_to.max(to);
        lane.waiting_since.get_or_insert(now_ms);
        lane.shipped_bytes += bytes as u64;
        self.frames.charge(&lane.namespace, bytes);
        self.rate.sent(bytes);
        if let Some(bucket) = &mut self.bucket {
            bucket.spend(bytes);
        }
        self.throttle.spend(bytes);
        self.schedule_send(number);
        self.notify_watchdog(now_ms, LinkEvent::Sent);
        Some(SenderMessage::Frame { lane: number, session, frame })
    }
}
