//! Restores the control state machine from its rows, and validates them.

use std::collections::BTreeSet;

use meridian_machine::{CorruptState, Row, Table};
use meridian_model::NodeId;
use meridian_model::link::Link;
use meridian_model::topology::{NodeRecord, Topic};

use super::core::Core;
use super::delivery::TopicDelivery;
use super::home::{CopiedAccess, HomeStatusRow, Ledger, Revision, TenantHome};
use super::idle_timeout::NamespaceIdleTimeout;
use super::log::ControlLog;
use super::lost::LostRegion;
use super::moves::Leaving;
use super::node_state::NodeStateRow;
use super::policy::PolicyOfNamespace;
use super::producer::NamedProducer;
use super::region::{NamedRegion, RegionsOfNamespace};
use super::request::Remembered;
use super::route::RouteTable;
use super::row::Stored;
use super::sharing::{EndedSubscription, SharedSubscription};
use super::subscription::Subscription;
use super::tenant::{Namespace, Tenant};
use super::{Bounds, ControlMachine};

impl ControlMachine {
    /// Restores the state from its rows, in any order. Without rows it returns a new state machine.
    pub fn restore(rows: impl IntoIterator<Item = Row>) -> Result<Self, CorruptState> {
        Self::restore_with_bounds(rows, Bounds::default())
    }

    pub(crate) fn restore_with_bounds(
        rows: impl IntoIterator<Item = Row>,
        bounds: Bounds,
    ) -> Result<Self, CorruptState> {
        let mut machine = Self::with_bounds(bounds);
        let (mut any, mut core) = (false, None);
        for row in rows {
            match row.table {
                Table::Core => core = Some(Core::decode(&row)?),
                Table::BoundaryMembership => continue,
                _ => machine.load_row(&row)?,
            }
            any = true;
        }
        match core {
            Some(core) => machine.core = core,
            None if any => return Err(CorruptState::NoCore),
            None => {}
        }
        machine.agree()?;
        machine.recount();
        Ok(machine)
    }

    /// Checks that ids are unique and that every reference has a target.
    fn agree(&self) -> Result<(), CorruptState> {
        let Core { applied_index, next_group, next_replica, next_request, .. } = self.core;
        CorruptState::countable(Table::Core, [applied_index, next_group, next_replica, next_request])?;
        let placements = self.topics.values().map(|topic| topic.partitions.len()).sum::<usize>();
        if placements != self.groups.len() || !self.groups.keys().all(|group| group.0 < next_group) {
            return Err(CorruptState::row(Table::Topic, "a group id is unallocated or duplicated"));
        }
        if self.core.cluster.is_none() && !(self.nodes.is_empty() && self.topics.is_empty()) {
            return Err(CorruptState::row(Table::Core, "nodes or topics exist before the cluster is formed"));
        }
        if !self.moves.keys().all(|(group, _)| self.groups.contains_key(group)) {
            return Err(CorruptState::row(Table::Move, "the replica's group does not exist"));
        }
        self.replicas_agree()?;
        self.subscriptions_agree()?;
        if !self.sharing_agrees() {
            return Err(CorruptState::row(
                Table::SharedSubscription,
                "the subscription or the region does not exist",
            ));
        }
        if !self.lost.keys().all(|region| self.links.contains_key(region)) {
            return Err(CorruptState::row(Table::LostRegion, "the region has no link"));
        }
        if !self.deliveries.keys().all(|topic| self.topics.contains_key(topic)) {
            return Err(CorruptState::row(Table::TopicDelivery, "the topic does not exist"));
        }
        if !self.namespace_policies.keys().all(|key| self.namespaces.contains_key(key)) {
            return Err(CorruptState::row(Table::NamespacePolicy, "the namespace does not exist"));
        }
        if !self.namespace_idle_timeouts.keys().all(|key| self.namespaces.contains_key(key)) {
            return Err(CorruptState::row(Table::NamespaceIdling, "the namespace does not exist"));
        }
        self.regions_agree()?;
        self.access_agrees()?;
        if !self.requests.agree(next_request) {
            return Err(CorruptState::row(Table::Request, "a request number or id is duplicated"));
        }
        Ok(())
    }

    /// Checks that each subscription has an existing topic and a unique, allocated id.
    fn subscriptions_agree(&self) -> Result<(), CorruptState> {
        let mut given = BTreeSet::new();
        let sound = self.subscriptions.values().all(|subscription| {
            self.topics.contains_key(&subscription.topic)
                && (1..=self.core.applied_index).contains(&subscription.id.0)
                && given.insert(subscription.id)
        });
        let why = "the topic does not exist, or the subscription id is unallocated or duplicated";
        if sound { Ok(()) } else { Err(CorruptState::row(Table::TopicSubscription, why)) }
    }

    /// Checks that geo settings exist only with a local region, link to other regions, and belong to existing
    /// namespaces.
    fn regions_agree(&self) -> Result<(), CorruptState> {
        let has_geo_state = !self.links.is_empty()
            || !self.namespace_regions.is_empty()
            || self.routes.is_some()
            || !self.homes.is_empty();
        if has_geo_state && self.region.is_none() {
            return Err(CorruptState::row(
                Table::NamedRegion,
                "geo settings exist, but the cluster has no region",
            ));
        }
        if self.region.as_ref().is_some_and(|here| self.links.contains_key(here)) {
            return Err(CorruptState::row(Table::Link, "a link leads to the local region"));
        }
        match self.namespace_regions.keys().all(|key| self.namespaces.contains_key(key)) {
            true => Ok(()),
            false => Err(CorruptState::row(Table::NamespaceRegions, "the namespace does not exist")),
        }
    }

    /// Checks that replica ids are allocated and unique, and that a partition's replicas are on distinct nodes that
    /// include the preferred leader.
    fn replicas_agree(&self) -> Result<(), CorruptState> {
        let placements = || self.topics.values().flat_map(|topic| &topic.partitions);
        let sound = placements().all(|placement| {
            let nodes: BTreeSet<NodeId> = placement.replicas.iter().map(|member| member.node).collect();
            nodes.len() == placement.replicas.len() && nodes.contains(&placement.preferred_leader)
        });
        if !sound {
            return Err(CorruptState::row(
                Table::Topic,
                "two replicas share a node, or the preferred leader has none",
            ));
        }
        let held = placements().flat_map(|placement| &placement.replicas).chain(self.moves.values());
        let control = self.nodes.values().map(|record| record.control_replica);
        let mut given = BTreeSet::new();
        let unique = held
            .map(|member| member.replica)
            .chain(control)
            .all(|id| id.0 < self.core.next_replica && given.insert(id));
        match unique {
            true => Ok(()),
            false => Err(CorruptState::row(Table::Topic, "a replica id is unallocated or duplicated")),
        }
    }

    fn load_row(&mut self, row: &Row) -> Result<(), CorruptState> {
        match row.table {
            Table::Node => {
                let node = NodeRecord::decode(row)?;
                self.nodes.insert(node.node, node);
            }
            Table::Tenant => {
                let tenant = Tenant::decode(row)?;
                self.tenants.insert(tenant.name.clone(), tenant);
            }
            Table::Namespace => {
                let namespace = Namespace::decode(row)?;
                self.namespaces.insert((namespace.tenant.clone(), namespace.name.clone()), namespace);
            }
            Table::Topic => {
                let topic = Topic::decode(row)?;
                self.note_groups(&topic, 0);
                self.topics.insert(topic.name.clone(), topic);
            }
            Table::NamedProducer => {
                let producer = NamedProducer::decode(row)?;
                self.producers.insert((producer.topic.clone(), producer.name.clone()), producer);
            }
            Table::NodeState => {
                let NodeStateRow { node, node_state } = NodeStateRow::decode(row)?;
                self.node_states.insert(node, node_state);
            }
            Table::Move => {
                let Leaving { group, member } = Leaving::decode(row)?;
                self.moves.insert((group, member.replica), member);
            }
            Table::TopicSubscription => {
                let subscription = Subscription::decode(row)?;
                let key = (subscription.topic.clone(), subscription.name.clone());
                self.subscriptions.insert(key, subscription);
            }
            Table::TopicDelivery => {
                let TopicDelivery { topic, delivery } = TopicDelivery::decode(row)?;
                self.deliveries.insert(topic, delivery);
            }
            Table::NamespacePolicy => {
                let PolicyOfNamespace { tenant, namespace, policy } = PolicyOfNamespace::decode(row)?;
                self.namespace_policies.insert((tenant, namespace), policy);
            }
            Table::NamespaceIdling => {
                let NamespaceIdleTimeout { tenant, namespace, idle_ms_max } =
                    NamespaceIdleTimeout::decode(row)?;
                self.namespace_idle_timeouts.insert((tenant, namespace), idle_ms_max);
            }
            Table::Token | Table::Grant | Table::Quota => self.access.load(row)?,
            Table::ControlLog => self.log = ControlLog::decode(row)?,
            Table::Request => self.requests.insert(Remembered::decode(row)?),
            _ => return self.load_geo_row(row),
        }
        Ok(())
    }

    /// Loads a row of geo-replication state.
    fn load_geo_row(&mut self, row: &Row) -> Result<(), CorruptState> {
        match row.table {
            Table::NamedRegion => self.region = Some(NamedRegion::decode(row)?.region),
            Table::Link => {
                let link = Link::decode(row)?;
                self.links.insert(link.region.clone(), link);
            }
            Table::NamespaceRegions => {
                let RegionsOfNamespace { tenant, namespace, regions } = RegionsOfNamespace::decode(row)?;
                self.namespace_regions.insert((tenant, namespace), regions);
            }
            Table::Routes => self.routes = Some(RouteTable::decode(row)?.into_routes()?),
            Table::TenantHome => {
                let home = TenantHome::decode(row)?;
                self.homes.insert(home.tenant.clone(), home);
            }
            Table::HomeStatus => {
                let HomeStatusRow { subject, home_status } = HomeStatusRow::decode(row)?;
                self.home_statuses.insert(subject, home_status);
            }
            Table::Revision => {
                let revision = Revision::decode(row)?;
                self.revisions.insert(revision.subject.clone(), revision);
            }
            Table::HomeLedger => {
                let ledger = Ledger::decode(row)?;
                self.ledgers.insert(ledger.tenant.clone(), ledger);
            }
            Table::CopiedAccess => {
                self.copied_access.insert(CopiedAccess::decode(row)?.tenant);
            }
            Table::RegionShare => self.load_share(row)?,
            Table::LostRegion => {
                let LostRegion { region, since } = LostRegion::decode(row)?;
                self.lost.insert(region, since);
            }
            Table::SharedSubscription => self.load_shared(SharedSubscription::decode(row)?),
            Table::EndedSubscription => {
                let EndedSubscription { birth, ended_at } = EndedSubscription::decode(row)?;
                self.ended.insert(birth, ended_at);
            }
            other => return Err(CorruptState::row(other, "not a table of the control group")),
        }
        Ok(())
    }
}
