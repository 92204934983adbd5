//! Argument and result types of the topic and cluster admin calls.

use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_model::{ClusterId, GroupId, LogId, NodeId, Offset, TopicName};
use meridian_proto::{admin as wire, requests};

use crate::Error;
use crate::metadata::log_id;

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic, as `TOPIC`, `NAMESPACE/TOPIC`, `TENANT/NAMESPACE/TOPIC` or the full resource name.
    pub name: String,
    /// The number of partitions. 0 means one.
    pub partitions: u32,
    /// The number of replicas per partition. 0 means three, or the number of nodes if there are fewer.
    pub replication: u32,
    /// The retention limits. Default: keep everything.
    pub retention: Retention,
    /// The TTL and delay limit for subscriptions. Default: no expiry, and delays of up to seven days.
    pub delivery: DeliveryPolicy,
}

impl NewTopic {
    /// Describes a topic with this many partitions and default settings.
    pub fn new(name: impl Into<String>, partitions: u32) -> Self {
        Self { name: name.into(), partitions, ..Self::default() }
    }
}

/// A topic's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// The full name.
    pub name: TopicName,
    /// The number of replicas per partition.
    pub replication: u32,
    /// The retention limits.
    pub retention: Retention,
    /// The topic's own TTL and delay limit.
    pub delivery: DeliveryPolicy,
    /// The effective TTL and delay limit: the topic's own, with the namespace's as defaults.
    pub delivery_in_force: DeliveryPolicy,
    /// The partitions, ordered by number.
    pub partitions: Vec<PartitionInfo>,
    /// The version of the settings, for [`super::Admin::update_topic`].
    pub etag: String,
    /// Whether the topic is being deleted, in which case it rejects publishes.
    pub deleting: bool,
}

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionInfo {
    /// The partition number.
    pub partition: u32,
    /// The partition's Raft group.
    pub group: GroupId,
    /// The log id. It changes if the topic is recreated or the partition undergoes unsafe recovery.
    pub log: LogId,
    /// The nodes that hold a replica.
    pub replicas: Vec<NodeId>,
    /// The last known leader, if there is one.
    pub leader: Option<NodeId>,
}

/// The result of creating a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// The topic.
    pub topic: TopicInfo,
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// The partitions that have no leader yet.
    pub pending_partitions: Vec<u32>,
}

/// The result of updating a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The topic after the change.
    pub topic: TopicInfo,
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// The partitions that have not applied the change yet.
    pub pending_partitions: Vec<u32>,
}

/// The result of adding partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionsAdded {
    /// The topic after the change.
    pub topic: TopicInfo,
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// A warning that keys now map to different partitions.
    pub warning: String,
}

/// The result of deleting a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// Whether the topic is sealed but some partitions have not confirmed the deletion yet.
    pub pending: bool,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The cluster id, or `None` if the cluster has not formed yet.
    pub cluster: Option<ClusterId>,
    /// The region's name.
    pub name: String,
    /// The node that answered.
    pub answering_node: NodeId,
    /// All nodes.
    pub nodes: Vec<NodeInfo>,
    /// Every Raft group on the answering node, if requested.
    pub groups: Vec<GroupInfo>,
    /// The version the answering node runs.
    pub version: String,
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node id.
    pub node: NodeId,
    /// The `host:port` for clients.
    pub client_address: String,
    /// The `host:port` for other nodes.
    pub raft_address: String,
    /// The node's failure zone.
    pub zone: String,
    /// Whether the answering node has heard from it recently.
    pub reachable: bool,
    /// The offset of its clock from the answering node's, in milliseconds.
    pub clock_offset_ms: Option<i64>,
    /// The node's state.
    pub duty: NodeDuty,
    /// The number of partition replicas placed on it, including those being moved away.
    pub copies: u64,
    /// The number of partitions that it leads, as far as the answering node knows.
    pub leads: u64,
    /// The number of replicas being moved to or from it.
    pub moving: u64,
}

/// The administrative state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeDuty {
    /// The node holds replicas and can lead.
    Serving,
    /// The node gets no new replicas, and leads only where no other node can.
    Draining,
    /// The node is being decommissioned: its replicas move to other nodes, and it is then removed.
    Leaving,
}

impl NodeDuty {
    /// Returns the state's lower-case name.
    pub fn name(self) -> &'static str {
        match self {
            NodeDuty::Serving => "serving",
            NodeDuty::Draining => "draining",
            NodeDuty::Leaving => "leaving",
        }
    }
}

/// The status of a Raft group on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupInfo {
    /// The group id. The control group is [`GroupId::CONTROL`].
    pub group: GroupId,
    /// The topic, or empty for the control group.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The last known leader, if there is one.
    pub leader: Option<NodeId>,
    /// The Raft term.
    pub term: u64,
    /// The last Raft index in the log.
    pub last_index: u64,
    /// The last Raft index applied.
    pub applied_index: u64,
    /// The last Raft index purged.
    pub purged_index: u64,
    /// The oldest retained offset.
    pub log_start: Offset,
    /// The offset that the next message will get.
    pub log_end: Offset,
    /// The bytes of stored batches.
    pub log_bytes: u64,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The learners.
    pub learners: Vec<NodeId>,
    /// The number of entries that each learner lacks, in the order of `learners`. Empty unless the answering node
    /// leads.
    pub learner_lags: Vec<u64>,
}

/// The progress of draining a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainInfo {
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// The number of groups that the node still leads, including the control group.
    pub leads: u64,
}

pub(super) fn retention_to_wire(retention: Retention) -> wire::Retention {
    wire::Retention { age_ms: retention.age_ms, bytes: retention.bytes }
}

pub(super) fn topic_from_wire(topic: Option<wire::Topic>) -> Result<TopicInfo, Error> {
    let topic = topic.ok_or_else(|| Error::internal("the response lacks the topic"))?;
    let partitions = topic.partitions.into_iter().map(|partition| {
        Ok(PartitionInfo {
            partition: partition.partition,
            group: GroupId(partition.group),
            log: log_id(&partition.log_id)?,
            replicas: nodes(partition.replica_nodes),
            leader: partition.leader_node.map(NodeId),
        })
    });
    let retention = topic.retention.unwrap_or_default();
    Ok(TopicInfo {
        name: TopicName::parse(&topic.topic).map_err(|error| Error::internal(error.to_string()))?,
        replication: topic.replication,
        retention: Retention { age_ms: retention.age_ms, bytes: retention.bytes },
        delivery: requests::delivery(topic.delivery),
        // Older nodes report only the topic's own policy.
        delivery_in_force: requests::delivery(topic.delivery_in_force.or(topic.delivery)),
        partitions: partitions.collect::<Result<_, Error>>()?,
        etag: topic.etag,
        deleting: topic.deleting,
    })
}

pub(super) fn cluster_from_wire(response: wire::GetClusterResponse) -> Result<ClusterInfo, Error> {
    let cluster = match response.cluster_id.is_empty() {
        true => None,
        false => Some(ClusterId(log_id(&response.cluster_id)?.0)),
    };
    Ok(ClusterInfo {
        cluster,
        name: response.name,
        answering_node: NodeId(response.answering_node),
        nodes: response.nodes.into_iter().map(node_from_wire).collect(),
        groups: response.groups.into_iter().map(group_from_wire).collect(),
        version: response.version,
    })
}

fn node_from_wire(node: wire::NodeStatus) -> NodeInfo {
    let duty = match node.duty() {
        wire::NodeDuty::Draining => NodeDuty::Draining,
        wire::NodeDuty::Leaving => NodeDuty::Leaving,
        // Older nodes report no state.
        wire::NodeDuty::Serving | wire::NodeDuty::Unspecified => NodeDuty::Serving,
    };
    NodeInfo {
        node: NodeId(node.node),
        client_address: node.client_address,
        raft_address: node.raft_address,
        zone: node.zone,
        reachable: node.reachable,
        clock_offset_ms: node.clock_offset_ms,
        duty,
        copies: node.copies,
        leads: node.leads,
        moving: node.moving,
    }
}

fn group_from_wire(group: wire::GroupStatus) -> GroupInfo {
    GroupInfo {
        group: GroupId(group.group),
        topic: group.topic,
        partition: group.partition,
        leader: group.leader_node.map(NodeId),
        term: group.term,
        last_index: group.last_index,
        applied_index: group.applied_index,
        purged_index: group.purged_index,
        log_start: Offset(group.log_start),
        log_end: Offset(group.log_end),
        log_bytes: group.log_bytes,
        voters: nodes(group.voter_nodes),
        learners: nodes(group.learner_nodes),
        learner_lags: group.learner_lags,
    }
}

fn nodes(numbers: Vec<u64>) -> Vec<NodeId> {
    numbers.into_iter().map(NodeId).collect()
}
