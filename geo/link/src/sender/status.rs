//! Computes the link status that operators see.

use meridian_geo_protocol::StallReason;
use meridian_geo_protocol::link::{Lag, LinkState};

use super::lane::Lane;
use super::outbound::Outbound;
use crate::publish_stats::Acked;
use crate::{LinkStatus, LogStatus};

/// A link reports itself throttled after the cap has delayed it for this many milliseconds.
const THROTTLED_MS: u64 = 1_000;

impl Outbound {
    /// Returns the link state. It is `Shipping` only if no log is stalled.
    pub(super) fn state(&self, now_ms: u64) -> LinkState {
        let known = self.watchdog.state();
        let barred = self.connect_error.as_ref().and_then(|(reason, _)| *reason);
        match known {
            LinkState::Connecting | LinkState::Syncing => barred.map_or(known, LinkState::Stalled),
            LinkState::Shipping => {
                let stalled =
                    self.lanes.values().find_map(|lane| lane.stall.as_ref()).map(|(reason, _)| *reason);
                let throttled = self.is_throttled(now_ms).then_some(StallReason::Throttled);
                stalled.or(throttled).map_or(known, LinkState::Stalled)
            }
            LinkState::Stalled(_) | LinkState::Diverged | LinkState::Paused => known,
        }
    }

    fn is_throttled(&self, now_ms: u64) -> bool {
        self.throttled_since.is_some_and(|at| now_ms.saturating_sub(at) >= THROTTLED_MS)
    }

    /// Feeds the latest publish statistics to the backlog throttle.
    pub(super) fn update_throttle(&mut self, now_ms: u64, acked: Acked) {
        self.throttle.sample(now_ms, acked, self.rate.per_second());
    }

    /// Returns the full status.
    pub(super) fn status(&self, now_ms: u64) -> LinkStatus {
        let state = self.state(now_ms);
        let stalled = self.lanes.values().find(|lane| lane.diverged);
        let stalled = stalled.or_else(|| self.lanes.values().find(|lane| lane.stall.is_some()));
        let detail = stalled.and_then(|lane| lane.stall.as_ref()).map(|(_, why)| why.clone());
        let describe_limit = |rate| format!("limited to {} KiB/s to protect publish latency", rate / 1024);
        LinkStatus {
            region: self.link.region.clone(),
            state,
            healthy: state == LinkState::Shipping && self.watchdog.is_healthy(now_ms),
            throttled: self.is_throttled(now_ms),
            stalled: stalled.map(|lane| (lane.selected.place.clone(), lane.selected.log)),
            detail: self
                .connect_error
                .as_ref()
                .map(|(_, why)| why.clone())
                .or(detail)
                .or(self.wake_at.and(self.throttle.rate()).map(describe_limit)),
            endpoint: self.endpoint.clone(),
            level: self.welcomed.then_some(self.level),
            shipped_bytes: self.rate.total(),
            bytes_per_second: self.rate.per_second(),
            logs: self.lanes.values().filter(|lane| !lane.has_left()).map(log_status).collect(),
        }
    }
}

fn log_status(lane: &Lane) -> LogStatus {
    let behind = lane.end.0.saturating_sub(lane.watermark.0);
    let measured = lane.meter.lag().unwrap_or_default();
    LogStatus {
        place: lane.selected.place.clone(),
        log: lane.selected.log,
        origin: lane.selected.origin.clone(),
        watermark: lane.watermark,
        end: lane.end,
        lag: if behind == 0 { Lag::default() } else { Lag { messages: behind, ..measured } },
        stalled: lane.stall.as_ref().map(|(reason, _)| *reason),
        detail: lane.stall.as_ref().map(|(_, why)| why.clone()),
        diverged: lane.diverged,
        shipped_bytes: lane.shipped_bytes,
    }
}
