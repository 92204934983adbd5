//! The desired state of a cluster: its nodes, its topics and the placement of their replicas.

use serde::{Deserialize, Serialize};

use crate::{GroupId, Incarnation, LogId, NodeId, ReplicaId, Times, TopicName, UnixMs};

/// The advertised addresses of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// The `host:port` of the client listener.
    pub client: String,
    /// The `host:port` of the Raft listener.
    pub raft: String,
}

/// A node's registration in the control group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node's id.
    pub node: NodeId,
    /// The incarnation of the node's data directory. A new one means that the disk was wiped.
    pub incarnation: Incarnation,
    /// The node's advertised addresses.
    pub addresses: NodeAddresses,
    /// The node's failure zone. A partition's replicas are spread over zones.
    pub zone: String,
    /// The node's replica of the control group.
    pub control_replica: ReplicaId,
}

/// One replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Replica {
    /// The replica's Raft member id.
    pub replica: ReplicaId,
    /// The node that hosts the replica.
    pub node: NodeId,
    /// The incarnation of that node's data directory for which the replica was created.
    pub incarnation: Incarnation,
}

/// The desired replicas and leader of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The partition's Raft group.
    pub group: GroupId,
    /// The id of the partition's log, generated with the group.
    pub log: LogId,
    /// The replicas that should exist.
    pub replicas: Vec<Replica>,
    /// The replicas that the group was created with. Only they may initialize it.
    pub founders: Vec<ReplicaId>,
    /// The node that should lead when it can.
    pub preferred_leader: NodeId,
}

/// The retention limits of a partition. With neither limit, messages are kept forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Messages older than this many milliseconds can be removed.
    pub age_ms: Option<u64>,
    /// The oldest messages can be removed while the partition's stored batches exceed this many bytes.
    pub bytes: Option<u64>,
}

/// The delay and expiry settings of a topic or namespace. A field that is `None` is inherited, or has its default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryPolicy {
    /// The longest delivery delay that a message can request, in milliseconds. The default is
    /// [`limits::DELAY_MS_DEFAULT`](crate::limits::DELAY_MS_DEFAULT).
    pub delay_ms_max: Option<u64>,
    /// The time to live of messages without their own expiry, in milliseconds. It is counted from the append or, for
    /// a delayed message, from its delivery time. By default messages do not expire.
    pub ttl_ms: Option<u64>,
}

impl DeliveryPolicy {
    /// The name of the first invalid field, if any. Each must be from 1 to
    /// [`limits::DELAY_MS_MAX`](crate::limits::DELAY_MS_MAX), inclusive.
    pub fn wrong_field(&self) -> Option<&'static str> {
        let fits = |ms: Option<u64>| ms.is_none_or(|ms| (1..=crate::limits::DELAY_MS_MAX).contains(&ms));
        match (fits(self.delay_ms_max), fits(self.ttl_ms)) {
            (false, _) => Some("delay_ms_max"),
            (true, false) => Some("ttl_ms"),
            (true, true) => None,
        }
    }

    /// This policy, with its unset fields taken from `other`.
    pub fn or(self, other: Self) -> Self {
        Self { delay_ms_max: self.delay_ms_max.or(other.delay_ms_max), ttl_ms: self.ttl_ms.or(other.ttl_ms) }
    }

    /// The effective maximum delivery delay, in milliseconds.
    pub fn delay_ms_max(&self) -> u64 {
        self.delay_ms_max.unwrap_or(crate::limits::DELAY_MS_DEFAULT)
    }

    /// The effective expiry time of a message: its own if it has one, and otherwise the one that the TTL gives. Zero
    /// means never.
    pub fn expire_at(&self, times: Times, appended_at: UnixMs) -> UnixMs {
        match self.ttl_ms {
            Some(ttl) if times.expire_at == UnixMs(0) => times.deliver_at.max(appended_at).plus_ms(ttl),
            _ => times.expire_at,
        }
    }
}

/// What retention does with messages that a durable subscription has not settled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BacklogPolicy {
    /// Keep them until they are settled. If there are too many to relocate, all later messages are kept too.
    #[default]
    Hold,
    /// Remove them. The subscription records them as dropped.
    Drop,
}

/// The policy that applies to a namespace's topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespacePolicy {
    /// The delivery settings for topics that do not set their own.
    pub delivery: DeliveryPolicy,
    /// Whether retention waits for unsettled messages.
    pub backlog: BacklogPolicy,
    /// The control index of the last change, which serves as the etag. 0 if the policy was never set.
    pub version: u64,
}

/// A topic's settings and partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The topic's full name.
    pub name: TopicName,
    /// The number of replicas of each partition.
    pub replication: u32,
    /// The retention limits of each partition.
    pub retention: Retention,
    /// The partitions, ordered by number.
    pub partitions: Vec<Placement>,
    /// The control index of the last change, which serves as the etag.
    pub version: u64,
    /// Whether the topic is being deleted, in which case its partitions are sealed.
    pub deleting: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_delivery_policy_overrides_the_namespace() {
        let namespace = DeliveryPolicy { delay_ms_max: Some(5), ttl_ms: Some(6) };
        let own = DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(7) };
        assert_eq!(own.or(namespace), DeliveryPolicy { delay_ms_max: Some(5), ttl_ms: Some(7) });
    }

    #[test]
    fn topic_ttl_applies_to_messages_without_expiry() {
        let policy = DeliveryPolicy { ttl_ms: Some(10), ..DeliveryPolicy::default() };
        let times =
            |deliver_at, expire_at| Times { deliver_at: UnixMs(deliver_at), expire_at: UnixMs(expire_at) };
        assert_eq!(policy.expire_at(times(0, 0), UnixMs(100)), UnixMs(110));
        assert_eq!(policy.expire_at(times(500, 0), UnixMs(100)), UnixMs(510));
        assert_eq!(policy.expire_at(times(0, 900), UnixMs(100)), UnixMs(900));
        assert_eq!(DeliveryPolicy::default().expire_at(times(0, 0), UnixMs(100)), UnixMs(0));
    }
}
