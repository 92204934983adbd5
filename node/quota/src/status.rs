//! Limits and their usage, for the admin API and for metrics.

use std::collections::BTreeSet;

use meridian_control::ControlMachine;
use meridian_model::access::Resource;
use meridian_model::quota::{Quota, QuotaKey, QuotaKind, QuotaScope, QuotaSource};
use meridian_proto::admin as pb;
use meridian_proto::v1::{ErrorReason, Failure};

use crate::limits::Limits;
use crate::protocol::{Request, Response};
use crate::quotas::Quotas;

/// A quota's limit and its usage in this region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The quota.
    pub key: QuotaKey,
    /// `None` if there is no limit.
    pub quota: Option<Quota>,
    /// For a global limit, the part of it that this region has leased.
    pub region_limit: Option<u64>,
    /// `None` if it is not measured.
    pub usage: Option<u64>,
}

impl Reading {
    /// What the control state knows, which includes the usage of counts.
    fn of(machine: &ControlMachine, resource: &Resource, kind: QuotaKind) -> Self {
        let key = QuotaKey { resource: resource.clone(), kind };
        let (quota, is_default) = (machine.quota(&key), resource.tenant().is_none());
        let global = quota.filter(|quota| quota.scope == QuotaScope::Global && !is_default);
        let region_limit = global.map(|quota| machine.region_share(&key).of(quota.limit).round() as u64);
        let usage = machine.count(&key).filter(|_| !is_default);
        Self { key, quota, region_limit, usage }
    }

    /// Whether the nodes report the usage to the coordinator, provided that the cluster has a quota.
    fn is_reported(&self, limits: &Limits) -> bool {
        let QuotaKey { resource, kind } = &self.key;
        match kind {
            _ if resource.tenant().is_none() => false,
            QuotaKind::Storage | QuotaKind::Backlog => true,
            QuotaKind::Producers | QuotaKind::Connections => self.quota.is_some(),
            _ => kind.is_rate() && (resource.names().len() == 1 || limits.resource(resource).is_some()),
        }
    }

    fn into_wire(self) -> pb::QuotaStatus {
        let scope = self.quota.map_or(pb::QuotaScope::Unspecified, |quota| match quota.scope {
            QuotaScope::Region => pb::QuotaScope::Region,
            QuotaScope::Global => pb::QuotaScope::Global,
        });
        let source = self.quota.map_or(pb::QuotaSource::Unspecified, |quota| match quota.source {
            QuotaSource::Set => pb::QuotaSource::Set,
            QuotaSource::Default => pb::QuotaSource::Default,
            QuotaSource::BuiltIn => pb::QuotaSource::BuiltIn,
        });
        pb::QuotaStatus {
            quota: self.key.kind.to_string(),
            resource: self.key.resource.to_string(),
            limit: self.quota.map(|quota| quota.limit),
            scope: scope as i32,
            source: source as i32,
            usage: self.usage,
            region_limit: self.region_limit,
        }
    }
}

/// A reading for each quota that a resource can have.
fn all_of(machine: &ControlMachine, resource: &Resource) -> Vec<Reading> {
    let kinds =
        QuotaKind::ALL.into_iter().filter(|kind| *kind != QuotaKind::Weight || resource.names().len() <= 1);
    kinds.map(|kind| Reading::of(machine, resource, kind)).collect()
}

/// The readings of a resource, then those with a limit of its namespace and tenant.
fn applying_to(machine: &ControlMachine, resource: &Resource) -> Result<Vec<Reading>, Failure> {
    if let Some(tenant) = resource.tenant().filter(|name| !machine.tenants().any(|known| known.name == *name))
    {
        let failure = Failure::new(ErrorReason::NotFound, format!("tenant {tenant} does not exist"));
        return Err(failure.with("resource", format!("tenants/{tenant}")));
    }
    let mut readings = all_of(machine, resource);
    let outer: Vec<Resource> = resource.path().skip(1).filter(|outer| outer != resource).collect();
    for outer in outer.iter().rev() {
        readings.extend(all_of(machine, outer).into_iter().filter(|reading| reading.quota.is_some()));
    }
    Ok(readings)
}

impl Quotas {
    /// The quotas of a resource, then the limits of the resources that contain it, from this node's control state. For
    /// the cluster, the defaults.
    ///
    /// Only counts have a usage if the cluster has no quota, or if the coordinator does not answer within a second.
    /// Fails with `NOT_FOUND` for an unknown tenant, and with `UNAVAILABLE` without a control state. Cancel safe.
    pub async fn status(&self, resource: &Resource) -> Result<Vec<pb::QuotaStatus>, Failure> {
        if resource.names().len() > 3 {
            return Err(Failure::invalid("resource", format!("subscription {resource} cannot have quotas")));
        }
        let unavailable =
            || Failure::new(ErrorReason::Unavailable, "this node has no metadata yet; try again");
        let cluster = self.cluster.as_ref().ok_or_else(unavailable)?;
        let readings = cluster.control.with_state(|machine| applying_to(machine, resource));
        let (mut readings, limits) = (readings.ok_or_else(unavailable)??, self.limits());
        let reported = readings.iter().filter(|reading| reading.is_reported(&limits));
        let keys: Vec<QuotaKey> = reported.map(|reading| reading.key.clone()).collect();
        if !limits.is_empty()
            && !keys.is_empty()
            && let Some(Response::Usage(usages)) = cluster.call(Request::Usage(keys)).await
        {
            let reported = readings.iter_mut().filter(|reading| reading.is_reported(&limits));
            reported.zip(usages).for_each(|(reading, usage)| reading.usage = usage);
        }
        Ok(readings.into_iter().map(Reading::into_wire).collect())
    }

    /// On the coordinator, everything with a limit or a usage above zero, of each tenant and of each namespace and
    /// topic that has a quota. Empty on other nodes, and while the cluster has no quota.
    pub fn readings(&self) -> Vec<Reading> {
        let limits = self.limits();
        let cluster =
            self.cluster.as_ref().filter(|cluster| !limits.is_empty() && cluster.control.is_leader());
        let Some(cluster) = cluster else { return Vec::new() };
        let readings = cluster.control.with_state(|machine| {
            let tenants = machine.tenants().filter_map(|tenant| Resource::new(&[tenant.name.as_str()]).ok());
            let resources: BTreeSet<Resource> = tenants.chain(limits.resources().cloned()).collect();
            resources.iter().flat_map(|resource| all_of(machine, resource)).collect::<Vec<_>>()
        });
        let mut readings = readings.unwrap_or_default();
        cluster.read(|coordinator, now| {
            for reading in readings.iter_mut().filter(|reading| reading.is_reported(&limits)) {
                reading.usage = coordinator.usage(&reading.key, now);
            }
        });
        readings.retain(|reading| reading.quota.is_some() || reading.usage > Some(0));
        readings
    }
}
