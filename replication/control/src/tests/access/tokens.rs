//! Creating and revoking API tokens.

use meridian_model::UnixMs;
use meridian_model::access::Principal;
use meridian_model::feature::Feature;
use meridian_model::limits::TOKEN_LIFETIME_MS_MAX;

use super::{cluster, cluster_with, create_token, digest, principal, revoke_token, token_bytes};
use crate::{Bounds, ControlChange};

#[test]
fn token_is_found_by_digest_until_it_is_revoked() {
    let mut cluster = cluster();
    assert!(!cluster.machine.uses_tenancy());
    assert_eq!(create_token("acme/alice", 1, None).feature_level(), Feature::Tenancy.level());
    cluster.ok(create_token("acme/alice", 1, Some(500)));
    let now = cluster.machine.last_stamp();
    let token = cluster.machine.token(&digest(1)).expect("a token");
    assert_eq!(token.principal, principal("acme/alice"));
    assert_eq!((token.created_at, token.expires_at), (now, Some(UnixMs(now.0 + 500))));
    assert!(cluster.machine.uses_tenancy());

    cluster.ok(revoke_token("acme/alice", 1, ""));
    assert_eq!(cluster.machine.token(&digest(1)), None);
    assert!(!cluster.machine.uses_tenancy());
}

#[test]
fn repeated_digest_changes_nothing() {
    let mut cluster = cluster();
    cluster.ok(create_token("acme/alice", 1, Some(500)));
    let first = cluster.machine.token(&digest(1)).cloned();
    cluster.ok(create_token("acme/alice", 1, None));
    assert_eq!(cluster.reason(create_token("zeta/mallory", 1, None)), "ALREADY_EXISTS");
    assert_eq!(cluster.machine.token(&digest(1)).cloned(), first);
}

#[test]
fn invalid_token_is_refused() {
    let mut cluster = cluster();
    let unnamed = Principal::Token { tenant: Some("acme".into()), name: "a b".into() };
    let invalid = [
        ControlChange::CreateToken { principal: unnamed, digest: digest(1), lifetime_ms: None },
        create_token("jwt:alice", 1, None),
        create_token("cert:alice", 1, None),
        create_token("acme/alice", 1, Some(0)),
        create_token("acme/alice", 1, Some(TOKEN_LIFETIME_MS_MAX + 1)),
    ];
    for change in invalid {
        assert_eq!(cluster.reason(change.clone()), "INVALID_ARGUMENT", "{change:?}");
    }
    assert_eq!(cluster.reason(create_token("nobody/alice", 1, None)), "NOT_FOUND");
    assert!(!cluster.machine.uses_tenancy());
    cluster.ok(create_token("acme/alice", 1, Some(TOKEN_LIFETIME_MS_MAX)));
}

#[test]
fn revocation_needs_the_tokens_own_principal() {
    let mut cluster = cluster();
    cluster.ok(create_token("acme/alice", 1, None));
    assert_eq!(cluster.reason(revoke_token("zeta/alice", 1, "")), "NOT_FOUND");
    assert_eq!(cluster.reason(revoke_token("acme/alice", 2, "")), "NOT_FOUND");
    assert_eq!(token_bytes(&cluster), [1]);
}

#[test]
fn retried_revocation_gets_the_first_reply() {
    let mut cluster = cluster();
    cluster.ok(create_token("acme/alice", 1, None));
    cluster.ok(create_token("acme/alice", 2, None));
    let first = cluster.apply(revoke_token("acme/alice", 1, "r1"));
    assert!(first.result.is_ok());
    assert_eq!(cluster.apply(revoke_token("acme/alice", 1, "r1")), first);
    assert_eq!(cluster.reason(revoke_token("acme/alice", 2, "r1")), "CONFLICT");
    assert_eq!(token_bytes(&cluster), [2]);
}

#[test]
fn full_tenant_drops_only_the_token_that_expired_first() {
    let mut cluster = cluster_with(Bounds { tokens_tenant_max: 3, ..Bounds::default() });
    for (byte, lifetime_ms) in [(1, Some(900)), (2, Some(500)), (3, None)] {
        cluster.ok(create_token("acme/alice", byte, lifetime_ms));
    }
    assert_eq!(cluster.reason(create_token("acme/bob", 4, None)), "LIMIT");
    cluster.ok(create_token("zeta/bob", 8, None));
    cluster.ok(create_token("root", 9, None));

    cluster.idle_ms += 1_000;
    cluster.ok(create_token("acme/bob", 4, None));
    assert_eq!(token_bytes(&cluster), [1, 3, 4, 8, 9]);
}
