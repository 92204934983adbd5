//! Stored quotas, and the defaults that new tenants get.

use std::collections::{BTreeMap, BTreeSet};

use meridian_machine::{Effect, Table};
use meridian_model::access::Resource;
use meridian_model::quota::{Quota, QuotaKey, QuotaKind, QuotaScope, QuotaSource};
use serde::{Deserialize, Serialize};

use crate::row::{Stored, join_key};
use crate::{ControlDone, ControlMachine, ControlRefusal};

/// The row of one quota or default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QuotaRow {
    pub(super) key: QuotaKey,
    pub(super) quota: Quota,
}

impl Stored for QuotaRow {
    const TABLE: Table = Table::Quota;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.key.resource.to_string(), self.key.kind.name()])
    }
}

impl ControlMachine {
    /// A stored quota or default, or else the built-in one.
    pub fn quota(&self, key: &QuotaKey) -> Option<Quota> {
        self.access.quotas.get(key).copied().or_else(|| self.built_in_quota(key))
    }

    /// The stored quotas of all tenants, by resource and kind. The defaults are not among them.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaKey, &Quota)> {
        self.access.quotas.iter().skip_while(|(key, _)| key.resource.tenant().is_none())
    }

    /// The stored quotas of a tenant and its resources, by resource and kind.
    pub fn quotas_of<'a>(&'a self, tenant: &'a str) -> impl Iterator<Item = (&'a QuotaKey, &'a Quota)> {
        let first =
            Resource::new(&[tenant]).ok().map(|resource| QuotaKey { resource, kind: QuotaKind::ALL[0] });
        let following = first.map(|first| self.access.quotas.range(first..)).into_iter().flatten();
        following.take_while(move |(key, _)| key.resource.tenant() == Some(tenant))
    }

    pub(crate) fn set_quotas(
        &mut self,
        resource: &Resource,
        changes: &[(QuotaKind, Option<(u64, QuotaScope)>)],
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check_resource(resource)?;
        if changes.is_empty() {
            return Err(ControlRefusal::invalid("changes", "set or remove at least one quota"));
        }
        let (mut kinds, mut rows) = (BTreeSet::new(), Vec::new());
        for &(kind, value) in changes {
            if !kinds.insert(kind) {
                return Err(ControlRefusal::invalid("changes", format!("{kind} occurs more than once")));
            }
            let key = QuotaKey { resource: resource.clone(), kind };
            let quota = value.map(|(limit, scope)| Quota { limit, scope, source: QuotaSource::Set });
            quota.as_ref().map_or(Ok(()), |quota| check_value(&key, quota))?;
            rows.push((key, quota));
        }
        self.check_owner(resource.tenant())?;
        rows.retain(|(key, quota)| self.access.quotas.get(key) != quota.as_ref());
        if rows.is_empty() {
            return Ok(ControlDone::Changed);
        }
        if let Some(tenant) = resource.tenant() {
            let added = rows.iter().filter(|(key, _)| !self.access.quotas.contains_key(key)).count();
            let removed = rows.iter().filter(|(_, quota)| quota.is_none()).count();
            let max = self.bounds.quotas_tenant_max;
            if added > removed && self.quotas_of(tenant).count() + added - removed > max {
                return Err(ControlRefusal::Limit { what: "quotas of a tenant".into(), max: max as u64 });
            }
        }
        rows.into_iter().for_each(|(key, quota)| self.write_quota(key, quota, effects));
        self.access_changed(resource.tenant(), effects);
        Ok(ControlDone::Changed)
    }

    /// Gives a tenant that was created in this region the current defaults.
    pub(crate) fn copy_default_quotas(&mut self, tenant: &str, effects: &mut Vec<Effect>) {
        let Ok(resource) = Resource::new(&[tenant]) else { return };
        let defaults = self.access.quotas.iter().take_while(|(key, _)| key.resource.tenant().is_none());
        let defaults: Vec<(QuotaKind, Quota)> = defaults.map(|(key, quota)| (key.kind, *quota)).collect();
        for (kind, default) in defaults {
            let quota = Quota { source: QuotaSource::Default, ..default };
            self.write_quota(QuotaKey { resource: resource.clone(), kind }, Some(quota), effects);
        }
    }

    pub(super) fn replace_quotas(
        &mut self,
        tenant: &str,
        quotas: &[(QuotaKey, Quota)],
        effects: &mut Vec<Effect>,
    ) {
        let acceptable = quotas
            .iter()
            .filter(|(key, quota)| key.resource.tenant() == Some(tenant) && is_valid(key, quota));
        let mut rows: BTreeMap<QuotaKey, Option<Quota>> =
            self.quotas_of(tenant).map(|(key, _)| (key.clone(), None)).collect();
        rows.extend(
            acceptable.take(self.bounds.quotas_tenant_max).map(|(key, quota)| (key.clone(), Some(*quota))),
        );
        rows.into_iter().for_each(|(key, quota)| self.write_quota(key, quota, effects));
    }

    /// Stores a quota, or with `None` removes it.
    fn write_quota(&mut self, key: QuotaKey, quota: Option<Quota>, effects: &mut Vec<Effect>) {
        match quota {
            Some(quota) => {
                if self.access.quotas.insert(key.clone(), quota) != Some(quota) {
                    effects.push(QuotaRow { key, quota }.put());
                }
            }
            None => {
                if let Some(quota) = self.access.quotas.remove(&key) {
                    effects.push(QuotaRow { key, quota }.delete());
                }
            }
        }
    }
}

/// Whether a quota may be stored.
pub(super) fn is_valid(key: &QuotaKey, quota: &Quota) -> bool {
    quota.source != QuotaSource::BuiltIn && check_resource(&key.resource).and(check_value(key, quota)).is_ok()
}

fn check_resource(resource: &Resource) -> Result<(), ControlRefusal> {
    match resource.names().len() {
        0..=3 => Ok(()),
        _ => Err(ControlRefusal::invalid("resource", "a quota applies to a tenant, namespace or topic")),
    }
}

fn check_value(key: &QuotaKey, quota: &Quota) -> Result<(), ControlRefusal> {
    let (kind, range) = (key.kind, key.kind.range());
    if !range.contains(&quota.limit) {
        let why = format!("{kind} must be in the range {} to {}", range.start(), range.end());
        return Err(ControlRefusal::invalid("limit", why));
    }
    if quota.scope == QuotaScope::Global && !kind.is_rate() {
        return Err(ControlRefusal::invalid(
            "scope",
            format!("only rates can be global, and {kind} is not one"),
        ));
    }
    if kind == QuotaKind::Weight && key.resource.names().len() > 1 {
        return Err(ControlRefusal::invalid("resource", "only a tenant has a weight"));
    }
    Ok(())
}
