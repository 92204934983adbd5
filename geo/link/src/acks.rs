//! Messages that replicate subscription acks between regions, and the source of this node's ack state.

use bytes::Bytes;
use meridian_geo_protocol::audit::HeadAt;
use meridian_geo_protocol::{AckState, AckUpdate};
use meridian_model::LogId;
use meridian_model::home::TopicClaim;
use meridian_model::subscription::Birth;

use crate::{LedPartition, PartitionName};

/// Identifies a replicated subscription in one partition, in terms that are the same in every region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedSubscriptionKey {
    /// The partition.
    pub place: PartitionName,
    /// The subscription name.
    pub subscription: String,
    /// Distinguishes subscriptions that have had the same name.
    pub birth: Birth,
}

/// A region's coverage of another region's log, with the chain head that identifies the history.
///
/// The log's origin accepts no acks that refer to a different history: its disks may have been rolled back to an old
/// image, and the same offsets may now hold other messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCoverage {
    /// The origin log.
    pub log: LogId,
    /// The watermark (exclusive) and the chain head at that offset.
    pub to: HeadAt,
}

/// The content of an [`AckMessage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AckPayload {
    /// A digest of the full ack state. A receiver whose digest differs requests the full state.
    Digest([u8; 32]),
    /// The full ack state, or a delta.
    Update(AckUpdate),
}

/// Ack state sent from one region to another. It may be lost, duplicated or delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckMessage {
    /// The subscription and partition.
    pub of: SharedSubscriptionKey,
    /// Which incarnation of the topic it belongs to.
    pub claim: Option<TopicClaim>,
    /// The digest or the acks.
    pub about: AckPayload,
    /// The sender's coverage of the other regions' logs that the acks refer to. Empty with a digest.
    pub covered: Vec<LogCoverage>,
    /// The encoded subscription settings, for a region that does not have the subscription yet. Opaque to this crate,
    /// and empty when not needed.
    pub settings: Bytes,
}

/// The receiver's response to an ack message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckReplyKind {
    /// The sender should send the full ack state.
    NeedFullState,
    /// The subscription was deleted in the receiving region.
    Deleted,
}

/// The reply to an [`AckMessage`]. Sent only when the sender has to act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckReply {
    /// The subscription and partition.
    pub of: SharedSubscriptionKey,
    /// The action that the receiver requests.
    pub wanted: AckReplyKind,
}

/// The state of a replicated subscription in a partition that this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedSubscriptionState {
    /// The subscription name.
    pub subscription: String,
    /// Distinguishes subscriptions that have had the same name.
    pub birth: Birth,
    /// The encoded settings, forwarded to other regions.
    pub settings: Bytes,
    /// The ack state.
    pub state: AckState,
    /// The partition's coverage of the other regions' logs that the acks refer to.
    pub covered: Vec<LogCoverage>,
}

/// Provides the replicated subscriptions of the partitions that this node leads.
pub trait AckSource: Send + Sync + 'static {
    /// Returns a partition's replicated subscriptions, in any order. Called a few times per second.
    fn shared(&self, partition: &LedPartition) -> Vec<SharedSubscriptionState>;

    /// Reports that another region deleted the subscription. It must be deleted here too, unless it has been replaced.
    fn ended(&self, of: &SharedSubscriptionKey);
}

/// A source without replicated subscriptions.
impl AckSource for () {
    fn shared(&self, _: &LedPartition) -> Vec<SharedSubscriptionState> {
        Vec::new()
    }

    fn ended(&self, _: &SharedSubscriptionKey) {}
}
