//! Several regions, each its own cluster, joined by proxies that can cut and delay traffic.

mod linking;
mod wire;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::arena::{Evidence, clients_log};
use crate::cluster::{Cluster, GEO_PORT, Setup};
use crate::run::Run;
use crate::wait;

pub use wire::{Condition, Wire};

/// How long a cluster that is formed may take to know its region's name.
const NAMED_MAX: Duration = Duration::from_secs(10);

/// Regions by name, and a wire from each to each node of each other. Dropping them ends their processes; dropped before
/// [`Regions::finish`], they keep everything as evidence and say where.
#[derive(Debug)]
pub struct Regions {
    clusters: BTreeMap<String, Arc<Cluster>>,
    /// From a region, to a region: one wire for each node there.
    wires: BTreeMap<(String, String), Vec<Wire>>,
    /// Nothing is kept when they are dropped.
    is_done: bool,
}

impl Regions {
    /// Starts a cluster for each name, all made of the same, and waits until each is formed. No links yet.
    ///
    /// # Errors
    /// If a node does not come up.
    pub async fn start(name: &str, regions: &[&str], setup: Setup) -> Result<Self> {
        let mut clusters = BTreeMap::new();
        for region in regions {
            let run = Arc::new(Run::begin(&format!("{name}-{region}"))?);
            let evidence = Evidence::of(&run);
            if clusters.is_empty() {
                clients_log::write_to(&run.folder().join("clients.log"))?;
            }
            let setup = Setup { region: Some((*region).to_owned()), ..setup.clone() };
            let cluster = Cluster::start(run, setup).await?;
            await_named(&cluster, region).await?;
            evidence.not_needed();
            clusters.insert((*region).to_owned(), cluster);
        }
        let mut wires = BTreeMap::new();
        for from in clusters.keys() {
            for (to, cluster) in clusters.iter().filter(|(to, _)| *to != from) {
                wires.insert((from.clone(), to.clone()), Self::wires_to(cluster).await?);
            }
        }
        Ok(Self { clusters, wires, is_done: false })
    }

    /// The test is over and passed: removes its traces.
    pub fn finish(self) {
        drop(self.without_evidence());
    }

    /// Whatever becomes of them, they leave nothing behind: a benchmark's data is large, and proves nothing.
    pub fn without_evidence(mut self) -> Self {
        self.is_done = true;
        self
    }

    /// Their names, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.clusters.keys().map(String::as_str)
    }

    /// One of them.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn cluster(&self, region: &str) -> Result<&Arc<Cluster>> {
        self.clusters.get(region).with_context(|| format!("there is no region {region}"))
    }

    /// Where one region reaches the nodes of another, through wires.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn endpoints(&self, from: &str, to: &str) -> Result<Vec<String>> {
        Ok(self.between(from, to)?.iter().map(|wire| wire.address().to_string()).collect())
    }

    /// Opens a wire to each node of a region, for another region to use.
    pub(crate) async fn wires_to(cluster: &Cluster) -> Result<Vec<Wire>> {
        let mut wires = Vec::new();
        for node in cluster.ids() {
            let address: Ipv4Addr = cluster.network().address(node);
            wires.push(Wire::to(SocketAddr::new(address.into(), GEO_PORT)).await?);
        }
        Ok(wires)
    }

    /// Makes the wires from one region to another otherwise.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn set(&self, from: &str, to: &str, condition: Condition) -> Result<()> {
        self.between(from, to)?.iter().for_each(|wire| wire.set(condition));
        Ok(())
    }

    /// Makes all wires otherwise.
    pub fn set_all(&self, condition: Condition) {
        self.wires.values().flatten().for_each(|wire| wire.set(condition));
    }

    /// Cuts a region off from all others, in both directions of every connection, or mends that.
    pub fn isolate(&self, region: &str, cut: bool) {
        let touching = self.wires.iter().filter(|((from, to), _)| from == region || to == region);
        touching.flat_map(|(_, wires)| wires).for_each(|wire| wire.cut(cut));
    }

    /// Breaks the connections of one of all wires, whichever this number means.
    pub fn reset(&self, number: u64) {
        let wires: Vec<&Wire> = self.wires.values().flatten().collect();
        if let Some(wire) = wires.get(number as usize % wires.len().max(1)) {
            wire.reset();
        }
    }

    /// Keeps what passes all wires from now on.
    pub fn record(&self) {
        self.wires.values().flatten().for_each(Wire::record);
    }

    /// What was kept of the wires from one region to another, answers included, one entry for each direction of each
    /// connection.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn recorded(&self, from: &str, to: &str) -> Result<Vec<Vec<u8>>> {
        Ok(self.between(from, to)?.iter().flat_map(Wire::recorded).collect())
    }

    /// Bytes that have arrived through the wires from one region to another, answers included.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn carried_bytes(&self, from: &str, to: &str) -> Result<u64> {
        Ok(self.between(from, to)?.iter().map(Wire::carried_bytes).sum())
    }

    /// Packets that all wires lost.
    pub fn lost_packets(&self) -> u64 {
        self.wires.values().flatten().map(Wire::lost_packets).sum()
    }

    fn between(&self, from: &str, to: &str) -> Result<&Vec<Wire>> {
        let key = (from.to_owned(), to.to_owned());
        self.wires.get(&key).with_context(|| format!("there is no link proxy from {from} to {to}"))
    }
}

impl Drop for Regions {
    fn drop(&mut self) {
        if !self.is_done {
            self.clusters.values().for_each(|cluster| drop(Evidence::of(cluster.run())));
        }
    }
}

async fn await_named(cluster: &Cluster, region: &str) -> Result<()> {
    let client = cluster.client(1)?;
    wait::until(&format!("region {region} to be named"), NAMED_MAX, async || {
        client.admin().list_links().await.ok()?.here.map(drop)
    })
    .await
}
