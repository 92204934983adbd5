//! The region being measured: three nodes in network namespaces, with the default configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use meridian_harness::cluster::{Cluster, Setup, Timing};
use meridian_harness::disk::DiskKind;
use meridian_harness::net::Placement;
use meridian_harness::run::Run;
use meridian_harness::{probe, probe::Capability};
use meridian_sdk::Client;
use meridian_sdk::admin::NewTopic;

use crate::ProgressLog;

pub(super) const TOPIC: &str = "many";
const LED_MAX: Duration = Duration::from_secs(120);
const SPREAD_MAX: Duration = Duration::from_secs(120);
/// How long leadership must be stable before the region counts as idle.
const STABLE_FOR: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A running region. Dropping it stops the nodes and removes their namespaces and data.
pub(super) struct Region {
    pub(super) cluster: Arc<Cluster>,
    pub(super) partitions: u32,
    client: Client,
    /// Declared after the cluster, so that the directory is removed last.
    _run: Arc<Run>,
}

/// How long creating a topic took.
#[derive(Clone, Copy, Debug)]
pub(super) struct CreationTimes {
    /// Until the call that creates it returned.
    pub(super) answered: Duration,
    /// Until every partition had a leader.
    pub(super) led: Duration,
}

impl Region {
    pub(super) async fn start(partitions: u32) -> Result<Self> {
        probe::require(&[Capability::Root, Capability::Namespaces, Capability::Filters])?;
        let run = Arc::new(Run::begin("partitions")?);
        let setup = Setup {
            placement: Placement::Namespaces,
            timing: Timing::Usual,
            disk: DiskKind::Folder,
            ..Setup::default()
        };
        let cluster = Cluster::start(Arc::clone(&run), setup).await?;
        let client = cluster.client(1)?;
        // Let startup work finish before memory is sampled.
        tokio::time::sleep(STABLE_FOR).await;
        Ok(Self { cluster, partitions, client, _run: run })
    }

    pub(super) async fn create(&self) -> Result<CreationTimes> {
        let begun = Instant::now();
        self.client.admin().create_topic(NewTopic::new(TOPIC, self.partitions)).await?;
        let answered = begun.elapsed();
        loop {
            let led = self.led().await?;
            if led.values().map(Vec::len).sum::<usize>() == self.partitions as usize {
                return Ok(CreationTimes { answered, led: begun.elapsed() });
            }
            if begun.elapsed() > LED_MAX {
                bail!("some partitions of topic {TOPIC} have no leader after {} s", LED_MAX.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn delete(&self) -> Result<()> {
        self.client.admin().delete_topic(TOPIC).await?;
        Ok(())
    }

    /// The partitions by the node that leads them.
    pub(super) async fn led(&self) -> Result<BTreeMap<u64, Vec<u32>>> {
        self.cluster.led(TOPIC).await
    }

    /// Waits until all nodes answer, every partition is led, and no node leads less than nine tenths of its share.
    pub(super) async fn spread(&self) -> Result<()> {
        let begun = Instant::now();
        let nodes = self.cluster.ids().len();
        let least = self.partitions as usize * 9 / (10 * nodes);
        loop {
            let led = self.led().await?;
            let all = led.values().map(Vec::len).sum::<usize>() == self.partitions as usize;
            if all && led.len() == nodes && led.values().all(|led| led.len() >= least) {
                return Ok(());
            }
            if begun.elapsed() > SPREAD_MAX {
                let counts: BTreeMap<u64, usize> = led.iter().map(|(node, led)| (*node, led.len())).collect();
                bail!(
                    "leaders are not balanced after {} s; leaders per node: {counts:?}",
                    SPREAD_MAX.as_secs()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until no node has a replica of any topic, so that deletions do not affect the next measurement.
    pub(super) async fn await_empty(&self) -> Result<()> {
        let begun = Instant::now();
        for id in self.cluster.ids() {
            while self.cluster.ask(id).await?.groups.iter().any(|group| !group.topic.is_empty()) {
                ensure!(begun.elapsed() < SPREAD_MAX, "node {id} still has replicas of deleted topics");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Waits until leadership is balanced and has been stable for `stable_for`. Returns the partitions by leader.
    pub(super) async fn steady(&self, stable_for: Duration) -> Result<BTreeMap<u64, Vec<u32>>> {
        self.spread().await?;
        let begun = Instant::now();
        let (mut seen, mut since) = (self.led().await?, Instant::now());
        while since.elapsed() < stable_for {
            ensure!(begun.elapsed() < SPREAD_MAX, "the leaders of topic {TOPIC} keep moving");
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = self.led().await?;
            if now != seen {
                (seen, since) = (now, Instant::now());
            }
        }
        Ok(seen)
    }

    /// Waits until the region is idle.
    pub(super) async fn settle(&self, progress: &ProgressLog) -> Result<()> {
        let seen = self.steady(STABLE_FOR).await?;
        let counts: Vec<String> =
            seen.iter().map(|(node, led)| format!("node {node}: {}", led.len())).collect();
        progress.print(format!("leadership is stable; {}", counts.join(", ")));
        Ok(())
    }

    /// The process id of every node.
    pub(super) fn pids(&self) -> Result<BTreeMap<u64, u32>> {
        let mut pids = BTreeMap::new();
        for id in self.cluster.ids() {
            match self.cluster.node(id)?.pid() {
                Some(pid) => drop(pids.insert(id, pid)),
                None => bail!("node {id} is not running"),
            }
        }
        Ok(pids)
    }

    /// Creates a separate client, as an application would.
    pub(super) fn client(&self, seed: u64) -> Result<Client> {
        self.cluster.client(seed)
    }

    /// The nodes' client addresses.
    pub(super) fn servers(&self) -> String {
        let addresses = self.cluster.ids().into_iter().map(|id| self.cluster.address(id));
        addresses.collect::<Vec<_>>().join(",")
    }
}
