//! The streams and channels to every other node, created on first use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::NodeId;
use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_proto::cluster_id;
use meridian_proto::internal::peer_service_client::PeerServiceClient;
use meridian_proto::internal::{Call, Hello, answer};
use parking_lot::{Mutex, RwLock};
use tonic::metadata::MetadataMap;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::address_book::AddressBook;
use super::peer_stream::{PeerStream, StreamKind};
use super::rate_limiter::RateLimiter;
use super::{Dial, PROTOCOL_VERSION};
use crate::liveness::FailureDetector;
use crate::peer_clocks::{DiskState, PeerClocks};
use crate::rollback::RollbackDetector;
use crate::supervisor::Supervisor;

/// A channel to another node. Every request names this node's cluster, so that a node of another one refuses it.
pub type PeerChannel = InterceptedService<Channel, ClusterIdInterceptor>;

/// Adds the cluster id to a request, once it is known.
#[derive(Clone)]
pub struct ClusterIdInterceptor(Arc<AddressBook>);

impl Interceptor for ClusterIdInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let cluster = self.0.cluster();
        if !cluster.is_nil() {
            let mut headers = std::mem::take(request.metadata_mut()).into_headers();
            cluster_id::set(&mut headers, cluster);
            *request.metadata_mut() = MetadataMap::from_headers(headers);
        }
        Ok(request)
    }
}

/// A node's connections to its peers.
pub struct Links {
    own: NodeId,
    dial: Arc<dyn Dial>,
    addresses: Arc<AddressBook>,
    clocks: Arc<PeerClocks>,
    failure_detector: Arc<FailureDetector>,
    rate_limiter: RateLimiter,
    feature_level: RwLock<FeatureLevel>,
    supervisor: Supervisor,
    rollback: RollbackDetector,
    peer_streams: Mutex<BTreeMap<(NodeId, StreamKind), Arc<PeerStream>>>,
    channels: Mutex<BTreeMap<NodeId, (String, Channel)>>,
}

/// Why a node cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// The node's address is unknown.
    #[error("no address is known for {0}")]
    NoAddress(NodeId),
    /// It was given up by an unsafe recovery, and has not come back with an empty disk.
    #[error("{0} was given up by an unsafe recovery: it can rejoin with an empty data directory")]
    Fenced(NodeId),
    /// The address is malformed.
    #[error("{0} has a malformed address: {1}")]
    Address(NodeId, String),
}

impl Links {
    /// The links of node `own`; nothing is connected yet.
    pub fn new(
        own: NodeId,
        dial: Arc<dyn Dial>,
        addresses: Arc<AddressBook>,
        clocks: Arc<PeerClocks>,
        failure_detector: Arc<FailureDetector>,
        rate_limiter: RateLimiter,
    ) -> Arc<Self> {
        let (peer_streams, channels) = (Mutex::default(), Mutex::default());
        let (feature_level, supervisor) = (RwLock::new(FeatureLevel::BASE), Supervisor::default());
        Arc::new(Self {
            own,
            dial,
            addresses,
            clocks,
            failure_detector,
            rate_limiter,
            feature_level,
            supervisor,
            rollback: RollbackDetector::default(),
            peer_streams,
            channels,
        })
    }

    /// The node whose links these are.
    pub fn own(&self) -> NodeId {
        self.own
    }

    /// The cluster's feature level as far as this node knows it. It may lag, and never runs ahead.
    pub fn feature_level(&self) -> FeatureLevel {
        *self.feature_level.read()
    }

    /// Notes that the cluster has committed this feature level.
    pub fn raise_feature_level(&self, level: FeatureLevel) {
        let mut known = self.feature_level.write();
        *known = level.max(*known);
    }

    /// Refuses a node whose binary does not support the cluster's feature level.
    pub fn admit_levels(&self, supported: LevelRange) -> Result<(), Status> {
        let level = self.feature_level();
        // A level that lags must not turn a newer binary away, so only the upper end is compared with it.
        if supported.max >= level && supported.highest_common(LevelRange::SUPPORTED).is_some() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "the cluster is at feature level {level} and this binary supports level {supported}: run the release \
             that the other nodes run"
        )))
    }

    /// Where the nodes are.
    pub fn addresses(&self) -> &Arc<AddressBook> {
        &self.addresses
    }

    /// The supervisor of this node's tasks. The peer streams are the first of them.
    pub fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    /// The peers' clocks.
    pub fn clocks(&self) -> &Arc<PeerClocks> {
        &self.clocks
    }

    /// The rate limiter for traffic that builds new replicas.
    pub(super) fn rate_limiter(&self) -> &RateLimiter {
        &self.rate_limiter
    }

    /// Tracks which peers are alive.
    pub fn failure_detector(&self) -> &Arc<FailureDetector> {
        &self.failure_detector
    }

    /// Whether this node's disk was rolled back, as its peers reveal.
    pub fn rollback(&self) -> &RollbackDetector {
        &self.rollback
    }

    /// Opens the urgent stream to every known node, and waits until each has opened or failed once. Those that failed
    /// keep trying.
    pub async fn greet_all(self: &Arc<Self>) {
        let peers = self.addresses.nodes().into_iter().filter(|node| *node != self.own);
        let peer_streams: Vec<_> = peers.map(|node| self.peer_stream(node, StreamKind::Urgent)).collect();
        for peer_stream in peer_streams {
            peer_stream.attempted().await;
        }
    }

    /// Records a frame from a node: its clock, its disk state, and that it is alive.
    pub(super) fn heard(&self, node: NodeId, clock_ms: u64, disk: DiskState) {
        self.clocks.heard(node, clock_ms, disk);
        self.failure_detector.heard(node);
    }

    pub(super) fn peer_stream(self: &Arc<Self>, node: NodeId, kind: StreamKind) -> Arc<PeerStream> {
        let mut peer_streams = self.peer_streams.lock();
        Arc::clone(peer_streams.entry((node, kind)).or_insert_with(|| PeerStream::spawn(self, node, kind)))
    }

    /// Sends one call on the urgent stream. `None` if no answer came within `timeout`.
    pub(crate) async fn call(
        self: &Arc<Self>,
        node: NodeId,
        call: Call,
        timeout: Duration,
    ) -> Option<answer::Body> {
        self.peer_stream(node, StreamKind::Urgent).call(call, timeout).await.ok()?.body
    }

    /// The greeting that opens a stream to `node`.
    pub(super) fn hello(&self, node: NodeId) -> Hello {
        Hello {
            from_node: self.own.0,
            to_node: node.0,
            cluster_id: self.addresses.cluster().0.to_vec().into(),
            protocol_version: PROTOCOL_VERSION,
            raft_address: self.addresses.get(self.own).unwrap_or_default(),
            level_min: LevelRange::SUPPORTED.min.0,
            level_max: LevelRange::SUPPORTED.max.0,
            disk: self.rollback.greeting(node),
        }
    }

    fn address(&self, node: NodeId) -> Result<String, LinkError> {
        match self.addresses.is_fenced(node) {
            true => Err(LinkError::Fenced(node)),
            false => self.addresses.get(node).ok_or(LinkError::NoAddress(node)),
        }
    }

    /// A channel to the node's raft listener, for calls outside the peer streams.
    pub fn channel(&self, node: NodeId) -> Result<PeerChannel, LinkError> {
        let address = self.address(node)?;
        let mut channels = self.channels.lock();
        let channel = match channels.get(&node) {
            Some((known, channel)) if *known == address => channel.clone(),
            _ => {
                let channel = self.dial(node, &address)?;
                channels.insert(node, (address, channel.clone()));
                channel
            }
        };
        Ok(InterceptedService::new(channel, ClusterIdInterceptor(Arc::clone(&self.addresses))))
    }

    /// A new connection to an address at which the node may be. A name is resolved anew.
    pub fn dial(&self, node: NodeId, address: &str) -> Result<Channel, LinkError> {
        if self.addresses.is_fenced(node) {
            return Err(LinkError::Fenced(node));
        }
        self.dial.channel(node, address).map_err(|error| LinkError::Address(node, error.to_string()))
    }

    /// The node has answered on this connection to this address: both are used from now on.
    pub fn confirm(&self, node: NodeId, address: &str, channel: Channel) {
        self.addresses.confirm(node, address);
        self.channels.lock().insert(node, (address.to_string(), channel));
    }

    /// A client of the node's peer service on a new connection. Peer streams do not share connections.
    pub(super) fn connect(&self, node: NodeId) -> Result<PeerServiceClient<Channel>, LinkError> {
        let client = PeerServiceClient::new(self.dial(node, &self.address(node)?)?);
        Ok(client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX))
    }

    /// A client of the node's peer service over the shared channel.
    pub fn client(&self, node: NodeId) -> Result<PeerServiceClient<PeerChannel>, LinkError> {
        let client = PeerServiceClient::new(self.channel(node)?);
        Ok(client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX))
    }
}
