//! Real processes as operator events see them.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use meridian_scenario::{Delay, Deployment, RouteBytes};

use crate::chance::Chance;
use crate::cluster::{Cluster, Node, RAFT_PORT, READY_MAX, binary};
use crate::disk::{DiskKind, incarnation};
use crate::fault::{Faults, Kind, Nemesis};
use crate::net::Placement;
use crate::regions::{Regions, Wire};
use crate::shell;

/// A changed peer port is the previous one plus this.
const PORT_STEP: u16 = 100;
/// The shortest and the longest time that a fault is held.
const HOLD_MS: (u64, u64) = (200, 1_500);

/// One cluster, or two linked regions.
#[derive(Debug)]
pub struct Processes<'a> {
    clusters: Vec<Arc<Cluster>>,
    faults: Vec<&'a Faults>,
    linked: Option<&'a Regions>,
    raft_ports: Vec<Cell<u16>>,
    /// For each region, the endpoints opened after those of `linked`, oldest first.
    endpoints: Vec<RefCell<Vec<Vec<Wire>>>>,
}

impl<'a> Processes<'a> {
    /// The clusters that `faults` act on. Where there are two, `linked` holds the same ones in the same order.
    pub fn new(faults: Vec<&'a Faults>, linked: Option<&'a Regions>) -> Self {
        Self {
            clusters: faults.iter().map(|faults| Arc::clone(faults.cluster())).collect(),
            raft_ports: faults.iter().map(|_| Cell::new(RAFT_PORT)).collect(),
            endpoints: faults.iter().map(|_| RefCell::default()).collect(),
            faults,
            linked,
        }
    }

    /// Runs `act` on a node that must be stopped.
    fn stopped<T>(&self, region: usize, id: u64, act: impl FnOnce(&mut Node) -> Result<T>) -> Result<T> {
        let mut node = self.clusters[region].node(id)?;
        ensure!(!node.is_running(), "node {id} runs");
        act(&mut node)
    }
}

fn image(node: &Node) -> PathBuf {
    node.file("image")
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to).with_context(|| format!("removing {}", to.display()))?;
    }
    shell::run("cp", &["-a", "--sparse=always", &from.to_string_lossy(), &to.to_string_lossy()]).map(drop)
}

impl Deployment for Processes<'_> {
    type Region = Arc<Cluster>;

    fn regions(&self) -> &[Arc<Cluster>] {
        &self.clusters
    }

    async fn stop(&self, region: usize, id: u64) -> Result<()> {
        let mut node = self.clusters[region].node(id)?;
        ensure!(node.is_running(), "node {id} has exited:\n{}", node.log_tail());
        node.kill()
    }

    async fn start(&self, region: usize, id: u64) -> Result<()> {
        self.clusters[region].node(id)?.start()
    }

    fn wipe(&self, region: usize, id: u64) -> Result<()> {
        self.stopped(region, id, |node| node.disk().wipe())
    }

    fn back_up(&self, region: usize, id: u64) -> Result<()> {
        self.stopped(region, id, |node| copy_directory(&node.disk().data(), &image(node)))
    }

    fn restore(&self, region: usize, id: u64) -> Result<()> {
        self.stopped(region, id, |node| copy_directory(&image(node), &node.disk().data()))
    }

    fn recover_alone(&self, region: usize, id: u64) -> Result<()> {
        let others = self.clusters[region].ids().into_iter().filter(|other| *other != id);
        let lost = others.map(|other| other.to_string()).collect::<Vec<_>>().join(",");
        let config = self.stopped(region, id, |node| Ok(node.file("toml").display().to_string()))?;
        let consent = "--i-accept-that-acknowledged-messages-may-be-lost";
        let arguments = ["unsafe-recover", "--config", &config, "--lost", &lost, consent];
        shell::run(&binary()?.to_string_lossy(), &arguments).map(drop)
    }

    fn has_discarded_image(&self, region: usize, id: u64) -> Result<bool> {
        let mut node = self.clusters[region].node(id)?;
        if !node.is_running() {
            node.start()?;
        }
        Ok(incarnation(&node.disk().data())? != incarnation(&image(&node))?)
    }

    fn change_peer_addresses(&self, region: usize) -> Result<Vec<String>> {
        let port = self.raft_ports[region].get() + PORT_STEP;
        self.raft_ports[region].set(port);
        let ids = self.clusters[region].ids();
        ids.into_iter().map(|id| self.stopped(region, id, |node| node.set_raft_port(port))).collect()
    }

    fn delay(&self, region: usize, delays: &[Delay]) -> Result<()> {
        self.clusters[region].network().delay(self.raft_ports[region].get(), delays)
    }

    async fn cut_link(&self, cut: bool) {
        if let Some(regions) = self.linked {
            regions.names().for_each(|region| regions.isolate(region, cut));
        }
        for opened in &self.endpoints {
            opened.borrow().iter().flatten().for_each(|wire| wire.cut(cut));
        }
    }

    async fn new_endpoints(&self, region: usize) -> Result<Vec<String>> {
        let wires = Regions::wires_to(&self.clusters[region]).await?;
        let addresses = wires.iter().map(|wire| wire.address().to_string()).collect();
        self.endpoints[region].borrow_mut().push(wires);
        Ok(addresses)
    }

    fn route_bytes(&self, region: usize) -> RouteBytes {
        let first = self.linked.and_then(|regions| {
            let names: Vec<&str> = regions.names().collect();
            regions.carried_bytes(names[1 - region], names[region]).ok()
        });
        let mut bytes = RouteBytes { newest: first.unwrap_or_default(), older: 0 };
        for wires in self.endpoints[region].borrow().iter() {
            let newest = wires.iter().map(Wire::carried_bytes).sum();
            bytes = RouteBytes { newest, older: bytes.older + bytes.newest };
        }
        bytes
    }

    async fn inject_fault(&self, region: usize, mut chance: Chance) -> Result<()> {
        let cluster = &self.clusters[region];
        for id in cluster.ids() {
            cluster.await_ready(id, READY_MAX).await?;
        }
        let mut kinds = vec![Kind::Kill, Kind::Pause, Kind::PauseKill];
        if cluster.setup().placement == Placement::Namespaces {
            kinds.extend([Kind::Partition, Kind::Partition]);
        }
        if matches!(cluster.setup().disk, DiskKind::Image { .. } | DiskKind::Xfs { .. }) {
            kinds.extend([Kind::Power, Kind::PowerAll]);
        }
        let kind = chance.pick(&kinds);
        Nemesis::new(self.faults[region], chance).holding(HOLD_MS.0, HOLD_MS.1).once(kind).await
    }
}
