//! A node: its rooms, wired. Everything that touches the world comes in through [`NodeParts`].

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_config::{Config, ListenConfig};
use meridian_model::topology::NodeAddresses;
use meridian_model::{Clock, Incarnation, NodeId, Region};
use meridian_raft::alone::Fence;
use meridian_raft::log_store::TailBudget;
use meridian_raft::network::{AddressBook, Dial, Links, Pace, TlsDial};
use meridian_raft::rollback::RolledBack;
use meridian_raft::{
    ClockBook, GroupParts, Metronome, Registry, Renewal, Signs, Supervisor, TaskPanicked, Vigil,
};
use meridian_storage::{Disk, EngineError, Writer, WriterHandle};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::advertised::{self, Advertised, BoundAddresses};
use crate::authentication::Authenticate;
use crate::comparison::Comparison;
use crate::control_plane::ControlPlane;
use crate::formation::Founding;
use crate::geo::Shipped;
use crate::keeper::{self, DiskSpace, Endless, FileSystem};
use crate::listen::{Bound, Listen};
use crate::rooms::{Listeners, Rooms};
use crate::server::Life;
use crate::storage_format::StorageFormat;
use crate::tls::{Tls, TlsError};
use crate::{rollback, writer_thread};

/// How long a write may hang before the node gives up, so that another one leads.
const STALL_MAX: Duration = Duration::from_secs(10);
/// How long handing over may take before a node stops all the same.
const GOODBYE_MAX: Duration = Duration::from_secs(3);

/// What a node stands on: replaced as a whole by the simulator.
pub struct NodeParts {
    /// The engine, for reading.
    pub disk: Disk,
    /// The writer over the same engine; started here.
    pub writer: Writer,
    /// The handle to it.
    pub writes: WriterHandle,
    /// Whether the writer gets a thread of its own, or a task.
    pub writer_thread: bool,
    /// How other nodes are reached. Not asked where the configuration has TLS: then they are over TCP.
    pub dial: Arc<dyn Dial>,
    /// How this node is reached.
    pub listen: Arc<dyn Listen>,
    /// Who tells clients and operators from strangers.
    pub authentication: Arc<dyn Authenticate>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// This life of the disk.
    pub incarnation: Incarnation,
    /// Damaged data was set aside before this life: it joins its cluster and never founds one.
    pub may_only_join: bool,
    /// Gives memory that was freed back to the system at once.
    pub release_memory: fn(),
    /// The data folder: its space is watched, and what is damaged is kept there. `None`: a disk without end.
    pub watched_folder: Option<PathBuf>,
}

/// Why a node does not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A listener could not be bound.
    #[error("cannot listen on {address} ({key}): {error}; is another process using it?")]
    Listen {
        /// The configuration key.
        key: &'static str,
        /// The address.
        address: String,
        /// Why.
        error: std::io::Error,
    },
    /// The raft listener has a wildcard address, and nothing says how other nodes reach it.
    #[error(
        "listen.raft is {0}, which other nodes cannot connect to, and no node of cluster.nodes has a route from here \
         that would show this node's address: set listen.advertise_raft"
    )]
    NoAdvertisedAddress(String),
    /// TLS is not fit for use.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The engine failed while the node ran.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The control replica could not be opened.
    #[error("the control group could not be opened: {0}")]
    Control(std::io::Error),
    /// The cluster is another region.
    #[error(
        "this node was told that it is in the region {told}, and its cluster is the region {named}: say \
         `region = \"{named}\"` under `[geo]`, or check cluster.name and cluster.nodes if it should be in another cluster"
    )]
    OtherRegion {
        /// By its configuration.
        told: Region,
        /// By the control group.
        named: Region,
    },
    /// A background task panicked.
    #[error(transparent)]
    Task(#[from] TaskPanicked),
    /// The disk has lost state that a peer has seen, and the node takes no part in Raft any more. Whoever runs it
    /// starts it again with an empty engine, a new incarnation and `may_only_join`.
    #[error(transparent)]
    RolledBack(#[from] RolledBack),
    /// A server stopped.
    #[error("the {0} listener failed: {1}")]
    Server(&'static str, String),
}

/// A running node.
pub struct Node {
    own: NodeId,
    addresses: NodeAddresses,
    metrics: Option<String>,
    admin: Option<String>,
    geo: Option<String>,
    registry: Arc<Registry>,
    control: Arc<ControlPlane>,
    comparison: Arc<Comparison>,
    writes: WriterHandle,
    disk: Disk,
    tasks: Vec<JoinHandle<()>>,
    supervisor: Supervisor,
    failures: tokio::sync::mpsc::Receiver<NodeError>,
    stop: watch::Sender<bool>,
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

/// Where the cluster's first nodes are.
fn founders(config: &Config) -> Arc<AddressBook> {
    let book = Arc::new(AddressBook::default());
    for node in &config.cluster.nodes {
        book.set(NodeId(node.id), &node.raft);
    }
    book
}

fn space(watched: Option<PathBuf>) -> Arc<dyn DiskSpace> {
    match watched {
        Some(folder) => Arc::new(FileSystem(folder)),
        None => Arc::new(Endless),
    }
}

async fn load_tls(config: &Config, own: NodeId) -> Result<Option<Arc<Tls>>, TlsError> {
    let Some(files) = config.tls.clone() else { return Ok(None) };
    let (cluster, hosts) = (config.cluster.name.clone(), crate::tls::advertised_hosts(config));
    let loading = tokio::task::spawn_blocking(move || Tls::load(&files, &cluster, own, hosts));
    loading.await.map_err(|error| TlsError::Unfit(error.to_string()))?.map(Some)
}

/// The connections to the other nodes, none of them open yet. `address` is where they reach this one.
fn peer_links(config: &Config, parts: &NodeParts, tls: Option<&Arc<Tls>>, address: &str) -> Arc<Links> {
    let own = NodeId(config.node.id);
    let secured = tls.map(|tls| Arc::new(TlsDial::new(Arc::clone(tls) as _)) as Arc<dyn Dial>);
    let dial = secured.unwrap_or_else(|| Arc::clone(&parts.dial));
    let book = founders(config);
    book.set(own, address);
    let clocks = ClockBook::new(own, Arc::clone(&parts.clock));
    let signs = Signs::new(config.timing().silence_max());
    Links::new(own, dial, book, clocks, signs, Pace::new(config.membership.move_bytes_per_second))
}

fn group_parts(
    config: &Config,
    writer: WriterHandle,
    disk: Disk,
    links: Arc<Links>,
    clocks: Arc<ClockBook>,
) -> GroupParts {
    let budget = TailBudget::new(config.raft.tail_bytes);
    GroupParts { writer, disk, budget, links, clocks, precedence: Arc::default(), config: config.timing() }
}

/// Who says that this node lives, who notices that others do not, and who sees to replicas at rest.
fn keep_time(
    parts: &GroupParts,
    registry: &Arc<Registry>,
    signs: Arc<Signs>,
    release_memory: fn(),
) -> [JoinHandle<()>; 3] {
    let timing = parts.config;
    let heartbeat = Duration::from_millis(timing.heartbeat_ms);
    let metronome = Metronome::new(Arc::clone(registry), heartbeat, timing.lease());
    let vigil = Vigil::new(Arc::clone(registry), signs, Arc::clone(&parts.precedence));
    let renewal = Renewal::new(Arc::clone(registry), release_memory);
    let supervisor = parts.links.supervisor();
    [
        supervisor.spawn("heartbeat", metronome.keep()),
        supervisor.spawn("fast failover", vigil.keep()),
        supervisor.spawn("replica renewal", renewal.keep()),
    ]
}

impl Node {
    /// Starts a node: binds its listeners, serves, and brings it into its cluster in the background.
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
        let (clocks, signs) = (Arc::clone(links.clocks()), Arc::clone(links.signs()));
        let format = StorageFormat::open(parts.disk.clone(), parts.watched_folder.clone()).await?;
        writer_thread::start(parts.writer, parts.writer_thread).map_err(NodeError::Control)?;
        let (writer, disk) = (parts.writes.clone(), parts.disk.clone());
        let group_parts = group_parts(&config, writer, disk, Arc::clone(&links), Arc::clone(&clocks));
        let (registry, comparison) = (Arc::<Registry>::default(), Arc::<Comparison>::default());
        let control = ControlPlane::new(own, &config.cluster.name, Arc::clone(&registry), Arc::clone(&links));
        let links_at_work = watch::Sender::new(None);
        let rooms = Rooms {
            own,
            incarnation: parts.incarnation,
            config: config.clone(),
            addresses: addresses.clone(),
            registry: Arc::clone(&registry),
            control: Arc::clone(&control),
            links,
            clocks,
            parts: group_parts.clone(),
            founding: Arc::new(Founding::default()),
            format: Arc::new(format),
            may_only_join: parts.may_only_join,
            folder: parts.watched_folder.clone(),
            comparison: Arc::clone(&comparison),
            destinations: Arc::new(Shipped::new(&control, &registry, links_at_work.subscribe())),
            links_at_work,
            dial: parts.dial,
            waits: Arc::default(),
            publishing: Arc::default(),
            authentication: parts.authentication,
            tls,
        };
        let (stop, stopped) = watch::channel(false);
        let (failed, failures) = tokio::sync::mpsc::channel(8);
        let supervisor = group_parts.links.supervisor().clone();
        let life = Life { stopped, failed: failed.clone(), supervisor: supervisor.clone() };
        let detection = rollback::start(&rooms, &life).await?;
        let mut tasks = rooms.serve(listeners, &life);
        let metrics = rooms.serve_metrics(&mut tasks).await?;
        tasks.extend(rooms.keep(space(parts.watched_folder), &life));
        tasks.extend(keep_time(&group_parts, &registry, signs, parts.release_memory));
        tasks.extend([detection, rooms.join_cluster(failed)]);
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

    /// This node.
    pub fn id(&self) -> NodeId {
        self.own
    }

    /// Where it can be reached.
    pub fn addresses(&self) -> &NodeAddresses {
        &self.addresses
    }

    /// Where its metrics are.
    pub fn metrics_address(&self) -> Option<&str> {
        self.metrics.as_deref()
    }

    /// Where operators are served, if not where clients are.
    pub fn admin_address(&self) -> Option<&str> {
        self.admin.as_deref()
    }

    /// Where other regions reach it, if they may.
    pub fn geo_address(&self) -> Option<&str> {
        self.geo.as_deref()
    }

    /// Its groups.
    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Its control plane.
    pub fn control(&self) -> &Arc<ControlPlane> {
        &self.control
    }

    /// What came of comparing its tables with other nodes'.
    pub fn comparison(&self) -> &Arc<Comparison> {
        &self.comparison
    }

    /// Waits until the node fails by itself. Cancel safe.
    pub async fn failed(&mut self) -> NodeError {
        let writes = self.writes.clone();
        tokio::select! {
            error = writes.failed() => error.into(),
            () = writes.stalled(STALL_MAX) => {
                EngineError::Io(format!("a write has been hanging for {STALL_MAX:?}")).into()
            }
            why = self.disk.damaged() => EngineError::Corruption(why).into(),
            panicked = self.supervisor.panicked() => panicked.into(),
            Some(error) = self.failures.recv() => error,
        }
    }

    /// Hands over what it leads, then stops: nobody waits for an election.
    pub async fn leave(self) {
        let clocks = self.control.clocks();
        let why = "this node stops";
        keeper::leadership::hand_over_all(&self.registry, clocks, why, GOODBYE_MAX).await;
        self.stop().await;
    }

    /// Stops serving, then stops the groups. What was acked is on disk.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        for task in &self.tasks {
            task.abort();
        }
        for group in self.registry.all() {
            self.registry.remove(group.id());
            // A group that hangs must not keep the process: its data needs no goodbye.
            let _ = tokio::time::timeout(Duration::from_secs(2), group.shutdown()).await;
        }
    }
}
