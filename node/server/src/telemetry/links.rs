//! Metrics of the geo-replication links.

use meridian_geo_link::{LinkStatus, ReceiverCounts};
use meridian_geo_protocol::link::LinkState;
use meridian_geo_replicator::ActiveLinks;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry as Metrics;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByLink {
    region: String,
    state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByRegion {
    region: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByLog {
    region: String,
    namespace: String,
    topic: String,
    partition: u32,
    origin: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: String,
}

/// The value of the `state` label: the link's state, or the reason if it is stalled.
pub(crate) fn state_name(state: LinkState) -> &'static str {
    match state {
        LinkState::Connecting => "CONNECTING",
        LinkState::Syncing => "SYNCING",
        LinkState::Shipping => "SHIPPING",
        LinkState::Stalled(reason) => reason.reason(),
        LinkState::Diverged => "DIVERGED",
        LinkState::Paused => "PAUSED",
    }
}

/// Registers the metrics of all links.
pub(super) fn register(metrics: &mut Metrics, links: &ActiveLinks) {
    let (states, healthy, bytes) = (
        Family::<ByLink, Gauge>::default(),
        Family::<ByRegion, Gauge>::default(),
        Family::<ByRegion, Gauge>::default(),
    );
    let logs = LagGauges::default();
    for status in links.senders.status() {
        let region = status.region.to_string();
        let state = state_name(status.state).to_owned();
        states.get_or_create(&ByLink { region: region.clone(), state }).set(1);
        let by_region = ByRegion { region };
        healthy.get_or_create(&by_region).set(i64::from(status.healthy));
        bytes.get_or_create(&by_region).set(status.shipped_bytes as i64);
        logs.record(&status);
    }
    metrics.register("meridian_geo_link", "1 for the current state of the link to a region", states);
    metrics.register(
        "meridian_geo_link_healthy",
        "1 if no log is stalled and the region answers probes",
        healthy,
    );
    metrics.register(
        "meridian_geo_shipped_bytes",
        "Bytes of frames sent to a region, after compression",
        bytes,
    );
    logs.register(metrics);
    register_receiver(metrics, &links.receiver.counts());
}

#[derive(Default)]
struct LagGauges {
    messages: Family<ByLog, Gauge>,
    bytes: Family<ByLog, Gauge>,
    ms: Family<ByLog, Gauge>,
}

impl LagGauges {
    fn record(&self, status: &LinkStatus) {
        for log in &status.logs {
            let topic = &log.place.topic;
            let label = ByLog {
                region: status.region.to_string(),
                namespace: format!("{}/{}", topic.tenant(), topic.namespace()),
                topic: topic.topic().to_owned(),
                partition: log.place.partition,
                origin: log.origin.to_string(),
            };
            self.messages.get_or_create(&label).set(log.lag.messages as i64);
            self.bytes.get_or_create(&label).set(log.lag.bytes as i64);
            self.ms.get_or_create(&label).set(log.lag.ms as i64);
        }
    }

    fn register(self, metrics: &mut Metrics) {
        metrics.register(
            "meridian_geo_lag_messages",
            "Messages that a region has not confirmed",
            self.messages,
        );
        metrics.register(
            "meridian_geo_lag_bytes",
            "Estimated bytes that a region has not confirmed",
            self.bytes,
        );
        metrics.register(
            "meridian_geo_lag_ms",
            "Replication lag of a region in milliseconds, by this node's clock",
            self.ms,
        );
    }
}

fn register_receiver(metrics: &mut Metrics, counts: &ReceiverCounts) {
    let (refused, dismissed) = (Family::<ByReason, Gauge>::default(), Family::<ByReason, Gauge>::default());
    for (family, counted) in [(&refused, &counts.refused), (&dismissed, &counts.dismissed)] {
        for (reason, count) in counted {
            family.get_or_create(&ByReason { reason: (*reason).to_owned() }).set(*count as i64);
        }
    }
    let frames: Gauge = Gauge::default();
    frames.set(counts.frames as i64);
    metrics.register("meridian_geo_frames_taken", "Frames received from other regions", frames);
    metrics.register(
        "meridian_geo_refused",
        "Requests and frames from other regions that were refused",
        refused,
    );
    metrics.register("meridian_geo_dismissed", "Streams from other regions that were refused", dismissed);
}
