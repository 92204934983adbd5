//! Quotas on the numbers of topics, partitions and subscriptions, and a tenant's share of the cluster-wide tables.

use meridian_model::quota::QuotaKind::{Partitions, Storage, Subscriptions, Topics};
use meridian_model::quota::{QuotaKind, QuotaSource};

use super::super::linking::name_region;
use super::super::sharing::born_in;
use super::super::subscribing::{subscribe, unsubscribe};
use super::super::{Cluster, create, delete, finish, open, topic};
use super::{cluster, cluster_with, create_namespace, create_token, key, limit, set_quotas};
use crate::{BeginAt, Bounds, ControlChange, ControlRefusal};

fn grow(name: &str, total: u32) -> ControlChange {
    ControlChange::AddPartitions { name: topic(name), total, seed: 7, request_id: String::new() }
}

fn counts(cluster: &Cluster, on: &str) -> [u64; 3] {
    [Topics, Partitions, Subscriptions].map(|kind| cluster.machine.count(&key(on, kind)).expect("counted"))
}

fn assert_exceeds(cluster: &mut Cluster, change: ControlChange, (on, kind, limit): (&str, QuotaKind, u64)) {
    assert_eq!(cluster.apply(change).result, Err(ControlRefusal::Quota { key: key(on, kind), limit }));
}

#[test]
fn counts_follow_every_creation_and_deletion() {
    let mut cluster = cluster();
    let changes = [
        create_namespace("acme", "test", ""),
        create("acme/prod/a", 2, 1, ""),
        create("acme/test/b", 1, 1, ""),
        create("zeta/prod/a", 1, 1, ""),
        grow("acme/prod/a", 3),
        subscribe("acme/prod/a", "one", ""),
        subscribe("acme/test/b", "one", ""),
        subscribe("acme/test/b", "two", ""),
        unsubscribe("acme/test/b", "one"),
        delete("acme/prod/a"),
    ];
    for change in changes {
        cluster.ok(change);
    }
    let all = ["*", "acme", "acme/prod", "acme/test/b", "acme/none"].map(|on| counts(&cluster, on));
    assert_eq!(all, [[3, 5, 2], [2, 4, 2], [1, 3, 1], [1, 1, 1], [0, 0, 0]]);
    cluster.ok(finish("acme/prod/a"));
    assert_eq!(counts(&cluster, "acme"), [1, 1, 1]);
    assert_eq!(cluster.machine.count(&key("acme", Storage)), None);
}

#[test]
fn count_quota_refuses_at_each_level_and_names_itself() {
    let mut cluster = cluster();
    cluster.ok(set_quotas("acme", &[(Topics, Some(1))]));
    cluster.ok(set_quotas("acme/prod", &[(Partitions, Some(3))]));
    cluster.ok(set_quotas("acme/prod/a", &[(Subscriptions, Some(1))]));
    assert_exceeds(&mut cluster, create("acme/prod/a", 4, 1, ""), ("acme/prod", Partitions, 3));
    cluster.ok(create("acme/prod/a", 2, 1, ""));
    assert_exceeds(&mut cluster, create("acme/prod/b", 1, 1, "r1"), ("acme", Topics, 1));
    assert_exceeds(&mut cluster, grow("acme/prod/a", 4), ("acme/prod", Partitions, 3));
    cluster.ok(grow("acme/prod/a", 3));
    cluster.ok(subscribe("acme/prod/a", "one", ""));
    assert_exceeds(&mut cluster, subscribe("acme/prod/a", "two", ""), ("acme/prod/a", Subscriptions, 1));
    cluster.ok(create("zeta/prod/b", 4, 1, ""));
    assert_eq!(counts(&cluster, "acme"), [1, 3, 1]);
}

#[test]
fn exhausted_quota_does_not_hide_other_outcomes() {
    let mut cluster = cluster();
    cluster.ok(create("acme/prod/a", 2, 1, ""));
    cluster.ok(subscribe("acme/prod/a", "one", ""));
    cluster.ok(set_quotas("acme", &[(Topics, Some(0)), (Partitions, Some(0)), (Subscriptions, Some(0))]));
    assert_eq!(cluster.reason(create("acme/prod/a", 2, 1, "")), "ALREADY_EXISTS");
    assert_eq!(cluster.reason(subscribe("acme/prod/a", "one", "")), "ALREADY_EXISTS");
    assert_eq!(cluster.reason(create("acme/none/a", 2, 1, "")), "NOT_FOUND");
    assert_eq!(cluster.reason(grow("acme/prod/none", 2)), "NOT_FOUND");
    cluster.ok(grow("acme/prod/a", 2));
}

#[test]
fn default_quota_does_not_limit_the_cluster() {
    let mut cluster = cluster();
    cluster.ok(set_quotas("*", &[(Topics, Some(0))]));
    cluster.ok(create("acme/prod/a", 1, 1, ""));
    assert_eq!(counts(&cluster, "*"), [1, 1, 0]);
}

#[test]
fn subscription_from_another_region_is_exempt() {
    let mut cluster = cluster();
    cluster.ok(name_region("eu"));
    cluster.ok(create("acme/prod/a", 1, 1, ""));
    cluster.ok(set_quotas("acme", &[(Subscriptions, Some(0))]));
    let share = |birth| ControlChange::ShareSubscription {
        topic: topic("acme/prod/a"),
        name: "one".into(),
        begin: BeginAt::Latest,
        settings: Box::default(),
        birth,
        request_id: String::new(),
    };
    assert_exceeds(&mut cluster, share(None), ("acme", Subscriptions, 0));
    cluster.ok(share(Some(Box::new(born_in("us", 5)))));
}

#[test]
fn tenant_gets_half_of_each_table_once_tenancy_is_used() {
    let bounds = Bounds { topics_max: 4, groups_max: 8, subscriptions_max: 2, ..Bounds::default() };
    let mut cluster = cluster_with(bounds);
    for name in ["acme/prod/a", "acme/prod/b", "acme/prod/c"] {
        cluster.ok(create(name, 1, 1, ""));
    }
    assert_eq!(limit(&cluster, "acme", Topics), None);

    cluster.ok(create_token("root", 1, None));
    let built_in = cluster.machine.quota(&key("acme", Topics)).expect("a quota");
    assert_eq!((built_in.limit, built_in.source), (2, QuotaSource::BuiltIn));
    assert_eq!((limit(&cluster, "acme/prod", Topics), limit(&cluster, "*", Topics)), (None, None));
    assert_exceeds(&mut cluster, create("acme/prod/d", 1, 1, ""), ("acme", Topics, 2));
    assert_exceeds(&mut cluster, grow("acme/prod/a", 3), ("acme", Partitions, 4));
    cluster.ok(subscribe("acme/prod/a", "one", ""));
    assert_exceeds(&mut cluster, subscribe("acme/prod/b", "one", ""), ("acme", Subscriptions, 1));

    cluster.ok(set_quotas("acme", &[(Topics, Some(100))]));
    cluster.ok(create("acme/prod/d", 1, 1, ""));
    assert_eq!(cluster.reason(create("zeta/prod/a", 1, 1, "")), "LIMIT", "the table itself is full");
}

#[test]
fn tenant_gets_half_of_the_namespaces_and_named_producers() {
    let mut cluster = cluster_with(Bounds { namespaces_max: 6, producers_max: 2, ..Bounds::default() });
    let changes = [
        create_token("root", 1, None),
        create_namespace("acme", "b", ""),
        create_namespace("acme", "c", ""),
        create("acme/b/t", 1, 1, ""),
        create("acme/c/t", 1, 1, ""),
        open("acme/b/t", "one", ""),
        open("acme/b/t", "one", ""),
    ];
    for change in changes {
        cluster.ok(change);
    }
    assert_eq!(cluster.reason(create_namespace("acme", "d", "")), "LIMIT");
    cluster.ok(create_namespace("zeta", "d", ""));
    assert_eq!(cluster.reason(open("acme/c/t", "two", "")), "LIMIT");
    for change in [delete("acme/b/t"), finish("acme/b/t"), open("acme/c/t", "two", "")] {
        cluster.ok(change);
    }
}

#[test]
fn request_ids_of_the_busiest_tenant_are_evicted_first_once_tenancy_is_used() {
    for uses_tenancy in [false, true] {
        let mut cluster = cluster_with(Bounds { requests_max: 3, ..Bounds::default() });
        if uses_tenancy {
            cluster.ok(create_token("root", 1, None));
        }
        let first = cluster.apply(create_namespace("zeta", "quiet", "r1"));
        for name in ["a", "b", "c", "d"] {
            cluster.ok(create_namespace("acme", name, name));
        }
        assert_eq!(cluster.apply(create_namespace("zeta", "quiet", "r1")) == first, uses_tenancy);
        cluster.ok(create_namespace("acme", "d", "d"));
        assert_eq!(cluster.reason(create_namespace("acme", "a", "a")), "ALREADY_EXISTS");
    }
}
