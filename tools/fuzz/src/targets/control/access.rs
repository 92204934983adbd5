//! Seed commands and invariants for the control group's tokens, grants and quotas.

use meridian_control::{ControlChange, ControlMachine};
use meridian_model::UnixMs;
use meridian_model::access::{Action, ApiToken, Grant, Principal, Resource, TokenDigest};
use meridian_model::home::TenantAccess;
use meridian_model::quota::{Quota, QuotaKey, QuotaKind, QuotaScope, QuotaSource};

/// Panics if an index misses an entry, or if a tenant's principal has a grant on the cluster.
pub(super) fn assert_sound(machine: &ControlMachine) {
    for token in machine.tokens() {
        assert!(machine.tokens_of(token.principal.tenant()).any(|known| known == token), "{token:?}");
    }
    for grant in machine.grants() {
        assert!(machine.grants_on(grant.resource.tenant()).any(|known| known == grant), "{grant:?}");
        assert!(grant.resource.tenant().is_some() || grant.principal.tenant().is_none(), "{grant:?}");
    }
}

/// One token, grant and quota of a tenant.
pub(super) fn of_tenant(tenant: &str) -> TenantAccess {
    let principal = Principal::Token { tenant: Some(tenant.to_owned()), name: "alice".into() };
    let resource = Resource::new(&[tenant]).expect("a resource");
    let quota = Quota { limit: 1 << 20, scope: QuotaScope::Global, source: QuotaSource::Set };
    TenantAccess {
        grants: vec![Grant {
            principal: principal.clone(),
            resource: resource.clone(),
            action: Action::Produce,
        }],
        tokens: vec![ApiToken {
            digest: TokenDigest([1; 32]),
            principal,
            created_at: UnixMs(5),
            expires_at: None,
        }],
        quotas: vec![(QuotaKey { resource, kind: QuotaKind::PublishBytes }, quota)],
    }
}

/// One change of each kind, and a default.
pub(super) fn changes(tenant: &str) -> [ControlChange; 6] {
    let principal = Principal::Token { tenant: Some(tenant.to_owned()), name: "bob".into() };
    let (resource, digest) = (Resource::new(&[tenant]).expect("a resource"), TokenDigest([2; 32]));
    let grant =
        Grant { principal: principal.clone(), resource: resource.clone(), action: Action::Administer };
    let set = |resource| ControlChange::SetQuotas {
        resource,
        changes: vec![(QuotaKind::Topics, Some((2, QuotaScope::Region))), (QuotaKind::Weight, None)],
        request_id: "a3".into(),
    };
    [
        ControlChange::CreateToken { principal: principal.clone(), digest, lifetime_ms: Some(60_000) },
        ControlChange::AddGrant { grant: grant.clone(), request_id: "a1".into() },
        set(resource),
        set(Resource::CLUSTER),
        ControlChange::RemoveGrant { grant, request_id: "a2".into() },
        ControlChange::RevokeToken { principal, digest, request_id: "a4".into() },
    ]
}
