//! The origin's side of a route handover, when a relay replaces the direct route to a destination.
//!
//! The relay has only the messages whose region set names it. So the origin keeps sending until the destination has
//! everything that was admitted under the earlier routes, and then hands over. See `receiver/handover.rs`.

use meridian_geo_protocol::RouteEpoch;
use meridian_geo_protocol::shipper::Event;
use meridian_model::{Offset, Region};

use super::lane::Lane;
use super::outbound::{Effect, Outbound};
use crate::{BARRIER_UNKNOWN, SenderMessage};

/// Milliseconds after which every batch admitted under the earlier routes is in the log: the proposal timeout.
const SETTLED_MS: u64 = 10_000;

/// The progress of one log's handover.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handover {
    /// A time by which this node knew the current routes.
    since_ms: u64,
    /// The next upstream may lack messages below this offset.
    pub(super) barrier: Offset,
    /// Whether the destination has switched to another upstream.
    left: bool,
}

impl Handover {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { since_ms: now_ms, barrier: BARRIER_UNKNOWN, left: false }
    }
}

enum Step {
    /// Confirm the log's end offset with a quorum.
    FindBarrier,
    HandOver,
}

impl Lane {
    /// Whether the handover is complete, so that this link no longer sends the log.
    pub(super) fn has_left(&self) -> bool {
        self.leaving.is_some_and(|leaving| leaving.left)
    }

    fn step(&self, now_ms: u64) -> Option<Step> {
        let leaving = self.leaving.filter(|leaving| !leaving.left)?;
        let runs = self.shipper.as_ref().is_some_and(|shipper| shipper.is_running());
        let settled = now_ms.saturating_sub(leaving.since_ms) >= SETTLED_MS;
        match leaving.barrier {
            _ if !runs || self.asked => None,
            BARRIER_UNKNOWN => (settled && !self.confirming).then_some(Step::FindBarrier),
            barrier => (self.watermark >= barrier).then_some(Step::HandOver),
        }
    }
}

impl Outbound {
    /// Advances the handovers. Called periodically, because the destination may not know the new routes yet.
    pub(super) fn leave(&mut self, now_ms: u64) {
        let steps = self.lanes.iter().filter_map(|(number, lane)| Some((*number, lane.step(now_ms)?)));
        for (number, step) in steps.collect::<Vec<_>>() {
            match step {
                Step::FindBarrier => {
                    let Some(lane) = self.lanes.get_mut(&number) else { continue };
                    lane.confirming = true;
                    let (selected, from) = (lane.selected.clone(), self.link.ship_from);
                    self.effects.push(Effect::Confirm { lane: number, selected, from });
                }
                Step::HandOver => self.notify_shipper(now_ms, number, Event::Connected),
            }
        }
    }

    /// Handles a wrong-route refusal during a handover, which reports the destination's upstream and route epoch.
    pub(super) fn redirected(&mut self, now_ms: u64, number: u32, upstream: &Region, epoch: RouteEpoch) {
        let Some(lane) = self.lanes.get_mut(&number) else { return };
        if *upstream == self.here && epoch > lane.route {
            lane.route = epoch;
            return self.notify_shipper(now_ms, number, Event::Route { epoch, ours: true });
        }
        lane.forget_frames();
        (lane.shipper, lane.stall, lane.retry_at) = (None, None, None);
        if let Some(leaving) = &mut lane.leaving {
            leaving.left = true;
        }
        self.control.push_back(SenderMessage::Leave { lane: number });
        self.settle(number);
    }
}
