//! The lanes to every other node, made when first needed.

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
use super::lane::{Lane, LaneKind};
use super::pace::Pace;
use super::{Dial, PROTOCOL_VERSION};
use crate::clock_book::{ClockBook, DiskState};
use crate::rollback::RollbackDetector;
use crate::signs::Signs;
use crate::supervisor::Supervisor;

/// A channel to another node. Every request names this node's cluster, so that a node of another one refuses it.
pub type PeerChannel = InterceptedService<Channel, NameCluster>;

/// Adds the cluster id to a request, once it is known.
#[derive(Clone)]
pub struct NameCluster(Arc<AddressBook>);

impl Interceptor for NameCluster {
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

/// All lanes of a node.
pub struct Links {
    own: NodeId,
    dial: Arc<dyn Dial>,
    addresses: Arc<AddressBook>,
    clocks: Arc<ClockBook>,
    signs: Arc<Signs>,
    pace: Pace,
    feature_level: RwLock<FeatureLevel>,
    supervisor: Supervisor,
    rollback: RollbackDetector,
    lanes: Mutex<BTreeMap<(NodeId, LaneKind), Arc<Lane>>>,
    channels: Mutex<BTreeMap<NodeId, (String, Channel)>>,
}

/// Why a node cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// Nobody said where it is.
    #[error("no address is known for {0}")]
    NoAddress(NodeId),
    /// It was given up by an unsafe recovery, and has not come back with an empty disk.
    #[error("{0} was given up: it may come back with an empty data folder")]
    Fenced(NodeId),
    /// The address is no address.
    #[error("{0} has a malformed address: {1}")]
    Address(NodeId, String),
}

impl Links {
    /// The links of node `own`; nothing is connected yet.
    pub fn new(
        own: NodeId,
        dial: Arc<dyn Dial>,
        addresses: Arc<AddressBook>,
        clocks: Arc<ClockBook>,
        signs: Arc<Signs>,
        pace: Pace,
    ) -> Arc<Self> {
        let (lanes, channels) = (Mutex::default(), Mutex::default());
        let (feature_level, supervisor) = (RwLock::new(FeatureLevel::BASE), Supervisor::default());
        Arc::new(Self {
            own,
            dial,
            addresses,
            clocks,
            signs,
            pace,
            feature_level,
            supervisor,
            rollback: RollbackDetector::default(),
            lanes,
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
    pub fn clocks(&self) -> &Arc<ClockBook> {
        &self.clocks
    }

    /// How fast copies are made.
    pub(super) fn pace(&self) -> &Pace {
        &self.pace
    }

    /// Which nodes live.
    pub fn signs(&self) -> &Arc<Signs> {
        &self.signs
    }

    /// Whether this node's disk was rolled back, as its peers reveal.
    pub fn rollback(&self) -> &RollbackDetector {
        &self.rollback
    }

    /// Opens the lane for heartbeats to every node with an address, and waits until each has opened or failed once.
    /// Those that failed keep trying.
    pub async fn greet_all(self: &Arc<Self>) {
        let peers = self.addresses.nodes().into_iter().filter(|node| *node != self.own);
        let lanes: Vec<_> = peers.map(|node| self.lane(node, LaneKind::Urgent)).collect();
        for lane in lanes {
            lane.attempted().await;
        }
    }

    /// A node said something: how its clock and its disk are, and that it lives.
    pub(super) fn heard(&self, node: NodeId, clock_ms: u64, disk: DiskState) {
        self.clocks.heard(node, clock_ms, disk);
        self.signs.heard(node);
    }

    pub(super) fn lane(self: &Arc<Self>, node: NodeId, kind: LaneKind) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        Arc::clone(lanes.entry((node, kind)).or_insert_with(|| Lane::spawn(self, node, kind)))
    }

    /// Sends one call on the lane for heartbeats and votes. `None`: no answer came within `patience`.
    pub(crate) async fn call(
        self: &Arc<Self>,
        node: NodeId,
        call: Call,
        patience: Duration,
    ) -> Option<answer::Body> {
        self.lane(node, LaneKind::Urgent).call(call, patience).await.ok()?.body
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

    /// A channel to the node's raft listener, for calls beside the lanes.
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
        Ok(InterceptedService::new(channel, NameCluster(Arc::clone(&self.addresses))))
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

    /// A client of the node's peer service with a connection of its own: lanes do not share one.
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
