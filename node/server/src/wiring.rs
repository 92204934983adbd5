//! Builds a node's components and connects them: gRPC services, listeners, reconcilers and cluster bootstrap.

mod access;
mod admin;
mod enforcement;
mod quotas;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_access::Gate;
use meridian_api::Append;
use meridian_cluster::bootstrap::{Bootstrap, BootstrapState};
use meridian_cluster::comparison::Comparison;
use meridian_cluster::control_plane::ControlPlane;
use meridian_cluster::destinations::{Destinations, RetentionHolds};
use meridian_cluster::forward::Forwarder;
use meridian_cluster::probe::Prober;
use meridian_cluster::reconcile::{DiskSpace, Reconciler, WrongRegion};
use meridian_cluster::routing::Routing;
use meridian_cluster::storage_format::StorageFormat;
use meridian_config::Config;
use meridian_consume::cursors::{PartitionCursors, UnusedSince};
use meridian_consume::dead_letters::DeadLetters;
use meridian_consume::dead_letters::resolver::ControlStateResolver;
use meridian_consume::expiry::Expiry;
use meridian_consume::idle::IdleSubscriptions;
use meridian_consume::pull::Pullers;
use meridian_consume::reading::ReadBudget;
use meridian_consume::replicated::SharedSubscriptions;
use meridian_consume::service::Subscribe;
use meridian_consume::session::PartitionChannels;
use meridian_consume_core::subscription::DispatchBounds;
use meridian_consume_runtime::{BatchCacheBudget, DispatchRuntime};
use meridian_geo_link::PublishStats;
use meridian_geo_replicator::{ActiveLinks, Replicator, ReplicatorParts};
use meridian_model::limits::{RESPONSE_BYTES_MAX, RPC_BYTES_MAX};
use meridian_model::topology::NodeAddresses;
use meridian_model::{Clock, Incarnation, NodeId, UnixMs};
use meridian_net::cluster_check::ClusterCheck;
use meridian_net::listen::{Bound, Listen, TcpListen};
use meridian_net::request_limits::RequestLimiter;
use meridian_net::servers::{self, Lifecycle};
use meridian_net::tls::Tls;
use meridian_proto::internal::peer_service_server::PeerServiceServer;
use meridian_proto::v1::metadata_service_server::MetadataServiceServer;
use meridian_proto::v1::publish_service_server::PublishServiceServer;
use meridian_proto::v1::read_service_server::ReadServiceServer;
use meridian_proto::v1::regions_service_server::RegionsServiceServer;
use meridian_proto::v1::subscribe_service_server::SubscribeServiceServer;
use meridian_publish::producers::Producers;
use meridian_publish::service::Publish;
use meridian_publish::{Admission, Health, Publisher};
use meridian_quota::Quotas;
use meridian_raft::transport::{Dial, Links, RaftService};
use meridian_raft::{GroupParts, PeerClocks};
use meridian_replica::Replicas;
use meridian_storage::WriterHandle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub(crate) use self::access::load_gate;
use crate::introspection::{reflection, report_health};
use crate::node::NodeError;
use crate::publish_latency::TimedAppend;
use crate::services::{Metadata, Peer, Read, RegionsHandler};

/// Maximum writer backlog, in bytes, for data from other nodes. `limits.inflight_bytes` applies if it is lower.
const BACKLOG_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Size in bytes of the consumers' batch cache, shared by all partitions.
const BATCH_CACHE_BYTES_MAX: usize = 128 * 1024 * 1024;

struct Backlog(WriterHandle);

impl Health for Backlog {
    fn backlog_bytes(&self) -> u64 {
        self.0.backlog_bytes()
    }
}

struct WallClock(Arc<PeerClocks>);

impl Clock for WallClock {
    fn now(&self) -> UnixMs {
        self.0.now()
    }
}

/// A node's bound listeners.
pub(crate) struct Listeners {
    pub(crate) client: Bound,
    pub(crate) raft: Bound,
    /// With `None`, the admin services are served on the client listener.
    pub(crate) admin: Option<Bound>,
    /// With `None`, the node accepts no connections from other regions.
    pub(crate) geo: Option<Bound>,
}

/// The shared components from which a node's services and reconcilers are built.
pub(crate) struct Wiring {
    pub(crate) own: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) config: Config,
    pub(crate) addresses: NodeAddresses,
    pub(crate) registry: Arc<Replicas>,
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) links: Arc<Links>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) clocks: Arc<PeerClocks>,
    pub(crate) parts: GroupParts,
    pub(crate) bootstrap: Arc<BootstrapState>,
    pub(crate) format: Arc<StorageFormat>,
    pub(crate) may_only_join: bool,
    /// The data directory, if there is one.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) comparison: Arc<Comparison>,
    /// How far the partitions that this node leads are replicated to other regions.
    pub(crate) destinations: Arc<dyn Destinations>,
    pub(crate) active_links: watch::Sender<Option<ActiveLinks>>,
    pub(crate) retention_holds: Arc<RetentionHolds>,
    /// Publish latency, which geo links use to yield to publishers.
    pub(crate) publishing: Arc<PublishStats>,
    /// `None` without `[auth]`.
    pub(crate) gate: Option<Arc<Gate>>,
    pub(crate) tls: Option<Arc<Tls>>,
    /// Connects to other regions if TLS is not configured.
    pub(crate) dial: Arc<dyn Dial>,
}

impl Wiring {
    fn routing(&self) -> Arc<Routing> {
        let (control, registry) = (Arc::clone(&self.control), Arc::clone(&self.registry));
        let (clocks, detector) = (Arc::clone(&self.clocks), Arc::clone(self.links.failure_detector()));
        Arc::new(Routing::new(self.own, control, registry, clocks, detector))
    }

    fn producers(&self, routing: &Arc<Routing>) -> Arc<Producers> {
        Arc::new(Producers {
            routing: Arc::clone(routing),
            control: Arc::clone(&self.control),
            registry: Arc::clone(&self.registry),
            links: Arc::clone(&self.links),
        })
    }

    fn read(
        &self,
        routing: &Arc<Routing>,
        forwarder: Arc<Forwarder>,
        read_budget: ReadBudget,
    ) -> ReadServiceServer<Read> {
        let (registry, routing) = (Arc::clone(&self.registry), Arc::clone(routing));
        let quotas = Arc::clone(&self.quotas);
        ReadServiceServer::new(Read { registry, routing, forwarder, read_budget, quotas })
            .max_encoding_message_size(RESPONSE_BYTES_MAX)
    }

    fn publish(
        &self,
        routing: &Arc<Routing>,
        producers: &Arc<Producers>,
        forwarder: &Arc<Forwarder>,
    ) -> Publish {
        let health = Arc::new(Backlog(self.parts.writer.clone()));
        let limits = self.config.limits;
        let admission = Admission::new(limits.inflight_bytes, limits.inflight_bytes as u64, health);
        let (log, publishing) = (Arc::clone(&self.registry) as _, Arc::clone(&self.publishing));
        let log: Arc<dyn Append> = Arc::new(TimedAppend { log, publishing });
        let publisher = Publisher::new(admission, Arc::clone(routing) as _, log);
        Publish {
            publisher: Arc::new(publisher),
            producers: Arc::clone(producers),
            routing: Arc::clone(routing),
            forwarder: Arc::clone(forwarder),
            stream_credit_bytes: limits.stream_credit_bytes,
            enforcement: self.enforcement(),
            request_max: Duration::from_millis(limits.request_ms_max),
        }
    }

    fn dispatch_runtime(&self) -> Arc<DispatchRuntime> {
        let resolver = ControlStateResolver { control: Arc::clone(&self.control) };
        DispatchRuntime::new(
            Arc::clone(&self.registry) as _,
            Arc::clone(&self.registry) as _,
            Arc::new(WallClock(Arc::clone(&self.clocks))),
            Arc::new(resolver),
            DispatchBounds::default(),
            BatchCacheBudget::new(BATCH_CACHE_BYTES_MAX),
        )
    }

    fn subscribe(
        &self,
        cursors: &Arc<PartitionCursors>,
        read_budget: ReadBudget,
    ) -> SubscribeServiceServer<Subscribe> {
        let (routing, dispatch) = (Arc::clone(&cursors.routing), Arc::clone(&cursors.dispatch));
        let (channels, cursors) =
            (PartitionChannels { routing, dispatch, links: Arc::clone(&self.links) }, Arc::clone(cursors));
        let (pullers, quotas) = (Pullers::default(), Arc::clone(&self.quotas));
        SubscribeServiceServer::new(Subscribe { channels, pullers, read_budget, cursors, quotas })
            .max_encoding_message_size(RESPONSE_BYTES_MAX)
    }

    fn dead_letters(&self, publish: &Publish, dispatch: &Arc<DispatchRuntime>) -> DeadLetters {
        let (publish, dispatch) = (publish.clone(), Arc::clone(dispatch));
        let (registry, control) = (Arc::clone(&self.registry), Arc::clone(&self.control));
        let (fenced, delays) = Default::default();
        DeadLetters { publish, dispatch, registry, control, fenced, delays }
    }

    fn cursors(&self, routing: &Arc<Routing>, dispatch: &Arc<DispatchRuntime>) -> Arc<PartitionCursors> {
        let (registry, links) = (Arc::clone(&self.registry), Arc::clone(&self.links));
        let (routing, dispatch, unused_since) =
            (Arc::clone(routing), Arc::clone(dispatch), UnusedSince::default());
        let (retention_holds, active_links) =
            (Arc::clone(&self.retention_holds), self.active_links.subscribe());
        Arc::new(PartitionCursors {
            routing,
            registry,
            links,
            dispatch,
            unused_since,
            retention_holds,
            active_links,
        })
    }

    /// Starts geo-replication.
    fn start_replicator(
        &self,
        routing: &Arc<Routing>,
        cursors: &Arc<PartitionCursors>,
        listener: Option<Bound>,
        lifecycle: &Lifecycle,
    ) -> Replicator {
        let parts = ReplicatorParts {
            routing: Arc::clone(routing),
            origins: Arc::clone(&self.registry) as _,
            audit: Arc::clone(&self.registry) as _,
            shared: Arc::new(SharedSubscriptions {
                control: Arc::clone(&self.control),
                registry: Arc::clone(&self.registry),
                cursors: Arc::clone(cursors),
            }),
            links: Arc::clone(&self.links),
            dial: Arc::clone(&self.dial),
            publishing: Arc::clone(&self.publishing),
            quotas: Arc::clone(&self.quotas),
            clock: Arc::new(WallClock(Arc::clone(&self.clocks))),
            tls: self.tls.clone(),
            link_token_files: self.config.geo.iter().flat_map(|geo| geo.link_token_files.clone()).collect(),
            limits: self.config.limits,
            data_dir: self.data_dir.clone(),
            listener,
            // The incarnation is random in production and reproducible in a simulation.
            seed: meridian_model::hash::key_hash(&self.incarnation.0),
            active_links: self.active_links.clone(),
        };
        meridian_geo_replicator::start(parts, lifecycle)
    }

    fn regions(
        &self,
        routing: &Arc<Routing>,
        forwarder: &Arc<Forwarder>,
    ) -> RegionsServiceServer<RegionsHandler> {
        let (routing, forwarder) = (Arc::clone(routing), Arc::clone(forwarder));
        let (registry, links) = (Arc::clone(&self.registry), self.active_links.subscribe());
        RegionsServiceServer::new(RegionsHandler { registry, routing, forwarder, links })
    }

    /// Builds the service that only other nodes call.
    fn peer(
        &self,
        producers: Arc<Producers>,
        cursors: Arc<PartitionCursors>,
        dispatch: Arc<DispatchRuntime>,
    ) -> PeerServiceServer<Peer> {
        PeerServiceServer::new(Peer {
            own: self.own,
            incarnation: self.incarnation,
            raft: RaftService::new(
                self.own,
                Arc::clone(self.registry.groups()),
                Arc::clone(&self.links),
                BACKLOG_BYTES_MAX.min(self.config.limits.inflight_bytes as u64),
            ),
            links: Arc::clone(&self.links),
            control: Arc::clone(&self.control),
            bootstrap: Arc::clone(&self.bootstrap),
            format: Arc::clone(&self.format),
            producers,
            registry: Arc::clone(&self.registry),
            cursors,
            dispatch,
        })
        .max_decoding_message_size(RPC_BYTES_MAX)
        .max_encoding_message_size(RPC_BYTES_MAX)
    }

    fn expiry(&self, dispatch: &Arc<DispatchRuntime>) -> Expiry {
        let (registry, retention_holds) = (Arc::clone(&self.registry), Arc::clone(&self.retention_holds));
        Expiry { registry, dispatch: Arc::clone(dispatch), retention_holds }
    }

    /// Serves the client, Raft, admin and geo listeners, and spawns the services' background tasks.
    pub(crate) fn serve(&self, listeners: Listeners, lifecycle: &Lifecycle) -> Vec<JoinHandle<()>> {
        let routing = self.routing();
        let forwarder = Arc::new(Forwarder { links: Arc::clone(&self.links) });
        let producers = self.producers(&routing);
        let publish = self.publish(&routing, &producers, &forwarder);
        let dispatch = self.dispatch_runtime();
        let dead_letters = self.dead_letters(&publish, &dispatch);
        let read_budget = self.read_budget(&publish.enforcement);
        let gate_tasks = self.spawn_gate(&publish);
        let publish = PublishServiceServer::new(publish).max_decoding_message_size(RPC_BYTES_MAX);
        let regions = self.regions(&routing, &forwarder);
        let read = self.read(&routing, forwarder, read_budget.clone());
        let cursors = self.cursors(&routing, &dispatch);
        let subscribe = self.subscribe(&cursors, read_budget);
        let idle = IdleSubscriptions { control: Arc::clone(&self.control), cursors: Arc::clone(&cursors) };
        let Replicator { peer_service, audit_peer_service, share_peer_service, auditor, tasks: geo_tasks } =
            self.start_replicator(&routing, &cursors, listeners.geo, lifecycle);
        let admin = self.administration(&routing, &cursors, auditor);
        let metadata = MetadataServiceServer::new(Metadata { routing });
        let expiry = self.expiry(&dispatch);
        let peer = self.peer(producers, cursors, dispatch);
        let (reporter, health) = tonic_health::server::health_reporter();
        let limits = &self.config.limits;
        let guarded = |limiter| self.guarded(limiter).add_service(health.clone());
        let clients = guarded(RequestLimiter::new(limits));
        let clients =
            clients.add_service(publish.clone()).add_service(read.clone()).add_service(regions.clone());
        let clients =
            clients.add_service(metadata).add_service(subscribe.clone()).add_optional_service(reflection());
        let nodes = servers::for_nodes(limits)
            .layer(ClusterCheck::for_nodes(&self.links))
            .add_service(peer)
            .add_service(self.quotas.peer_service())
            .add_service(peer_service)
            .add_service(audit_peer_service)
            .add_service(share_peer_service)
            .add_service(publish)
            .add_service(read)
            .add_service(regions)
            .add_service(subscribe);
        let tls = self.tls.as_ref();
        let for_clients = servers::client_acceptor(limits, tls);
        let mut tasks = vec![
            lifecycle.supervisor.spawn("health status", report_health(reporter, Arc::clone(&self.control))),
            lifecycle.supervisor.spawn("dead letters", dead_letters.run()),
            lifecycle.supervisor.spawn("idle subscriptions", idle.run()),
            lifecycle.supervisor.spawn("message expiry", expiry.run()),
        ];
        tasks.push(servers::run(servers::raft_acceptor(limits, tls), nodes, listeners.raft, lifecycle));
        match listeners.admin {
            None => {
                let clients = admin.add_to(clients);
                tasks.push(servers::run(for_clients, clients, listeners.client, lifecycle));
            }
            Some(bound) => {
                // A separate request limiter keeps admin calls and health checks working under any client load.
                let operators = guarded(RequestLimiter::for_admin(limits)).add_optional_service(reflection());
                let operators = admin.add_to(operators);
                tasks.push(servers::run(for_clients, clients, listeners.client, lifecycle));
                tasks.push(servers::run(servers::admin_acceptor(limits, tls), operators, bound, lifecycle));
            }
        }
        tasks.extend(geo_tasks.into_iter().chain(gate_tasks).chain(self.spawn_quotas()));
        tasks.extend(tls.map(|tls| tls.watch(&lifecycle.supervisor)));
        tasks
    }

    /// Serves the metrics listener, if one is configured, and returns its bound address.
    pub(crate) async fn serve_metrics(
        &self,
        tasks: &mut Vec<JoinHandle<()>>,
    ) -> Result<Option<String>, NodeError> {
        let Some(address) = self.config.listen.metrics.clone() else { return Ok(None) };
        let failed = |error| NodeError::Listen { key: "listen.metrics", address: address.clone(), error };
        let listener = TcpListen.bind(&address).await.map_err(failed)?;
        let bound = listener.address.clone();
        let listener = servers::metrics_listener(&self.config.limits, listener);
        let source = crate::telemetry::metrics::Source {
            registry: Arc::clone(&self.registry),
            parts: self.parts.clone(),
            comparison: Arc::clone(&self.comparison),
            retention_holds: Arc::clone(&self.retention_holds),
            links: self.active_links.subscribe(),
            gate: self.gate.clone(),
            quotas: Arc::clone(&self.quotas),
        };
        let router = crate::telemetry::metrics::router(source);
        tasks.push(self.links.supervisor().spawn("metrics listener", async move {
            if let Err(error) = axum::serve(listener, router).await {
                tracing::warn!(%error, "the metrics listener stopped");
            }
        }));
        Ok(Some(bound))
    }

    /// Spawns the reconcilers.
    pub(crate) fn spawn_reconcilers(
        &self,
        disk: Arc<dyn DiskSpace>,
        failed: Arc<dyn Fn(WrongRegion) + Send + Sync>,
    ) -> Vec<JoinHandle<()>> {
        let reconciler = Reconciler {
            own: self.own,
            incarnation: self.incarnation,
            control: Arc::clone(&self.control),
            registry: Arc::clone(&self.registry),
            parts: self.parts.clone(),
            storage: self.config.storage,
            membership: self.config.membership,
            disk,
            prober: self.prober(),
            format: Arc::clone(&self.format),
            data_dir: self.data_dir.clone(),
            comparison: Arc::clone(&self.comparison),
            destinations: Arc::clone(&self.destinations),
            retention_holds: Arc::clone(&self.retention_holds),
            region: self.config.geo.as_ref().map(|geo| geo.region.clone()),
            failed,
        };
        reconciler.spawn()
    }

    fn prober(&self) -> Prober {
        Prober {
            own: self.own,
            incarnation: self.incarnation,
            cluster_name: self.config.cluster.name.clone(),
            links: Arc::clone(&self.links),
        }
    }

    /// Spawns the task that forms or joins the cluster.
    pub(crate) fn join_cluster(self, failed: tokio::sync::mpsc::Sender<NodeError>) -> JoinHandle<()> {
        let bootstrap = Bootstrap {
            prober: self.prober(),
            own: self.own,
            incarnation: self.incarnation,
            addresses: self.addresses,
            config: self.config,
            parts: self.parts,
            registry: self.registry,
            control: self.control,
            state: self.bootstrap,
            may_only_join: self.may_only_join,
            data_dir: self.data_dir,
        };
        self.links.supervisor().spawn("cluster formation", async move {
            if let Err(error) = bootstrap.run().await {
                // The receiver lives as long as the node.
                let _ = failed.send(NodeError::Control(error)).await;
            }
        })
    }
}
