//! What can be asked of the control group.

use bytes::Bytes;
use meridian_geo_protocol::{Leg, RouteEpoch};
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{HomeVersion, NamespaceRevision, TenantHistory, TenantOffer, TenantTold};
use meridian_model::link::Link;
use meridian_model::subscription::Birth;
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, NodeRecord, Retention};
use meridian_model::{
    ClusterId, GroupId, Incarnation, NodeId, Region, RegionSet, ReplicaId, TopicName, UnixMs,
};
use serde::{Deserialize, Serialize};

use super::duty::Duty;
use super::home::HomeAct;
use super::subscription::{BeginAt, SubscriptionSettings};
use crate::command::{CommandError, control_prefix};

/// A change, and the leader's stamp.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlCommand {
    /// The leader's stamp.
    pub stamp: UnixMs,
    /// What is asked.
    pub change: ControlChange,
}

/// A change of the region's desired state. A `request_id` that is not empty makes a retry safe: the same
/// request gets the first reply again. New variants go to the end: the number of a variant is its kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlChange {
    /// Form the cluster, with the tenant and namespace `default`.
    Form {
        /// Drawn by the node that forms it.
        cluster: ClusterId,
        /// What the operator calls it.
        name: String,
        /// The first nodes, with the copies of the control group that founded it.
        nodes: Vec<NodeRecord>,
    },
    /// A node is there: for the first time, again, or with a new disk. Its control replica is minted here.
    RegisterNode {
        /// What it says of itself. `control_replica` is ignored.
        record: NodeRecord,
    },
    /// Create a tenant.
    CreateTenant {
        /// Its name.
        name: String,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Delete a tenant without namespaces.
    DeleteTenant {
        /// Its name.
        name: String,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Create a namespace.
    CreateNamespace {
        /// Whose it is.
        tenant: String,
        /// Its name.
        name: String,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Delete a namespace without topics.
    DeleteNamespace {
        /// Whose it is.
        tenant: String,
        /// Its name.
        name: String,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Create a topic and place its partitions.
    CreateTopic {
        /// Its full name.
        name: TopicName,
        /// How many partitions.
        partitions: u32,
        /// Copies of each.
        replication: u32,
        /// What is kept.
        retention: Retention,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Change a topic's settings.
    UpdateTopic {
        /// Its full name.
        name: TopicName,
        /// What is kept from now on.
        retention: Retention,
        /// Refuse if the topic has another version.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Let a topic grow.
    AddPartitions {
        /// Its full name.
        name: TopicName,
        /// How many partitions it is to have: at least as many as now.
        total: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Mark a topic as being deleted. Its partitions are to be sealed.
    DeleteTopic {
        /// Its full name.
        name: TopicName,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Remove a topic whose partitions are sealed. Its groups are gone for ever.
    FinishDelete {
        /// Its full name.
        name: TopicName,
        /// Refuse if the topic has another version: guards a topic of the same name created since.
        expected_version: Option<u64>,
    },
    /// Give a producer that chose its name its next epoch.
    OpenProducer {
        /// Where it will write.
        topic: TopicName,
        /// The name it chose.
        name: String,
        /// Makes a retry safe: the same epoch again.
        request_id: String,
    },
    /// Close a segment of the control group's own log at this entry, and drop what lies before the last one's end.
    TrimLog {
        /// The Raft index of the last segment's end, 0 where there is none: refused if it is another by now.
        closed: u64,
    },
    /// Say what a node is there for.
    SetDuty {
        /// Which node.
        node: NodeId,
        /// Any but `Gone`.
        duty: Duty,
    },
    /// Forget a node that was leaving and carries nothing any more.
    ForgetNode {
        /// Which node.
        node: NodeId,
    },
    /// Place a copy elsewhere, or anew where it is: its data is damaged then. The old one stays until `FinishMove`.
    MoveCopy {
        /// Of which partition.
        group: GroupId,
        /// The node that gives its copy up.
        from: NodeId,
        /// The node that gets one, under a new id.
        to: NodeId,
    },
    /// The group has voted the old copy out.
    FinishMove {
        /// Of which partition.
        group: GroupId,
        /// The old copy.
        replica: ReplicaId,
    },
    /// Say which node should lead a partition.
    PreferLeader {
        /// Which partition.
        group: GroupId,
        /// A node with a copy of it.
        node: NodeId,
    },
    /// Create a subscription of a topic.
    CreateSubscription {
        /// Of which topic.
        topic: TopicName,
        /// Its name within the topic.
        name: String,
        /// Where it begins.
        begin: BeginAt,
        /// Its settings.
        settings: Box<SubscriptionSettings>,
        /// Makes a retry safe: the same id again.
        request_id: String,
    },
    /// Change the settings of a subscription. Its kind stays.
    UpdateSubscription {
        /// Of which topic.
        topic: TopicName,
        /// Its name within the topic.
        name: String,
        /// From now on.
        settings: Box<SubscriptionSettings>,
        /// Refuse if the subscription has another version.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Delete a subscription. A later one of the same name is another one.
    DeleteSubscription {
        /// Of which topic.
        topic: TopicName,
        /// Its name within the topic.
        name: String,
        /// Refuse if the subscription has another version.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Change all of a topic's settings: what is kept, and when it is delivered.
    ConfigureTopic {
        /// Its full name.
        name: TopicName,
        /// What is kept from now on.
        retention: Retention,
        /// When messages are delivered from now on.
        delivery: DeliveryPolicy,
        /// Refuse if the topic has another version.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Say which region the cluster is. The first name stays.
    NameRegion {
        /// Its name.
        region: Region,
    },
    /// Add a link to another region, or change what is said of it. From where on it ships stays.
    PutLink {
        /// The link. Its `version` is ignored.
        link: Box<Link>,
        /// Refuse if the link has another version; 0: if there is one.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Remove a link that no namespace needs.
    RemoveLink {
        /// To which region.
        region: Region,
        /// Refuse if the link has another version.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Say where the messages of a namespace go, and where they may be.
    SetNamespaceRegions {
        /// Whose namespace.
        tenant: String,
        /// Its name within the tenant.
        namespace: String,
        /// Who gets them, this region included.
        regions: RegionSet,
        /// Where they may be at all.
        allowed: RegionSet,
        /// Refuse if what it says has another version; 0: if it says anything.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Say by which regions messages go.
    SetRoutes {
        /// Above the present one.
        epoch: RouteEpoch,
        /// The whole table.
        legs: Vec<Leg>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Say what holds for the messages of a namespace's topics that say nothing themselves.
    SetNamespacePolicy {
        /// Whose namespace.
        tenant: String,
        /// Its name within the tenant.
        namespace: String,
        /// When messages are delivered.
        delivery: DeliveryPolicy,
        /// What becomes of a backlog that retention is to remove.
        backlog: BacklogPolicy,
        /// Refuse if what it says has another version; 0: if it says anything.
        expected_version: Option<u64>,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Say which region is the home of what a tenant shares.
    ActOnHome {
        /// Which tenant.
        tenant: String,
        /// What is to be done.
        act: HomeAct,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Take what another region says of a tenant whose home is elsewhere. Refused where as much is known.
    Follow {
        /// Who says so: whoever the link belongs to.
        from: Region,
        /// What.
        told: Box<TenantTold>,
        /// How many copies new partitions get.
        copies: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Take what another region has, and the home does not know.
    TakeOffer {
        /// Who offers it: whoever the link belongs to.
        from: Region,
        /// What.
        offer: Box<TenantOffer>,
        /// How many copies new partitions get.
        copies: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Say what becomes of an orphaned topic.
    SettleOrphan {
        /// Which topic.
        topic: TopicName,
        /// It is offered to the home; otherwise it is deleted.
        adopt: bool,
        /// Makes a retry safe.
        request_id: String,
    },
    /// Say whether another region is waited for.
    SetRegionLost {
        /// Which.
        region: Region,
        /// It is not.
        lost: bool,
    },
    /// Create a subscription that regions share.
    ShareSubscription {
        /// Of which topic.
        topic: TopicName,
        /// Its name within the topic: what regions share.
        name: String,
        /// Where it begins.
        begin: BeginAt,
        /// Its settings.
        settings: Box<SubscriptionSettings>,
        /// Where and when it was created, as another region told. `None`: here, now.
        birth: Option<Box<Birth>>,
        /// Makes a retry safe: the same id again.
        request_id: String,
    },
    /// Say how long subscriptions of a namespace may be without consumers, where they say nothing themselves.
    SetNamespaceIdling {
        /// Whose namespace.
        tenant: String,
        /// Its name within the tenant.
        namespace: String,
        /// In milliseconds. `None`: for ever.
        idle_ms_max: Option<u64>,
    },
    /// As `Form`, at a feature level that every seed node supports.
    FormAtLevel {
        /// Drawn by the node that forms it.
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
        /// How many replicas new partitions get.
        copies: u32,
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
        /// How many replicas new partitions get.
        copies: u32,
        /// Randomness for the log ids, drawn by the proposer.
        seed: u128,
    },
    /// Move a home that was rolled back past a version of its own that another region knows.
    AdvanceHomeVersion {
        /// Which tenant.
        tenant: String,
        /// The version that the other region knows. Refused unless it is newer than the one here.
        past: HomeVersion,
    },
}

impl ControlChange {
    /// The kind byte of the entry, and part of what tells one request from another.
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
            ControlChange::SetDuty { .. } => 13,
            ControlChange::ForgetNode { .. } => 14,
            ControlChange::MoveCopy { .. } => 15,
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
        }
    }
}

/// The newest kind that this build knows.
pub(crate) const KIND_LAST: u8 = 39;

impl ControlCommand {
    pub(crate) fn encode(&self) -> Bytes {
        let prefix = control_prefix(self.change.kind()).to_vec();
        // Writing plain data to a vector cannot fail; an entry cut short would be refused when decoded.
        Bytes::from(postcard::to_extend(self, prefix).unwrap_or_default())
    }

    pub(crate) fn decode(kind: u8, bytes: &[u8]) -> Result<Self, CommandError> {
        if kind > KIND_LAST {
            return Err(CommandError::Kind { kind });
        }
        match postcard::take_from_bytes::<Self>(bytes) {
            Ok((command, [])) if !command.change.sets_supported_level() => {
                Err(CommandError::Malformed("a feature level that this build does not support"))
            }
            Ok((command, [])) if command.change.kind() == kind => Ok(command),
            Ok((_, [])) => Err(CommandError::Malformed("the kind byte differs from the command")),
            Ok(_) => Err(CommandError::Truncated),
            Err(_) => Err(CommandError::Malformed("control command")),
        }
    }
}
