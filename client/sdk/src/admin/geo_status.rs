//! How links to other regions stand, over all nodes of this one.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::{NodeId, Offset};
use meridian_proto::admin as wire;

use super::geo::service;
use super::{Admin, paged};
use crate::{Client, Error};

/// What a region ships, and what comes to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GeoStatus {
    /// The region. Empty: the cluster is in none.
    pub region: String,
    /// What each node that answered says.
    pub nodes: BTreeMap<NodeId, NodeLinks>,
    /// Nodes that did not answer, and why.
    pub silent: BTreeMap<NodeId, String>,
}

/// What one node says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLinks {
    /// The partitions that it leads, shipped to each other region.
    pub links: Vec<NodeLink>,
    /// Logs that other regions ship to it.
    pub arriving_logs: usize,
    /// What it heard last of logs of other regions, also of those whose stream ended.
    pub heard: Vec<HeardLog>,
    /// What it refused since it started, by reason.
    pub refused: BTreeMap<String, u64>,
}

/// A log of another region, as it was last heard of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeardLog {
    /// The topic's resource name.
    pub topic: String,
    /// Its partition.
    pub partition: u32,
    /// The region whose log it is.
    pub origin: String,
    /// What is here.
    pub watermark: Offset,
    /// Where it ended then.
    pub end: Offset,
    /// Bytes between both, about.
    pub bytes: u64,
    /// Milliseconds of the origin's time between both.
    pub ms: u64,
    /// For how long nothing was heard.
    pub silent: Duration,
}

/// One node's part of a link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLink {
    /// The other region.
    pub region: String,
    /// `connecting`, `syncing`, `shipping`, `stalled`, `diverged` or `paused`.
    pub state: &'static str,
    /// Why it is stalled. Empty: it is not.
    pub reason: String,
    /// In words.
    pub detail: String,
    /// A probe came back from the other side a short time ago, and everything travels.
    pub healthy: bool,
    /// The cap holds frames back.
    pub throttled: bool,
    /// Bytes of frames since the node started.
    pub shipped_bytes: u64,
    /// The same of the last seconds, for each second.
    pub bytes_per_second: u64,
    /// By topic and partition.
    pub logs: Vec<LinkedLog>,
}

/// How far a log is shipped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkedLog {
    /// The topic's resource name.
    pub topic: String,
    /// Its partition.
    pub partition: u32,
    /// The region whose log it is.
    pub origin: String,
    /// What the other region has.
    pub watermark: Offset,
    /// The end here.
    pub end: Offset,
    /// Bytes that the other region lacks, about.
    pub lag_bytes: u64,
    /// By the origin's own clock, in milliseconds, an upper bound.
    pub lag_ms: u64,
    /// Why it stands still. Empty: it does not.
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
    /// Messages that the other region lacks.
    pub fn lag_messages(&self) -> u64 {
        self.end.0.saturating_sub(self.watermark.0)
    }
}

impl GeoStatus {
    /// Messages that a region lacks, over all partitions.
    pub fn lag_messages(&self, region: &str) -> u64 {
        let links = self.nodes.values().flat_map(|node| &node.links).filter(|link| link.region == region);
        links.flat_map(|link| &link.logs).map(LinkedLog::lag_messages).sum()
    }
}

impl Admin {
    /// How links stand: each node is asked for the partitions that it leads, at the address under which the cluster knows
    /// it. Nodes that do not answer within the operation timeout are named as silent.
    pub async fn geo_status(&self) -> Result<GeoStatus, Error> {
        Ok(self.geo_status_with_levels().await?.0)
    }

    /// As [`geo_status`](Self::geo_status), with the feature level of each link.
    pub async fn geo_status_with_levels(&self) -> Result<(GeoStatus, LinkLevels), Error> {
        let cluster = self.get_cluster(false).await?;
        let asked = cluster.nodes.into_iter().map(async |node| {
            let answer = match node.reachable {
                true => self.geo_status_at(&node.client_address).await.map_err(|error| error.to_string()),
                false => Err("it has not been heard lately".to_owned()),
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
                Err(why) => drop(status.silent.insert(node, why)),
            }
        }
        Ok((status, levels))
    }

    async fn geo_status_at(&self, server: &str) -> Result<wire::GetGeoStatusResponse, Error> {
        let admin = Client::of_node(&self.shared, server)?.admin();
        let call = admin.shared.call("get geo status", |channel| paged::geo_status(service(channel)).boxed());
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

/// `None`: nothing was heard of it yet.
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
