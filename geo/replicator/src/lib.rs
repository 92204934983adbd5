//! Runs geo-replication on a node, by connecting the links to gRPC, the control group and the partitions.

mod audit;
mod directory;
mod homes;
mod ingress;
mod last_contact;
mod led_partitions;
mod link_tokens;
mod peer_service;
mod progress;
mod service;
mod shares;
#[cfg(test)]
mod tests;
mod transport;
mod tunnel;
mod wire;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use meridian_api::{Audit, Origins};
use meridian_cluster::routing::Routing;
use meridian_geo_link::{LinkReceiver, LinkSenders, PublishStats, ReceiverConfig, SenderContext};
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::{Clock, Region};
use meridian_net::listen::Bound;
use meridian_net::servers::{self, Lifecycle};
use meridian_net::tls::Tls;
use meridian_proto::geo::audit_service_server::AuditServiceServer;
use meridian_proto::geo::geo_service_server::GeoServiceServer;
use meridian_proto::geo::share_service_server::ShareServiceServer;
use meridian_proto::internal::audit_peer_service_server::AuditPeerServiceServer;
use meridian_proto::internal::geo_peer_service_server::GeoPeerServiceServer;
use meridian_proto::internal::share_peer_service_server::SharePeerServiceServer;
use meridian_quota::Quotas;
use meridian_raft::transport::{Dial, Links};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use audit::{AuditPeer, Auditor};
use audit::{RegionAuditService, ReplicaAudit};
use homes::Homes;
use ingress::RegionIngress;
pub use ingress::ReplicatedSubscriptions;
use led_partitions::LedPartitions;
pub use peer_service::GeoPeer;
pub use progress::ReplicationProgress;
use service::LinkService;
pub use shares::SharePeer;
use shares::{GlobalLimits, RegionShareService};
use transport::GrpcTransport;
use tunnel::Tunnels;
pub use wire::{covered, covered_from, normalized_lease, normalized_reports};

/// The dependencies of the replicator.
pub struct ReplicatorParts {
    /// Locates partitions and their leaders.
    pub routing: Arc<Routing>,
    /// Reads and appends the logs that originate in other regions.
    pub origins: Arc<dyn Origins>,
    /// Reads hash chain heads and scrubs logs on this node.
    pub audit: Arc<dyn Audit>,
    /// The replicated subscriptions of this node.
    pub shared: Arc<dyn ReplicatedSubscriptions>,
    /// Connections to the other nodes of this region.
    pub links: Arc<Links>,
    /// Opens plaintext connections to other regions.
    pub dial: Arc<dyn Dial>,
    /// Statistics of local publishes, to which the sending of a backlog yields.
    pub publishing: Arc<PublishStats>,
    /// Measures this region's demand for each global limit.
    pub quotas: Arc<Quotas>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The node's TLS state. `None`: links use plaintext.
    pub tls: Option<Arc<Tls>>,
    /// The files with the tokens to present to regions whose links store none.
    pub link_token_files: BTreeMap<Region, PathBuf>,
    /// The limits of the geo listener.
    pub limits: meridian_config::LimitsConfig,
    /// The data directory, if there is one.
    pub data_dir: Option<PathBuf>,
    /// The geo listener. Without one this node accepts no links, but still sends to other regions.
    pub listener: Option<Bound>,
    /// The random seed for jitter.
    pub seed: u64,
    /// Publishes the running links to the admin API, metrics and retention.
    pub active_links: watch::Sender<Option<ActiveLinks>>,
}

/// The services and tasks of a started replicator.
pub struct Replicator {
    /// Receives replicated data that other nodes forward. Served on the raft listener.
    pub peer_service: GeoPeerServiceServer<GeoPeer>,
    /// Handles audit requests from other nodes. Served on the raft listener.
    pub audit_peer_service: AuditPeerServiceServer<AuditPeer>,
    /// Receives other regions' use of global limits, which other nodes forward. Served on the raft listener.
    pub share_peer_service: SharePeerServiceServer<SharePeer>,
    /// Runs audits for the admin API.
    pub auditor: Auditor,
    /// The background tasks.
    pub tasks: Vec<JoinHandle<()>>,
}

/// The running links of a node, for the admin API and metrics.
#[derive(Clone)]
pub struct ActiveLinks {
    /// The senders, which replicate to other regions.
    pub senders: Arc<LinkSenders>,
    /// The receiver, which ingests from other regions.
    pub receiver: Arc<LinkReceiver>,
}

/// Starts the replicator. Links become active once the control group has named this cluster's region.
pub fn start(parts: ReplicatorParts, life: &Lifecycle) -> Replicator {
    let routing = Arc::clone(&parts.routing);
    let (own, clocks) = (routing.own, Arc::clone(&routing.clocks));
    let hint_routing = Arc::clone(&routing);
    let hint: tunnel::LeaderHint = Arc::new(move |group, node, leader| match leader {
        Some(leader) => hint_routing.set_leader_hint(group, leader),
        None => hint_routing.failed(group, node),
    });
    let tunnels = Tunnels::new(own, Arc::clone(&parts.links), hint);
    let origins = Arc::clone(&parts.origins);
    let homes = Homes::new(Arc::clone(&routing.control));
    let shared = Arc::clone(&parts.shared);
    let ingress = Arc::new(RegionIngress { routing, origins, clocks, tunnels, homes, shared });
    let peer_service = GeoPeer { ingest: Arc::clone(&ingress) as _ };
    let peer_service = GeoPeerServiceServer::new(peer_service)
        .max_decoding_message_size(RPC_BYTES_MAX)
        .max_encoding_message_size(RPC_BYTES_MAX);
    let control = Arc::clone(&parts.routing.control);
    let (named, directory) = watch::channel(None);
    let replicas = Arc::new(ReplicaAudit {
        routing: Arc::clone(&parts.routing),
        links: Arc::clone(&parts.links),
        origins: Arc::clone(&parts.origins),
        audit: Arc::clone(&parts.audit),
    });
    let transport = Arc::new(GrpcTransport { dial: Arc::clone(&parts.dial), tls: parts.tls.clone() });
    let limits = GlobalLimits::new(&parts, directory.clone(), Arc::clone(&transport));
    let share_peer_service = SharePeerServiceServer::new(SharePeer(Arc::clone(&limits)));
    let auditor = Auditor { replicas: Arc::clone(&replicas), directory: directory.clone(), transport };
    let audit_peer_service = AuditPeerServiceServer::new(AuditPeer(replicas));
    let tokens = link_tokens::TokenFiles::new(&parts.link_token_files);
    let tasks = vec![
        life.supervisor.spawn("geo directory", directory::track(control, tokens, named)),
        life.supervisor.spawn("geo replication", run(parts, ingress, auditor.clone(), limits, life.clone())),
    ];
    Replicator { peer_service, audit_peer_service, share_peer_service, auditor, tasks }
}

/// Waits until the cluster has a region, then runs the senders, the geo listener and the leasing of global limits.
async fn run(
    parts: ReplicatorParts,
    ingress: Arc<RegionIngress>,
    auditor: Auditor,
    limits: Arc<GlobalLimits>,
    life: Lifecycle,
) {
    let Auditor { replicas, directory: mut named, transport } = auditor;
    let Ok(first) = named.wait_for(Option::is_some).await.map(|named| named.clone()) else { return };
    let Some(first) = first else { return };
    let (directory_sender, directory) = watch::channel(first);
    let (registry, control) = (Arc::clone(&parts.routing.registry), Arc::clone(&parts.routing.control));
    let (led, led_sender) = LedPartitions::new(Arc::clone(&registry));
    let senders = LinkSenders::new(SenderContext {
        directory: directory.clone(),
        led: Arc::new(led),
        origins: parts.origins,
        shared: parts.shared,
        log: Arc::clone(&registry) as _,
        transport,
        metadata: Arc::new(Homes::new(Arc::clone(&control))),
        publishing: parts.publishing,
        clock: Arc::clone(&parts.clock),
        seed: parts.seed,
    });
    let receiver = LinkReceiver::new(ReceiverConfig::default(), directory, ingress);
    receiver.remember(
        parts
            .data_dir
            .as_deref()
            .map(|data_dir| last_contact::load(data_dir, parts.clock.now()))
            .unwrap_or_default(),
    );
    let save_last_contact =
        last_contact::save_periodically(Arc::clone(&receiver), parts.data_dir, parts.clock);
    parts
        .active_links
        .send_replace(Some(ActiveLinks { senders: Arc::clone(&senders), receiver: Arc::clone(&receiver) }));
    let _published = ActiveLinksGuard(parts.active_links);
    // The server stops with this task. If it ends earlier, it reports a node failure through `life`.
    let _server = parts.listener.map(|bound| {
        let audits =
            AuditServiceServer::new(RegionAuditService { receiver: Arc::clone(&receiver), replicas });
        let shares = RegionShareService { receiver: Arc::clone(&receiver), limits: Arc::clone(&limits) };
        let service =
            GeoServiceServer::new(LinkService { receiver }).max_decoding_message_size(RPC_BYTES_MAX);
        let router = servers::for_regions(&parts.limits).add_service(service).add_service(audits);
        let acceptor = servers::geo_acceptor(&parts.limits, parts.tls.as_ref());
        AbortOnDrop(servers::run(acceptor, router.add_service(ShareServiceServer::new(shares)), bound, &life))
    });
    let follow = async {
        while named.changed().await.is_ok() {
            // A cluster never loses its region.
            if let Some(regions) = named.borrow_and_update().clone() {
                directory_sender.send_replace(regions);
            }
        }
    };
    tokio::select! {
        () = follow => {}
        () = senders.run() => {}
        () = led_partitions::track(registry, control, led_sender) => {}
        () = save_last_contact => {}
        () = limits.run() => {}
    }
}

/// Withdraws the published links when dropped. The links refer back to the receivers of the channel, so leaving them
/// published would form a reference cycle that keeps the database open.
struct ActiveLinksGuard(watch::Sender<Option<ActiveLinks>>);

impl Drop for ActiveLinksGuard {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

/// Aborts a server's task when dropped.
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
