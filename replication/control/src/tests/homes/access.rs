//! A tenant's tokens, grants and quotas follow from its home to its other regions.

use meridian_model::UnixMs;
use meridian_model::access::Action::{Administer, Consume};
use meridian_model::access::{ApiToken, Grant, Principal};
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{TenantAccess, TenantAsk};
use meridian_model::quota::QuotaKind::{Storage, Topics};
use meridian_model::quota::{Quota, QuotaScope, QuotaSource};

use super::super::access::{
    add_grant, create_namespace, create_tenant, create_token, delete_tenant, digest, grant, key, limit,
    principal, remove_grant, revoke_token, set_quotas, token_bytes,
};
use super::super::create;
use super::super::linking::region;
use super::stories::{act, namespace, partitions, settled, share};
use super::world::{Letter, Said, Shape, World};
use crate::{ControlChange, HomeAction};

const BOTH: [&str; 2] = ["eu", "us"];
const CHAIN: [&str; 3] = ["eu", "us", "ap"];

/// Linked regions, of which `finalized` are at the latest level.
fn linked(names: &[&str], shape: Shape, finalized: &[&str]) -> World {
    let mut world = World::new(names, shape);
    finalized.iter().for_each(|name| world.finalize(name));
    world
}

/// Makes changes in one region, and lets all regions follow.
fn run(world: &mut World, at: &str, changes: impl IntoIterator<Item = ControlChange>) {
    changes.into_iter().for_each(|change| world.ok(at, change));
    settled(world);
}

/// Regions that share `shop`, with `eu` as their home. The tenant has token 1, a grant and a storage quota.
fn sharing(names: &[&str], shape: Shape, finalized: &[&str]) -> World {
    let mut world = linked(names, shape, finalized);
    let changes = [
        create_token("default/alice", 1, None),
        add_grant("default/alice", Consume, "default/shop"),
        set_quotas("default", &[(Storage, Some(5))]),
        namespace("shop"),
        share("shop", names),
    ];
    run(&mut world, "eu", changes);
    world
}

fn access(world: &mut World, at: &str) -> TenantAccess {
    world.at(at).machine.tenant_access("default")
}

fn assert_all_equal(world: &mut World, names: &[&str], tokens: &[u8]) {
    for name in names {
        assert_eq!(token_bytes(world.at(name)), tokens, "{name}");
        assert_eq!(access(world, name), access(world, names[0]), "{name}");
    }
}

/// One change of each kind, all of which the home accepts.
fn each_change() -> [ControlChange; 5] {
    [
        create_token("default/bob", 2, Some(60_000)),
        revoke_token("default/alice", 1, ""),
        add_grant("jwt:carol", Administer, "default"),
        remove_grant("default/alice", Consume, "default/shop"),
        set_quotas("default", &[(Storage, None), (Topics, Some(9))]),
    ]
}

fn assert_home_is(world: &mut World, at: &str, home: &str) {
    for change in each_change() {
        let refusal = world.asks(at, change).expect_err("refused");
        assert!(refusal.to_string().contains(&format!("has its home in {home}")), "{refusal}");
    }
}

#[test]
fn each_access_change_reaches_every_region_also_through_a_relay() {
    for shape in [Shape::Mesh, Shape::Chain] {
        let mut world = sharing(&CHAIN, shape, &CHAIN);
        assert_all_equal(&mut world, &CHAIN, &[1]);
        assert_home_is(&mut world, "ap", "eu");
        for change in each_change() {
            let before = access(&mut world, "ap");
            run(&mut world, "eu", [change]);
            assert_ne!(access(&mut world, "ap"), before);
            assert_eq!(access(&mut world, "ap"), access(&mut world, "eu"));
        }
        assert_all_equal(&mut world, &CHAIN, &[2]);
    }
}

#[test]
fn first_sharing_replaces_the_tenants_own_and_nothing_of_the_cluster() {
    let mut world = linked(&BOTH, Shape::Mesh, &BOTH);
    for (at, byte) in [("eu", 1), ("us", 2)] {
        let changes = [
            create_token("default/alice", byte, None),
            create_token(at, byte + 10, None),
            add_grant(at, Administer, "*"),
            add_grant(at, Consume, "default"),
            set_quotas("*", &[(Storage, Some(u64::from(byte)))]),
            set_quotas(&format!("default/{at}"), &[(Storage, Some(5))]),
        ];
        run(&mut world, at, changes);
        assert_eq!(world.at(at).machine.home("default"), None, "these changes make no home");
    }
    run(&mut world, "eu", [namespace("shop"), share("shop", &BOTH)]);
    assert_eq!(access(&mut world, "us"), access(&mut world, "eu"));
    let us = world.at("us");
    assert_eq!((token_bytes(us), limit(us, "*", Storage)), (vec![1, 12], Some(2)));
    assert!(us.machine.grants_on(None).eq([&grant("us", Administer, "*")]));
}

#[test]
fn topics_from_the_home_are_exempt_from_quotas() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    run(&mut world, "eu", [set_quotas("default", &[(Topics, Some(1))])]);
    world.ok("us", create("local", 1, 1, ""));
    run(&mut world, "eu", [create("shop/orders", 1, 1, "")]);
    assert_eq!(partitions(&mut world, "us", "shop/orders"), Some(1));
    assert_eq!(world.at("us").reason(create("more", 1, 1, "")), "QUOTA_EXCEEDED");
}

#[test]
fn access_arrives_when_the_link_rises_from_level_1() {
    let mut world = sharing(&CHAIN, Shape::Chain, &["eu", "ap"]);
    assert_all_equal(&mut world, &["us", "ap"], &[]);
    world.finalize("us");
    settled(&mut world);
    assert_all_equal(&mut world, &CHAIN, &[1]);
}

#[test]
fn relay_does_not_pass_on_its_own_tokens_as_the_homes() {
    let mut world = linked(&CHAIN, Shape::Chain, &["us", "ap"]);
    world.ok("us", create_token("default/alice", 2, None));
    world.ok("ap", create_token("default/alice", 3, None));
    run(&mut world, "eu", [namespace("shop"), share("shop", &CHAIN)]);
    assert_eq!(token_bytes(world.at("ap")), [3]);
    world.finalize("eu");
    settled(&mut world);
    assert_all_equal(&mut world, &CHAIN, &[]);
}

#[test]
fn handover_freezes_access_and_the_heir_takes_all_of_it() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    world.ok("eu", create_token("default/alice", 3, None));
    world.ok("eu", act(HomeAction::HandTo(region("us"))));
    assert_home_is(&mut world, "eu", "us");
    settled(&mut world);
    assert_home_is(&mut world, "eu", "us");
    run(&mut world, "us", each_change());
    assert_all_equal(&mut world, &BOTH, &[2, 3]);
}

#[test]
fn handover_waits_for_a_link_that_can_carry_access() {
    let mut world = sharing(&BOTH, Shape::Mesh, &["eu"]);
    world.ok("eu", act(HomeAction::HandTo(region("us"))));
    assert!(world.settle());
    let home = |world: &mut World| world.at("us").machine.home("default").expect("a home").at.home.clone();
    assert_eq!(home(&mut world), region("eu"));
    world.finalize("us");
    settled(&mut world);
    assert_eq!(home(&mut world), region("us"));
    assert_all_equal(&mut world, &BOTH, &[1]);
}

#[test]
fn promoted_region_replaces_what_the_old_home_changed_meanwhile() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    world.ok("eu", create_token("default/alice", 3, None));
    world.ok("us", act(HomeAction::Promote));
    run(&mut world, "us", each_change());
    assert_all_equal(&mut world, &BOTH, &[2]);
}

#[test]
fn restored_home_revives_nothing_elsewhere_until_it_is_promoted() {
    let mut world = sharing(&CHAIN, Shape::Chain, &CHAIN);
    run(&mut world, "eu", [create_token("default/alice", 3, None), create_token("default/alice", 4, None)]);
    let image = world.at("eu").clone();
    run(&mut world, "eu", each_change());
    world.restore("eu", image);
    settled(&mut world);
    assert_eq!(token_bytes(world.at("eu")), [1, 3, 4]);
    assert_all_equal(&mut world, &["us", "ap"], &[3, 4]);
    assert_eq!(
        (world.at("ap").machine.grants().count(), limit(world.at("ap"), "default", Storage)),
        (0, Some(5))
    );

    for addition in [create_token("default/bob", 5, None), add_grant("jwt:dave", Consume, "default")] {
        assert_eq!(world.at("eu").reason(addition), "CONFLICT");
    }
    run(&mut world, "eu", [revoke_token("default/alice", 1, ""), revoke_token("default/alice", 3, "")]);
    assert_eq!(token_bytes(world.at("ap")), [4]);
    run(&mut world, "eu", [act(HomeAction::Promote), create_token("default/bob", 5, None)]);
    assert_all_equal(&mut world, &CHAIN, &[4, 5]);
}

#[test]
fn region_that_stops_sharing_gets_a_last_update_and_then_manages_its_own() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    let changes =
        [revoke_token("default/alice", 1, ""), create_token("default/bob", 2, None), share("shop", &["eu"])];
    run(&mut world, "eu", changes);
    assert_all_equal(&mut world, &BOTH, &[2]);
    world.ok("us", create_token("default/bob", 3, None));
    run(&mut world, "eu", [create_token("default/bob", 4, None)]);
    assert_eq!((token_bytes(world.at("eu")), token_bytes(world.at("us"))), (vec![2, 4], vec![2, 3]));
}

#[test]
fn grant_to_a_deleted_tenants_principal_is_removed_in_every_region() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    run(&mut world, "eu", [create_tenant("guest"), add_grant("guest/bob", Consume, "default")]);
    assert_eq!(world.at("us").machine.grants().count(), 2);
    run(&mut world, "eu", [delete_tenant("guest")]);
    assert_eq!(world.at("us").machine.grants().count(), 1);
}

#[test]
fn received_entries_that_are_invalid_or_foreign_are_ignored() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    for change in
        [create_tenant("acme"), create_namespace("acme", "prod", ""), create_token("acme/alice", 9, None)]
    {
        world.ok("us", change);
    }
    world.ok("eu", revoke_token("default/alice", 1, ""));
    let ask = TenantAsk { tenant: "default".into(), shared: vec!["shop".into()], newer: None };
    let (told, history) =
        world.at("eu").machine.tell(&region("us"), &ask, FeatureLevel::LATEST).expect("told");

    let token = |principal, byte| ApiToken {
        digest: digest(byte),
        principal,
        created_at: UnixMs(1),
        expires_at: None,
    };
    let quota = |limit, source| Quota { limit, scope: QuotaScope::Region, source };
    let unnamed = Principal::Token { tenant: Some("default".into()), name: String::new() };
    let valid = TenantAccess {
        tokens: vec![token(principal("default/bob"), 2)],
        grants: vec![grant("jwt:carol", Consume, "default")],
        quotas: vec![(key("default", Storage), quota(6, QuotaSource::Default))],
    };
    let mut sent = valid.clone();
    let foreign = [("root", 3), ("acme/bob", 4), ("jwt:bob", 5), ("default/bob", 9)];
    sent.tokens.extend(foreign.map(|(holder, byte)| token(principal(holder), byte)));
    sent.tokens.push(token(unnamed.clone(), 6));
    sent.grants.extend(["*", "acme"].map(|on| grant("jwt:carol", Administer, on)));
    sent.grants.push(Grant { principal: unnamed, ..valid.grants[0].clone() });
    sent.quotas
        .extend(["*", "acme", "default/a/b/c"].map(|on| (key(on, Storage), quota(1, QuotaSource::Set))));
    sent.quotas.push((key("default", Topics), quota(u64::MAX, QuotaSource::Set)));
    sent.quotas.push((key("default/shop", Topics), quota(1, QuotaSource::BuiltIn)));
    let said = Said::Told(Box::new(told), history, Some(sent));
    world.deliver(Letter { from: region("eu"), to: region("us"), said });

    assert_eq!(access(&mut world, "us"), valid);
    let us = world.at("us");
    assert_eq!(token_bytes(us), [2, 9]);
    assert_eq!(us.machine.token(&digest(9)).expect("a token").principal, principal("acme/alice"));
    assert_eq!(
        (us.machine.grants().count(), us.machine.quotas().count(), limit(us, "*", Storage)),
        (1, 1, None)
    );
}
