//! Measures each node's CPU and memory use while its partitions are idle.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;

use super::region::{Region, TOPIC};
use crate::ProgressLog;
use crate::child::{self, Memory, memory_of};

/// Total publish rate over all partitions.
const MESSAGES_PER_S: u32 = 2_500;
/// Time allowed for replicas to release memory after the load.
const RELEASE_WAIT: Duration = Duration::from_secs(60);

/// One idle node.
#[derive(Clone, Debug, Serialize)]
pub(super) struct IdleNode {
    pub(super) node: u64,
    /// User and system time, in percent of one core.
    pub(super) cpu_percent: f64,
    pub(super) before: Memory,
    pub(super) after: Memory,
    pub(super) rss_kib_per_replica: f64,
    pub(super) anonymous_kib_per_replica: f64,
}

/// All idle nodes.
#[derive(Clone, Debug, Serialize)]
pub(super) struct IdleCost {
    pub(super) seconds: f64,
    pub(super) nodes: Vec<IdleNode>,
    pub(super) cpu_percent: f64,
    /// The highest resident memory per replica on any node.
    pub(super) kib_per_replica_max: f64,
}

impl IdleCost {
    pub(super) fn summary(&self) -> String {
        format!(
            "{:.1} % of one core for all nodes, at most {:.0} KiB resident per replica",
            self.cpu_percent, self.kib_per_replica_max
        )
    }
}

/// The memory of every node.
pub(super) fn memory(region: &Region) -> Result<BTreeMap<u64, Memory>> {
    region.pids()?.into_iter().map(|(node, pid)| Ok((node, memory_of(pid)?))).collect()
}

/// Publishes to every partition for a while, waits for memory to be released, and measures again.
pub(super) async fn after_work(
    region: &Region,
    progress: &ProgressLog,
    empty: &BTreeMap<u64, Memory>,
    works: Duration,
    rests: Duration,
) -> Result<IdleCost> {
    progress.print(format!("{MESSAGES_PER_S} messages/s over all partitions for {} s", works.as_secs()));
    let (servers, duration, rate) =
        (region.servers(), format!("{}s", works.as_secs()), MESSAGES_PER_S.to_string());
    let load = ["bench", "publish", "--output", "json", "--server", &servers, "--topic", TOPIC, "--existing"];
    let size = ["--size", "100", "--keys", "100000", "--rate", &rate, "--duration", &duration];
    let program = meridian_harness::cluster::binary()?;
    let report = child::json(&program, &[&load[..], &size[..]].concat()).await?;
    let errors = report["errors"].as_object();
    ensure!(errors.is_none_or(serde_json::Map::is_empty), "the load had errors: {errors:?}");
    let at_work = memory(region)?.values().map(|memory| memory.rss_kib).max().unwrap_or_default();
    progress.print(format!(
        "{} MiB resident under load; idle for {} s",
        at_work / 1024,
        (RELEASE_WAIT + rests).as_secs()
    ));
    tokio::time::sleep(RELEASE_WAIT).await;
    let rest = measure(region, empty, rests).await?;
    progress.print(rest.summary());
    Ok(rest)
}

pub(super) async fn measure(
    region: &Region,
    empty: &BTreeMap<u64, Memory>,
    takes: Duration,
) -> Result<IdleCost> {
    let pids = region.pids()?;
    let cpu = || pids.values().map(|pid| child::cpu_s_of(*pid)).collect::<Vec<f64>>();
    let (begun, before) = (Instant::now(), cpu());
    tokio::time::sleep(takes).await;
    let (seconds, after) = (begun.elapsed().as_secs_f64(), cpu());
    let full = memory(region)?;
    let replicas = f64::from(region.partitions);
    let mut nodes = Vec::new();
    for (number, node) in pids.keys().enumerate() {
        let (before_kib, after_kib) = (empty[node], full[node]);
        let each = |after: u64, before: u64| (after as f64 - before as f64) / replicas;
        nodes.push(IdleNode {
            node: *node,
            cpu_percent: (after[number] - before[number]) / seconds * 100.0,
            before: before_kib,
            after: after_kib,
            rss_kib_per_replica: each(after_kib.rss_kib, before_kib.rss_kib),
            anonymous_kib_per_replica: each(after_kib.anonymous_kib, before_kib.anonymous_kib),
        });
    }
    let cpu_percent = nodes.iter().map(|node| node.cpu_percent).sum();
    let kib_per_replica_max = nodes.iter().map(|node| node.rss_kib_per_replica).fold(0.0, f64::max);
    Ok(IdleCost { seconds, nodes, cpu_percent, kib_per_replica_max })
}
