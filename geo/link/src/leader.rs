//! The link's view of the partitions that this node leads.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_api::OriginsError;
use meridian_model::home::TopicClaim;
use meridian_model::{GroupId, LogId, Offset, TopicName, UnixMs};
use tokio::sync::watch;

/// Identifies a partition by topic name and index, which are the same in every region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionName {
    /// The topic.
    pub topic: TopicName,
    /// The partition index.
    pub partition: u32,
}

impl fmt::Display for PartitionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.topic, self.partition)
    }
}

/// A partition that this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedPartition {
    /// The partition's name.
    pub place: PartitionName,
    /// Which incarnation of the topic it belongs to. `None` if the regions share only the topic name.
    pub claim: Option<TopicClaim>,
    /// The partition's Raft group.
    pub group: GroupId,
    /// The partition's current origin log.
    pub log: LogId,
    /// The partition's earlier, sealed origin logs, with their end offsets (exclusive).
    pub sealed: Vec<(LogId, Offset)>,
}

/// Reports which partitions this node leads, and their progress.
#[async_trait]
pub trait LeaderView: Send + Sync + 'static {
    /// Returns a watch of the led partitions, in any order.
    fn led(&self) -> watch::Receiver<Arc<Vec<LedPartition>>>;

    /// Returns a partition's committed end offset, confirmed by a quorum after the call began. Everything that an
    /// earlier leader may have sent is below it. Fails unless this node leads the partition.
    async fn confirm(&self, group: GroupId) -> Result<Offset, OriginsError>;

    /// Waits until the partition has applied an entry since `mark` was returned, then returns the current mark, which
    /// is never zero. If the partition is not on this node, waits until it is. Cancel safe.
    async fn moved(&self, group: GroupId, mark: u64) -> u64;

    /// Returns the partition's destructive quorum time, if it has one. Batches that expired before it are not sent.
    fn expired_before(&self, group: GroupId) -> Option<UnixMs>;

    /// Returns the approximate stored size in bytes of the partition's messages from offset `from` on.
    fn bytes_from(&self, group: GroupId, from: Offset) -> u64;
}
