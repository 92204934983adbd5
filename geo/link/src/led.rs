//! The port to the partitions that this node leads.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_commitlog::OriginsError;
use meridian_model::home::TopicClaim;
use meridian_model::{GroupId, LogId, Offset, TopicName, UnixMs};
use tokio::sync::watch;

/// A partition, by the name that means the same in every region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// Of this topic.
    pub topic: TopicName,
    /// Its number.
    pub partition: u32,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.topic, self.partition)
    }
}

/// A partition that this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedPartition {
    /// Which.
    pub place: Place,
    /// Which incarnation of the topic it belongs to. `None`: regions share only the name.
    pub claim: Option<TopicClaim>,
    /// Its group.
    pub group: GroupId,
    /// Its own log.
    pub log: LogId,
    /// Its own logs before this one, and where they end: nothing is added to them.
    pub sealed: Vec<(LogId, Offset)>,
}

/// Knows which partitions this node leads, and when something happened in them.
#[async_trait]
pub trait Led: Send + Sync + 'static {
    /// Those that it leads, in any order.
    fn led(&self) -> watch::Receiver<Arc<Vec<LedPartition>>>;

    /// The committed end of a partition, confirmed by a quorum after this was called: what an earlier leader may have
    /// shipped lies below it. Fails unless this node leads the partition.
    async fn confirm(&self, group: GroupId) -> Result<Offset, OriginsError>;

    /// Waits until a partition has applied something that it had not when `mark` was given, and gives the mark of
    /// now, which is never zero. Waits on where the partition is not here, until it is. Cancel safe.
    async fn moved(&self, group: GroupId, mark: u64) -> u64;

    /// The clock that may destroy in a partition: what expired before it is not shipped. `None` while there is none.
    fn expired_before(&self, group: GroupId) -> Option<UnixMs>;

    /// Stored bytes of a partition's messages from an offset on, about.
    fn bytes_from(&self, group: GroupId, from: Offset) -> u64;
}
