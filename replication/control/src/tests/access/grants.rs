//! Adding and removing grants, and the cluster's last administrator.

use meridian_model::access::Action::{Administer, Consume, Produce};
use meridian_model::access::{Grant, Principal};
use meridian_model::quota::QuotaKind;

use super::{
    add_grant, cluster, cluster_with, create_tenant, create_token, delete_tenant, grant, principal,
    remove_grant, revoke_token, set_quotas, token_bytes,
};
use crate::{Bounds, ControlChange};

#[test]
fn grants_are_indexed_by_principal_and_by_tenant() {
    let mut cluster = cluster();
    // Only the tenant of the resource must exist.
    let grants = [
        grant("acme/alice", Produce, "acme/later/orders"),
        grant("acme/alice", Consume, "zeta/prod/orders/billing"),
        grant("nobody/bob", Consume, "acme"),
        grant("jwt:carol", Consume, "*"),
    ];
    for grant in grants.iter().chain(&grants) {
        cluster.ok(ControlChange::AddGrant { grant: grant.clone(), request_id: String::new() });
    }
    let machine = &cluster.machine;
    assert!(machine.grants().eq(&grants));
    assert!(machine.grants_of(&principal("acme/alice")).eq(&grants[..2]));
    assert!(machine.grants_on(Some("acme")).eq([&grants[0], &grants[2]]));
    assert!(machine.grants_on(None).eq(&grants[3..]));

    cluster.ok(remove_grant("nobody/bob", Consume, "acme"));
    assert_eq!(cluster.reason(remove_grant("nobody/bob", Consume, "acme")), "NOT_FOUND");
    assert_eq!(cluster.machine.grants().count(), 3);
}

#[test]
fn invalid_grant_is_refused() {
    let mut cluster = cluster();
    let unnamed = Grant { principal: Principal::Jwt(String::new()), ..grant("root", Produce, "acme") };
    let change = ControlChange::AddGrant { grant: unnamed, request_id: "r1".into() };
    assert_eq!(cluster.reason(change), "INVALID_ARGUMENT");
    for action in [Produce, Consume, Administer] {
        assert_eq!(cluster.reason(add_grant("acme/alice", action, "*")), "INVALID_ARGUMENT");
    }
    assert_eq!(cluster.reason(add_grant("root", Produce, "nobody/prod")), "NOT_FOUND");
    assert!(!cluster.machine.uses_tenancy());
}

#[test]
fn retried_grant_does_not_undo_its_removal() {
    let mut cluster = cluster();
    let add = ControlChange::AddGrant { grant: grant("jwt:a", Produce, "acme"), request_id: "r1".into() };
    cluster.ok(add.clone());
    cluster.ok(remove_grant("jwt:a", Produce, "acme"));
    cluster.ok(add);
    assert_eq!(cluster.machine.grants().count(), 0);
}

#[test]
fn grants_are_limited_per_tenant() {
    let mut cluster = cluster_with(Bounds { grants_tenant_max: 1, ..Bounds::default() });
    for on in ["acme", "zeta", "*"] {
        cluster.ok(add_grant("jwt:a", Produce, on));
        assert_eq!(cluster.reason(add_grant("jwt:b", Produce, on)), "LIMIT");
        cluster.ok(add_grant("jwt:a", Produce, on));
    }
}

#[test]
fn last_usable_cluster_administrator_cannot_be_removed() {
    let mut cluster = cluster();
    for change in
        [add_grant("root", Administer, "*"), create_token("root", 1, None), create_token("root", 2, None)]
    {
        cluster.ok(change);
    }
    // None of these is a usable cluster administrator.
    cluster.ok(add_grant("tokenless", Administer, "*"));
    cluster.ok(add_grant("expired", Administer, "*"));
    cluster.ok(create_token("expired", 3, Some(1)));
    cluster.ok(add_grant("jwt:reader", Consume, "*"));
    cluster.ok(add_grant("jwt:owner", Administer, "acme"));

    cluster.ok(revoke_token("root", 1, ""));
    assert_eq!(cluster.reason(revoke_token("root", 2, "")), "CONFLICT");
    assert_eq!(cluster.reason(remove_grant("root", Administer, "*")), "CONFLICT");
    cluster.ok(remove_grant("tokenless", Administer, "*"));
    cluster.ok(revoke_token("expired", 3, ""));
    cluster.ok(remove_grant("jwt:owner", Administer, "acme"));

    cluster.ok(add_grant("cert:ops", Administer, "*"));
    cluster.ok(revoke_token("root", 2, ""));
    assert_eq!(cluster.reason(remove_grant("cert:ops", Administer, "*")), "CONFLICT");
}

#[test]
fn unusable_administrator_can_be_removed_although_no_other_exists() {
    let mut cluster = cluster();
    cluster.ok(add_grant("root", Administer, "*"));
    cluster.ok(remove_grant("root", Administer, "*"));
    assert!(!cluster.machine.uses_tenancy());
}

#[test]
fn deleted_tenant_leaves_nothing_to_its_successor() {
    let mut cluster = cluster();
    let changes = [
        create_tenant("ac"),
        create_token("ac/alice", 1, None),
        create_token("acme/alice", 2, None),
        add_grant("jwt:bob", Administer, "ac/prod"),
        add_grant("ac/alice", Consume, "zeta"),
        add_grant("acme/alice", Consume, "zeta"),
        set_quotas("ac/prod", &[(QuotaKind::Topics, Some(1))]),
        set_quotas("acme", &[(QuotaKind::Topics, Some(1))]),
        delete_tenant("ac"),
    ];
    for change in changes {
        cluster.ok(change);
    }
    assert_eq!(token_bytes(&cluster), [2]);
    assert!(cluster.machine.grants().eq([&grant("acme/alice", Consume, "zeta")]));
    let limited: Vec<String> = cluster.machine.quotas().map(|(key, _)| key.resource.to_string()).collect();
    assert_eq!(limited, ["acme"]);
}
