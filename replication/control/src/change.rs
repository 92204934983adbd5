//! The commands of the control group.

use bytes::Bytes;
use meridian_geo_protocol::{Leg, RouteEpoch};
use meridian_machine::{Command, CommandError, ControlEntry};
use meridian_model::access::{Grant, Principal, Resource, TokenDigest};
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    HomeVersion, NamespaceRevision, TenantAccess, TenantHistory, TenantOffer, TenantTold,
};
use meridian_model::link::Link;
use meridian_model::quota::{QuotaKind, QuotaScope};
use meridian_model::subscription::Birth;
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, NodeRecord, Retention};
use meridian_model::{
    ClusterId, GroupId, Incarnation, NodeId, Region, RegionSet, ReplicaId, TopicName, UnixMs,
};
use serde::{Deserialize, Serialize};

use super::RegionShare;
use super::home::HomeAction;
use super::node_state::NodeState;
use super::subscription::{BeginAt, SubscriptionSettings};

/// A change with the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlCommand {
    /// The leader's timestamp.
    pub stamp: UnixMs,
    /// The requested change.
    pub change: ControlChange,
}

/// A change of the region's desired state. With a non-empty `request_id`, a retry gets the first reply again. Add new
/// variants at the end: a variant's index is its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlChange {
    /// Form the cluster, with the tenant and namespace `default`.
    Form {
        /// A random id, chosen by the node that forms the cluster.
        cluster: ClusterId,
        /// The cluster's name.
        name: String,
        /// The seed nodes, with their replicas of the control group.
        nodes: Vec<NodeRecord>,
    },
    /// Register a node that is new, has restarted, or has a new disk. This allocates its control replica id.
    RegisterNode {
        /// The node's own description. `control_replica` is ignored.
        record: NodeRecord,
    },
    /// Create a tenant.
    CreateTenant {
        /// Its name.
        name: String,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Delete a tenant without namespaces.
    DeleteTenant {
        /// Its name.
        name: String,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Create a namespace.
    CreateNamespace {
        /// The tenant.
        tenant: String,
        /// Its name.
        name: String,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Delete a namespace without topics.
    DeleteNamespace {
        /// The tenant.
        tenant: String,
        /// Its name.
        name: String,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Create a topic and place its partitions.
    CreateTopic {
        /// Its full name.
        name: TopicName,
        /// The number of partitions.
        partitions: u32,
        /// The replication factor.
        replication: u32,
        /// The retention limits.
        retention: Retention,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Change a topic's settings.
    UpdateTopic {
        /// Its full name.
        name: TopicName,
        /// The new retention limits.
        retention: Retention,
        /// Refuse if the topic has another version.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Add partitions to a topic.
    AddPartitions {
        /// Its full name.
        name: TopicName,
        /// The new total, which must not be below the current number.
        total: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Mark a topic as being deleted. Its partitions are to be sealed.
    DeleteTopic {
        /// Its full name.
        name: TopicName,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Remove a topic whose partitions are sealed. Its group ids are never reused.
    FinishDelete {
        /// Its full name.
        name: TopicName,
        /// Refuse if the topic has another version. This protects a newer topic of the same name.
        expected_version: Option<u64>,
    },
    /// Give a named producer its next epoch.
    OpenProducer {
        /// The topic that it publishes to.
        topic: TopicName,
        /// The producer's name.
        name: String,
        /// The idempotency key: a retry gets the same epoch.
        request_id: String,
    },
    /// Close a segment of the control group's own log at this entry, and drop the entries through the end of the
    /// previous one.
    TrimLog {
        /// The Raft index at which the last segment ends, or 0 if there is none. Refused if it has changed.
        closed: u64,
    },
    /// Set a node to serving, draining, leaving or fenced.
    SetNodeState {
        /// The node.
        node: NodeId,
        /// Any state but `Gone`.
        node_state: NodeState,
    },
    /// Remove a leaving node that has no replicas left.
    ForgetNode {
        /// The node.
        node: NodeId,
    },
    /// Move a replica to another node, or rebuild a damaged one on the same node. The old replica stays until
    /// `FinishMove`.
    MoveReplica {
        /// The partition's group.
        group: GroupId,
        /// The node of the old replica.
        from: NodeId,
        /// The node of the new replica, which gets a new id.
        to: NodeId,
    },
    /// Record that the old replica has left the Raft membership.
    FinishMove {
        /// The partition's group.
        group: GroupId,
        /// The old replica.
        replica: ReplicaId,
    },
    /// Set a partition's preferred leader.
    PreferLeader {
        /// The partition's group.
        group: GroupId,
        /// A node that has a replica of the partition.
        node: NodeId,
    },
    /// Create a subscription of a topic.
    CreateSubscription {
        /// The topic.
        topic: TopicName,
        /// Its name within the topic.
        name: String,
        /// The start position.
        begin: BeginAt,
        /// Its settings.
        settings: Box<SubscriptionSettings>,
        /// The idempotency key: a retry gets the same subscription id.
        request_id: String,
    },
    /// Change the settings of a subscription. Its kind stays.
    UpdateSubscription {
        /// The topic.
        topic: TopicName,
        /// Its name within the topic.
        name: String,
        /// The new settings.
        settings: Box<SubscriptionSettings>,
        /// Refuse if the subscription has another version.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Delete a subscription. A later one of the same name gets a new id.
    DeleteSubscription {
        /// The topic.
        topic: TopicName,
        /// Its name within the topic.
        name: String,
        /// Refuse if the subscription has another version.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Change a topic's retention and delivery settings.
    ConfigureTopic {
        /// Its full name.
        name: TopicName,
        /// The new retention limits.
        retention: Retention,
        /// The new delay and expiry settings.
        delivery: DeliveryPolicy,
        /// Refuse if the topic has another version.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Set the name of the cluster's region. It cannot be changed afterwards.
    NameRegion {
        /// Its name.
        region: Region,
    },
    /// Add or update a link to another region. Its start position cannot be changed.
    PutLink {
        /// The link. Its `version` is ignored.
        link: Box<Link>,
        /// Refuse if the link has another version. With 0, refuse if the link exists.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Remove a link that no namespace needs.
    RemoveLink {
        /// The remote region.
        region: Region,
        /// Refuse if the link has another version.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Set the regions that a namespace replicates to, and its residency rule.
    SetNamespaceRegions {
        /// The tenant.
        tenant: String,
        /// Its name within the tenant.
        namespace: String,
        /// The regions that receive its messages, including this one.
        regions: RegionSet,
        /// The regions in which its messages may be stored.
        allowed: RegionSet,
        /// Refuse if these settings have another version. With 0, refuse if they were ever set.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Replace the route table.
    SetRoutes {
        /// The new epoch, which must be above the current one.
        epoch: RouteEpoch,
        /// The whole table.
        legs: Vec<Leg>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Set the defaults for a namespace's topics.
    SetNamespacePolicy {
        /// The tenant.
        tenant: String,
        /// Its name within the tenant.
        namespace: String,
        /// The default delay and expiry settings.
        delivery: DeliveryPolicy,
        /// How retention treats messages that a subscription still needs.
        backlog: BacklogPolicy,
        /// Refuse if these settings have another version. With 0, refuse if they were ever set.
        expected_version: Option<u64>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Change a tenant's home region.
    ActOnHome {
        /// The tenant.
        tenant: String,
        /// The handover or promotion.
        act: HomeAction,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Apply the metadata of a tenant whose home is another region. Refused unless it is newer than the local state.
    Follow {
        /// The sender: the remote region of the link.
        from: Region,
        /// The tenant's shared state.
        told: Box<TenantTold>,
        /// The replication factor of new partitions.
        replica_count: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Accept namespaces and topics that another region has and the home does not know.
    TakeOffer {
        /// The sender: the remote region of the link.
        from: Region,
        /// The offered namespaces and topics.
        offer: Box<TenantOffer>,
        /// The replication factor of new partitions.
        replica_count: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Adopt or delete an orphaned topic.
    SettleOrphan {
        /// The topic.
        topic: TopicName,
        /// Whether to offer the topic to the home. Otherwise it is deleted.
        adopt: bool,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Mark another region as lost, or as back.
    SetRegionLost {
        /// The region.
        region: Region,
        /// Whether the region is lost, so that nothing waits for it.
        lost: bool,
    },
    /// Create a replicated subscription.
    ShareSubscription {
        /// The topic.
        topic: TopicName,
        /// Its name within the topic, which identifies it across regions.
        name: String,
        /// The start position.
        begin: BeginAt,
        /// Its settings.
        settings: Box<SubscriptionSettings>,
        /// Where and when it was created, according to another region. `None` if this command creates it.
        birth: Option<Box<Birth>>,
        /// The idempotency key: a retry gets the same subscription id.
        request_id: String,
    },
    /// Set the default idle timeout of a namespace's subscriptions.
    SetNamespaceIdling {
        /// The tenant.
        tenant: String,
        /// Its name within the tenant.
        namespace: String,
        /// In milliseconds. `None` means no timeout.
        idle_ms_max: Option<u64>,
    },
    /// As `Form`, at a feature level that every seed node supports.
    FormAtLevel {
        /// A random id, chosen by the node that forms the cluster.
        cluster: ClusterId,
        /// The cluster's name.
        name: String,
        /// The seed nodes, with their replicas of the control group.
        nodes: Vec<NodeRecord>,
        /// The initial feature level.
        level: FeatureLevel,
    },
    /// Finalize an upgrade. A level at or below the present one changes nothing.
    RaiseFeatureLevel {
        /// The new level.
        level: FeatureLevel,
        /// The nodes that reported support for it. Refused if the cluster has any other.
        checked: Vec<(NodeId, Incarnation)>,
    },
    /// As `Follow`, which it replaces at feature level 2: it deletes only what a deletion record names.
    FollowWithHistory {
        /// The region that sent it.
        from: Region,
        /// The tenant's shared state.
        told: Box<TenantTold>,
        /// Its topic ids and deletion records.
        history: Box<TenantHistory>,
        /// The replication factor of new partitions.
        replica_count: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// As `TakeOffer`, with topic ids and the age of the offered settings.
    TakeOfferWithRevisions {
        /// The region that sent it.
        from: Region,
        /// What is offered.
        offer: Box<TenantOffer>,
        /// One for each namespace of the offer.
        revisions: Vec<NamespaceRevision>,
        /// The replication factor of new partitions.
        replica_count: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Advance a rolled-back home beyond one of its own versions that another region knows.
    AdvanceHomeVersion {
        /// The tenant.
        tenant: String,
        /// The version that the other region knows. Refused unless it is newer than the one here.
        past: HomeVersion,
    },
    /// Store an API token. Repeating a digest changes nothing.
    CreateToken {
        /// Whom the token identifies: a token principal.
        principal: Principal,
        /// The hash of the secret.
        digest: TokenDigest,
        /// How long it is valid, in milliseconds. `None`: it does not expire.
        lifetime_ms: Option<u64>,
    },
    /// Remove an API token.
    RevokeToken {
        /// Whom the token identifies. The token of another principal is not found.
        principal: Principal,
        /// The hash of the secret.
        digest: TokenDigest,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Add a grant. Adding one that exists changes nothing.
    AddGrant {
        /// The grant.
        grant: Grant,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Remove a grant.
    RemoveGrant {
        /// The grant.
        grant: Grant,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// Set and remove quotas of one resource, atomically.
    SetQuotas {
        /// A tenant, namespace or topic, or the cluster for the defaults of new tenants.
        resource: Resource,
        /// The new limit and scope of each kind. `None` removes the quota.
        changes: Vec<(QuotaKind, Option<(u64, QuotaScope)>)>,
        /// The idempotency key, or empty for none.
        request_id: String,
    },
    /// As `FollowWithHistory`, and replace the tenant's tokens, grants and quotas with those of its home.
    FollowWithAccess {
        /// The region that sent it.
        from: Region,
        /// The tenant's shared state.
        told: Box<TenantTold>,
        /// Its topic ids and deletion records.
        history: Box<TenantHistory>,
        /// Its tokens, grants and quotas.
        access: Box<TenantAccess>,
        /// The replication factor of new partitions.
        replica_count: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Store this region's shares of global limits and, at a home, its loans. Refused if they exceed a limit.
    StoreShares {
        /// The new states. One whose term or revision is not the present one is ignored.
        shares: Vec<RegionShare>,
    },
}

impl ControlChange {
    /// The kind byte of the entry. It is also part of a request's identity.
    pub(super) fn kind(&self) -> u8 {
        match self {
            ControlChange::Form { .. } => 0,
            ControlChange::RegisterNode { .. } => 1,
            ControlChange::CreateTenant { .. } => 2,
            ControlChange::DeleteTenant { .. } => 3,
            ControlChange::CreateNamespace { .. } => 4,
            ControlChange::DeleteNamespace { .. } => 5,
            ControlChange::CreateTopic { .. } => 6,
            ControlChange::UpdateTopic { .. } => 7,
            ControlChange::AddPartitions { .. } => 8,
            ControlChange::DeleteTopic { .. } => 9,
            ControlChange::FinishDelete { .. } => 10,
            ControlChange::OpenProducer { .. } => 11,
            ControlChange::TrimLog { .. } => 12,
            ControlChange::SetNodeState { .. } => 13,
            ControlChange::ForgetNode { .. } => 14,
            ControlChange::MoveReplica { .. } => 15,
            ControlChange::FinishMove { .. } => 16,
            ControlChange::PreferLeader { .. } => 17,
            ControlChange::CreateSubscription { .. } => 18,
            ControlChange::UpdateSubscription { .. } => 19,
            ControlChange::DeleteSubscription { .. } => 20,
            ControlChange::ConfigureTopic { .. } => 21,
            ControlChange::NameRegion { .. } => 22,
            ControlChange::PutLink { .. } => 23,
            ControlChange::RemoveLink { .. } => 24,
            ControlChange::SetNamespaceRegions { .. } => 25,
            ControlChange::SetRoutes { .. } => 26,
            ControlChange::SetNamespacePolicy { .. } => 27,
            ControlChange::ActOnHome { .. } => 28,
            ControlChange::Follow { .. } => 29,
            ControlChange::TakeOffer { .. } => 30,
            ControlChange::SettleOrphan { .. } => 31,
            ControlChange::SetRegionLost { .. } => 32,
            ControlChange::ShareSubscription { .. } => 33,
            ControlChange::SetNamespaceIdling { .. } => 34,
            ControlChange::FormAtLevel { .. } => 35,
            ControlChange::RaiseFeatureLevel { .. } => 36,
            ControlChange::FollowWithHistory { .. } => 37,
            ControlChange::TakeOfferWithRevisions { .. } => 38,
            ControlChange::AdvanceHomeVersion { .. } => 39,
            ControlChange::CreateToken { .. } => 40,
            ControlChange::RevokeToken { .. } => 41,
            ControlChange::AddGrant { .. } => 42,
            ControlChange::RemoveGrant { .. } => 43,
            ControlChange::SetQuotas { .. } => 44,
            ControlChange::FollowWithAccess { .. } => 45,
            ControlChange::StoreShares { .. } => 46,
        }
    }
}

/// The newest kind that this build knows.
pub(crate) const KIND_LAST: u8 = 46;

impl From<ControlCommand> for Command {
    fn from(command: ControlCommand) -> Self {
        Command::Control(command.to_entry())
    }
}

impl ControlCommand {
    /// Encodes the payload of a Raft entry, with its prefix.
    pub fn encode(&self) -> Bytes {
        Command::Control(self.to_entry()).encode()
    }

    fn to_entry(&self) -> ControlEntry {
        // Writing plain data to a vector cannot fail; an entry cut short would be refused when decoded.
        let body = postcard::to_extend(self, Vec::<u8>::new()).unwrap_or_default();
        ControlEntry { kind: self.change.kind(), body: Bytes::from(body) }
    }

    /// Decodes and validates the entry that [`Command::decode`] returned. A replica must stop before an entry that
    /// fails here.
    pub fn decode(entry: &ControlEntry) -> Result<Self, CommandError> {
        let kind = entry.kind;
        if kind > KIND_LAST {
            return Err(CommandError::Kind { kind });
        }
        match postcard::take_from_bytes::<Self>(&entry.body) {
            Ok((command, [])) if !command.change.sets_supported_level() => {
                Err(CommandError::Malformed("a feature level that this build does not support"))
            }
            Ok((command, [])) if command.change.kind() == kind => Ok(command),
            Ok((_, [])) => Err(CommandError::Malformed("the kind byte does not match the command")),
            Ok(_) => Err(CommandError::Truncated),
            Err(_) => Err(CommandError::Malformed("control command")),
        }
    }
}
