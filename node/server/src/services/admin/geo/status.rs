//! The status of the geo links, as this node sees it.

use meridian_api::Origins;
use meridian_geo_link::{InboundLog, LinkStatus, LogStatus};
use meridian_geo_protocol::link::{Lag, LinkState};
use meridian_model::Region;
use meridian_proto::admin as pb;

use super::GeoAdmin;

impl GeoAdmin {
    pub(super) fn status(&self) -> pb::GetGeoStatusResponse {
        let control = &self.admin.control;
        let region = control.with_state(|machine| machine.region().map(ToString::to_string)).flatten();
        let work = self.links.borrow().clone();
        let mut answer = pb::GetGeoStatusResponse {
            answering_node: self.admin.routing.own.0,
            region: region.unwrap_or_default(),
            ..pb::GetGeoStatusResponse::default()
        };
        let Some(work) = work else { return answer };
        answer.links = work.senders.status().iter().map(|link| to_wire(link)).collect();
        answer.arriving = work
            .receiver
            .sessions()
            .into_iter()
            .map(|session| {
                let logs = session.logs.into_iter().map(arriving).collect();
                pb::ArrivingStream { region: name(session.region.as_ref()), logs }
            })
            .collect();
        answer.last_heard =
            work.receiver.last_heard().into_iter().map(|log| arriving(self.covered(log))).collect();
        let counts = work.receiver.counts();
        let refused = counts.refused.into_iter().chain(counts.dismissed);
        refused.for_each(|(reason, count)| *answer.refused.entry(reason.into()).or_default() += count);
        answer
    }

    /// Updates the last reported status of a log with the messages that have arrived since, through any node.
    fn covered(&self, heard: InboundLog) -> InboundLog {
        let routing = &self.admin.routing;
        let placement = routing.placement(&heard.place.topic, heard.place.partition).ok();
        let known = placement.and_then(|placement| routing.registry.origin(placement.group, heard.log).ok());
        let here = known.map_or(heard.watermark, |known| known.coverage.watermark.max(heard.watermark));
        let more = here.0 - heard.watermark.0;
        let lag = heard.lag.map(|lag| Lag { messages: lag.messages.saturating_sub(more), ..lag });
        InboundLog { watermark: here, lag, ..heard }
    }
}

fn name(region: Option<&Region>) -> String {
    region.map(ToString::to_string).unwrap_or_default()
}

fn to_wire(link: &LinkStatus) -> pb::LinkStatus {
    let (state, reason) = match link.state {
        LinkState::Connecting => (pb::LinkState::Connecting, ""),
        LinkState::Syncing => (pb::LinkState::Syncing, ""),
        LinkState::Shipping => (pb::LinkState::Shipping, ""),
        LinkState::Stalled(why) => (pb::LinkState::Stalled, why.reason()),
        LinkState::Diverged => (pb::LinkState::Diverged, "DIVERGED"),
        LinkState::Paused => (pb::LinkState::Paused, ""),
    };
    pb::LinkStatus {
        region: link.region.to_string(),
        state: state as i32,
        reason: reason.into(),
        detail: link.detail.clone().unwrap_or_default(),
        healthy: link.healthy,
        throttled: link.throttled,
        endpoint: link.endpoint.clone().unwrap_or_default(),
        shipped_bytes: link.shipped_bytes,
        bytes_per_second: link.bytes_per_second,
        logs: link.logs.iter().map(shipped).collect(),
        feature_level: link.level.map(|level| level.0),
    }
}

fn shipped(log: &LogStatus) -> pb::ShippedLog {
    pb::ShippedLog {
        topic: log.place.topic.resource(),
        partition: log.place.partition,
        log_id: log.log.0.to_vec().into(),
        origin: log.origin.to_string(),
        watermark: log.watermark.0,
        end: log.end.0,
        lag_ms: log.lag.ms,
        reason: log.stalled.map(|why| why.reason()).unwrap_or_default().into(),
        detail: log.detail.clone().unwrap_or_default(),
        diverged: log.diverged,
        shipped_bytes: log.shipped_bytes,
        lag_bytes: log.lag.bytes,
    }
}

fn arriving(log: InboundLog) -> pb::ArrivingLog {
    pb::ArrivingLog {
        topic: log.place.topic.resource(),
        partition: log.place.partition,
        log_id: log.log.0.to_vec().into(),
        origin: log.origin.to_string(),
        watermark: log.watermark.0,
        lag_messages: log.lag.map(|lag| lag.messages),
        lag_bytes: log.lag.map(|lag| lag.bytes),
        lag_ms: log.lag.map(|lag| lag.ms),
        silent_ms: log.silent_ms,
    }
}
