//! Tokens, grants and quotas in one region. After every command, `Cluster` checks that a restore equals the live state.

mod counts;
mod golden;
mod grants;
mod quotas;
mod restore;
mod tokens;

use meridian_model::access::{Action, Grant, Principal, Resource, TokenDigest};
use meridian_model::feature::FeatureLevel;
use meridian_model::quota::{QuotaKey, QuotaKind, QuotaScope};

use super::{Cluster, form};
use crate::{Bounds, ControlChange, ControlMachine};

/// A cluster at the latest level, with the tenants `acme` and `zeta` and a namespace `prod` in each.
fn cluster_with(bounds: Bounds) -> Cluster {
    let mut cluster = Cluster { machine: ControlMachine::with_bounds(bounds), ..Cluster::new() };
    let ControlChange::Form { cluster: id, name, nodes } = form(1) else { panic!("a form") };
    cluster.ok(ControlChange::FormAtLevel { cluster: id, name, nodes, level: FeatureLevel::LATEST });
    for tenant in ["acme", "zeta"] {
        cluster.ok(create_tenant(tenant));
        cluster.ok(create_namespace(tenant, "prod", ""));
    }
    cluster
}

fn cluster() -> Cluster {
    cluster_with(Bounds::default())
}

pub(super) fn create_tenant(name: &str) -> ControlChange {
    ControlChange::CreateTenant { name: name.into(), request_id: String::new() }
}

pub(super) fn delete_tenant(name: &str) -> ControlChange {
    ControlChange::DeleteTenant { name: name.into(), request_id: String::new() }
}

pub(super) fn create_namespace(tenant: &str, name: &str, request_id: &str) -> ControlChange {
    ControlChange::CreateNamespace { tenant: tenant.into(), name: name.into(), request_id: request_id.into() }
}

pub(super) fn principal(text: &str) -> Principal {
    text.parse().expect(text)
}

pub(super) fn resource(text: &str) -> Resource {
    text.parse().expect(text)
}

pub(super) fn digest(byte: u8) -> TokenDigest {
    TokenDigest([byte; 32])
}

pub(super) fn create_token(holder: &str, byte: u8, lifetime_ms: Option<u64>) -> ControlChange {
    ControlChange::CreateToken { principal: principal(holder), digest: digest(byte), lifetime_ms }
}

pub(super) fn revoke_token(holder: &str, byte: u8, request_id: &str) -> ControlChange {
    ControlChange::RevokeToken {
        principal: principal(holder),
        digest: digest(byte),
        request_id: request_id.into(),
    }
}

/// The first byte of each token's digest.
pub(super) fn token_bytes(cluster: &Cluster) -> Vec<u8> {
    cluster.machine.tokens().map(|token| token.digest.0[0]).collect()
}

pub(super) fn grant(to: &str, action: Action, on: &str) -> Grant {
    Grant { principal: principal(to), resource: resource(on), action }
}

pub(super) fn add_grant(to: &str, action: Action, on: &str) -> ControlChange {
    ControlChange::AddGrant { grant: grant(to, action, on), request_id: String::new() }
}

pub(super) fn remove_grant(to: &str, action: Action, on: &str) -> ControlChange {
    ControlChange::RemoveGrant { grant: grant(to, action, on), request_id: String::new() }
}

pub(super) fn key(on: &str, kind: QuotaKind) -> QuotaKey {
    QuotaKey { resource: resource(on), kind }
}

/// Sets limits with the scope `Region`, and removes those that are `None`.
pub(super) fn set_quotas(on: &str, limits: &[(QuotaKind, Option<u64>)]) -> ControlChange {
    let changes = limits.iter().map(|(kind, limit)| (*kind, limit.map(|limit| (limit, QuotaScope::Region))));
    ControlChange::SetQuotas { resource: resource(on), changes: changes.collect(), request_id: String::new() }
}

pub(super) fn limit(cluster: &Cluster, on: &str, kind: QuotaKind) -> Option<u64> {
    cluster.machine.quota(&key(on, kind)).map(|quota| quota.limit)
}
