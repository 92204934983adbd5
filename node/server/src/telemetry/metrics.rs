//! `/metrics` in the Prometheus text format, and `/healthz`.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::routing::get;
use meridian_access::Gate;
use meridian_cluster::comparison::Comparison;
use meridian_cluster::destinations::RetentionHolds;
use meridian_geo_replicator::ActiveLinks;
use meridian_model::GroupId;
use meridian_quota::Quotas;
use meridian_raft::{Group, GroupParts};
use meridian_replica::Replicas;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry as Metrics;
use tokio::sync::watch;

use super::{links, quotas};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReplicaLabels {
    group: u64,
    role: Role,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabel {
    group: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelValue)]
enum Role {
    Leader,
    Follower,
}

/// The components that metrics are read from on each scrape.
#[derive(Clone)]
pub struct Source {
    /// The replicas on this node.
    pub registry: Arc<Replicas>,
    /// The writer and the disk.
    pub parts: GroupParts,
    /// The results of comparing state digests with other nodes.
    pub comparison: Arc<Comparison>,
    /// The data that retention holds back for other regions and for subscriptions.
    pub retention_holds: Arc<RetentionHolds>,
    /// The links to other regions, once they have started.
    pub(crate) links: watch::Receiver<Option<ActiveLinks>>,
    /// The quota runtime.
    pub(crate) quotas: Arc<Quotas>,
    /// The gate, on a node with `[auth]`.
    pub(crate) gate: Option<Arc<Gate>>,
}

impl Source {
    /// The node-wide gauges as name, help and value.
    fn gauges(&self, groups: &[Arc<Group>]) -> [(&'static str, &'static str, u64); 11] {
        let leaders = || groups.iter().filter(|group| group.is_leader());
        let GroupParts { writer, disk, clocks, .. } = &self.parts;
        let quiesced = leaders().filter(|group| group.is_quiesced()).count() as u64;
        let live = groups.iter().map(|group| group.view().applied().log_bytes).sum();
        let damaged = disk.damaged_groups().borrow().len() as u64;
        [
            ("meridian_groups", "Replicas on this node", groups.len() as u64),
            ("meridian_groups_led", "Replicas on this node that are leaders", leaders().count() as u64),
            ("meridian_groups_quiet", "Quiesced groups that this node leads", quiesced),
            ("meridian_writer_backlog_bytes", "Bytes queued for the storage writer", writer.backlog_bytes()),
            (
                "meridian_writer_overlapping_writes",
                "Writes started before the previous write was synced, because of a large backlog",
                writer.overlapping_writes(),
            ),
            (
                "meridian_disk_bytes",
                "Size of the storage engine's files in bytes",
                disk.engine().disk_bytes(),
            ),
            (
                "meridian_disk_at_watermark",
                "1 if publishing is stopped because the disk is at its watermark",
                u64::from(clocks.own_disk_full()),
            ),
            ("meridian_live_bytes", "Bytes of stored batches that retention keeps", live),
            (
                "meridian_state_compared",
                "State digests compared with other replicas",
                self.comparison.compared(),
            ),
            (
                "meridian_state_differing",
                "Replicas on other nodes whose state differs from this node's",
                self.comparison.differing().len() as u64,
            ),
            (
                "meridian_groups_damaged",
                "Replicas on this node that stopped because of corrupt data",
                damaged,
            ),
        ]
    }

    fn text(&self) -> String {
        let mut metrics = Metrics::default();
        let groups = self.registry.all();
        for (name, help, value) in self.gauges(&groups) {
            let gauge: Gauge = Gauge::default();
            gauge.set(value as i64);
            metrics.register(name, help, gauge);
        }
        if let Some(active) = self.links.borrow().clone() {
            links::register(&mut metrics, &active);
        }
        if let Some(gate) = &self.gate {
            super::access::register(&mut metrics, gate);
        }
        self.by_group(&mut metrics, &groups);
        self.retention(&mut metrics);
        quotas::register(&mut metrics, &self.quotas);
        let mut text = String::new();
        match encode(&mut text, &metrics) {
            Ok(()) => text,
            Err(_) => String::new(),
        }
    }

    fn retention(&self, metrics: &mut Metrics) {
        let (held, given_up) =
            (Family::<GroupLabel, Gauge>::default(), Family::<GroupLabel, Counter>::default());
        let (waiting, dropped) =
            (Family::<GroupLabel, Gauge>::default(), Family::<GroupLabel, Counter>::default());
        for (GroupId(group), waited) in self.retention_holds.all() {
            held.get_or_create(&GroupLabel { group }).set(waited.held_bytes as i64);
            given_up.get_or_create(&GroupLabel { group }).inc_by(waited.given_up_messages);
            waiting.get_or_create(&GroupLabel { group }).set(waited.held_for_subscriptions_bytes as i64);
            dropped.get_or_create(&GroupLabel { group }).inc_by(waited.dropped_messages);
        }
        let help = "Bytes that retention would remove, held for regions that have not received them";
        metrics.register("meridian_retention_held_for_regions_bytes", help, held);
        let help = "Messages that retention removed before a region received them";
        metrics.register("meridian_retention_given_up_messages", help, given_up);
        let help = "Bytes that retention would remove, held for subscriptions with unacked messages";
        metrics.register("meridian_retention_held_for_subscriptions_bytes", help, waiting);
        let help = "Messages that retention removed before a subscription acked them";
        metrics.register("meridian_retention_dropped_messages", help, dropped);
    }

    fn by_group(&self, metrics: &mut Metrics, groups: &[Arc<Group>]) {
        let relocated = Family::<ReplicaLabels, Gauge>::default();
        let (ends, starts, bytes, applied, terms) = (
            Family::<ReplicaLabels, Gauge>::default(),
            Family::<ReplicaLabels, Gauge>::default(),
            Family::<ReplicaLabels, Gauge>::default(),
            Family::<ReplicaLabels, Gauge>::default(),
            Family::<ReplicaLabels, Gauge>::default(),
        );
        for group in groups {
            let GroupId(id) = group.id();
            let role = if group.is_leader() { Role::Leader } else { Role::Follower };
            let label = ReplicaLabels { group: id, role };
            let state = group.view().applied();
            ends.get_or_create(&label).set(state.end.0 as i64);
            starts.get_or_create(&label).set(state.start.0 as i64);
            bytes.get_or_create(&label).set(state.log_bytes as i64);
            applied.get_or_create(&label).set(state.index.unwrap_or(0) as i64);
            let relocated_bytes = group.view().partition(|machine| machine.relocated_size().1);
            relocated.get_or_create(&label).set(relocated_bytes.unwrap_or(0) as i64);
            terms.get_or_create(&label).set(group.positions().0 as i64);
        }
        metrics.register("meridian_log_end", "Offset of the next message", ends);
        metrics.register("meridian_log_start", "First retained offset", starts);
        metrics.register("meridian_log_bytes", "Bytes of stored batches", bytes);
        let help = "Bytes of batches relocated to the end of the log for subscriptions";
        metrics.register("meridian_relocated_bytes", help, relocated);
        metrics.register("meridian_applied_index", "Last applied Raft index", applied);
        metrics.register("meridian_term", "Raft term", terms);
    }
}

/// The routes of the metrics listener.
pub fn router(source: Source) -> Router {
    Router::new()
        .route("/metrics", get(|State(source): State<Source>| async move { source.text() }))
        .route("/healthz", get(|| async { "ok\n" }))
        .with_state(source)
}
