//! A real node on a simulated machine, with its disk, its clock and its current run.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use meridian_config::{
    AuthConfig, ClusterConfig, Config, GeoConfig, ListenConfig, NodeConfig, SeedNodeConfig, StorageConfig,
};
use meridian_model::{Incarnation, Region};
use meridian_raft::runtime::next_random;
use meridian_replica::Replicas;
use meridian_server::{Node, NodeError, NodeParts};
use meridian_storage::{Disk, Engine, MemoryEngine, Writer};
use parking_lot::Mutex;

use crate::clock::SkewedClock;
use crate::disk::{self, TracedEngine};
use crate::net::Net;
use crate::trace::{Event, Trace};

const CLIENT_PORT: u16 = 7171;
pub(crate) const RAFT_PORT: u16 = 7172;
pub(crate) const GEO_PORT: u16 = 7175;

/// What a machine is before anything runs on it.
pub(crate) struct Site {
    /// Of its cluster, all nodes by the names of their hosts.
    pub(crate) cluster: Vec<String>,
    /// Which of them it is.
    pub(crate) nth: usize,
    /// Of which region the cluster is, if of any.
    pub(crate) region: Option<Region>,
    /// How long its disk takes for a write, in microseconds.
    pub(crate) disk_us: u64,
    /// The throughput of its disk, if that is limited.
    pub(crate) disk_bytes_per_second: Option<u32>,
    pub(crate) skew_ms: i64,
    /// From which the names of its disks follow: another one for each machine of a run.
    pub(crate) seed: String,
    /// Its disk will lie about syncs. The node is told, or it would report a rollback before the checkers see a loss.
    pub(crate) lies: bool,
    /// Whether active replicas get a new Raft instance now and then, which is a fault.
    pub(crate) renews_replicas: bool,
    /// The node's `[auth]` section.
    pub(crate) auth: Option<AuthConfig>,
}

impl Site {
    fn host(&self) -> &str {
        &self.cluster[self.nth]
    }
}

/// A disk and the name of its life.
struct DiskLife {
    engine: Arc<MemoryEngine>,
    incarnation: Incarnation,
    lives: u64,
    history: DiskHistory,
}

/// What has happened to a disk, as far as the node's runner must know.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DiskHistory {
    Intact,
    /// It is an older image, which the node may report.
    RolledBack,
    /// The node has reported that, and waits to be restarted.
    Reported,
    /// It is the empty disk that replaces a rolled-back one.
    Replacement,
}

/// A simulated machine. It outlives the process that runs on it.
pub(crate) struct Machine {
    site: Site,
    trace: Arc<Trace>,
    disk: Mutex<DiskLife>,
    /// The latest backup of the disk.
    image: Mutex<Option<(Arc<MemoryEngine>, Incarnation)>>,
    /// The port on which all nodes of its cluster listen for peers.
    raft_port: AtomicU16,
    clock: Arc<SkewedClock>,
    registry: Mutex<Option<Arc<Replicas>>>,
    /// How many replicas got a new instance of Raft while they were at work.
    renewed: AtomicU64,
}

/// Where clients reach a node.
pub(crate) fn client_address(host: &str) -> String {
    format!("{host}:{CLIENT_PORT}")
}

/// Where other regions reach a node.
pub(crate) fn geo_address(host: &str) -> String {
    format!("{host}:{GEO_PORT}")
}

fn incarnation(seed: &str, life: u64) -> Incarnation {
    let hash = blake3::hash(format!("{seed}/{life}").as_bytes());
    let mut id = [0; 16];
    id.copy_from_slice(&hash.as_bytes()[..16]);
    Incarnation(id)
}

impl Machine {
    pub(crate) fn new(site: Site, trace: Arc<Trace>) -> Arc<Self> {
        let disk = DiskLife {
            engine: Arc::default(),
            incarnation: incarnation(&site.seed, 0),
            lives: 0,
            history: DiskHistory::Intact,
        };
        let clock = Arc::new(SkewedClock::new(site.skew_ms));
        Arc::new(Self {
            site,
            trace,
            disk: Mutex::new(disk),
            image: Mutex::default(),
            raft_port: AtomicU16::new(RAFT_PORT),
            clock,
            registry: Mutex::default(),
            renewed: AtomicU64::new(0),
        })
    }

    /// The process of the node, until it fails by itself.
    pub(crate) async fn run(self: Arc<Self>) -> turmoil::Result {
        let host: Arc<str> = self.site.host().into();
        let (engine, incarnation, history) = {
            let disk = self.disk.lock();
            (Arc::clone(&disk.engine), disk.incarnation, disk.history)
        };
        let engine = TracedEngine { node: Arc::clone(&host), engine, trace: Arc::clone(&self.trace) };
        let engine: Arc<dyn Engine> = Arc::new(engine);
        let (mut writer, writes) = Writer::new(Arc::clone(&engine));
        if let Some(bytes_per_second) = self.site.disk_bytes_per_second {
            writer = writer.with_throughput(bytes_per_second);
        }
        let net = Net::new(host, Arc::clone(&self.trace));
        let parts = NodeParts {
            disk: Disk::inline(engine),
            writer: writer.with_latency(Duration::from_micros(self.site.disk_us)),
            writes,
            writer_thread: false,
            dial: Arc::new(net.clone()),
            listen: Arc::new(net),
            clock: Arc::clone(&self.clock) as _,
            incarnation,
            may_only_join: history == DiskHistory::Replacement,
            release_memory: || {},
            data_dir: None,
        };
        let mut node = Node::start(config(&self.site, self.raft_port.load(Ordering::Relaxed)), parts).await?;
        *self.registry.lock() = Some(Arc::clone(node.registry()));
        let registry = Arc::clone(node.registry());
        let error = tokio::select! {
            error = node.failed() => match error {
                NodeError::RolledBack(_) if history == DiskHistory::RolledBack => {
                    self.disk.lock().history = DiskHistory::Reported;
                    std::future::pending().await
                }
                error => error.to_string(),
            },
            error = self.renew(&registry), if self.site.renews_replicas => error.to_string(),
        };
        Err(format!("{} stopped unexpectedly: {error}", self.site.host()).into())
    }

    /// Renews one replica after the other, which other nodes do only to those at rest.
    async fn renew(&self, registry: &Replicas) -> std::io::Error {
        loop {
            tokio::time::sleep(Duration::from_millis(200 + next_random() % 800)).await;
            let partitions: Vec<_> =
                registry.all().into_iter().filter(|group| !group.id().is_control()).collect();
            let Some(group) = partitions.get(next_random() as usize % partitions.len().max(1)) else {
                continue;
            };
            match group.renew_while_active().await {
                Ok(renewed) => self.renewed.fetch_add(u64::from(renewed), Ordering::Relaxed),
                Err(error) => return error,
            };
        }
    }

    /// How many replicas were renewed at work.
    pub(crate) fn renewed(&self) -> u64 {
        self.renewed.load(Ordering::Relaxed)
    }

    /// What tells its cluster from others of the run: the host of the first node.
    pub(crate) fn cluster(&self) -> &str {
        &self.site.cluster[0]
    }

    /// The groups of the running node.
    pub(crate) fn registry(&self) -> Option<Arc<Replicas>> {
        self.registry.lock().clone()
    }

    /// The process is gone.
    pub(crate) fn stopped(&self) {
        *self.registry.lock() = None;
    }

    /// From now on the disk says that it has synced and has not.
    pub(crate) fn begin_lying(&self) {
        self.disk.lock().engine.lie_about_sync();
    }

    /// The power is gone: so is what was not synced, but perhaps for its first few writes.
    pub(crate) fn lose_power(&self, kept_writes: u64) {
        let told = format!("power loss, {kept_writes} writes kept");
        self.trace.record(Event::Engine, self.site.host(), told.as_bytes());
        self.disk.lock().engine.crash_keeping(kept_writes);
    }

    /// Somebody puts an empty disk in.
    pub(crate) fn wipe(&self) {
        self.trace.record(Event::Engine, self.site.host(), b"wiped");
        let mut disk = self.disk.lock();
        disk.lives += 1;
        disk.history = DiskHistory::Intact;
        disk.engine = Arc::default();
        disk.incarnation = incarnation(&self.site.seed, disk.lives);
    }

    /// Takes an image of the disk.
    pub(crate) fn back_up(&self) -> Result<()> {
        let disk = self.disk.lock();
        *self.image.lock() = Some((disk::duplicate(&disk.engine)?, disk.incarnation));
        Ok(())
    }

    /// Replaces the disk with its image.
    pub(crate) fn restore(&self) -> Result<()> {
        self.trace.record(Event::Engine, self.site.host(), b"restored");
        let (image, incarnation) = self.image.lock().clone().context("no image was taken")?;
        let mut disk = self.disk.lock();
        (disk.engine, disk.incarnation) = (disk::duplicate(&image)?, incarnation);
        disk.history = DiskHistory::RolledBack;
        Ok(())
    }

    /// Once the node has reported its rolled-back disk, restarts it with an empty one, as `meridian serve` does.
    pub(crate) fn restart_if_rolled_back(&self, sim: &mut turmoil::Sim<'_>) {
        if self.disk.lock().history == DiskHistory::Reported {
            sim.crash(self.site.host());
            self.stopped();
            self.wipe();
            self.disk.lock().history = DiskHistory::Replacement;
            sim.bounce(self.site.host());
        }
    }

    /// Whether the disk is in another incarnation than its image.
    pub(crate) fn has_discarded_image(&self) -> bool {
        let incarnation = self.disk.lock().incarnation;
        self.image.lock().as_ref().is_some_and(|(_, of_image)| *of_image != incarnation)
    }

    /// The disk of a stopped node, for `unsafe-recover`. After that, an image does not count as rolled back.
    pub(crate) fn engine_to_recover(&self) -> Arc<dyn Engine> {
        let mut disk = self.disk.lock();
        disk.history = DiskHistory::Intact;
        Arc::clone(&disk.engine) as _
    }

    /// Adds `step` to the port on which the node listens for peers and expects them. Returns its new peer address.
    pub(crate) fn move_raft_port(&self, step: u16) -> String {
        format!("{}:{}", self.site.host(), self.raft_port.fetch_add(step, Ordering::Relaxed) + step)
    }

    /// The wall clock jumps.
    pub(crate) fn jump_clock(&self, by_ms: i64) {
        self.clock.jump(by_ms);
    }
}

fn config(site: &Site, raft_port: u16) -> Config {
    let address = |nth: usize, port: u16| format!("{}:{port}", site.cluster[nth]);
    let founders = (0..site.cluster.len()).map(|nth| SeedNodeConfig {
        id: nth as u64 + 1,
        client: address(nth, CLIENT_PORT),
        raft: address(nth, raft_port),
        zone: format!("zone-{nth}"),
    });
    Config {
        node: NodeConfig {
            id: site.nth as u64 + 1,
            zone: format!("zone-{}", site.nth),
            data: PathBuf::new(),
            ready_file: None,
        },
        cluster: ClusterConfig {
            name: "simulated".into(),
            nodes: founders.collect(),
            initial_feature_level: None,
        },
        listen: ListenConfig {
            client: address(site.nth, CLIENT_PORT),
            raft: address(site.nth, raft_port),
            geo: site.region.is_some().then(|| address(site.nth, GEO_PORT)),
            ..ListenConfig::default()
        },
        tls: None,
        auth: site.auth.clone(),
        geo: site.region.clone().map(GeoConfig::new),
        raft: Default::default(),
        membership: Default::default(),
        storage: StorageConfig { unsafe_no_sync: site.lies, ..StorageConfig::default() },
        limits: Default::default(),
        log: Default::default(),
    }
}
