//! Making the control machine of its rows.

use std::collections::BTreeSet;

use meridian_model::NodeId;
use meridian_model::link::Link;
use meridian_model::topology::{NodeRecord, Topic};

use super::core::Core;
use super::delivery::TopicDelivery;
use super::duty::DutyRow;
use super::home::{Ledger, Revision, StandingRow, TenantHome};
use super::idling::IdlingInNamespace;
use super::log::ControlLog;
use super::lost::LostRegion;
use super::moves::Leaving;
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
use crate::{CorruptState, Row, Table};

impl ControlMachine {
    /// The machine whose effects left these rows, in any order. No rows: a new machine.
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
                _ => machine.take_up(&row)?,
            }
            any = true;
        }
        match core {
            Some(core) => machine.core = core,
            None if any => return Err(CorruptState::NoCore),
            None => {}
        }
        machine.agree()?;
        Ok(machine)
    }

    /// Ids are given once, and rows that stand for something stand for something that is there.
    fn agree(&self) -> Result<(), CorruptState> {
        let Core { applied_index, next_group, next_replica, next_request, .. } = self.core;
        CorruptState::countable(Table::Core, [applied_index, next_group, next_replica, next_request])?;
        let placements = self.topics.values().map(|topic| topic.partitions.len()).sum::<usize>();
        if placements != self.groups.len() || !self.groups.keys().all(|group| group.0 < next_group) {
            return Err(CorruptState::row(Table::Topic, "a group that was not given, or was given twice"));
        }
        if self.core.cluster.is_none() && !(self.nodes.is_empty() && self.topics.is_empty()) {
            return Err(CorruptState::row(Table::Core, "nodes or topics of a cluster that was not formed"));
        }
        if !self.moves.keys().all(|(group, _)| self.groups.contains_key(group)) {
            return Err(CorruptState::row(Table::Move, "a copy of a group that is gone"));
        }
        self.copies_agree()?;
        self.subscriptions_agree()?;
        if !self.sharing_agrees() {
            return Err(CorruptState::row(
                Table::SharedSubscription,
                "of a subscription or region that is not there",
            ));
        }
        if !self.lost.keys().all(|region| self.links.contains_key(region)) {
            return Err(CorruptState::row(Table::LostRegion, "of a region without a link"));
        }
        if !self.deliveries.keys().all(|topic| self.topics.contains_key(topic)) {
            return Err(CorruptState::row(Table::TopicDelivery, "of a topic that is gone"));
        }
        if !self.namespace_policies.keys().all(|key| self.namespaces.contains_key(key)) {
            return Err(CorruptState::row(Table::NamespacePolicy, "of a namespace that is gone"));
        }
        if !self.namespace_idling.keys().all(|key| self.namespaces.contains_key(key)) {
            return Err(CorruptState::row(Table::NamespaceIdling, "of a namespace that is gone"));
        }
        self.regions_agree()?;
        if !self.requests.agree(next_request) {
            return Err(CorruptState::row(Table::Request, "a number or an id that was given twice"));
        }
        Ok(())
    }

    /// Each subscription has a topic that is there, and an id that was given to it alone.
    fn subscriptions_agree(&self) -> Result<(), CorruptState> {
        let mut given = BTreeSet::new();
        let sound = self.subscriptions.values().all(|subscription| {
            self.topics.contains_key(&subscription.topic)
                && (1..=self.core.applied_index).contains(&subscription.id.0)
                && given.insert(subscription.id)
        });
        let why = "a subscription of a topic that is gone, or whose id was not given, or was given twice";
        if sound { Ok(()) } else { Err(CorruptState::row(Table::TopicSubscription, why)) }
    }

    /// Whatever is said of regions is said in one, of others, and of namespaces that are there.
    fn regions_agree(&self) -> Result<(), CorruptState> {
        let said = !self.links.is_empty()
            || !self.namespace_regions.is_empty()
            || self.routes.is_some()
            || !self.homes.is_empty();
        if said && self.region.is_none() {
            return Err(CorruptState::row(Table::NamedRegion, "other regions of a cluster that is in none"));
        }
        if self.region.as_ref().is_some_and(|here| self.links.contains_key(here)) {
            return Err(CorruptState::row(Table::Link, "a link to the own region"));
        }
        match self.namespace_regions.keys().all(|key| self.namespaces.contains_key(key)) {
            true => Ok(()),
            false => Err(CorruptState::row(Table::NamespaceRegions, "of a namespace that is gone")),
        }
    }

    /// Each copy has an id that was given to it alone, and each of a partition a node; one of these should lead.
    fn copies_agree(&self) -> Result<(), CorruptState> {
        let placements = || self.topics.values().flat_map(|topic| &topic.partitions);
        let sound = placements().all(|placement| {
            let nodes: BTreeSet<NodeId> = placement.replicas.iter().map(|copy| copy.node).collect();
            nodes.len() == placement.replicas.len() && nodes.contains(&placement.preferred_leader)
        });
        if !sound {
            return Err(CorruptState::row(Table::Topic, "copies that are not each on a node of its own"));
        }
        let copies = placements().flat_map(|placement| &placement.replicas).chain(self.moves.values());
        let control = self.nodes.values().map(|record| record.control_replica);
        let mut given = BTreeSet::new();
        let unique = copies
            .map(|copy| copy.replica)
            .chain(control)
            .all(|id| id.0 < self.core.next_replica && given.insert(id));
        match unique {
            true => Ok(()),
            false => {
                Err(CorruptState::row(Table::Topic, "a copy whose id was not given, or was given twice"))
            }
        }
    }

    fn take_up(&mut self, row: &Row) -> Result<(), CorruptState> {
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
            Table::NodeDuty => {
                let DutyRow { node, duty } = DutyRow::decode(row)?;
                self.duties.insert(node, duty);
            }
            Table::Move => {
                let Leaving { group, copy } = Leaving::decode(row)?;
                self.moves.insert((group, copy.replica), copy);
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
                let IdlingInNamespace { tenant, namespace, idle_ms_max } = IdlingInNamespace::decode(row)?;
                self.namespace_idling.insert((tenant, namespace), idle_ms_max);
            }
            Table::ControlLog => self.log = ControlLog::decode(row)?,
            Table::Request => self.requests.insert(Remembered::decode(row)?),
            _ => return self.take_up_of_regions(row),
        }
        Ok(())
    }

    /// A row about other regions, and what is shared with them.
    fn take_up_of_regions(&mut self, row: &Row) -> Result<(), CorruptState> {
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
            Table::Standing => {
                let StandingRow { subject, standing } = StandingRow::decode(row)?;
                self.standings.insert(subject, standing);
            }
            Table::Revision => {
                let revision = Revision::decode(row)?;
                self.revisions.insert(revision.subject.clone(), revision);
            }
            Table::HomeLedger => {
                let ledger = Ledger::decode(row)?;
                self.ledgers.insert(ledger.tenant.clone(), ledger);
            }
            Table::LostRegion => {
                let LostRegion { region, since } = LostRegion::decode(row)?;
                self.lost.insert(region, since);
            }
            Table::SharedSubscription => self.take_up_shared(SharedSubscription::decode(row)?),
            Table::EndedSubscription => {
                let EndedSubscription { birth, ended_at } = EndedSubscription::decode(row)?;
                self.ended.insert(birth, ended_at);
            }
            other => return Err(CorruptState::row(other, "not a table of the control group")),
        }
        Ok(())
    }
}
