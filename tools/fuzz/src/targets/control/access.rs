//! Seed commands and invariants for the control group's tokens, grants and quotas.

use meridian_control::{ControlChange, ControlMachine, HomeTerm, Loan, RegionShare};
use meridian_model::access::{Action, ApiToken, Grant, Principal, Resource, TokenDigest};
use meridian_model::home::TenantAccess;
use meridian_model::quota::{Quota, QuotaKey, QuotaKind, QuotaScope, QuotaSource, Share};
use meridian_model::{Region, UnixMs};

/// Panics if an index misses an entry, a tenant's principal has a grant on the cluster, or shares exceed their limit.
pub(super) fn assert_sound(machine: &ControlMachine) {
    for token in machine.tokens() {
        assert!(machine.tokens_of(token.principal.tenant()).any(|known| known == token), "{token:?}");
    }
    for grant in machine.grants() {
        assert!(machine.grants_on(grant.resource.tenant()).any(|known| known == grant), "{grant:?}");
        assert!(grant.resource.tenant().is_some() || grant.principal.tenant().is_none(), "{grant:?}");
    }
    for state in machine.divided_limits() {
        let lent: u64 = state.loans.values().map(|loan| u64::from(loan.share.0)).sum();
        assert!(u64::from(state.held.0) + lent <= u64::from(Share::WHOLE.0), "{state:?}");
    }
}

/// Lends half of a global limit to another region.
pub(super) fn lend(key: QuotaKey, term: HomeTerm, revision: u64) -> ControlChange {
    let (held, region) = (Share(500_000), Region::parse("ap").expect("a region"));
    let loans = [(region, Loan { share: held, serial: 1 })].into();
    let state = RegionShare { key, term, revision, held, serial: 0, capacity: Share::WHOLE, loans };
    ControlChange::StoreShares { shares: vec![state] }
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
pub(super) fn changes(tenant: &str) -> [ControlChange; 7] {
    let principal = Principal::Token { tenant: Some(tenant.to_owned()), name: "bob".into() };
    let (resource, digest) = (Resource::new(&[tenant]).expect("a resource"), TokenDigest([2; 32]));
    let grant =
        Grant { principal: principal.clone(), resource: resource.clone(), action: Action::Administer };
    let key = QuotaKey { resource: resource.clone(), kind: QuotaKind::PublishBytes };
    let term = HomeTerm { epoch: 15, home: Region::parse("eu").expect("a region") };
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
        lend(key, term, 0),
        ControlChange::RemoveGrant { grant, request_id: "a2".into() },
        ControlChange::RevokeToken { principal, digest, request_id: "a4".into() },
    ]
}
