//! Starts and stops a node, whose disk, network and clock all come in through [`NodeParts`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::bootstrap::BootstrapState;
use meridian_cluster::comparison::Comparison;
use meridian_cluster::control_plane::ControlPlane;
use meridian_cluster::reconcile::{self, DiskSpace, FileSystem, UnlimitedDisk, WrongRegion};
use meridian_cluster::storage_format::StorageFormat;
use meridian_config::{Config, ListenConfig};
use meridian_geo_replicator::ReplicationProgress;
use meridian_identity::IdentityError;
use meridian_model::topology::NodeAddresses;
use meridian_model::{Clock, Incarnation, NodeId};
use meridian_net::listen::{Bound, Listen};
use meridian_net::servers::{Lifecycle, ListenerFailed};
use meridian_net::tls::{Tls, TlsError};
use meridian_quota::Quotas;
use meridian_raft::log_store::TailBudget;
use meridian_raft::rollback::RolledBack;
use meridian_raft::transport::{AddressBook, Dial, Links, RateLimiter, TlsDial};
use meridian_raft::unsafe_recovery::Fence;
use meridian_raft::{
    FailureDetector, FastFailover, GroupParts, HeartbeatTicker, PeerClocks, Renewal, Supervisor, TaskPanicked,
};
use meridian_replica::Replicas;
use meridian_storage::{Disk, EngineError, Writer, WriterHandle};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::advertised::{self, Advertised, BoundAddresses};
use crate::wiring::{Listeners, Wiring, load_gate};
use crate::{rollback, writer_thread};

/// How long a write may stall before the node stops, so that other nodes take over its leaderships.
const STALL_MAX: Duration = Duration::from_secs(10);
/// How long a stopping node waits for its leaderships to be transferred.
const HANDOVER_MAX: Duration = Duration::from_secs(3);

/// A node's external dependencies. The simulator replaces all of them.
pub struct NodeParts {
    /// Read access to the storage engine.
    pub disk: Disk,
    /// The writer of the same engine. [`Node::start`] starts it.
    pub writer: Writer,
    /// The handle through which writes are submitted to `writer`.
    pub writes: WriterHandle,
    /// Whether the writer runs on a dedicated thread instead of as a task.
    pub writer_thread: bool,
    /// Connects to other nodes. Ignored if TLS is configured, in which case connections use TCP.
    pub dial: Arc<dyn Dial>,
    /// Binds this node's listeners.
    pub listen: Arc<dyn Listen>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The incarnation of the data directory.
    pub incarnation: Incarnation,
    /// Whether an earlier incarnation's data was quarantined. If so, the node joins its cluster and never forms one.
    pub may_only_join: bool,
    /// Returns freed memory to the operating system immediately.
    pub release_memory: fn(),
    /// The data directory, whose free space is monitored and in which damaged data is kept. With `None`, disk space is
    /// treated as unlimited.
    pub data_dir: Option<PathBuf>,
}

/// Why a node failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A listener could not be bound.
    #[error("cannot listen on {address} ({key}): {error}; is another process using it?")]
    Listen {
        /// The configuration key.
        key: &'static str,
        /// The address that could not be bound.
        address: String,
        /// The error from binding.
        error: std::io::Error,
    },
    /// The Raft listener has a wildcard address, and no address for other nodes could be determined.
    #[error(
        "listen.raft is {0}, which other nodes cannot connect to, and this node's address cannot be determined \
         because there is no route to any node in cluster.nodes: set listen.advertise_raft"
    )]
    NoAdvertisedAddress(String),
    /// The TLS configuration is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The `[auth]` section is unusable.
    #[error(transparent)]
    Auth(#[from] IdentityError),
    /// The storage engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The control replica could not be opened.
    #[error("cannot open this node's replica of the control group: {0}")]
    Control(std::io::Error),
    /// The cluster belongs to a different region than the configured one.
    #[error(transparent)]
    WrongRegion(#[from] WrongRegion),
    /// A background task panicked.
    #[error(transparent)]
    Task(#[from] TaskPanicked),
    /// The disk has lost state that a peer has seen, and the node no longer takes part in Raft. The caller must restart
    /// it with an empty engine, a new incarnation and `may_only_join`.
    #[error(transparent)]
    RolledBack(#[from] RolledBack),
    /// A listener stopped.
    #[error(transparent)]
    Listener(#[from] ListenerFailed),
}

/// A running node.
pub struct Node {
    own: NodeId,
    addresses: NodeAddresses,
    metrics: Option<String>,
    admin: Option<String>,
    geo: Option<String>,
    registry: Arc<Replicas>,
    control: Arc<ControlPlane>,
    comparison: Arc<Comparison>,
    writes: WriterHandle,
    disk: Disk,
    tasks: Vec<JoinHandle<()>>,
    supervisor: Supervisor,
    failures: tokio::sync::mpsc::Receiver<NodeError>,
    stop: watch::Sender<bool>,
}

/// A callback that stops the node with a component's error.
fn report_to<E: Into<NodeError>>(
    failed: &tokio::sync::mpsc::Sender<NodeError>,
) -> Arc<dyn Fn(E) + Send + Sync> {
    let failed = failed.clone();
    // The first error stops the node, so one that finds the channel full or closed is not needed.
    Arc::new(move |error| drop(failed.try_send(error.into())))
}

async fn bind(listen: &Arc<dyn Listen>, key: &'static str, address: &str) -> Result<Bound, NodeError> {
    let bound = listen.bind(address).await;
    bound.map_err(|error| NodeError::Listen { key, address: address.to_string(), error })
}

async fn bind_all(listen: &Arc<dyn Listen>, config: &ListenConfig) -> Result<Listeners, NodeError> {
    let client = bind(listen, "listen.client", &config.client).await?;
    let raft = bind(listen, "listen.raft", &config.raft).await?;
    let admin = match &config.admin {
        Some(address) => Some(bind(listen, "listen.admin", address).await?),
        None => None,
    };
    let geo = match &config.geo {
        Some(address) => Some(bind(listen, "listen.geo", address).await?),
        None => None,
    };
    Ok(Listeners { client, raft, admin, geo })
}

/// An address book with the Raft addresses of the seed nodes.
fn seed_addresses(config: &Config) -> Arc<AddressBook> {
    let book = Arc::new(AddressBook::default());
    for node in &config.cluster.nodes {
        book.set(NodeId(node.id), &node.raft);
    }
    book
}

fn disk_space(data_dir: Option<PathBuf>) -> Arc<dyn DiskSpace> {
    match data_dir {
        Some(path) => Arc::new(FileSystem(path)),
        None => Arc::new(UnlimitedDisk),
    }
}

async fn load_tls(config: &Config, own: NodeId) -> Result<Option<Arc<Tls>>, TlsError> {
    let Some(files) = config.tls.clone() else { return Ok(None) };
    let (cluster, hosts) = (config.cluster.name.clone(), meridian_net::tls::advertised_hosts(config));
    let authenticates = config.auth.is_some();
    let loading = tokio::task::spawn_blocking(move || Tls::load(&files, &cluster, own, hosts, authenticates));
    loading.await.map_err(|error| TlsError::Unfit(error.to_string()))?.map(Some)
}

/// Creates the peer connection pool, with no connection open yet. `address` is this node's advertised Raft address.
fn peer_links(config: &Config, parts: &NodeParts, tls: Option<&Arc<Tls>>, address: &str) -> Arc<Links> {
    let own = NodeId(config.node.id);
    let secured = tls.map(|tls| Arc::new(TlsDial::new(Arc::clone(tls) as _)) as Arc<dyn Dial>);
    let dial = secured.unwrap_or_else(|| Arc::clone(&parts.dial));
    let book = seed_addresses(config);
    book.set(own, address);
    let clocks = PeerClocks::new(own, Arc::clone(&parts.clock));
    let detector = FailureDetector::new(config.timing().silence_max());
    Links::new(own, dial, book, clocks, detector, RateLimiter::new(config.membership.move_bytes_per_second))
}

fn group_parts(
    config: &Config,
    writer: WriterHandle,
    disk: Disk,
    links: Arc<Links>,
    clocks: Arc<PeerClocks>,
) -> GroupParts {
    let budget = TailBudget::new(config.raft.tail_bytes);
    GroupParts { writer, disk, budget, links, clocks, config: config.timing() }
}

/// Spawns the heartbeat ticker, fast failover, and the renewal of quiesced replicas.
fn spawn_liveness(
    parts: &GroupParts,
    registry: &Arc<Replicas>,
    detector: Arc<FailureDetector>,
    release_memory: fn(),
) -> [JoinHandle<()>; 3] {
    let timing = parts.config;
    let heartbeat = Duration::from_millis(timing.heartbeat_ms);
    let ticker = HeartbeatTicker::new(Arc::clone(registry.groups()), heartbeat, timing.lease());
    let failover = FastFailover::new(Arc::clone(registry.groups()), detector);
    let renewal = Renewal::new(Arc::clone(registry.groups()), release_memory);
    let supervisor = parts.links.supervisor();
    [
        supervisor.spawn("heartbeat", ticker.run()),
        supervisor.spawn("fast failover", failover.run()),
        supervisor.spawn("replica renewal", renewal.run()),
    ]
}

impl Node {
    /// Starts a node: binds and serves its listeners, then forms or joins its cluster in the background.
    pub async fn start(config: Config, parts: NodeParts) -> Result<Node, NodeError> {
        let own = NodeId(config.node.id);
        let tls = load_tls(&config, own).await?;
        let listeners = bind_all(&parts.listen, &config.listen).await?;
        let admin = listeners.admin.as_ref().map(|bound| bound.address.clone());
        let bound = BoundAddresses::from(&listeners);
        let Advertised { addresses, geo } = advertised::of(&config, bound).await?;
        let links = peer_links(&config, &parts, tls.as_ref(), &addresses.raft);
        let fence = Fence::load(&parts.disk).await.map_err(NodeError::Control)?;
        links.addresses().fence(fence.lives.keys().copied().collect());
        let (clocks, detector) = (Arc::clone(links.clocks()), Arc::clone(links.failure_detector()));
        let format = StorageFormat::open(parts.disk.clone(), parts.data_dir.clone()).await?;
        writer_thread::start(parts.writer, parts.writer_thread).map_err(NodeError::Control)?;
        let (writer, disk) = (parts.writes.clone(), parts.disk.clone());
        let group_parts = group_parts(&config, writer, disk, Arc::clone(&links), Arc::clone(&clocks));
        let (registry, comparison) = (Arc::<Replicas>::default(), Arc::<Comparison>::default());
        let control = ControlPlane::new(own, &config.cluster.name, Arc::clone(&registry), Arc::clone(&links));
        let active_links = watch::Sender::new(None);
        let wiring = Wiring {
            own,
            incarnation: parts.incarnation,
            config: config.clone(),
            addresses: addresses.clone(),
            registry: Arc::clone(&registry),
            control: Arc::clone(&control),
            quotas: Quotas::new(&control, &registry, &links),
            links,
            clocks,
            parts: group_parts.clone(),
            bootstrap: Arc::new(BootstrapState::default()),
            format: Arc::new(format),
            may_only_join: parts.may_only_join,
            data_dir: parts.data_dir.clone(),
            comparison: Arc::clone(&comparison),
            destinations: Arc::new(ReplicationProgress::new(&control, &registry, active_links.subscribe())),
            active_links,
            dial: parts.dial,
            retention_holds: Arc::default(),
            publishing: Arc::default(),
            gate: load_gate(&config, &control)?,
            tls,
        };
        let (stop, stopped) = watch::channel(false);
        let (failed, failures) = tokio::sync::mpsc::channel(8);
        let supervisor = group_parts.links.supervisor().clone();
        let lifecycle = Lifecycle { stopped, failed: report_to(&failed), supervisor: supervisor.clone() };
        let detection = rollback::start(&wiring, &lifecycle, failed.clone()).await?;
        let mut tasks = wiring.serve(listeners, &lifecycle);
        let metrics = wiring.serve_metrics(&mut tasks).await?;
        tasks.extend(wiring.spawn_reconcilers(disk_space(parts.data_dir), report_to(&failed)));
        tasks.extend(spawn_liveness(&group_parts, &registry, detector, parts.release_memory));
        tasks.extend([detection, wiring.join_cluster(failed)]);
        Ok(Node {
            own,
            addresses,
            metrics,
            admin,
            geo,
            registry,
            control,
            comparison,
            writes: parts.writes,
            disk: parts.disk,
            tasks,
            supervisor,
            failures,
            stop,
        })
    }

    /// The node's id.
    pub fn id(&self) -> NodeId {
        self.own
    }

    /// The advertised client and Raft addresses.
    pub fn addresses(&self) -> &NodeAddresses {
        &self.addresses
    }

    /// The address of the metrics listener, if there is one.
    pub fn metrics_address(&self) -> Option<&str> {
        self.metrics.as_deref()
    }

    /// The address of the admin listener, if it is separate from the client listener.
    pub fn admin_address(&self) -> Option<&str> {
        self.admin.as_deref()
    }

    /// The advertised address of the geo listener, if there is one.
    pub fn geo_address(&self) -> Option<&str> {
        self.geo.as_deref()
    }

    /// The replicas on this node.
    pub fn registry(&self) -> &Arc<Replicas> {
        &self.registry
    }

    /// The node's access to the control group.
    pub fn control(&self) -> &Arc<ControlPlane> {
        &self.control
    }

    /// The results of comparing state digests with other nodes.
    pub fn comparison(&self) -> &Arc<Comparison> {
        &self.comparison
    }

    /// Waits until the node fails, and returns the cause. Cancel safe.
    pub async fn failed(&mut self) -> NodeError {
        let writes = self.writes.clone();
        tokio::select! {
            error = writes.failed() => error.into(),
            () = writes.stalled(STALL_MAX) => {
                EngineError::Io(format!("a disk write has been stalled for {STALL_MAX:?}")).into()
            }
            why = self.disk.damaged() => EngineError::Corruption(why).into(),
            panicked = self.supervisor.panicked() => panicked.into(),
            Some(error) = self.failures.recv() => error,
        }
    }

    /// Transfers the node's leaderships and then stops it, so that no client waits for an election.
    pub async fn leave(self) {
        let clocks = self.control.clocks();
        let why = "this node is stopping";
        reconcile::leadership::hand_over_all(&self.registry, clocks, why, HANDOVER_MAX).await;
        self.stop().await;
    }

    /// Stops serving, then stops the replicas. Everything that was acked is already on disk.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        for task in &self.tasks {
            task.abort();
        }
        for group in self.registry.all() {
            self.registry.remove(group.id());
            // A stuck replica must not keep the process alive; its data is safe without a clean shutdown.
            let _ = tokio::time::timeout(Duration::from_secs(2), group.shutdown()).await;
        }
    }
}
