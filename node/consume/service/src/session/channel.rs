//! The channel between a consumer session and a partition's dispatcher, on this node or another.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_consume_core::subscription::{Join, KeyRange};
use meridian_consume_runtime::{Attach, Attached, DispatchRuntime, LocalReplica};
use meridian_model::limits::{BATCH_MESSAGES_MAX, KEPT_MESSAGES_MAX, RPC_BYTES_MAX};
use meridian_model::subscription::SubscriptionKind;
use meridian_model::{ConsumerId, GroupId, NodeId, Offset, Place, SubscriptionId, UnixMs};
use meridian_proto::internal as pb;
use meridian_proto::internal::attach_request::Request as Sent;
use meridian_proto::internal::peer_service_client::PeerServiceClient;
use meridian_proto::subscription as wire;
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{self, SubscribeRequest};
use meridian_raft::transport::Links;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// How long to wait for another node to process a consumer's leave.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// Capacity of the request queue to another node.
const REQUESTS: usize = 64;

/// The parameters with which a consumer attaches to a partition, independent of its leader.
#[derive(Clone, Debug)]
pub(crate) struct AttachSpec {
    pub(super) group: GroupId,
    pub(super) subscription: SubscriptionId,
    pub(super) consumer: ConsumerId,
    pub(super) kind: SubscriptionKind,
    pub(super) priority: u32,
    pub(super) key_ranges: Vec<v1::KeyRange>,
    pub(super) holds: Vec<v1::DeliveredRange>,
    pub(super) seek_epoch: u64,
    pub(super) batches: bool,
    pub(super) source: u32,
    /// The leader sends only positions, and the messages are read from a local replica.
    pub(super) places_only: bool,
}

pub(super) enum Channel {
    Local(Attached),
    Remote(Box<RemoteChannel>),
}

/// A channel to a dispatcher on another node.
pub(super) struct RemoteChannel {
    node: NodeId,
    requests: mpsc::Sender<pb::AttachRequest>,
    answers: Streaming<pb::AttachResponse>,
    /// The replica from which to read messages that are delivered as positions.
    replica: Option<LocalReplica>,
    /// The local read for the latest response. It yields `None` if the messages cannot be read.
    reading: Option<BoxFuture<'static, Option<Response>>>,
    /// The latest local read failed.
    read_failed: bool,
}

impl AttachSpec {
    /// Converts to the dispatch runtime's attach request.
    pub(crate) fn attach(self) -> Attach {
        let key = |hash: u32| u16::try_from(hash).unwrap_or(u16::MAX);
        let ranges = self.key_ranges.iter();
        let ranges = ranges.map(|range| KeyRange { first: key(range.first), last: key(range.last) });
        let holds = self.holds.iter().flat_map(|range| {
            let place = |offset| Place { deliver_at: UnixMs(range.deliver_at_ms), offset: Offset(offset) };
            (range.from..range.to).map(place)
        });
        let join = Join {
            consumer: self.consumer,
            kind: self.kind,
            priority: self.priority,
            ranges: ranges.collect(),
            holds: holds.collect(),
            seek_epoch: self.seek_epoch,
            batches: self.batches,
        };
        let AttachSpec { group, subscription, source, batches, places_only, .. } = self;
        Attach { group, subscription, join, source, batches, places_only }
    }

    /// Converts another node's request. Returns `None` if it is invalid.
    pub(crate) fn from_wire(open: pb::AttachOpen) -> Option<Self> {
        let kind = wire::kind(open.kind).ok()?;
        let whole = open.holds.iter().all(|range| range.from < range.to);
        let held: u64 = open.holds.iter().map(|range| range.to.saturating_sub(range.from)).sum();
        if !whole || held > held_max(open.batches) {
            return None;
        }
        Some(Self {
            group: GroupId(open.group),
            subscription: SubscriptionId(open.subscription),
            consumer: consumer_id(&open.consumer_id)?,
            kind,
            priority: open.priority,
            key_ranges: open.key_ranges,
            holds: open.holds,
            seek_epoch: open.seek_epoch,
            batches: open.batches,
            source: open.source,
            places_only: open.places_only,
        })
    }

    fn to_wire(&self, from: NodeId) -> pb::AttachOpen {
        pb::AttachOpen {
            from_node: from.0,
            group: self.group.0,
            subscription: self.subscription.0,
            consumer_id: self.consumer.0.to_vec().into(),
            kind: wire::kind_to_wire(self.kind) as i32,
            priority: self.priority,
            key_ranges: self.key_ranges.clone(),
            holds: self.holds.clone(),
            seek_epoch: self.seek_epoch,
            batches: self.batches,
            source: self.source,
            places_only: self.places_only,
        }
    }
}

/// Maximum number of messages that a consumer may claim to hold. With whole batches, the last batch may exceed its
/// credit.
pub(crate) fn held_max(batches: bool) -> u64 {
    let rest = if batches { BATCH_MESSAGES_MAX } else { 0 };
    u64::from(KEPT_MESSAGES_MAX + rest)
}

/// Parses a consumer id, which has exactly 16 bytes.
pub(crate) fn consumer_id(bytes: &[u8]) -> Option<ConsumerId> {
    bytes.try_into().ok().map(ConsumerId)
}

impl Channel {
    /// Opens a channel to this node's dispatch runtime.
    pub(super) fn local(dispatch: &Arc<DispatchRuntime>, spec: AttachSpec) -> Self {
        Channel::Local(dispatch.attach(spec.attach()))
    }

    /// Opens a channel to another node, which sends only positions if there is a local `replica` to read from. Returns
    /// `None` if the node is unreachable. Cancel safe.
    pub(super) async fn remote(
        links: &Links,
        node: NodeId,
        spec: &AttachSpec,
        replica: Option<LocalReplica>,
    ) -> Option<Self> {
        let spec = AttachSpec { places_only: replica.is_some(), ..spec.clone() };
        let (requests, outgoing) = mpsc::channel(REQUESTS);
        let open = pb::AttachRequest { request: Some(Sent::Open(spec.to_wire(links.own()))) };
        requests.send(open).await.ok()?;
        let channel = links.channel(node).ok()?;
        let client = PeerServiceClient::new(channel);
        let mut client =
            client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX);
        let answers = client.attach(ReceiverStream::new(outgoing)).await.ok()?.into_inner();
        let (reading, read_failed) = (None, false);
        Some(Channel::Remote(Box::new(RemoteChannel {
            node,
            requests,
            answers,
            replica,
            reading,
            read_failed,
        })))
    }

    /// Sends a request. Returns `false` if the channel is closed. Cancel safe: a cancelled call sends nothing.
    pub(super) async fn send(&mut self, request: Request) -> bool {
        match self {
            Channel::Local(attached) => attached.sender().send(request).await,
            Channel::Remote(remote) => {
                let said = SubscribeRequest { request: Some(request) };
                remote.requests.send(pb::AttachRequest { request: Some(Sent::Said(said)) }).await.is_ok()
            }
        }
    }

    /// Receives the next response, or `None` if the channel is closed. Cancel safe.
    pub(super) async fn answer(&mut self) -> Option<Response> {
        match self {
            Channel::Local(attached) => attached.next_response().await,
            Channel::Remote(remote) => remote.answer().await,
        }
    }

    /// The remote node, or `None` for a local channel.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self {
            Channel::Local(_) => None,
            Channel::Remote(remote) => Some(remote.node),
        }
    }

    /// Whether the channel closed because messages could not be read from the local replica.
    pub(super) fn has_read_failed(&self) -> bool {
        matches!(self, Channel::Remote(remote) if remote.read_failed)
    }

    /// Detaches the consumer permanently.
    pub(super) async fn leave(self) {
        match self {
            Channel::Local(attached) => attached.sender().clone().leave().await,
            Channel::Remote(remote) => {
                let RemoteChannel { requests, mut answers, .. } = *remote;
                let leave = pb::AttachRequest { request: Some(Sent::Leave(pb::AttachLeave {})) };
                // If the other side is gone, it holds nothing for the consumer either.
                let _ = requests.send(leave).await;
                // Closing at once could overtake the request. The other side ends its stream once it has processed it.
                let heard = async { while let Ok(Some(_)) = answers.message().await {} };
                let _ = tokio::time::timeout(LEAVE_MAX, heard).await;
            }
        }
    }
}

impl RemoteChannel {
    /// Cancel safe: an interrupted local read resumes. If it restarted instead, a consumer that acks continuously would
    /// keep it from ever finishing.
    async fn answer(&mut self) -> Option<Response> {
        if self.reading.is_none() {
            let named = self.answers.message().await.ok()??.said?.response?;
            let Some(replica) = self.replica.clone() else { return Some(named) };
            self.reading = Some(Box::pin(replica.filled(named)));
        }
        let read = self.reading.as_mut()?.await;
        (self.reading, self.read_failed) = (None, read.is_none());
        read
    }
}
