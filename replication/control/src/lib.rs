//! The control group's state machine: a region's desired state, and the only allocator of ids.
//!
//! It is pure and deterministic, like the partition machine in `meridian-machine`, with which it shares rows, effects
//! and the entry prefix.
#![forbid(unsafe_code)]

#[macro_use]
mod planted;

mod access;
pub mod balance;
mod bounds;
mod change;
mod core;
mod delivery;
mod feature_level;
mod home;
mod idle_timeout;
mod link;
mod log;
mod lost;
mod moves;
mod node;
mod node_state;
mod placement;
mod policy;
mod producer;
mod refusal;
mod region;
mod request;
mod restore;
mod route;
mod row;
mod sharing;
mod subscription;
mod tenant;
#[cfg(test)]
mod tests;
mod topic;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

pub use meridian_geo_protocol::route::RouteError;
pub use meridian_geo_protocol::{Leg, OmitsHop, RouteEpoch, Routes};
use meridian_machine::{Effect, EntryId};
use meridian_model::link::{Link, NamespaceRegions};
use meridian_model::quota::QuotaKey;
use meridian_model::subscription::Birth;
use meridian_model::topology::{DeliveryPolicy, NamespacePolicy, NodeRecord, Replica, Topic};
use meridian_model::{
    ClusterId, GroupId, NodeId, ProducerId, Region, ReplicaId, SubscriptionId, TopicName, UnixMs,
};
use serde::{Deserialize, Serialize};

use self::access::{Access, Counts};
pub use self::access::{HomeTerm, Loan, RegionShare};
pub(crate) use self::bounds::Bounds;
pub use self::change::{ControlChange, ControlCommand};
pub use self::core::Cluster;
use self::core::Core;
pub use self::home::{HomeAction, HomeStatus, ReceivedMetadata, TenantHome};
use self::log::ControlLog;
pub use self::node_state::NodeState;
pub use self::placement::{Assignment, Candidate, assign};
#[cfg(any(test, debug_assertions))]
pub use self::planted::{Mutant, with_mutant};
pub use self::producer::{NamedProducer, producer_id};
pub use self::refusal::ControlRefusal;
use self::request::Requests;
pub use self::route::{MESH_EPOCH, RegionsError};
use self::row::Stored;
pub use self::subscription::{BeginAt, Subscription, SubscriptionSettings};
pub use self::tenant::{Namespace, Tenant};

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlReply {
    /// The Raft index at which it took effect (or was refused).
    pub index: u64,
    /// The outcome or the refusal.
    pub result: Result<ControlDone, ControlRefusal>,
}

/// The outcome of a change. It is small because replies are stored; callers read the state itself at the reply's index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ControlDone {
    /// The cluster exists.
    Formed,
    /// The node is known.
    NodeRegistered {
        /// The node's replica id in the control group.
        control_replica: ReplicaId,
        /// The number of partition replicas that got new ids because the node's disk was wiped.
        replaced: u32,
    },
    /// The change was applied, or the state was already as requested.
    Changed,
    /// The topic exists.
    TopicCreated {
        /// The group of partition 0. The others follow consecutively.
        first_group: GroupId,
    },
    /// The topic has as many partitions as asked.
    PartitionsAdded {
        /// The group of the first added partition. The others follow consecutively.
        first_group: GroupId,
    },
    /// The producer may write once every partition has applied the fence for its epoch.
    ProducerOpened {
        /// The producer's id.
        producer: ProducerId,
        /// Its epoch: above every earlier one of this name.
        epoch: u32,
    },
    /// A segment of the log was closed at this entry.
    LogTrimmed {
        /// The Raft index after which the log now begins; 0 while it still begins at its first entry.
        start: u64,
    },
    /// The subscription exists. Its partitions learn of it asynchronously.
    SubscriptionCreated {
        /// The id, which a later subscription of the same name does not share.
        id: SubscriptionId,
    },
}

/// The replicated state of the control group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlMachine {
    bounds: Bounds,
    core: Core,
    nodes: BTreeMap<NodeId, NodeRecord>,
    tenants: BTreeMap<String, Tenant>,
    namespaces: BTreeMap<(String, String), Namespace>,
    topics: BTreeMap<TopicName, Topic>,
    /// The topic and partition of each group. Derived from `topics`.
    groups: BTreeMap<GroupId, (TopicName, u32)>,
    producers: BTreeMap<(TopicName, String), NamedProducer>,
    requests: Requests,
    log: ControlLog,
    /// The state of every node that is not serving.
    node_states: BTreeMap<NodeId, NodeState>,
    /// The replicas that are being removed.
    moves: BTreeMap<(GroupId, ReplicaId), Replica>,
    subscriptions: BTreeMap<(TopicName, String), Subscription>,
    /// The topics with their own delivery settings.
    deliveries: BTreeMap<TopicName, DeliveryPolicy>,
    /// The local region.
    region: Option<Region>,
    links: BTreeMap<Region, Link>,
    /// The namespaces with region settings.
    namespace_regions: BTreeMap<(String, String), NamespaceRegions>,
    /// The namespaces with a policy.
    namespace_policies: BTreeMap<(String, String), NamespacePolicy>,
    /// The namespaces with a default idle timeout.
    namespace_idle_timeouts: BTreeMap<(String, String), u64>,
    /// The route table, or `None` for a full mesh.
    routes: Option<(RouteEpoch, Routes)>,
    /// The home of every tenant that shares something.
    homes: BTreeMap<String, TenantHome>,
    home_statuses: BTreeMap<home::Subject, HomeStatus>,
    /// Of shared topics and namespaces, from feature level 2 on.
    revisions: BTreeMap<home::Subject, home::Revision>,
    /// By tenant, from feature level 2 on.
    ledgers: BTreeMap<String, home::Ledger>,
    /// The lost regions, and when each was marked.
    lost: BTreeMap<Region, UnixMs>,
    /// The birth of every replicated subscription.
    shared: BTreeMap<(TopicName, String), Birth>,
    /// Deleted replicated subscriptions, with the control index of the deletion.
    ended: BTreeMap<Birth, u64>,
    access: Access,
    /// The tenants whose tokens, grants and quotas came from their home region.
    copied_access: BTreeSet<String>,
    counts: Counts,
    /// This region's shares of global limits.
    region_shares: BTreeMap<QuotaKey, RegionShare>,
}

impl Default for ControlMachine {
    fn default() -> Self {
        Self::new()
    }
}

impl ControlMachine {
    /// Creates the state of a cluster that has not been formed.
    pub fn new() -> Self {
        Self::with_bounds(Bounds::default())
    }

    pub(crate) fn with_bounds(bounds: Bounds) -> Self {
        Self {
            bounds,
            core: Core::new(),
            nodes: BTreeMap::new(),
            tenants: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            topics: BTreeMap::new(),
            groups: BTreeMap::new(),
            producers: BTreeMap::new(),
            requests: Requests::default(),
            log: ControlLog::default(),
            node_states: BTreeMap::new(),
            moves: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            deliveries: BTreeMap::new(),
            region: None,
            links: BTreeMap::new(),
            namespace_regions: BTreeMap::new(),
            namespace_policies: BTreeMap::new(),
            namespace_idle_timeouts: BTreeMap::new(),
            routes: None,
            homes: BTreeMap::new(),
            home_statuses: BTreeMap::new(),
            revisions: BTreeMap::new(),
            ledgers: BTreeMap::new(),
            lost: BTreeMap::new(),
            shared: BTreeMap::new(),
            ended: BTreeMap::new(),
            access: Access::default(),
            copied_access: BTreeSet::new(),
            counts: Counts::default(),
            region_shares: BTreeMap::new(),
        }
    }

    /// Applies a command. `at` must be after [`Self::last_applied`]. The caller must write the effects atomically. A
    /// refused command changes nothing but the remembered requests.
    pub fn apply(
        &mut self,
        at: EntryId,
        command: &ControlCommand,
        effects: &mut Vec<Effect>,
    ) -> ControlReply {
        self.begin_entry(at, command.stamp);
        let reply = match self.requests.recall(&command.change).filter(|_| !planted!(RepeatActsAgain)) {
            Some(reply) => {
                reply.unwrap_or_else(|refusal| ControlReply { index: at.index, result: Err(refusal) })
            }
            None => {
                let result = self.change_with_shares(&command.change, effects);
                let reply = ControlReply { index: at.index, result };
                let number = self.core.next_request;
                // `NotFormed` asks for a retry. If it were remembered, that retry could never succeed.
                let is_retryable =
                    reply.result == Err(ControlRefusal::NotFormed) && !planted!(RemembersNotFormed);
                let requests_max = self.bounds.requests_max - usize::from(planted!(ForgetsRequestEarly));
                if !is_retryable && self.requests.remember(number, &command.change, &reply, effects) {
                    let by_tenant = self.uses_tenancy();
                    self.requests.evict(requests_max, by_tenant, effects);
                    self.core.next_request += 1;
                }
                reply
            }
        };
        effects.push(self.core.put());
        ControlReply { result: reply.result.map_err(|refusal| refusal.for_reply(&command.change)), ..reply }
    }

    /// Records an entry that is not a command: a blank entry or a membership change.
    pub fn skip(&mut self, at: EntryId, effects: &mut Vec<Effect>) {
        self.begin_entry(at, self.core.last_stamp);
        effects.push(self.core.put());
    }

    fn begin_entry(&mut self, at: EntryId, stamp: UnixMs) {
        debug_assert!(at.index > self.core.applied_index || at.index == 0, "entry {at:?} applied twice");
        (self.core.applied_term, self.core.applied_index) = (at.term, at.index);
        self.core.last_stamp =
            if planted!(ControlStampGoesBack) { stamp } else { self.core.last_stamp.max(stamp) };
    }

    #[expect(clippy::too_many_lines, reason = "an arm for each change")]
    fn change(
        &mut self,
        change: &ControlChange,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if let ControlChange::Form { cluster, name, nodes } = change {
            return self.form(*cluster, name, nodes, effects);
        }
        if let ControlChange::FormAtLevel { cluster, name, nodes, level } = change {
            return self.form_at_level((*cluster, name, nodes), *level, effects);
        }
        if self.core.cluster.is_none() {
            return Err(ControlRefusal::NotFormed);
        }
        self.check_counts(change)?;
        match change {
            ControlChange::Form { .. } | ControlChange::FormAtLevel { .. } => Err(ControlRefusal::NotFormed),
            ControlChange::RaiseFeatureLevel { level, checked } => self.raise_feature_level(*level, checked),
            ControlChange::RegisterNode { record } => self.register_node(record, effects),
            ControlChange::CreateTenant { name, .. } => {
                self.create_tenant(name, effects).inspect(|_| self.copy_default_quotas(name, effects))
            }
            ControlChange::DeleteTenant { name, .. } => self.delete_tenant(name, effects),
            ControlChange::CreateNamespace { tenant, name, .. } => {
                self.create_namespace(tenant, name, effects)
            }
            ControlChange::DeleteNamespace { tenant, name, .. } => {
                self.delete_namespace(tenant, name, effects)
            }
            ControlChange::CreateTopic { name, partitions, replication, retention, seed, .. } => {
                self.create_topic(name, *partitions, *replication, *retention, *seed, effects)
            }
            ControlChange::UpdateTopic { name, retention, expected_version, .. } => {
                self.update_topic(name, *retention, *expected_version, effects)
            }
            ControlChange::ConfigureTopic { name, retention, delivery, expected_version, .. } => {
                self.configure_topic(name, *retention, *delivery, *expected_version, effects)
            }
            ControlChange::AddPartitions { name, total, seed, .. } => {
                self.add_partitions(name, *total, *seed, effects)
            }
            ControlChange::DeleteTopic { name, .. } => self.delete_topic(name, effects),
            ControlChange::FinishDelete { name, expected_version } => {
                self.finish_delete(name, *expected_version, effects)
            }
            ControlChange::OpenProducer { topic, name, .. } => self.open_producer(topic, name, effects),
            ControlChange::TrimLog { closed } => self.trim_log(*closed, effects),
            ControlChange::SetNodeState { node, node_state } => {
                self.set_node_state(*node, *node_state, effects)
            }
            ControlChange::ForgetNode { node } => self.forget_node(*node, effects),
            ControlChange::MoveReplica { group, from, to } => self.move_replica(*group, *from, *to, effects),
            ControlChange::FinishMove { group, replica } => self.finish_move(*group, *replica, effects),
            ControlChange::PreferLeader { group, node } => self.prefer_leader(*group, *node, effects),
            ControlChange::CreateSubscription { topic, name, begin, settings, .. } => {
                self.create_subscription(topic, name, *begin, settings, effects)
            }
            ControlChange::UpdateSubscription { topic, name, settings, expected_version, .. } => {
                self.update_subscription(topic, name, settings, *expected_version, effects)
            }
            ControlChange::DeleteSubscription { topic, name, expected_version, .. } => {
                self.delete_subscription(topic, name, *expected_version, effects)
            }
            ControlChange::NameRegion { region } => self.name_region(region, effects),
            ControlChange::PutLink { link, expected_version, .. } => {
                self.put_link(link, *expected_version, effects)
            }
            ControlChange::RemoveLink { region, expected_version, .. } => {
                self.remove_link(region, *expected_version, effects)
            }
            ControlChange::SetNamespaceRegions {
                tenant,
                namespace,
                regions,
                allowed,
                expected_version,
                ..
            } => {
                let (of, sets) = ((tenant.as_str(), namespace.as_str()), (regions, allowed));
                self.set_namespace_regions(of, sets, *expected_version, effects)
            }
            ControlChange::SetRoutes { epoch, legs, .. } => self.set_routes(*epoch, legs, effects),
            ControlChange::SetNamespacePolicy {
                tenant,
                namespace,
                delivery,
                backlog,
                expected_version,
                ..
            } => {
                let (of, policy_fields) = ((tenant.as_str(), namespace.as_str()), (*delivery, *backlog));
                self.set_namespace_policy(of, policy_fields, *expected_version, effects)
            }
            ControlChange::ActOnHome { tenant, act, .. } => self.act_on_home(tenant, act, effects),
            ControlChange::Follow { from, told, replica_count, seed } => {
                self.follow(from, told, (*replica_count, *seed), effects)
            }
            ControlChange::TakeOffer { from, offer, replica_count, seed } => {
                self.take_offer(from, (offer, &[]), (*replica_count, *seed), effects)
            }
            ControlChange::FollowWithHistory { from, told, history, replica_count, seed } => {
                self.follow_with_access(from, (told, history, None), (*replica_count, *seed), effects)
            }
            ControlChange::FollowWithAccess { from, told, history, access, replica_count, seed } => {
                let received = (&**told, &**history, Some(&**access));
                self.follow_with_access(from, received, (*replica_count, *seed), effects)
            }
            ControlChange::CreateToken { principal, digest, lifetime_ms } => {
                self.create_token(principal, *digest, *lifetime_ms, effects)
            }
            ControlChange::RevokeToken { principal, digest, .. } => {
                self.revoke_token(principal, digest, effects)
            }
            ControlChange::AddGrant { grant, .. } => self.add_grant(grant, effects),
            ControlChange::RemoveGrant { grant, .. } => self.remove_grant(grant, effects),
            ControlChange::SetQuotas { resource, changes, .. } => self.set_quotas(resource, changes, effects),
            ControlChange::TakeOfferWithRevisions { from, offer, revisions, replica_count, seed } => {
                self.take_offer(from, (offer, revisions), (*replica_count, *seed), effects)
            }
            ControlChange::AdvanceHomeVersion { tenant, past } => {
                self.advance_home_version(tenant, past, effects)
            }
            ControlChange::SettleOrphan { topic, adopt, .. } => self.settle_orphan(topic, *adopt, effects),
            ControlChange::StoreShares { shares } => self.store_shares(shares, effects),
            ControlChange::SetRegionLost { region, lost } => self.set_region_lost(region, *lost, effects),
            ControlChange::SetNamespaceIdling { tenant, namespace, idle_ms_max } => {
                self.set_namespace_idle_timeout((tenant, namespace), *idle_ms_max, effects)
            }
            ControlChange::ShareSubscription { topic, name, begin, settings, birth, .. } => {
                self.share_subscription((topic, name), *begin, settings, birth.as_deref(), effects)
            }
        }
    }

    /// The cluster, once formed.
    pub fn cluster(&self) -> Option<&Cluster> {
        self.core.cluster.as_ref()
    }

    /// The id of the cluster, once formed.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster().map(|c| c.id)
    }

    /// Every node.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    /// A node.
    pub fn node(&self, node: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&node)
    }

    /// Every tenant, by name.
    pub fn tenants(&self) -> impl Iterator<Item = &Tenant> {
        self.tenants.values()
    }

    /// Every namespace of a tenant, by name.
    pub fn namespaces<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = &'a Namespace> {
        let from = (tenant.to_owned(), String::new());
        self.namespaces.range(from..).map(|(_, n)| n).take_while(move |n| n.tenant == tenant)
    }

    /// Every topic, by name; those being deleted too.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topics.values()
    }

    /// A topic; also one that is being deleted.
    pub fn topic(&self, name: &TopicName) -> Option<&Topic> {
        self.topics.get(name)
    }

    /// The topic and partition number of a group. `None` once the topic's deletion is finished.
    pub fn group(&self, group: GroupId) -> Option<(&Topic, u32)> {
        let (name, partition) = self.groups.get(&group)?;
        self.topics.get(name).map(|topic| (topic, *partition))
    }

    /// The number of partitions over all topics.
    pub fn groups_count(&self) -> usize {
        self.groups.len()
    }

    /// The named producers of a topic, which must be fenced in every partition that is added.
    pub fn producers_of<'a>(&'a self, topic: &'a TopicName) -> impl Iterator<Item = &'a NamedProducer> {
        let from = (topic.clone(), String::new());
        self.producers.range(from..).map(|(_, p)| p).take_while(move |p| p.topic == *topic)
    }

    /// The entry after which this group's own log begins. `None` until the second trim.
    pub fn log_start(&self) -> Option<EntryId> {
        self.log.start()
    }

    /// The end of the last closed segment of this group's own log: what the next trim drops.
    pub fn log_closed(&self) -> Option<EntryId> {
        self.log.closed()
    }

    /// The last entry applied or skipped.
    pub fn last_applied(&self) -> EntryId {
        EntryId { term: self.core.applied_term, index: self.core.applied_index }
    }

    /// The latest timestamp of any command.
    pub fn last_stamp(&self) -> UnixMs {
        self.core.last_stamp
    }
}
