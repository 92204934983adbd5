//! One log on a stream, as its session sees it.

use std::collections::VecDeque;

use meridian_geo_protocol::link::LagMeter;
use meridian_model::Offset;
use tokio::sync::mpsc;

use super::Knock;
use crate::Ask;

/// Asks and frames of one log that are not answered yet.
pub(super) const KNOCKS_MAX: usize = 1_024;

/// The way to the partition's leader.
#[derive(Debug)]
pub(super) enum Way {
    /// None: the next ask looks for one.
    Shut,
    /// It is being looked for; the newest ask waits.
    Opening,
    /// It stands.
    Open(mpsc::Sender<Knock>),
}

/// The state of one log.
pub(super) struct Lane {
    pub(super) ask: Ask,
    pub(super) way: Way,
    /// Which of the doors of this lane is the present one: answers of earlier ones are not passed on.
    pub(super) generation: u64,
    /// Session and bytes of what was brought and is not answered.
    pub(super) unanswered: VecDeque<(u64, usize)>,
    pub(super) watermark: Offset,
    pub(super) meter: LagMeter,
}

impl Lane {
    pub(super) fn new(ask: Ask) -> Self {
        Self {
            ask,
            way: Way::Shut,
            generation: 0,
            unanswered: VecDeque::new(),
            watermark: Offset(0),
            meter: LagMeter::new(),
        }
    }

    /// Whether an ask is about the same log as the one that the lane began with.
    pub(super) fn is_of(&self, ask: &Ask) -> bool {
        (&self.ask.place, self.ask.log, &self.ask.origin) == (&ask.place, ask.log, &ask.origin)
    }

    /// Whether no more is taken before something is answered.
    pub(super) fn is_full(&self) -> bool {
        self.unanswered.len() >= KNOCKS_MAX
    }

    /// The partition that had the log is gone.
    pub(super) fn forget_watermark(&mut self) {
        (self.watermark, self.meter) = (Offset(0), LagMeter::new());
    }

    /// Takes the way down; gives the sessions that get no answer, and the bytes that they occupied.
    pub(super) fn shut(&mut self) -> (Vec<u64>, usize) {
        self.way = Way::Shut;
        self.generation += 1;
        let bytes = self.unanswered.iter().map(|(_, bytes)| bytes).sum();
        (self.unanswered.drain(..).map(|(session, _)| session).collect(), bytes)
    }
}
