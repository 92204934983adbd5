//! Grants, and the rule that a cluster keeps an administrator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_machine::{Effect, Table};
use meridian_model::access::{Action, Grant, Principal, TokenDigest};

use super::{CLUSTER, check_principal, unindex};
use crate::row::{Stored, join_key};
use crate::{ControlDone, ControlMachine, ControlRefusal};

impl Stored for Grant {
    const TABLE: Table = Table::Grant;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.principal.to_string(), &self.resource.to_string(), self.action.name()])
    }
}

/// Every grant, indexed by principal and by the tenant of its resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Grants {
    by_principal: BTreeMap<Principal, BTreeSet<Arc<Grant>>>,
    by_tenant: BTreeMap<String, BTreeSet<Arc<Grant>>>,
}

impl Grants {
    pub(super) fn is_empty(&self) -> bool {
        self.by_principal.is_empty()
    }

    fn get(&self, grant: &Grant) -> Option<&Arc<Grant>> {
        self.by_principal.get(&grant.principal)?.get(grant)
    }

    pub(super) fn insert(&mut self, grant: Grant) {
        let grant = Arc::new(grant);
        let tenant = grant.resource.tenant().unwrap_or(CLUSTER);
        self.by_tenant.entry(tenant.to_owned()).or_default().insert(Arc::clone(&grant));
        self.by_principal.entry(grant.principal.clone()).or_default().insert(grant);
    }

    fn add(&mut self, grant: &Grant, effects: &mut Vec<Effect>) {
        if self.get(grant).is_none() {
            effects.push(grant.put());
            self.insert(grant.clone());
        }
    }

    fn remove(&mut self, grant: &Grant, effects: &mut Vec<Effect>) {
        let Some(stored) = self.get(grant).cloned() else { return };
        unindex(&mut self.by_principal, &grant.principal, &stored);
        unindex(&mut self.by_tenant, grant.resource.tenant().unwrap_or(CLUSTER), &stored);
        effects.push(grant.delete());
    }
}

impl ControlMachine {
    /// Every grant, by principal, resource and action.
    pub fn grants(&self) -> impl Iterator<Item = &Grant> {
        self.access.grants.by_principal.values().flatten().map(|grant| &**grant)
    }

    /// The grants to a principal, by resource and action.
    pub fn grants_of<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = &'a Grant> {
        self.access.grants.by_principal.get(principal).into_iter().flatten().map(|grant| &**grant)
    }

    /// The grants on a tenant and its resources, or with `None` those on the cluster itself, by principal.
    pub fn grants_on(&self, tenant: Option<&str>) -> impl Iterator<Item = &Grant> + use<'_> {
        let grants = self.access.grants.by_tenant.get(tenant.unwrap_or(CLUSTER));
        grants.into_iter().flatten().map(|grant| &**grant)
    }

    /// The principal need not exist, nor its tenant: a refusal would tell one tenant whether another exists.
    pub(crate) fn add_grant(
        &mut self,
        grant: &Grant,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check(grant)?;
        let tenant = grant.resource.tenant();
        self.check_owner(tenant)?;
        if self.access.grants.get(grant).is_some() {
            return Ok(ControlDone::Changed);
        }
        self.check_not_restored(tenant)?;
        let what = if tenant.is_some() { "grants on a tenant" } else { "grants on the cluster" };
        ControlRefusal::at_limit(what, self.grants_on(tenant).count(), self.bounds.grants_tenant_max)?;
        self.access.grants.add(grant, effects);
        self.access_changed(tenant, effects);
        Ok(ControlDone::Changed)
    }

    pub(crate) fn remove_grant(
        &mut self,
        grant: &Grant,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check_principal(&grant.principal)?;
        let tenant = grant.resource.tenant();
        self.check_owner(tenant)?;
        if self.access.grants.get(grant).is_none() {
            return Err(ControlRefusal::not_found(grant_resource(grant)));
        }
        if tenant.is_none() {
            self.check_administrator_remains(Some(grant), None)?;
        }
        self.access.grants.remove(grant, effects);
        self.access_changed(tenant, effects);
        Ok(ControlDone::Changed)
    }

    /// Refuses to remove a grant or token without which the cluster would lose its last usable administrator.
    pub(super) fn check_administrator_remains(
        &self,
        grant: Option<&Grant>,
        token: Option<&TokenDigest>,
    ) -> Result<(), ControlRefusal> {
        match self.has_administrator_without(None, None) && !self.has_administrator_without(grant, token) {
            true => Err(ControlRefusal::conflict(
                "this would remove the last cluster administrator: first add another, with a token if it needs one",
            )),
            false => Ok(()),
        }
    }

    /// A token principal is usable while it has an unexpired token. Other credentials are issued elsewhere, and are
    /// assumed to exist.
    fn has_administrator_without(&self, grant: Option<&Grant>, token: Option<&TokenDigest>) -> bool {
        let now = self.core.last_stamp;
        let valid =
            self.tokens_of(None).filter(|known| !known.is_expired(now) && Some(&known.digest) != token);
        let holders: BTreeSet<&Principal> = valid.map(|known| &known.principal).collect();
        self.grants_on(None).any(|known| {
            let usable =
                !matches!(known.principal, Principal::Token { .. }) || holders.contains(&known.principal);
            usable && known.action == Action::Administer && Some(known) != grant
        })
    }

    pub(super) fn replace_grants(&mut self, tenant: &str, grants: &[Grant], effects: &mut Vec<Effect>) {
        let acceptable =
            grants.iter().filter(|grant| grant.resource.tenant() == Some(tenant) && check(grant).is_ok());
        let wanted: BTreeSet<&Grant> = acceptable.take(self.bounds.grants_tenant_max).collect();
        let stale: Vec<Grant> =
            self.grants_on(Some(tenant)).filter(|grant| !wanted.contains(grant)).cloned().collect();
        stale.iter().for_each(|grant| self.access.grants.remove(grant, effects));
        wanted.into_iter().for_each(|grant| self.access.grants.add(grant, effects));
    }

    /// Removes the grants to a tenant's principals. Returns the tenants whose resources they were on.
    pub(super) fn remove_grants_to(&mut self, tenant: &str, effects: &mut Vec<Effect>) -> BTreeSet<String> {
        let first = Principal::Token { tenant: Some(tenant.to_owned()), name: String::new() };
        let following = self.access.grants.by_principal.range(first..);
        let own = following.take_while(|(principal, _)| principal.tenant() == Some(tenant));
        let gone: Vec<Arc<Grant>> = own.flat_map(|(_, grants)| grants).cloned().collect();
        gone.iter().for_each(|grant| self.access.grants.remove(grant, effects));
        gone.iter().filter_map(|grant| grant.resource.tenant()).map(str::to_owned).collect()
    }
}

/// Names a grant in refusals and in remembered requests.
pub(crate) fn grant_resource(grant: &Grant) -> String {
    format!("the grant of {} on {} to {}", grant.action, grant.resource, grant.principal)
}

/// Refuses a grant that can never be stored.
pub(super) fn check(grant: &Grant) -> Result<(), ControlRefusal> {
    check_principal(&grant.principal)?;
    if grant.resource.tenant().is_none() && grant.principal.tenant().is_some() {
        let why = "a tenant's principal cannot have a grant on the cluster, because the tenant's administrators can \
                   create tokens for it: use token:NAME";
        return Err(ControlRefusal::invalid("principal", why));
    }
    Ok(())
}
