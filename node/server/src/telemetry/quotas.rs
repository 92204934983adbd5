//! Metrics of the quotas.

use meridian_quota::Quotas;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry as Metrics;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByQuota {
    quota: String,
    resource: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTenant {
    tenant: String,
}

/// Registers the region's limits and usage if this node is the coordinator, and this node's counters.
pub(super) fn register(metrics: &mut Metrics, quotas: &Quotas) {
    let [limits, region_limits, usages]: [Family<ByQuota, Gauge>; 3] = Default::default();
    for reading in quotas.readings() {
        let label =
            ByQuota { quota: reading.key.kind.to_string(), resource: reading.key.resource.to_string() };
        let limit = reading.quota.map(|quota| quota.limit);
        for (family, value) in
            [(&limits, limit), (&region_limits, reading.region_limit), (&usages, reading.usage)]
        {
            if let Some(value) = value {
                family.get_or_create(&label).set(value as i64);
            }
        }
    }
    metrics.register("meridian_quota_limit", "The limit of a quota", limits);
    let help = "The part of a global limit that this region has leased";
    metrics.register("meridian_quota_region_limit", help, region_limits);
    metrics.register("meridian_quota_usage", "The usage of a quota in this region", usages);

    let [throttled, refused]: [Family<ByTenant, Counter>; 2] = Default::default();
    for (tenant, counters) in quotas.counters() {
        let label = ByTenant { tenant };
        throttled.get_or_create(&label).inc_by(counters.throttled);
        refused.get_or_create(&label).inc_by(counters.refused);
    }
    metrics.register(
        "meridian_quota_throttled",
        "Batches that waited for a rate quota on this node",
        throttled,
    );
    let help = "Requests that a storage, backlog, producer or connection quota refused on this node";
    metrics.register("meridian_quota_refused", help, refused);
}
