//! The receiver's state for one log on a stream.

use std::collections::VecDeque;

use meridian_geo_protocol::link::LagMeter;
use meridian_model::Offset;
use tokio::sync::mpsc;

use super::IngestRequest;
use crate::WatermarkRequest;

/// The maximum number of unanswered ingest requests per log.
pub(super) const REQUESTS_MAX: usize = 1_024;

/// The state of a lane's handle to the partition leader.
#[derive(Debug)]
pub(super) enum HandleState {
    /// There is no handle. The next watermark request opens one.
    Closed,
    /// The handle is being opened. The latest watermark request waits for it.
    Opening,
    /// The handle is open.
    Open(mpsc::Sender<IngestRequest>),
}

/// The state of one log.
pub(super) struct Lane {
    pub(super) ask: WatermarkRequest,
    pub(super) handle: HandleState,
    /// Incremented when the handle closes, so that responses from earlier handles are dropped.
    pub(super) generation: u64,
    /// The session and the size in bytes of each unanswered request.
    pub(super) unanswered: VecDeque<(u64, usize)>,
    pub(super) watermark: Offset,
    pub(super) meter: LagMeter,
}

impl Lane {
    pub(super) fn new(ask: WatermarkRequest) -> Self {
        Self {
            ask,
            handle: HandleState::Closed,
            generation: 0,
            unanswered: VecDeque::new(),
            watermark: Offset(0),
            meter: LagMeter::new(),
        }
    }

    /// Whether `ask` is for the log that the lane was opened with.
    pub(super) fn is_of(&self, ask: &WatermarkRequest) -> bool {
        (&self.ask.place, self.ask.log, &self.ask.origin) == (&ask.place, ask.log, &ask.origin)
    }

    /// Whether the lane has reached its limit of unanswered requests.
    pub(super) fn is_full(&self) -> bool {
        self.unanswered.len() >= REQUESTS_MAX
    }

    /// Resets the watermark and the lag after the partition was deleted.
    pub(super) fn forget_watermark(&mut self) {
        (self.watermark, self.meter) = (Offset(0), LagMeter::new());
    }

    /// Closes the handle. Returns the sessions of the unanswered requests, and their total bytes.
    pub(super) fn close(&mut self) -> (Vec<u64>, usize) {
        self.handle = HandleState::Closed;
        self.generation += 1;
        let bytes = self.unanswered.iter().map(|(_, bytes)| bytes).sum();
        (self.unanswered.drain(..).map(|(session, _)| session).collect(), bytes)
    }
}
