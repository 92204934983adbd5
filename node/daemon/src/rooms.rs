//! The rooms of a node and how they are wired: services on listeners, keepers, formation.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_commitlog::Append;
use meridian_config::Config;
use meridian_deliver::subscription::DispatchBounds;
use meridian_dispatch::{PageBudget, Room};
use meridian_geo_link::Publishing;
use meridian_model::limits::{RESPONSE_BYTES_MAX, RPC_BYTES_MAX};
use meridian_model::topology::NodeAddresses;
use meridian_model::{Clock, Incarnation, NodeId, UnixMs};
use meridian_proto::admin::admin_service_server::AdminServiceServer;
use meridian_proto::admin::geo_admin_service_server::GeoAdminServiceServer;
use meridian_proto::admin::subscription_service_server::SubscriptionServiceServer;
use meridian_proto::internal::peer_service_server::PeerServiceServer;
use meridian_proto::v1::metadata_service_server::MetadataServiceServer;
use meridian_proto::v1::publish_service_server::PublishServiceServer;
use meridian_proto::v1::read_service_server::ReadServiceServer;
use meridian_proto::v1::regions_service_server::RegionsServiceServer;
use meridian_proto::v1::subscribe_service_server::SubscribeServiceServer;
use meridian_publish::{Admission, Health, Publisher};
use meridian_raft::network::{Dial, Links, RaftService};
use meridian_raft::{ClockBook, GroupParts, Registry};
use meridian_storage::WriterHandle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::authentication::Authenticate;
use crate::cluster_check::ClusterCheck;
use crate::comparison::Comparison;
use crate::control_plane::ControlPlane;
use crate::destinations::{Destinations, Waits};
use crate::formation::{Formation, Founding};
use crate::geo::{self, AtWork, Auditor, GeoParts, GeoRoom, SharedSubscriptions};
use crate::intake::Intake;
use crate::keeper::{DiskSpace, Keeper};
use crate::letterbox::Letterboxes;
use crate::listen::{Bound, Listen, TcpListen};
use crate::node::NodeError;
use crate::probe::Prober;
use crate::routes::Routing;
use crate::server::{self, Life};
use crate::services::{
    Admin, DeadLetters, Expiry, Forwarder, GeoAdmin, IdleSubscriptions, Metadata, Pages, Peer, Producers,
    Publish, Pullers, Read, RegionsOf, Standings, Subscribe, Subscriptions, Watched, Ways,
};
use crate::storage_format::StorageFormat;
use crate::timed::Timed;
use crate::tls::Tls;

/// Bytes from other nodes that the writer may be behind, where clients may not have fewer in flight.
const BACKLOG_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Bytes of batches that are kept for consumers, over all partitions.
const DISPATCHED_BYTES_MAX: usize = 128 * 1024 * 1024;

struct Backlog(WriterHandle);

impl Health for Backlog {
    fn backlog_bytes(&self) -> u64 {
        self.0.backlog_bytes()
    }
}

struct WallClock(Arc<ClockBook>);

impl Clock for WallClock {
    fn now(&self) -> UnixMs {
        self.0.now()
    }
}

/// The listeners of a node, bound.
pub(crate) struct Listeners {
    pub(crate) client: Bound,
    pub(crate) raft: Bound,
    /// Absent: operators are served where clients are.
    pub(crate) admin: Option<Bound>,
    /// Absent: other regions are not served.
    pub(crate) geo: Option<Bound>,
}

/// What services and keepers are made of.
pub(crate) struct Rooms {
    pub(crate) own: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) config: Config,
    pub(crate) addresses: NodeAddresses,
    pub(crate) registry: Arc<Registry>,
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) links: Arc<Links>,
    pub(crate) clocks: Arc<ClockBook>,
    pub(crate) parts: GroupParts,
    pub(crate) founding: Arc<Founding>,
    pub(crate) format: Arc<StorageFormat>,
    pub(crate) may_only_join: bool,
    /// The data folder, if there is one.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) comparison: Arc<Comparison>,
    /// What other regions have of the partitions led here.
    pub(crate) destinations: Arc<dyn Destinations>,
    pub(crate) links_at_work: watch::Sender<Option<AtWork>>,
    pub(crate) waits: Arc<Waits>,
    /// How long publishers wait, for links that give way to them.
    pub(crate) publishing: Arc<Publishing>,
    pub(crate) authentication: Arc<dyn Authenticate>,
    pub(crate) tls: Option<Arc<Tls>>,
    /// The network to other regions, where there is no TLS.
    pub(crate) dial: Arc<dyn Dial>,
}

impl Rooms {
    /// Links to other regions.
    fn routing(&self) -> Arc<Routing> {
        let (control, registry) = (Arc::clone(&self.control), Arc::clone(&self.registry));
        let (clocks, signs) = (Arc::clone(&self.clocks), Arc::clone(self.links.signs()));
        Arc::new(Routing::new(self.own, control, registry, clocks, signs))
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
        pages: Pages,
    ) -> ReadServiceServer<Read> {
        let (registry, routing) = (Arc::clone(&self.registry), Arc::clone(routing));
        ReadServiceServer::new(Read { registry, routing, forwarder, pages })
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
        let log: Arc<dyn Append> = Arc::new(Timed { log, publishing });
        let publisher = Publisher::new(admission, Arc::clone(routing) as _, log);
        Publish {
            publisher: Arc::new(publisher),
            producers: Arc::clone(producers),
            routing: Arc::clone(routing),
            forwarder: Arc::clone(forwarder),
            stream_credit_bytes: limits.stream_credit_bytes,
        }
    }

    fn dispatch_room(&self) -> Arc<Room> {
        let letterbox = Letterboxes { control: Arc::clone(&self.control) };
        Room::new(
            Arc::clone(&self.registry) as _,
            Arc::clone(&self.registry) as _,
            Arc::new(WallClock(Arc::clone(&self.clocks))),
            Arc::new(letterbox),
            DispatchBounds::default(),
            PageBudget::new(DISPATCHED_BYTES_MAX),
        )
    }

    fn subscribe(&self, standings: &Arc<Standings>, pages: Pages) -> SubscribeServiceServer<Subscribe> {
        let (routing, room) = (Arc::clone(&standings.routing), Arc::clone(&standings.room));
        let (ways, standings) =
            (Ways { routing, room, links: Arc::clone(&self.links) }, Arc::clone(standings));
        SubscribeServiceServer::new(Subscribe { ways, pullers: Pullers::default(), pages, standings })
            .max_encoding_message_size(RESPONSE_BYTES_MAX)
    }

    fn dead_letters(&self, publish: &Publish, room: &Arc<Room>) -> DeadLetters {
        let (publish, room) = (publish.clone(), Arc::clone(room));
        let (registry, control) = (Arc::clone(&self.registry), Arc::clone(&self.control));
        let (fenced, delays) = Default::default();
        DeadLetters { publish, room, registry, control, fenced, delays }
    }

    fn standings(&self, routing: &Arc<Routing>, room: &Arc<Room>) -> Arc<Standings> {
        let (registry, links) = (Arc::clone(&self.registry), Arc::clone(&self.links));
        let (routing, room, watched) = (Arc::clone(routing), Arc::clone(room), Watched::default());
        let (waits, links_at_work) = (Arc::clone(&self.waits), self.links_at_work.subscribe());
        Arc::new(Standings { routing, registry, links, room, watched, waits, links_at_work })
    }

    fn links(
        &self,
        routing: &Arc<Routing>,
        standings: &Arc<Standings>,
        listener: Option<Bound>,
        life: &Life,
    ) -> GeoRoom {
        let parts = GeoParts {
            routing: Arc::clone(routing),
            origins: Arc::clone(&self.registry) as _,
            audit: Arc::clone(&self.registry) as _,
            shared: Arc::new(SharedSubscriptions {
                control: Arc::clone(&self.control),
                registry: Arc::clone(&self.registry),
                standings: Arc::clone(standings),
            }),
            links: Arc::clone(&self.links),
            dial: Arc::clone(&self.dial),
            publishing: Arc::clone(&self.publishing),
            clock: Arc::new(WallClock(Arc::clone(&self.clocks))),
            tls: self.tls.clone(),
            limits: self.config.limits,
            folder: self.folder.clone(),
            listener,
            // The life of a disk is as good as chance, and the same again in a simulation.
            seed: meridian_model::hash::key_hash(&self.incarnation.0),
            told: self.links_at_work.clone(),
        };
        geo::room(parts, life)
    }

    fn regions(&self, routing: &Arc<Routing>, forwarder: &Arc<Forwarder>) -> RegionsServiceServer<RegionsOf> {
        let (routing, forwarder) = (Arc::clone(routing), Arc::clone(forwarder));
        let (registry, links) = (Arc::clone(&self.registry), self.links_at_work.subscribe());
        RegionsServiceServer::new(RegionsOf { registry, routing, forwarder, links })
    }

    /// What operators are served.
    fn administration(
        &self,
        routing: &Arc<Routing>,
        standings: &Arc<Standings>,
        auditor: Auditor,
    ) -> (AdminServiceServer<Admin>, SubscriptionServiceServer<Subscriptions>, GeoAdminServiceServer<GeoAdmin>)
    {
        let admin = Admin {
            control: Arc::clone(&self.control),
            routing: Arc::clone(routing),
            cluster_name: self.config.cluster.name.clone(),
            prober: self.prober(),
            format: Arc::clone(&self.format),
        };
        let subscriptions = Subscriptions { admin: admin.clone(), standings: Arc::clone(standings) };
        let geo = GeoAdminServiceServer::new(GeoAdmin {
            admin: admin.clone(),
            links: self.links_at_work.subscribe(),
            auditor,
        });
        (
            AdminServiceServer::new(admin).max_encoding_message_size(RESPONSE_BYTES_MAX),
            SubscriptionServiceServer::new(subscriptions).max_encoding_message_size(RESPONSE_BYTES_MAX),
            geo.max_encoding_message_size(RESPONSE_BYTES_MAX),
        )
    }

    /// What other nodes are served, beside what clients are.
    fn peer(
        &self,
        producers: Arc<Producers>,
        standings: Arc<Standings>,
        room: Arc<Room>,
    ) -> PeerServiceServer<Peer> {
        PeerServiceServer::new(Peer {
            own: self.own,
            incarnation: self.incarnation,
            raft: RaftService::new(
                self.own,
                Arc::clone(&self.registry),
                Arc::clone(&self.links),
                BACKLOG_BYTES_MAX.min(self.config.limits.inflight_bytes as u64),
            ),
            links: Arc::clone(&self.links),
            control: Arc::clone(&self.control),
            founding: Arc::clone(&self.founding),
            format: Arc::clone(&self.format),
            producers,
            registry: Arc::clone(&self.registry),
            standings,
            room,
        })
        .max_decoding_message_size(RPC_BYTES_MAX)
        .max_encoding_message_size(RPC_BYTES_MAX)
    }

    fn expiry(&self, room: &Arc<Room>) -> Expiry {
        let (registry, waits) = (Arc::clone(&self.registry), Arc::clone(&self.waits));
        Expiry { registry, room: Arc::clone(room), waits }
    }

    /// Serves the listeners.
    pub(crate) fn serve(&self, listeners: Listeners, life: &Life) -> Vec<JoinHandle<()>> {
        let routing = self.routing();
        let forwarder = Arc::new(Forwarder { links: Arc::clone(&self.links) });
        let producers = self.producers(&routing);
        let publish = self.publish(&routing, &producers, &forwarder);
        let room = self.dispatch_room();
        let dead_letters = self.dead_letters(&publish, &room);
        let publish = PublishServiceServer::new(publish).max_decoding_message_size(RPC_BYTES_MAX);
        let regions = self.regions(&routing, &forwarder);
        let pages = Pages::new(self.config.limits.reading_bytes);
        let read = self.read(&routing, forwarder, pages.clone());
        let standings = self.standings(&routing, &room);
        let subscribe = self.subscribe(&standings, pages);
        let idle =
            IdleSubscriptions { control: Arc::clone(&self.control), standings: Arc::clone(&standings) };
        let GeoRoom { brings, audits, auditor, tasks: linking } =
            self.links(&routing, &standings, listeners.geo, life);
        let (admin, subscriptions, geo) = self.administration(&routing, &standings, auditor);
        let metadata = MetadataServiceServer::new(Metadata { routing });
        let expiry = self.expiry(&room);
        let peer = self.peer(producers, standings, room);
        let (reporter, health) = tonic_health::server::health_reporter();
        let limits = &self.config.limits;
        let guarded = |intake| {
            server::for_clients(limits, &self.authentication, &intake)
                .layer(ClusterCheck::for_clients(&self.links))
                .add_service(health.clone())
        };
        let clients = guarded(Intake::new(limits));
        let clients =
            clients.add_service(publish.clone()).add_service(read.clone()).add_service(regions.clone());
        let clients =
            clients.add_service(metadata).add_service(subscribe.clone()).add_optional_service(reflection());
        let nodes = server::for_nodes(limits)
            .layer(ClusterCheck::for_nodes(&self.links))
            .add_service(peer)
            .add_service(brings)
            .add_service(audits)
            .add_service(publish)
            .add_service(read)
            .add_service(regions)
            .add_service(subscribe);
        let tls = self.tls.as_ref();
        let for_clients = server::client_entrance(limits, tls);
        let mut tasks = vec![
            life.supervisor.spawn("health status", report_health(reporter, Arc::clone(&self.control))),
            life.supervisor.spawn("dead letters", dead_letters.keep()),
            life.supervisor.spawn("idle subscriptions", idle.keep()),
            life.supervisor.spawn("message expiry", expiry.keep()),
        ];
        tasks.push(server::run(server::raft_entrance(limits, tls), nodes, listeners.raft, life));
        match listeners.admin {
            None => {
                let clients = clients.add_service(admin).add_service(subscriptions).add_service(geo);
                tasks.push(server::run(for_clients, clients, listeners.client, life));
            }
            Some(bound) => {
                // Whatever clients do, operators and health checks are answered.
                let operators = guarded(Intake::of_operators(limits)).add_optional_service(reflection());
                let operators = operators.add_service(admin).add_service(subscriptions).add_service(geo);
                tasks.push(server::run(for_clients, clients, listeners.client, life));
                tasks.push(server::run(server::admin_entrance(limits, tls), operators, bound, life));
            }
        }
        tasks.extend(linking);
        tasks.extend(tls.map(|tls| tls.watch(&life.supervisor)));
        tasks
    }

    pub(crate) async fn serve_metrics(
        &self,
        tasks: &mut Vec<JoinHandle<()>>,
    ) -> Result<Option<String>, NodeError> {
        let Some(address) = self.config.listen.metrics.clone() else { return Ok(None) };
        let failed = |error| NodeError::Listen { key: "listen.metrics", address: address.clone(), error };
        let listener = TcpListen.bind(&address).await.map_err(failed)?;
        let bound = listener.address.clone();
        let listener = server::metrics_listener(&self.config.limits, listener);
        let source = crate::telemetry::metrics::Source {
            registry: Arc::clone(&self.registry),
            parts: self.parts.clone(),
            comparison: Arc::clone(&self.comparison),
            waits: Arc::clone(&self.waits),
            links: self.links_at_work.subscribe(),
        };
        let router = crate::telemetry::metrics::router(source);
        tasks.push(self.links.supervisor().spawn("metrics listener", async move {
            if let Err(error) = axum::serve(listener, router).await {
                tracing::warn!(%error, "the metrics listener stopped");
            }
        }));
        Ok(Some(bound))
    }

    pub(crate) fn keep(&self, disk: Arc<dyn DiskSpace>, life: &Life) -> Vec<JoinHandle<()>> {
        let keeper = Keeper {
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
            folder: self.folder.clone(),
            comparison: Arc::clone(&self.comparison),
            destinations: Arc::clone(&self.destinations),
            waits: Arc::clone(&self.waits),
            region: self.config.geo.as_ref().map(|geo| geo.region.clone()),
            failed: life.failed.clone(),
        };
        keeper.spawn()
    }

    fn prober(&self) -> Prober {
        Prober {
            own: self.own,
            incarnation: self.incarnation,
            cluster_name: self.config.cluster.name.clone(),
            links: Arc::clone(&self.links),
        }
    }

    pub(crate) fn join_cluster(self, failed: tokio::sync::mpsc::Sender<NodeError>) -> JoinHandle<()> {
        let formation = Formation {
            prober: self.prober(),
            own: self.own,
            incarnation: self.incarnation,
            addresses: self.addresses,
            config: self.config,
            parts: self.parts,
            registry: self.registry,
            control: self.control,
            founding: self.founding,
            may_only_join: self.may_only_join,
            folder: self.folder,
        };
        self.links.supervisor().spawn("cluster formation", async move {
            if let Err(error) = formation.run().await {
                // The receiver lives as long as the node.
                let _ = failed.send(NodeError::Control(error)).await;
            }
        })
    }
}

/// What the server can tell a client about itself.
fn reflection() -> Option<
    tonic_reflection::server::v1::ServerReflectionServer<impl tonic_reflection::server::v1::ServerReflection>,
> {
    let builder = tonic_reflection::server::Builder::configure();
    let built = builder
        .register_encoded_file_descriptor_set(meridian_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1();
    // A response repeats its request.
    let built = built.map(|server| server.max_encoding_message_size(RESPONSE_BYTES_MAX));
    built.inspect_err(|error| tracing::warn!(%error, "server reflection is not available")).ok()
}

/// Serving means: this node knows the cluster. Quorums are not asked: that would make restarts wait for each other.
async fn report_health(reporter: tonic_health::server::HealthReporter, control: Arc<ControlPlane>) {
    use tonic_health::ServingStatus;
    let mut was = None;
    loop {
        let ready = control.look(|machine| machine.cluster_id().is_some()) == Some(true);
        if was != Some(ready) {
            let status = if ready { ServingStatus::Serving } else { ServingStatus::NotServing };
            for service in [
                "",
                "meridian.v1.PublishService",
                "meridian.v1.ReadService",
                "meridian.v1.SubscribeService",
                "meridian.admin.v1.AdminService",
                "meridian.admin.v1.SubscriptionService",
                "meridian.admin.v1.GeoAdminService",
            ] {
                reporter.set_service_status(service, status).await;
            }
            was = Some(ready);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
