//! Carries a tenant's tokens, grants and quotas from its home to the regions that share a namespace with that home.
//!
//! A region that no longer shares one keeps its last copy and manages it itself, because the home may be gone for good.

use std::collections::BTreeSet;

use meridian_machine::{Effect, Table};
use meridian_model::Region;
use meridian_model::access::{Grant, TokenDigest};
use meridian_model::feature::{Feature, FeatureLevel};
use meridian_model::home::{TenantAccess, TenantHistory, TenantTold};
use serde::{Deserialize, Serialize};

use super::super::row::{Stored, join_key};
use super::super::{ControlDone, ControlMachine, ControlRefusal};

/// Marks a tenant whose tokens, grants and quotas here came from its home, with the version that is applied here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopiedAccess {
    pub(crate) tenant: String,
}

impl Stored for CopiedAccess {
    const TABLE: Table = Table::CopiedAccess;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant])
    }
}

impl ControlMachine {
    /// The tokens, grants and quotas that go with `told` over a link at `level`. `None` if the receiver shares nothing
    /// of the tenant, or if this region is a relay that has not received them from the home.
    pub fn access_for(&self, told: &TenantTold, level: FeatureLevel) -> Option<TenantAccess> {
        let known = self.is_home_of(&told.tenant) || self.copied_access.contains(&told.tenant);
        let shares = !(told.namespaces.is_empty() && told.asked.is_empty());
        (level.allows(Feature::Tenancy) && known && shares).then(|| self.tenant_access(&told.tenant))
    }

    /// Applies a home's metadata at feature level 2, with its tokens, grants and quotas if they came with it.
    pub(crate) fn follow_with_access(
        &mut self,
        from: &Region,
        (told, history, access): (&TenantTold, &TenantHistory, Option<&TenantAccess>),
        drawn: (u32, u128),
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let tenant = told.tenant.as_str();
        // The update that ends the sharing still counts: it may also carry a revocation.
        let shared_before = self.shares_with(tenant, &told.at.home);
        let done = self.follow_with_history(from, (told, history), drawn, effects)?;
        let applies =
            self.tenants.contains_key(tenant) && (shared_before || self.shares_with(tenant, &told.at.home));
        let access = access.filter(|_| applies);
        match access {
            Some(access) if history.restored_from.is_some() && self.copied_access.contains(tenant) => {
                let access = self.without_additions(tenant, access);
                self.replace_access(tenant, &access, effects);
            }
            Some(access) => self.replace_access(tenant, access, effects),
            None => {}
        }
        self.set_access_copied(tenant, access.is_some(), effects);
        Ok(done)
    }

    /// Leaves out the tokens and grants that this region lacks. A restored home may have lost their revocation.
    fn without_additions(&self, tenant: &str, access: &TenantAccess) -> TenantAccess {
        let tokens: BTreeSet<TokenDigest> = self.tokens_of(Some(tenant)).map(|token| token.digest).collect();
        let grants: BTreeSet<&Grant> = self.grants_on(Some(tenant)).collect();
        TenantAccess {
            tokens: access.tokens.iter().filter(|token| tokens.contains(&token.digest)).cloned().collect(),
            grants: access.grants.iter().filter(|grant| grants.contains(grant)).cloned().collect(),
            quotas: access.quotas.clone(),
        }
    }

    /// Refuses a new token or grant in a restored home, because the other regions would ignore it.
    pub(crate) fn check_not_restored(&self, tenant: Option<&str>) -> Result<(), ControlRefusal> {
        match tenant.filter(|tenant| self.restored_from(tenant).is_some() && self.is_home_of(tenant)) {
            Some(tenant) if !self.shared_of(tenant).is_empty() => Err(ControlRefusal::conflict(format!(
                "this region was restored and may have lost revocations of tenant {tenant}: a cluster administrator \
                 must repeat them and then run `meridian geo home promote {tenant}`"
            ))),
            _ => Ok(()),
        }
    }

    /// Refuses a change to a tenant's tokens, grants or quotas that only another region may make.
    pub(crate) fn check_access_home(&self, tenant: &str) -> Result<(), ControlRefusal> {
        let Some(row) = self.home(tenant) else { return Ok(()) };
        let other = if self.is_home_of(tenant) { row.heir.as_ref() } else { Some(&row.at.home) };
        match other.filter(|other| self.shares_with(tenant, other)) {
            Some(home) => Err(ControlRefusal::OtherHome { tenant: tenant.into(), home: home.clone() }),
            None => Ok(()),
        }
    }

    /// Records a local change to a tenant's tokens, grants or quotas. `None` is the cluster, whose own stay local.
    pub(crate) fn access_changed(&mut self, tenant: Option<&str>, effects: &mut Vec<Effect>) {
        let Some(tenant) = tenant else { return };
        if self.is_home_of(tenant) {
            self.changed_at_home(tenant, effects);
        } else if self.check_access_home(tenant).is_ok() {
            // This region manages them itself now, and must not pass them on as the home's.
            self.set_access_copied(tenant, false, effects);
        }
    }

    pub(crate) fn set_access_copied(&mut self, tenant: &str, copied: bool, effects: &mut Vec<Effect>) {
        let row = CopiedAccess { tenant: tenant.into() };
        if copied && self.copied_access.insert(tenant.into()) {
            effects.push(row.put());
        } else if !copied && self.copied_access.remove(tenant) {
            effects.push(row.delete());
        }
    }

    /// Whether a namespace of the tenant is replicated between here and `region`.
    fn shares_with(&self, tenant: &str, region: &Region) -> bool {
        let following = self.namespace_regions.range((tenant.to_owned(), String::new())..);
        let mut own = following.take_while(|((of, _), _)| of == tenant);
        own.any(|(_, settings)| settings.regions.contains(region))
    }
}
