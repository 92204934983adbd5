//! Collects the status of geo-replication links from all nodes of the region.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::{NodeId, Offset};
use meridian_proto::admin as wire;
use meridian_proto::v1::ErrorReason::{PermissionDenied, Unauthenticated};

use super::geo::service;
use super::{Admin, paged};
use crate::{Client, Error};

/// The status of a region's outgoing and incoming replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GeoStatus {
    /// The region's name, or empty if the cluster has none.
    pub region: String,
    /// The status reported by each node that answered.
    pub nodes: BTreeMap<NodeId, NodeLinks>,
    /// The nodes that did not answer, each with the error.
    pub silent: BTreeMap<NodeId, String>,
}

/// The replication status of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLinks {
    /// The outgoing replication of the partitions that the node leads, per remote region.
    pub links: Vec<NodeLink>,
    /// The number of logs that the node is receiving from other regions.
    pub arriving_logs: usize,
    /// The last report about each remote log, including logs whose stream has ended.
    pub heard: Vec<HeardLog>,
    /// The number of rejections since the node started, by reason.
    pub refused: BTreeMap<String, u64>,
}

/// The last report about a log that is replicated from another region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeardLog {
    /// The topic's resource name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The region where the log's messages were published.
    pub origin: String,
    /// The local region has the log below this offset.
    pub watermark: Offset,
    /// The log's end at the time of the report.
    pub end: Offset,
    /// The approximate bytes between `watermark` and `end`.
    pub bytes: u64,
    /// The time between `watermark` and `end`, in milliseconds of the origin's clock.
    pub ms: u64,
    /// The time since the report.
    pub silent: Duration,
}

/// One node's part of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLink {
    /// The remote region.
    pub region: String,
    /// `connecting`, `syncing`, `shipping`, `stalled`, `diverged` or `paused`.
    pub state: &'static str,
    /// The reason for a stall, or empty if the link is not stalled.
    pub reason: String,
    /// A human-readable explanation.
    pub detail: String,
    /// Whether a probe was answered recently and all logs are flowing.
    pub healthy: bool,
    /// Whether the bandwidth cap is delaying frames.
    pub throttled: bool,
    /// The bytes of frames sent since the node started.
    pub shipped_bytes: u64,
    /// The send rate over the last few seconds, in bytes per second.
    pub bytes_per_second: u64,
    /// The progress of each log, ordered by topic and partition.
    pub logs: Vec<LinkedLog>,
}

/// The replication progress of one log over a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkedLog {
    /// The topic's resource name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The region where the log's messages were published.
    pub origin: String,
    /// The remote region has the log below this offset.
    pub watermark: Offset,
    /// The log's end in the local region.
    pub end: Offset,
    /// The approximate bytes that the remote region lacks.
    pub lag_bytes: u64,
    /// An upper bound on the lag, in milliseconds of the origin's clock.
    pub lag_ms: u64,
    /// The reason for a stall, or empty if the log is not stalled.
    pub reason: String,
}

/// The feature levels that a region's links have negotiated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkLevels {
    by_region: BTreeMap<String, u32>,
}

impl LinkLevels {
    /// The level of the link to `region`: the lowest among the nodes that are connected to it. `None` while no node
    /// reports one.
    pub fn of(&self, region: &str) -> Option<u32> {
        self.by_region.get(region).copied()
    }

    fn note(&mut self, link: &wire::LinkStatus) {
        if let Some(level) = link.feature_level {
            let lowest = self.by_region.entry(link.region.clone()).or_insert(level);
            *lowest = level.min(*lowest);
        }
    }
}

impl LinkedLog {
    /// Returns the number of messages that the remote region lacks.
    pub fn lag_messages(&self) -> u64 {
        self.end.0.saturating_sub(self.watermark.0)
    }
}

impl GeoStatus {
    /// Returns the number of messages that `region` lacks, across all partitions.
    pub fn lag_messages(&self, region: &str) -> u64 {
        let links = self.nodes.values().flat_map(|node| &node.links).filter(|link| link.region == region);
        links.flat_map(|link| &link.logs).map(LinkedLog::lag_messages).sum()
    }
}

impl Admin {
    /// Returns the status of all links, by asking each node, at its advertised address, about the partitions that it
    /// leads. Nodes that do not answer within the operation timeout are listed in [`GeoStatus::silent`]. Fails if
    /// a node refuses the caller.
    pub async fn geo_status(&self) -> Result<GeoStatus, Error> {
        Ok(self.geo_status_with_levels().await?.0)
    }

    /// As [`geo_status`](Self::geo_status), with the feature level of each link.
    pub async fn geo_status_with_levels(&self) -> Result<(GeoStatus, LinkLevels), Error> {
        let cluster = self.get_cluster(false).await?;
        let asked = cluster.nodes.into_iter().map(async |node| {
            let answer = match node.reachable {
                true => self.geo_status_at(&node.client_address).await.map_err(Some),
                false => Err(None),
            };
            (node.node, answer)
        });
        let (mut status, mut levels) = (GeoStatus::default(), LinkLevels::default());
        for (node, answer) in futures::future::join_all(asked).await {
            match answer {
                Ok(answer) => {
                    status.region.clone_from(&answer.region);
                    answer.links.iter().for_each(|link| levels.note(link));
                    status.nodes.insert(node, of_node(answer));
                }
                Err(Some(error)) if matches!(error.refusal(), Some(Unauthenticated | PermissionDenied)) => {
                    return Err(error);
                }
                Err(Some(error)) => drop(status.silent.insert(node, error.to_string())),
                Err(None) => drop(status.silent.insert(node, "the node is unreachable".to_owned())),
            }
        }
        Ok((status, levels))
    }

    async fn geo_status_at(&self, server: &str) -> Result<wire::GetGeoStatusResponse, Error> {
        let what = format!("get the geo status of {server}");
        let admin = Client::of_node(&self.shared, server)?.admin();
        let call = admin.shared.call(&what, |channel| paged::geo_status(service(channel)).boxed());
        call.await
    }
}

fn of_node(answer: wire::GetGeoStatusResponse) -> NodeLinks {
    NodeLinks {
        links: answer.links.into_iter().map(of_link).collect(),
        arriving_logs: answer.arriving.iter().map(|stream| stream.logs.len()).sum(),
        heard: answer
            .arriving
            .into_iter()
            .flat_map(|stream| stream.logs)
            .chain(answer.last_heard)
            .filter_map(of_heard)
            .collect(),
        refused: answer.refused.into_iter().collect(),
    }
}

/// Returns `None` if there has been no report about the log yet.
fn of_heard(log: wire::ArrivingLog) -> Option<HeardLog> {
    Some(HeardLog {
        topic: log.topic,
        partition: log.partition,
        origin: log.origin,
        watermark: Offset(log.watermark),
        end: Offset(log.watermark.saturating_add(log.lag_messages?)),
        bytes: log.lag_bytes.unwrap_or(0),
        ms: log.lag_ms.unwrap_or(0),
        silent: Duration::from_millis(log.silent_ms?),
    })
}

fn of_link(link: wire::LinkStatus) -> NodeLink {
    let state = match link.state() {
        wire::LinkState::Connecting | wire::LinkState::Unspecified => "connecting",
        wire::LinkState::Syncing => "syncing",
        wire::LinkState::Shipping => "shipping",
        wire::LinkState::Stalled => "stalled",
        wire::LinkState::Diverged => "diverged",
        wire::LinkState::Paused => "paused",
    };
    NodeLink {
        state,
        region: link.region,
        reason: link.reason,
        detail: link.detail,
        healthy: link.healthy,
        throttled: link.throttled,
        shipped_bytes: link.shipped_bytes,
        bytes_per_second: link.bytes_per_second,
        logs: link.logs.into_iter().map(of_log).collect(),
    }
}

fn of_log(log: wire::ShippedLog) -> LinkedLog {
    LinkedLog {
        topic: log.topic,
        partition: log.partition,
        origin: log.origin,
        watermark: Offset(log.watermark),
        end: Offset(log.end),
        lag_bytes: log.lag_bytes,
        lag_ms: log.lag_ms,
        reason: log.reason,
    }
}
