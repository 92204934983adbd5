//! Links to other regions, wired: streams over gRPC, the control group's word, the partitions of this node.

mod audit;
mod bring;
mod carrier;
mod directory;
mod heard;
mod homes;
mod ingress;
mod led;
mod service;
mod sharing;
mod shipped;
#[cfg(test)]
mod tests;
mod tunnel;
mod wire;

use std::path::PathBuf;
use std::sync::Arc;

use meridian_commitlog::{Audit, Origins};
use meridian_geo_link::{Entry, EntryConfig, ExitPorts, Exits, Publishing};
use meridian_model::Clock;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_proto::geo::audit_service_server::AuditServiceServer;
use meridian_proto::geo::geo_service_server::GeoServiceServer;
use meridian_proto::internal::audit_peer_service_server::AuditPeerServiceServer;
use meridian_proto::internal::geo_peer_service_server::GeoPeerServiceServer;
use meridian_raft::network::{Dial, Links};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub(crate) use audit::{Auditor, AuditsOfNode};
use audit::{AuditsOfRegion, Copies};
pub(crate) use bring::Brings;
use carrier::GrpcCarrier;
use homes::Homes;
use ingress::Ways;
use led::LedHere;
use service::Geo;
pub(crate) use sharing::SharedSubscriptions;
pub(crate) use shipped::Shipped;
use tunnel::Tunnels;
pub(crate) use wire::{covered, covered_from};

use crate::listen::Bound;
use crate::routes::Routing;
use crate::server::{self, Life};
use crate::tls::Tls;

/// What links stand on.
pub(crate) struct GeoParts {
    pub(crate) routing: Arc<Routing>,
    pub(crate) origins: Arc<dyn Origins>,
    pub(crate) audit: Arc<dyn Audit>,
    pub(crate) shared: Arc<SharedSubscriptions>,
    pub(crate) links: Arc<Links>,
    pub(crate) dial: Arc<dyn Dial>,
    /// What a backlog gives way to.
    pub(crate) publishing: Arc<Publishing>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) limits: meridian_config::LimitsConfig,
    /// The data folder, if there is one.
    pub(crate) folder: Option<PathBuf>,
    /// Absent: other regions are not served on this node. It ships all the same.
    pub(crate) listener: Option<Bound>,
    /// Spreads waits.
    pub(crate) seed: u64,
    /// Who is told when links are at work: operators, metrics, retention.
    pub(crate) told: watch::Sender<Option<AtWork>>,
}

/// The links of a node.
pub(crate) struct GeoRoom {
    /// For the raft listener.
    pub(crate) brings: GeoPeerServiceServer<Brings>,
    /// For the raft listener.
    pub(crate) audits: AuditPeerServiceServer<AuditsOfNode>,
    /// For operators.
    pub(crate) auditor: Auditor,
    pub(crate) tasks: Vec<JoinHandle<()>>,
}

/// Links that are at work, for operators and metrics.
#[derive(Clone)]
pub(crate) struct AtWork {
    /// What this node ships.
    pub(crate) exits: Arc<Exits>,
    /// What it takes in.
    pub(crate) entry: Arc<Entry>,
}

/// Wires the links of a node. They are at work once the control group names the region.
pub(crate) fn room(parts: GeoParts, life: &Life) -> GeoRoom {
    let routing = Arc::clone(&parts.routing);
    let (own, clocks) = (routing.own, Arc::clone(&routing.clocks));
    let pointers = Arc::clone(&routing);
    let told: tunnel::Told = Arc::new(move |group, node, leader| match leader {
        Some(leader) => pointers.told(group, leader),
        None => pointers.failed(group, node),
    });
    let tunnels = Tunnels::new(own, Arc::clone(&parts.links), told);
    let origins = Arc::clone(&parts.origins);
    let homes = Homes::new(Arc::clone(&routing.control));
    let shared = Arc::clone(&parts.shared);
    let ways = Arc::new(Ways { routing, origins, clocks, tunnels, homes, shared });
    let brings = Brings { doors: Arc::clone(&ways) as _ };
    let brings = GeoPeerServiceServer::new(brings)
        .max_decoding_message_size(RPC_BYTES_MAX)
        .max_encoding_message_size(RPC_BYTES_MAX);
    let control = Arc::clone(&parts.routing.control);
    let (named, directory) = watch::channel(None);
    let copies = Arc::new(Copies {
        routing: Arc::clone(&parts.routing),
        links: Arc::clone(&parts.links),
        origins: Arc::clone(&parts.origins),
        audit: Arc::clone(&parts.audit),
    });
    let carrier = Arc::new(GrpcCarrier { dial: Arc::clone(&parts.dial), tls: parts.tls.clone() });
    let auditor = Auditor { copies: Arc::clone(&copies), directory: directory.clone(), carrier };
    let audits = AuditPeerServiceServer::new(AuditsOfNode(copies));
    let tasks = vec![
        life.supervisor.spawn("geo directory", directory::keep(control, named)),
        life.supervisor.spawn("geo replication", work(parts, ways, auditor.clone(), life.clone())),
    ];
    GeoRoom { brings, audits, auditor, tasks }
}

/// Waits for the region's name, then serves and ships.
async fn work(parts: GeoParts, ways: Arc<Ways>, auditor: Auditor, life: Life) {
    let Auditor { copies, directory: mut named, carrier } = auditor;
    let Ok(first) = named.wait_for(Option::is_some).await.map(|named| named.clone()) else { return };
    let Some(first) = first else { return };
    let (say, directory) = watch::channel(first);
    let (registry, control) = (Arc::clone(&parts.routing.registry), Arc::clone(&parts.routing.control));
    let (led, looking) = LedHere::new(Arc::clone(&registry));
    let exits = Exits::new(ExitPorts {
        directory: directory.clone(),
        led: Arc::new(led),
        origins: parts.origins,
        shared: parts.shared,
        log: Arc::clone(&registry) as _,
        carrier,
        teller: Arc::new(Homes::new(Arc::clone(&control))),
        publishing: parts.publishing,
        clock: Arc::clone(&parts.clock),
        seed: parts.seed,
    });
    let entry = Entry::new(EntryConfig::default(), directory, ways);
    entry.remember(
        parts.folder.as_deref().map(|folder| heard::load(folder, parts.clock.now())).unwrap_or_default(),
    );
    let heard = heard::keep(Arc::clone(&entry), parts.folder, parts.clock);
    parts.told.send_replace(Some(AtWork { exits: Arc::clone(&exits), entry: Arc::clone(&entry) }));
    let _told = Told(parts.told);
    // Its end is the node's: it stops with this task, or tells whoever watches the node.
    let _served = parts.listener.map(|bound| {
        let audits = AuditServiceServer::new(AuditsOfRegion { entry: Arc::clone(&entry), copies });
        let service = GeoServiceServer::new(Geo { entry }).max_decoding_message_size(RPC_BYTES_MAX);
        let router = server::for_regions(&parts.limits).add_service(service).add_service(audits);
        Served(server::run(server::geo_entrance(&parts.limits, parts.tls.as_ref()), router, bound, &life))
    });
    let follow = async {
        while named.changed().await.is_ok() {
            // A cluster keeps its region.
            if let Some(regions) = named.borrow_and_update().clone() {
                say.send_replace(regions);
            }
        }
    };
    tokio::select! {
        () = follow => {}
        () = exits.run() => {}
        () = led::keep(registry, control, looking) => {}
        () = heard => {}
    }
}

/// Links are at work for as long as this is there. What it tells of leads back to whoever listens: told for ever, all of
/// it would stay, and the database open.
struct Told(watch::Sender<Option<AtWork>>);

impl Drop for Told {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

/// A server that stops with its owner.
struct Served(JoinHandle<()>);

impl Drop for Served {
    fn drop(&mut self) {
        self.0.abort();
    }
}
