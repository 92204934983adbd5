//! Resolves a topic partition to its Raft group and its leader.

use meridian_model::{GroupId, LogId, NodeId, Region, TopicName};

/// The leader of a partition, as far as this node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    /// This node.
    Here,
    /// Another node.
    Elsewhere(NodeId),
    /// There is no leader, or this node does not know it.
    Unknown,
}

/// The location of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The partition's Raft group.
    pub group: GroupId,
    /// The id of the partition's log.
    pub log: LogId,
    /// The partition's leader.
    pub leader: Leader,
    /// Whether a disk that stores the partition has reached its watermark.
    pub disk_full: bool,
}

/// Why a partition cannot be routed to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// The topic does not exist.
    #[error("topic {0} does not exist")]
    NoTopic(TopicName),
    /// The topic has no such partition.
    #[error("topic {topic} has {partitions} partitions; there is no partition {partition}")]
    NoPartition {
        /// The topic.
        topic: TopicName,
        /// The requested partition.
        partition: u32,
        /// The topic's partition count.
        partitions: u32,
    },
    /// The topic is being deleted.
    #[error("topic {0} is being deleted")]
    Deleting(TopicName),
    /// The topic was created here while another region became its tenant's home region, and that region does not
    /// know it.
    #[error(
        "topic {topic} is orphaned: its tenant's home region {home} does not know it; publishing is blocked until \
         you run `meridian geo home adopt` or `meridian geo home drop`"
    )]
    Orphaned {
        /// The topic.
        topic: TopicName,
        /// The tenant's home region.
        home: Region,
    },
    /// This node has not caught up with the control group.
    #[error("this node has not loaded the cluster metadata yet")]
    NotReady,
}

/// Why a batch's list of target regions was rejected. Nothing of the batch was stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionsError {
    /// The namespace does not replicate to a listed region.
    #[error("namespace {tenant}/{namespace} does not replicate to region {region:?}")]
    NotReplicated {
        /// The namespace's tenant.
        tenant: String,
        /// The namespace.
        namespace: String,
        /// The listed region.
        region: String,
    },
    /// The route to a listed region passes through a region that is not listed.
    #[error(
        "messages for region {destination} are relayed by region {hop}, which is not in the batch's regions"
    )]
    OmitsHop {
        /// The listed region.
        destination: String,
        /// The intermediate region.
        hop: String,
    },
    /// This node has not caught up with the control group.
    #[error("this node has not loaded the cluster metadata yet")]
    NotReady,
}

/// Looks up partitions in the cluster metadata.
pub trait Routes: Send + Sync + 'static {
    /// The route to a partition of a topic.
    fn route(&self, topic: &TopicName, partition: u32) -> Result<Route, RouteError>;

    /// The partition count of a topic.
    fn partitions(&self, topic: &TopicName) -> Result<u32, RouteError>;

    /// Checks that a batch for this topic may be restricted to the regions in `named`.
    fn check_regions(&self, topic: &TopicName, named: &[String]) -> Result<(), RegionsError>;
}
