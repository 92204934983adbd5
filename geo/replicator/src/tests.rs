//! Tests two regions over real sockets, with the link ending at a node that is not the partition's leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_api::memory::MemoryLog;
use meridian_api::{Append, Origins, OriginsError, ReadCommitted};
use meridian_geo_link::{
    IngestContext, IngestHandle, Ingress, LeaderView, LedPartition, LinkReceiver, LinkSenders, PartitionName,
    ReceiverConfig, Refusal, Regions, SenderContext, open_ingest,
};
use meridian_geo_protocol::StallReason;
use meridian_geo_protocol::link::LinkState;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::TopicClaim;
use meridian_model::link::{Link, LinkTokens, NamespaceRegions, ShipFrom};
use meridian_model::{
    BatchBuilder, Clock, ClusterId, Codec, GroupId, Leaf, Message, NodeId, Offset, Region, RegionSet, Stamp,
    TopicName, UnixMs,
};
use meridian_proto::geo::geo_service_server::GeoServiceServer;
use meridian_proto::internal::geo_peer_service_server::GeoPeerServiceServer;
use meridian_raft::transport::{AddressBook, Links, RateLimiter, TcpDial};
use meridian_raft::{FailureDetector, PeerClocks};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

use crate::peer_service::{GeoPeer, LocalIngest};
use crate::service::LinkService;
use crate::transport::GrpcTransport;
use crate::tunnel::Tunnels;

const GROUP: GroupId = GroupId(5);

struct Stopped;

impl Clock for Stopped {
    fn now(&self) -> UnixMs {
        UnixMs(1_000_000)
    }
}

fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

fn place() -> PartitionName {
    PartitionName { topic: TopicName::new("default", "n", "t").expect("a name"), partition: 0 }
}

fn regions(here: &str, endpoint: &str, number: u128) -> Regions {
    let (here, other) = (region(here), region(if here == "a" { "b" } else { "a" }));
    let both = RegionSet::only([&here, &other]);
    let tokens = LinkTokens { shown: "secret".into(), believed: vec![Leaf::of(b"secret").0] };
    let link = Link {
        region: other.clone(),
        endpoints: vec![endpoint.to_owned()],
        tokens,
        bytes_per_second: None,
        paused: false,
        ship_from: ShipFrom::Retained,
        version: 1,
    };
    let said = NamespaceRegions { regions: both.clone(), allowed: both, version: 1 };
    Regions {
        here,
        cluster: ClusterId::from_u128(number),
        level: FeatureLevel::LATEST,
        nodes: 1,
        links: BTreeMap::from([(other, link)]),
        namespaces: BTreeMap::from([(("default".to_owned(), "n".to_owned()), said)]),
        topics: BTreeMap::new(),
        routes: None,
    }
}

fn partition(here: &str, group: GroupId) -> Arc<MemoryLog> {
    let log = Arc::new(MemoryLog::new(UnixMs(1_000_000)));
    log.create(group);
    let both = RegionSet::only([&region("a"), &region("b")]);
    log.replicate(group, region(here), Some(Stamp { regions: both.clone(), allowed: both }));
    log
}

async fn publish(log: &MemoryLog, group: GroupId, count: u32) {
    for number in 0..count {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&Message::new(format!("{number} {}", "x".repeat(3_000))));
        let batch = builder.build().expect("a batch");
        let ticket = log.append(group, batch, UnixMs(0), Box::new(())).await.expect("taken");
        ticket.await.expect("stored");
    }
}

struct LedAll {
    log: Arc<MemoryLog>,
    led: watch::Receiver<Arc<Vec<LedPartition>>>,
}

#[async_trait]
impl LeaderView for LedAll {
    fn led(&self) -> watch::Receiver<Arc<Vec<LedPartition>>> {
        self.led.clone()
    }

    async fn confirm(&self, group: GroupId) -> Result<Offset, OriginsError> {
        Ok(self.log.bounds(group).expect("here").end)
    }

    async fn moved(&self, group: GroupId, mark: u64) -> u64 {
        let end = Offset(mark.saturating_sub(1));
        if mark > 0 {
            self.log.wait_beyond(group, end).await.expect("here");
        }
        self.log.bounds(group).expect("here").end.0 + 1
    }

    fn expired_before(&self, _: GroupId) -> Option<UnixMs> {
        None
    }

    /// A byte for each message.
    fn bytes_from(&self, group: GroupId, from: Offset) -> u64 {
        self.log.bounds(group).map_or(0, |bounds| bounds.end.0.saturating_sub(from.0))
    }
}

/// The second node of region `b`, which leads while `leads` is set. The first node accepts the link.
struct Leading {
    log: Arc<MemoryLog>,
    leads: Mutex<bool>,
}

impl LocalIngest for Leading {
    fn local(&self, group: GroupId, upstream: Region) -> Result<IngestHandle, Option<NodeId>> {
        match self.elsewhere(group) {
            Some(leader) => Err(leader),
            None => {
                let origins = Arc::clone(&self.log) as Arc<dyn Origins>;
                Ok(open_ingest(IngestContext { origins, group, upstream, full: Arc::new(|| false) }))
            }
        }
    }

    fn elsewhere(&self, _: GroupId) -> Option<Option<NodeId>> {
        (!*self.leads.lock()).then_some(None)
    }
}

struct ByTunnel(Tunnels);

#[async_trait]
impl Ingress for ByTunnel {
    async fn open_handle(
        &self,
        asked: &PartitionName,
        _: Option<&TopicClaim>,
        upstream: &Region,
    ) -> Result<IngestHandle, Refusal> {
        assert_eq!(*asked, place());
        self.0.open_handle(NodeId(2), GROUP, upstream.clone())
    }

    async fn probe(&self) -> bool {
        true
    }
}

async fn listen() -> (String, TcpListenerStream) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
    (listener.local_addr().expect("an address").to_string(), TcpListenerStream::new(listener))
}

fn links(address: &str) -> Arc<Links> {
    let book = Arc::new(AddressBook::default());
    book.set(NodeId(2), address);
    let clocks = PeerClocks::new(NodeId(1), Arc::new(Stopped));
    let detector = FailureDetector::new(Duration::from_secs(5));
    Links::new(NodeId(1), Arc::new(TcpDial), book, clocks, detector, RateLimiter::new(u64::MAX))
}

/// The groups and nodes for which a tunnel reported that the node is not the leader.
type Moves = Arc<Mutex<Vec<(GroupId, NodeId)>>>;

struct Destination {
    leading: Arc<Leading>,
    receiver: Arc<LinkReceiver>,
    geo: String,
    moves: Moves,
    _directory: watch::Sender<Arc<Regions>>,
}

/// Region `b`.
async fn destination() -> Destination {
    let leading = Arc::new(Leading { log: partition("b", GROUP), leads: Mutex::new(true) });
    let (raft, incoming) = listen().await;
    let peer_service = GeoPeerServiceServer::new(GeoPeer { ingest: Arc::clone(&leading) as _ });
    tokio::spawn(Server::builder().add_service(peer_service).serve_with_incoming(incoming));
    let moves = Moves::default();
    let noted = Arc::clone(&moves);
    let told: crate::tunnel::LeaderHint = Arc::new(move |group, node, _| noted.lock().push((group, node)));
    let ingress = ByTunnel(Tunnels::new(NodeId(1), links(&raft), told));
    let (directory, watched) = watch::channel(Arc::new(regions("b", "nowhere:1", 2)));
    let receiver = LinkReceiver::new(ReceiverConfig::default(), watched, Arc::new(ingress));
    let (geo, incoming) = listen().await;
    let service = GeoServiceServer::new(LinkService { receiver: Arc::clone(&receiver) });
    let service = service.max_decoding_message_size(meridian_model::limits::RPC_BYTES_MAX);
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    Destination { leading, receiver, geo, moves, _directory: directory }
}

struct Source {
    log: Arc<MemoryLog>,
    senders: Arc<LinkSenders>,
    directory: watch::Sender<Arc<Regions>>,
    _led: watch::Sender<Arc<Vec<LedPartition>>>,
}

/// Region `a`, the sender.
fn source(endpoint: &str, token: &str) -> Source {
    let group = GroupId(9);
    let log = partition("a", group);
    let mut told = regions("a", endpoint, 1);
    told.links.values_mut().for_each(|link| link.tokens.shown = token.to_owned());
    let (directory, watched) = watch::channel(Arc::new(told));
    let own = LedPartition {
        place: place(),
        claim: None,
        group,
        log: log.bounds(group).expect("here").log,
        sealed: Vec::new(),
    };
    let (led, seen) = watch::channel(Arc::new(vec![own]));
    let senders = LinkSenders::new(SenderContext {
        directory: watched,
        led: Arc::new(LedAll { log: Arc::clone(&log), led: seen }),
        origins: Arc::clone(&log) as _,
        shared: Arc::new(()),
        log: Arc::clone(&log) as _,
        transport: Arc::new(GrpcTransport { dial: Arc::new(TcpDial), tls: None }),
        metadata: Arc::new(()),
        publishing: Arc::default(),
        clock: Arc::new(Stopped),
        seed: 7,
    });
    let running = Arc::clone(&senders);
    tokio::spawn(async move { running.run().await });
    Source { log, senders, directory, _led: led }
}

async fn until(what: &str, mut met: impl FnMut() -> bool) {
    let waited = async {
        while !met() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(
        tokio::time::timeout(Duration::from_secs(30), waited).await.is_ok(),
        "timed out waiting until {what}"
    );
}

#[tokio::test]
async fn messages_reach_the_leader_through_a_tunnel() {
    let b = destination().await;
    let a = source(&b.geo, "secret");
    let end = || b.leading.log.bounds(GROUP).expect("here").end;
    publish(&a.log, GroupId(9), 200).await;
    until("all messages are replicated", || end() == Offset(200)).await;
    // Another node leads for a while.
    *b.leading.leads.lock() = false;
    until("the handle is closed", || !b.moves.lock().is_empty()).await;
    publish(&a.log, GroupId(9), 50).await;
    let stalled = || a.senders.status()[0].state == LinkState::Stalled(StallReason::DestinationNoLeader);
    until("the link reports why it is stalled", stalled).await;
    assert_eq!(end(), Offset(200));
    *b.leading.leads.lock() = true;
    until("all messages are replicated", || end() == Offset(250)).await;
    until("the link is healthy", || a.senders.status()[0].healthy).await;
    assert_eq!(b.receiver.sessions().len(), 1);
    let (stored, sent) = (texts(&b.leading.log, GROUP).await, texts(&a.log, GroupId(9)).await);
    assert_eq!(stored, sent);
}

async fn texts(log: &MemoryLog, group: GroupId) -> Vec<bytes::Bytes> {
    let stored = log.read(group, Offset(0), usize::MAX).await.expect("readable");
    stored.into_iter().map(|batch| batch.bytes).collect()
}

#[tokio::test]
async fn rejected_token_stalls_the_link_and_stores_nothing() {
    let b = destination().await;
    let a = source(&b.geo, "guessed");
    publish(&a.log, GroupId(9), 3).await;
    let refused = || a.senders.status()[0].state == LinkState::Stalled(StallReason::Unauthorized);
    until("the link reports why it is stalled", || !a.senders.status().is_empty() && refused()).await;
    assert_eq!(b.leading.log.bounds(GROUP).expect("here").end, Offset(0));
    assert!(b.leading.log.origins(GROUP).expect("here").is_empty());
    assert!(b.receiver.counts().dismissed["NOT_BELIEVED"] >= 1);
    // With the right token the link recovers by itself.
    a.directory.send_modify(|regions| {
        let mut next = (**regions).clone();
        next.links.values_mut().for_each(|link| (link.tokens.shown, link.version) = ("secret".into(), 2));
        *regions = Arc::new(next);
    });
    until("all messages are replicated", || b.leading.log.bounds(GROUP).expect("here").end == Offset(3))
        .await;
}

#[tokio::test]
async fn link_retries_an_unreachable_endpoint() {
    let (address, incoming) = listen().await;
    drop(incoming);
    let a = source(&address, "secret");
    until("a connection attempt has failed", || {
        a.senders.status().first().is_some_and(|status| status.detail.is_some())
    })
    .await;
    let state = a.senders.status()[0].state;
    assert_eq!(state, LinkState::Connecting);
}
