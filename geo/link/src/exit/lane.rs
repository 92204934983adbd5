//! One log on the way to one region.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_geo_protocol::link::{Backoff, LagMeter};
use meridian_geo_protocol::{RouteEpoch, Shipper, StallReason};
use meridian_model::Offset;

use super::leaving::Leaving;
use super::wanted::Wanted;
use crate::Envelope;
use crate::envelope::Trials;

/// The first wait after a refusal, and the longest, in milliseconds.
const RETRY_MS: (u64, u64) = (200, 10_000);

/// The first wait before an idle lane on a link at feature level 1 asks for the watermark again, in milliseconds.
const RECHECK_MS: u64 = 2_000;

/// A frame that waits for its turn.
pub(super) struct Queued {
    pub(super) number: u64,
    pub(super) session: u64,
    pub(super) to: Offset,
    /// `None` while it is packed.
    pub(super) envelope: Option<Envelope>,
    /// Whether to compress it.
    pub(super) tries: bool,
}

/// What a shipper would read.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantsRead {
    pub(super) session: u64,
    pub(super) from: Offset,
    pub(super) bytes: usize,
}

/// The state of one log.
pub(super) struct Lane {
    pub(super) wanted: Wanted,
    pub(super) namespace: Arc<str>,
    /// The route by which it goes.
    pub(super) route: RouteEpoch,
    /// Another region ships it soon.
    pub(super) leaving: Option<Leaving>,
    /// `None` until the end here is confirmed.
    pub(super) shipper: Option<Shipper>,
    pub(super) confirming: bool,
    /// The destination has so much, and this log seemed to end below.
    pub(super) ahead: Option<Offset>,
    /// The shipper stopped by itself.
    pub(super) stopped: bool,
    pub(super) diverged: bool,
    pub(super) queue: VecDeque<Queued>,
    pub(super) trials: Trials,
    /// It waits for its turn to send.
    pub(super) in_turn: bool,
    pub(super) wants_read: Option<WantsRead>,
    /// It waits for its turn to read.
    pub(super) in_reads: bool,
    /// Bytes of readings under way.
    pub(super) reading: usize,
    /// What it occupies of the stream's bytes.
    pub(super) held: usize,
    pub(super) asked: bool,
    pub(super) sent_to: Offset,
    /// Since when an ask or a frame is not answered.
    pub(super) waiting_since: Option<u64>,
    pub(super) stall: Option<(StallReason, String)>,
    pub(super) retry_at: Option<u64>,
    pub(super) backoff: Backoff,
    /// When the lane was first asked for on the present stream.
    pub(super) opened_at: u64,
    /// When it was last asked for.
    pub(super) asked_at: u64,
    pub(super) end: Offset,
    pub(super) watermark: Offset,
    pub(super) meter: LagMeter,
    pub(super) shipped_bytes: u64,
    weight: Weight,
}

/// The bytes of a log since it was looked at first. They only grow, also where retention takes what lies below.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Weight {
    /// Those below `from`.
    before: u64,
    from: Offset,
    total: u64,
}

impl Lane {
    pub(super) fn new(now_ms: u64, wanted: Wanted) -> Self {
        let topic = &wanted.place.topic;
        let namespace = format!("{}/{}", topic.tenant(), topic.namespace()).into();
        // By which route a log came that leaves, the destination says.
        let route = if wanted.leaves { RouteEpoch(0) } else { wanted.epoch };
        Self {
            route,
            leaving: wanted.leaves.then(|| Leaving::new(now_ms)),
            wanted,
            namespace,
            shipper: None,
            confirming: false,
            ahead: None,
            stopped: false,
            diverged: false,
            queue: VecDeque::new(),
            trials: Trials::default(),
            in_turn: false,
            wants_read: None,
            in_reads: false,
            reading: 0,
            held: 0,
            asked: false,
            sent_to: Offset(0),
            waiting_since: None,
            stall: None,
            retry_at: None,
            backoff: Backoff::new(RETRY_MS.0, RETRY_MS.1),
            opened_at: now_ms,
            asked_at: now_ms,
            end: Offset(0),
            watermark: Offset(0),
            meter: LagMeter::new(),
            shipped_bytes: 0,
            weight: Weight::default(),
        }
    }

    /// Looks how many bytes there are. `bytes_from`: those from an offset on.
    pub(super) fn weigh(&mut self, bytes_from: impl Fn(Offset) -> u64) {
        let Weight { before, from, total } = self.weight;
        let (total, behind) = (total.max(before + bytes_from(from)), bytes_from(self.watermark));
        self.weight = Weight { before: total.saturating_sub(behind), from: self.watermark, total };
    }

    /// What the last look came to.
    pub(super) fn bytes(&self) -> u64 {
        self.weight.total
    }

    /// Nothing that was queued or is read counts any more. Its turns stay: they may serve what comes next.
    pub(super) fn forget_frames(&mut self) {
        self.queue.clear();
        self.wants_read = None;
        self.sent_to = Offset(0);
    }

    /// Takes the destination's watermark although it is lower than an earlier one: the topic there was deleted, or the
    /// region was restored.
    pub(super) fn rewind(&mut self, watermark: Offset) {
        if watermark < self.watermark {
            (self.watermark, self.meter) = (watermark, LagMeter::new());
        }
    }

    /// Whether an idle lane is to ask for the watermark again: at intervals that double, from [`RECHECK_MS`] on.
    pub(super) fn is_due_for_recheck(&self, now_ms: u64) -> bool {
        let idle = self.watermark > Offset(0) && self.watermark >= self.end && !self.is_waiting();
        let interval = self.asked_at.saturating_sub(self.opened_at).max(RECHECK_MS);
        let running = self.shipper.as_ref().is_some_and(Shipper::is_running);
        idle && running && now_ms.saturating_sub(self.asked_at) >= interval
    }

    /// Whether something that was sent is not answered.
    pub(super) fn is_waiting(&self) -> bool {
        self.asked || self.sent_to > self.watermark
    }

    /// Whether the present session of the shipper is this one.
    pub(super) fn is_in(&self, session: u64) -> bool {
        self.shipper.as_ref().is_some_and(|shipper| shipper.session() == session)
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::{GroupId, LogId, Region, TopicName};

    use super::*;
    use crate::Place;

    #[test]
    fn bytes_are_counted_on_when_retention_takes_the_oldest() {
        let place = Place { topic: TopicName::new("t", "n", "t").expect("a name"), partition: 0 };
        let (group, log, origin) = (GroupId(1), LogId([1; 16]), Region::parse("a").expect("a region"));
        let epoch = RouteEpoch(1);
        let wanted = Wanted {
            place,
            claim: None,
            group,
            log,
            origin,
            relays: false,
            sealed_at: None,
            epoch,
            leaves: false,
        };
        let mut lane = Lane::new(0, wanted);
        // Ten bytes for each message, of which those below `start` are gone.
        let log = |start: u64, end: u64| move |from: Offset| (end - from.0.clamp(start, end)) * 10;
        lane.weigh(log(0, 10));
        assert_eq!(lane.bytes(), 100);
        lane.watermark = Offset(8);
        lane.weigh(log(0, 12));
        lane.weigh(log(8, 13));
        assert_eq!(lane.bytes(), 130);
        lane.watermark = Offset(13);
        lane.weigh(log(13, 13));
        assert_eq!(lane.bytes(), 130);
        lane.weigh(log(13, 15));
        assert_eq!(lane.bytes(), 150);
    }
}
