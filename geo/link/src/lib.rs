//! The geo-replication runtime, which moves frames of origin logs between regions.
//!
//! `geo/protocol` holds the pure state machines. This crate reads the logs for them, exchanges messages with other
//! regions, and passes received frames to the partition leaders.
//!
//! - The sender ([`LinkSenders`]) runs one task and one stream per linked region, for all of the node's logs.
//! - The receiver ([`LinkReceiver`]) runs one session per stream that another region opened.
//! - A *lane* is one log multiplexed on a stream, identified by a number that the sender chooses.
//!
//! The network, the control group and the partitions are behind traits and channels, so that tests can run several
//! regions in one process with paused time.
#![forbid(unsafe_code)]

mod acks;
mod blocking;
mod envelope;
mod leader;
mod messages;
mod metadata;
mod publish_stats;
mod receiver;
mod refusal;
mod regions;
mod sender;
mod status;
mod transport;
mod watermarks;

pub use acks::{
    AckMessage, AckPayload, AckReply, AckReplyKind, AckSource, LogCoverage, SharedSubscriptionKey,
    SharedSubscriptionState,
};
pub use envelope::{Envelope, EnvelopeError};
pub use leader::{LeaderView, LedPartition, PartitionName};
pub use messages::{
    BARRIER_UNKNOWN, Hello, LogHeartbeat, MetadataMessage, PROTOCOL_VERSION, ReceiverMessage, SenderMessage,
    WatermarkRequest, Welcome,
};
pub use metadata::MetadataSource;
pub use publish_stats::PublishStats;
pub use receiver::{
    IngestContext, IngestHandle, IngestRequest, IngestResponse, Ingress, LinkReceiver, PeerCertificate,
    ReceiverConfig, RouteHandover, open_ingest,
};
pub use refusal::{Refusal, StreamRejection};
pub use regions::{MESH_EPOCH, Regions};
pub use sender::{LinkSenders, SenderContext};
pub use status::{InboundLog, InboundSession, LinkStatus, LogStatus, ReceiverCounts};
pub use transport::{LinkStream, LinkTransport, LinkTransportError, STREAM_MESSAGES};
pub use watermarks::RemoteWatermarks;
