//! API tokens, grants and quotas, of each tenant and of the cluster itself.
//!
//! A token belongs to the tenant of its principal; a grant or quota belongs to the tenant of its resource. Rows are
//! written from feature level 2 on. `home/access.rs` carries a tenant's rows to its other regions.

mod counts;
mod grants;
mod quotas;
mod shares;
mod tokens;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use meridian_machine::{CorruptState, Effect, Row, Table};
use meridian_model::access::{ApiToken, Grant, Principal};
use meridian_model::home::TenantAccess;
use meridian_model::quota::{Quota, QuotaKey};

pub(super) use self::counts::{Counted, Counts};
use self::grants::Grants;
pub(super) use self::grants::grant_resource;
use self::quotas::QuotaRow;
pub use self::shares::{HomeTerm, Loan, RegionShare};
use self::tokens::Tokens;
use super::row::Stored;
use super::tenant::tenant_resource;
use super::{ControlMachine, ControlRefusal};

/// Stands for the cluster in an index by tenant. No tenant has this name.
const CLUSTER: &str = "";

/// The tokens, grants and quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Access {
    tokens: Tokens,
    grants: Grants,
    /// Includes the defaults for new tenants, whose resource is the cluster.
    quotas: BTreeMap<QuotaKey, Quota>,
}

impl Access {
    /// Loads a row of tokens, grants or quotas.
    pub(super) fn load(&mut self, row: &Row) -> Result<(), CorruptState> {
        match row.table {
            Table::Token => self.tokens.insert(ApiToken::decode(row)?),
            Table::Grant => self.grants.insert(Grant::decode(row)?),
            _ => {
                let QuotaRow { key, quota } = QuotaRow::decode(row)?;
                self.quotas.insert(key, quota);
            }
        }
        Ok(())
    }
}

impl ControlMachine {
    /// Whether any token, grant, quota or default exists. Until then, no limit applies to a single tenant.
    pub fn uses_tenancy(&self) -> bool {
        let Access { tokens, grants, quotas } = &self.access;
        !(tokens.is_empty() && grants.is_empty() && quotas.is_empty())
    }

    /// Whether a tenant has a token, grant or quota.
    pub(super) fn has_access_rows(&self, tenant: &str) -> bool {
        self.tokens_of(Some(tenant)).next().is_some()
            || self.grants_on(Some(tenant)).next().is_some()
            || self.quotas_of(tenant).next().is_some()
    }

    /// A copy of a tenant's tokens, grants and quotas.
    pub(super) fn tenant_access(&self, tenant: &str) -> TenantAccess {
        TenantAccess {
            tokens: self.tokens_of(Some(tenant)).cloned().collect(),
            grants: self.grants_on(Some(tenant)).cloned().collect(),
            quotas: self.quotas_of(tenant).map(|(key, quota)| (key.clone(), *quota)).collect(),
        }
    }

    /// Replaces a tenant's tokens, grants and quotas, writing only the rows that differ. Ignores entries that are
    /// invalid, that belong to someone else or that exceed the tenant's limits, so that a bad one delays no revocation.
    pub(super) fn replace_access(&mut self, tenant: &str, access: &TenantAccess, effects: &mut Vec<Effect>) {
        self.replace_tokens(tenant, &access.tokens, effects);
        self.replace_grants(tenant, &access.grants, effects);
        self.replace_quotas(tenant, &access.quotas, effects);
    }

    /// Removes what belongs to a deleted tenant, and the grants to its principals, so that a later tenant of the same
    /// name inherits nothing.
    pub(super) fn forget_access_of(&mut self, tenant: &str, effects: &mut Vec<Effect>) {
        let mut changed = self.remove_grants_to(tenant, effects);
        if self.has_access_rows(tenant) {
            self.replace_access(tenant, &TenantAccess::default(), effects);
            changed.insert(tenant.to_owned());
        }
        changed.iter().for_each(|tenant| self.access_changed(Some(tenant.as_str()), effects));
        self.set_access_copied(tenant, false, effects);
    }

    /// Refuses a change for a tenant that does not exist, or whose home is another region. `None` is the cluster.
    fn check_owner(&self, tenant: Option<&str>) -> Result<(), ControlRefusal> {
        match tenant {
            None => Ok(()),
            Some(tenant) if self.tenants.contains_key(tenant) => self.check_access_home(tenant),
            Some(tenant) => Err(ControlRefusal::not_found(tenant_resource(tenant))),
        }
    }

    /// Checks that every restored row is valid and that its tenant exists.
    pub(super) fn access_agrees(&self) -> Result<(), CorruptState> {
        let exists = |tenant: Option<&str>| tenant.is_none_or(|tenant| self.tenants.contains_key(tenant));
        let token_is_sound = |token: &ApiToken| {
            tokens::check_holder(&token.principal).is_ok() && exists(token.principal.tenant())
        };
        let grant_is_sound = |grant: &Grant| grants::check(grant).is_ok() && exists(grant.resource.tenant());
        let quota_is_sound =
            |(key, quota): (&QuotaKey, &Quota)| quotas::is_valid(key, quota) && exists(key.resource.tenant());
        let tables = [
            (Table::Token, self.tokens().all(token_is_sound)),
            (Table::Grant, self.grants().all(grant_is_sound)),
            (Table::Quota, self.access.quotas.iter().all(quota_is_sound)),
            (Table::CopiedAccess, self.copied_access.iter().all(|tenant| self.tenants.contains_key(tenant))),
        ];
        match tables.into_iter().find(|(_, sound)| !sound) {
            Some((table, _)) => {
                Err(CorruptState::row(table, "a row is invalid, or its tenant does not exist"))
            }
            None => Ok(()),
        }
    }
}

/// The refusal has its own text because it can be stored, while that of a parse error may change.
fn check_principal(principal: &Principal) -> Result<(), ControlRefusal> {
    let why = "must be token:TENANT/NAME, token:NAME, jwt:SUBJECT or cert:NAME, with valid names";
    principal.check().map_err(|_| ControlRefusal::invalid("principal", why))
}

/// Removes a value from an index. No empty set is left, so that a live index equals a restored one.
pub(super) fn unindex<K, Q, V>(index: &mut BTreeMap<K, BTreeSet<V>>, key: &Q, value: &V)
where
    K: Borrow<Q> + Ord,
    Q: Ord + ?Sized,
    V: Ord,
{
    let Some(values) = index.get_mut(key) else { return };
    values.remove(value);
    if values.is_empty() {
        index.remove(key);
    }
}
