//! The messages that two regions exchange on a stream, independent of their encoding.

use meridian_geo_protocol::RouteEpoch;
use meridian_geo_protocol::link::Heartbeat;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    NamespaceRevision, TenantAccess, TenantAsk, TenantDigest, TenantHistory, TenantOffer, TenantTold,
    TopicClaim,
};
use meridian_model::{ClusterId, Head, LogId, Offset, Region};

use crate::envelope::Envelope;
use crate::{AckMessage, AckReply, PartitionName, Refusal, StreamRejection};

/// The version of the handshake, which every release accepts. What follows it is governed by the feature level of the
/// link: the lower of the levels in [`Hello`] and [`Welcome`].
pub const PROTOCOL_VERSION: u32 = 1;

/// The handshake message, which identifies the sender and the intended receiver.
#[derive(Clone, PartialEq, Eq)]
pub struct Hello {
    /// [`PROTOCOL_VERSION`] of the sender.
    pub version: u32,
    /// The sender's region.
    pub from: Region,
    /// The region that the sender expects to reach.
    pub to: Region,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The token that the sender presents. Empty if it has none.
    pub token: String,
    /// The feature level of the sender's cluster.
    pub level: FeatureLevel,
}

impl std::fmt::Debug for Hello {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Hello({} to {}, version {})", self.from, self.to, self.version)
    }
}

/// Requests the offset at which to resume a log. The receiver also opens the log, if it is permitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatermarkRequest {
    /// The lane number that identifies the log on this stream.
    pub lane: u32,
    /// The shipper's session.
    pub session: u64,
    /// The partition, which has the same name in both regions.
    pub place: PartitionName,
    /// Which incarnation of the topic the log belongs to. It holds for every frame of the lane.
    pub claim: Option<TopicClaim>,
    /// The origin log.
    pub log: LogId,
    /// The region that owns the log.
    pub origin: Region,
    /// The route epoch that the sender knows.
    pub epoch: RouteEpoch,
    /// The handover barrier. Set while an origin keeps sending by an earlier route although another region is now the
    /// upstream, because that region may lack messages below this offset. [`BARRIER_UNKNOWN`] until the origin has
    /// determined the offset.
    pub leaving: Option<Offset>,
}

/// The handover barrier before the origin has determined it. No watermark reaches it.
pub const BARRIER_UNKNOWN: Offset = Offset(u64::MAX);

/// The end of one log at a time on the sender's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHeartbeat {
    /// The log's lane.
    pub lane: u32,
    /// The time and the end offset.
    pub heartbeat: Heartbeat,
}

/// Tenant metadata that the control groups of two regions exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetadataMessage {
    /// A digest of each tenant's metadata.
    Digests(Vec<TenantDigest>),
    /// One tenant's full metadata, sent on request. The history, and the tokens, grants and quotas, are absent on a
    /// link at feature level 1.
    Tenant(Box<TenantTold>, Option<Box<TenantHistory>>, Option<Box<TenantAccess>>),
    /// Metadata that the tenant's home region lacks. There are no revisions on a link at feature level 1.
    Offer(Box<TenantOffer>, Vec<NamespaceRevision>),
}

/// A message from the sending region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SenderMessage {
    /// The handshake. It must be the first message, and must not be repeated.
    Hello(Hello),
    /// Opens a lane if necessary, and requests its watermark.
    Ask(WatermarkRequest),
    /// A frame on an open lane.
    Frame {
        /// The log's lane.
        lane: u32,
        /// The shipper's session.
        session: u64,
        /// The frame.
        frame: Envelope,
    },
    /// Closes a lane.
    Leave {
        /// The log's lane.
        lane: u32,
    },
    /// Heartbeats of logs.
    Beats(Vec<LogHeartbeat>),
    /// A health probe, which the receiver answers from applied state.
    Probe {
        /// An id that the reply echoes.
        probe: u64,
    },
    /// Tenant metadata for the receiver's control group.
    Metadata(MetadataMessage),
    /// The ack state of a replicated subscription.
    Acks(Box<AckMessage>),
}

/// The handshake reply, which identifies the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The receiver's region.
    pub region: Region,
    /// The receiver's cluster.
    pub cluster: ClusterId,
    /// The feature level of that cluster.
    pub level: FeatureLevel,
}

/// A message from the receiving region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReceiverMessage {
    /// The hello was accepted.
    Welcome(Welcome),
    /// The reply to a watermark request or to a frame.
    Watermark {
        /// The log's lane.
        lane: u32,
        /// The session of the request or frame.
        session: u64,
        /// Every offset below this one is stored or skipped at the receiver.
        watermark: Offset,
        /// The origin's chain head at the watermark.
        head: Head,
    },
    /// A watermark request or a frame was refused.
    Refused {
        /// The log's lane.
        lane: u32,
        /// The session of the request or frame.
        session: u64,
        /// The reason.
        why: Refusal,
    },
    /// The reply to a probe.
    Probed {
        /// The probe's id.
        probe: u64,
    },
    /// Requests the metadata of tenants for which the sender has a newer version.
    Asks(Vec<TenantAsk>),
    /// The reply to an ack message.
    Acks(Box<AckReply>),
    /// The stream is rejected. This is its last message.
    Rejected(StreamRejection),
}
