//! A node's copy of the stored quotas, which requests read without locking the control state.

use std::collections::BTreeMap;

use meridian_control::ControlMachine;
use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKey, QuotaKind, QuotaScope, Share};

/// The part of a region's rate that its nodes may use, all together, without leases.
const FALLBACK: f64 = 1.0 / 25.0;

/// One quota, as a node enforces it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Limit {
    pub(crate) value: u64,
    pub(crate) scope: QuotaScope,
    /// The part of a rate that this region may use.
    pub(crate) region: Share,
    /// The number of nodes in the region, at least 1.
    pub(crate) nodes: u32,
    /// The fraction of the region's rate that this node may use without a lease.
    pub(crate) fallback: f64,
}

impl Limit {
    /// A limit for one region of `nodes` nodes.
    pub(crate) fn new(value: u64, nodes: usize) -> Self {
        let nodes = nodes.max(1) as u32;
        let fallback = FALLBACK / f64::from(nodes);
        Self { value, scope: QuotaScope::Region, region: Share::WHOLE, nodes, fallback }
    }
}

/// The quotas of a tenant and of its namespaces and topics.
pub(crate) type TenantLimits = BTreeMap<Resource, BTreeMap<QuotaKind, Limit>>;

/// The quotas of all tenants.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Limits(BTreeMap<String, TenantLimits>);

impl Limits {
    /// `limit_per_node` is the planted fault of [`crate::Quotas::spawn`].
    pub(crate) fn of(machine: &ControlMachine, limit_per_node: bool) -> Self {
        let (mut limits, nodes) = (Self::default(), machine.nodes().count());
        for (key, quota) in machine.quotas() {
            let mut limit = Limit::new(quota.limit, nodes);
            (limit.scope, limit.region) = (quota.scope, machine.enforced_share(key));
            limit.fallback /= f64::from(machine.fixed_share_divisor(key));
            if limit_per_node {
                limit.fallback = 1.0;
            }
            limits.insert(key, limit);
        }
        limits
    }

    pub(crate) fn insert(&mut self, key: &QuotaKey, limit: Limit) {
        let Some(tenant) = key.resource.tenant() else { return };
        let resources = self.0.entry(tenant.to_owned()).or_default();
        resources.entry(key.resource.clone()).or_default().insert(key.kind, limit);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn tenant(&self, tenant: &str) -> Option<&TenantLimits> {
        self.0.get(tenant)
    }

    /// The quotas of exactly this resource, if it has any.
    pub(crate) fn resource(&self, resource: &Resource) -> Option<&BTreeMap<QuotaKind, Limit>> {
        self.tenant(resource.tenant()?)?.get(resource)
    }

    pub(crate) fn get(&self, key: &QuotaKey) -> Option<&Limit> {
        self.resource(&key.resource)?.get(&key.kind)
    }

    /// The resources that have a quota.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.0.values().flat_map(BTreeMap::keys)
    }

    pub(crate) fn weight(&self, tenant: &str) -> Option<u64> {
        // Only a tenant has a weight, and it sorts before its namespaces and topics.
        let (_, first) = self.tenant(tenant)?.first_key_value()?;
        first.get(&QuotaKind::Weight).map(|weight| weight.value)
    }
}
