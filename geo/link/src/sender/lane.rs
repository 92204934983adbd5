//! The sender's state for one log on one link.

use std::collections::VecDeque;
use std::sync::Arc;

use meridian_geo_protocol::link::{Backoff, LagMeter};
use meridian_geo_protocol::{RouteEpoch, Shipper, StallReason};
use meridian_model::Offset;

use super::handover::Handover;
use super::selection::SelectedLog;
use crate::Envelope;
use crate::envelope::CompressionBackoff;

/// The initial and maximum backoff after a refusal, in milliseconds.
const RETRY_MS: (u64, u64) = (200, 10_000);

/// The first wait before an idle lane on a link at feature level 1 asks for the watermark again, in milliseconds.
const RECHECK_MS: u64 = 2_000;

/// A frame in the send queue.
pub(super) struct Queued {
    pub(super) number: u64,
    pub(super) session: u64,
    pub(super) to: Offset,
    /// `None` while the frame is being encoded.
    pub(super) envelope: Option<Envelope>,
    /// Whether to compress it.
    pub(super) tries: bool,
}

/// A read that a shipper has requested.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantsRead {
    pub(super) session: u64,
    pub(super) from: Offset,
    pub(super) bytes: usize,
}

/// The state of one log.
pub(super) struct Lane {
    pub(super) selected: SelectedLog,
    pub(super) namespace: Arc<str>,
    /// The route epoch under which the log is sent.
    pub(super) route: RouteEpoch,
    /// Set while the log is being handed over to another upstream.
    pub(super) leaving: Option<Handover>,
    /// `None` until a quorum has confirmed the local end offset.
    pub(super) shipper: Option<Shipper>,
    pub(super) confirming: bool,
    /// The destination's watermark, if it was beyond the local end. Compared again once the end is confirmed.
    pub(super) ahead: Option<Offset>,
    /// Whether the shipper stopped itself.
    pub(super) stopped: bool,
    pub(super) diverged: bool,
    pub(super) queue: VecDeque<Queued>,
    pub(super) compression: CompressionBackoff,
    /// Whether the lane is in the fair queue for sending.
    pub(super) in_send_queue: bool,
    pub(super) wants_read: Option<WantsRead>,
    /// Whether the lane is in the fair queue for reading.
    pub(super) in_read_queue: bool,
    /// Bytes reserved for reads in progress.
    pub(super) reading: usize,
    /// The lane's share of the stream's byte budget.
    pub(super) held: usize,
    pub(super) asked: bool,
    pub(super) sent_to: Offset,
    /// Since when a watermark request or a frame has been unanswered.
    pub(super) waiting_since: Option<u64>,
    pub(super) stall: Option<(StallReason, String)>,
    pub(super) retry_at: Option<u64>,
    pub(super) backoff: Backoff,
    /// When the lane was opened on the current stream.
    pub(super) opened_at: u64,
    /// When the watermark was last requested.
    pub(super) asked_at: u64,
    pub(super) end: Offset,
    pub(super) watermark: Offset,
    pub(super) meter: LagMeter,
    pub(super) shipped_bytes: u64,
    byte_count: ByteCount,
}

/// The bytes appended to a log since it was first measured. Monotonic, even when retention trims the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ByteCount {
    /// The bytes below `from`.
    before: u64,
    from: Offset,
    total: u64,
}

impl Lane {
    pub(super) fn new(now_ms: u64, selected: SelectedLog) -> Self {
        let topic = &selected.place.topic;
        let namespace = format!("{}/{}", topic.tenant(), topic.namespace()).into();
        // During a handover, the destination reports the log's earlier route epoch.
        let route = if selected.leaves { RouteEpoch(0) } else { selected.epoch };
        Self {
            route,
            leaving: selected.leaves.then(|| Handover::new(now_ms)),
            selected,
            namespace,
            shipper: None,
            confirming: false,
            ahead: None,
            stopped: false,
            diverged: false,
            queue: VecDeque::new(),
            compression: CompressionBackoff::default(),
            in_send_queue: false,
            wants_read: None,
            in_read_queue: false,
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
            byte_count: ByteCount::default(),
        }
    }

    /// Updates the log's byte count. `bytes_from` returns the stored bytes from an offset on.
    pub(super) fn measure(&mut self, bytes_from: impl Fn(Offset) -> u64) {
        let ByteCount { before, from, total } = self.byte_count;
        let (total, behind) = (total.max(before + bytes_from(from)), bytes_from(self.watermark));
        self.byte_count = ByteCount { before: total.saturating_sub(behind), from: self.watermark, total };
    }

    /// Returns the byte count of the last measurement.
    pub(super) fn bytes(&self) -> u64 {
        self.byte_count.total
    }

    /// Discards queued frames and the pending read. The lane keeps its positions in the fair queues.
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

    /// Whether an idle lane should request the watermark again. The interval starts at [`RECHECK_MS`] and doubles.
    pub(super) fn is_due_for_recheck(&self, now_ms: u64) -> bool {
        let idle = self.watermark > Offset(0) && self.watermark >= self.end && !self.is_waiting();
        let interval = self.asked_at.saturating_sub(self.opened_at).max(RECHECK_MS);
        let running = self.shipper.as_ref().is_some_and(Shipper::is_running);
        idle && running && now_ms.saturating_sub(self.asked_at) >= interval
    }

    /// Whether a request or a frame is unanswered.
    pub(super) fn is_waiting(&self) -> bool {
        self.asked || self.sent_to > self.watermark
    }

    /// Whether `session` is the shipper's current session.
    pub(super) fn is_in(&self, session: u64) -> bool {
        self.shipper.as_ref().is_some_and(|shipper| shipper.session() == session)
    }
}

#[cfg(test)]
mod tests {
    use meridian_model::{GroupId, LogId, Region, TopicName};

    use super::*;
    use crate::PartitionName;

    #[test]
    fn byte_count_is_monotonic_across_retention() {
        let place = PartitionName { topic: TopicName::new("t", "n", "t").expect("a name"), partition: 0 };
        let (group, log, origin) = (GroupId(1), LogId([1; 16]), Region::parse("a").expect("a region"));
        let epoch = RouteEpoch(1);
        let selected = SelectedLog {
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
        let mut lane = Lane::new(0, selected);
        // Each message has ten bytes, and those below `start` have been trimmed.
        let log = |start: u64, end: u64| move |from: Offset| (end - from.0.clamp(start, end)) * 10;
        lane.measure(log(0, 10));
        assert_eq!(lane.bytes(), 100);
        lane.watermark = Offset(8);
        lane.measure(log(0, 12));
        lane.measure(log(8, 13));
        assert_eq!(lane.bytes(), 130);
        lane.watermark = Offset(13);
        lane.measure(log(13, 13));
        assert_eq!(lane.bytes(), 130);
        lane.measure(log(13, 15));
        assert_eq!(lane.bytes(), 150);
    }
}
