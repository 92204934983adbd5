//! Scenarios of two to four regions. Those named after Apache Pulsar issues reproduce problems reported there.

use meridian_model::feature::FeatureLevel;
use meridian_model::home::{HomeVersion, NamespaceTold, TenantAsk, TenantTold};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use meridian_model::{Region, RegionSet};

use super::super::linking::region;
use super::super::{create, delete, topic};
use super::world::{Shape, World};
use crate::{ControlChange, HomeAction};

pub(super) fn namespace(name: &str) -> ControlChange {
    let (tenant, request_id) = ("default".into(), String::new());
    ControlChange::CreateNamespace { tenant, name: name.into(), request_id }
}

pub(super) fn share(namespace: &str, regions: &[&str]) -> ControlChange {
    ControlChange::SetNamespaceRegions {
        tenant: "default".into(),
        namespace: namespace.into(),
        regions: RegionSet::Only(regions.iter().map(|name| region(name)).collect()),
        allowed: RegionSet::Everywhere,
        expected_version: None,
        request_id: String::new(),
    }
}

pub(super) fn act(act: HomeAction) -> ControlChange {
    ControlChange::ActOnHome { tenant: "default".into(), act, request_id: String::new() }
}

pub(super) fn settle_orphan(name: &str, adopt: bool) -> ControlChange {
    ControlChange::SettleOrphan { topic: topic(name), adopt, request_id: String::new() }
}

pub(super) fn grow(name: &str, total: u32) -> ControlChange {
    ControlChange::AddPartitions { name: topic(name), total, seed: 7, request_id: String::new() }
}

pub(super) fn configure(name: &str, age_ms: u64) -> ControlChange {
    ControlChange::ConfigureTopic {
        name: topic(name),
        retention: Retention { age_ms: Some(age_ms), bytes: None },
        delivery: DeliveryPolicy { ttl_ms: Some(age_ms), delay_ms_max: None },
        expected_version: None,
        request_id: String::new(),
    }
}

/// Lets a namespace say how long messages live in its topics, and that retention removes a backlog.
pub(super) fn govern(namespace: &str, ttl_ms: u64) -> ControlChange {
    ControlChange::SetNamespacePolicy {
        tenant: "default".into(),
        namespace: namespace.into(),
        delivery: DeliveryPolicy { ttl_ms: Some(ttl_ms), delay_ms_max: None },
        backlog: BacklogPolicy::Drop,
        expected_version: None,
        request_id: String::new(),
    }
}

/// Regions that share the namespace `shop`, as was said in the first one.
fn sharing(names: &[&str], shape: Shape) -> World {
    let mut world = World::new(names, shape);
    world.ok(names[0], namespace("shop"));
    world.ok(names[0], share("shop", names));
    settled(&mut world);
    world
}

pub(super) fn settled(world: &mut World) {
    assert!(world.settle(), "it comes to an end");
    assert_eq!(world.broken, None);
    world.agree().expect("every two regions share the same");
}

pub(super) fn partitions(world: &mut World, at: &str, name: &str) -> Option<usize> {
    let known = world.at(at).machine.topic(&topic(name)).filter(|topic| !topic.deleting);
    known.map(|topic| topic.partitions.len())
}

/// Pulsar #11376, PIP-433: topic policies reach the other clusters late, or never.
#[test]
fn metadata_change_reaches_every_region() {
    let mut world = sharing(&["eu", "us", "ap"], Shape::Mesh);
    world.ok("eu", create("shop/orders", 1, 2, ""));
    settled(&mut world);
    world.ok("eu", grow("shop/orders", 3));
    world.ok("eu", configure("shop/orders", 5));
    settled(&mut world);
    for name in ["us", "ap"] {
        assert_eq!(partitions(&mut world, name, "shop/orders"), Some(3));
        let machine = &world.at(name).machine;
        assert_eq!(machine.topic(&topic("shop/orders")).expect("a topic").retention.age_ms, Some(5));
        assert_eq!(machine.delivery(&topic("shop/orders")).ttl_ms, Some(5));
    }
    world.ok("eu", create("shop/plain", 1, 1, ""));
    world.ok("eu", govern("shop", 9));
    settled(&mut world);
    let machine = &world.at("ap").machine;
    let lives = |name| machine.delivery(&topic(name)).ttl_ms;
    assert_eq!((lives("shop/orders"), lives("shop/plain")), (Some(5), Some(9)), "a topic's own word wins");
    assert_eq!(machine.backlog_policy(&topic("shop/orders")), BacklogPolicy::Drop);
    world.ok("eu", delete("shop/orders"));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "ap", "shop/orders"), None);
}

/// Pulsar #23694: in a star the outer clusters do not hear of each other's topics and policies.
#[test]
fn in_a_star_and_in_a_chain_the_ends_hear_of_it_from_between() {
    for shape in [Shape::Star, Shape::Chain] {
        let mut world = World::new(&["mid", "eu", "us", "ap"], shape);
        world.ok("ap", namespace("shop"));
        world.ok("ap", share("shop", &["ap", "eu", "mid", "us"]));
        world.ok("ap", create("shop/orders", 2, 1, ""));
        settled(&mut world);
        for name in ["mid", "eu", "us"] {
            assert_eq!(partitions(&mut world, name, "shop/orders"), Some(2), "{name} in a {shape:?}");
        }
    }
}

#[test]
fn only_the_home_changes_what_is_shared_and_the_refusal_names_it() {
    let mut world = sharing(&["eu", "us"], Shape::Mesh);
    world.ok("eu", create("shop/orders", 1, 1, ""));
    settled(&mut world);
    let changes = [
        create("shop/more", 1, 1, ""),
        delete("shop/orders"),
        grow("shop/orders", 2),
        govern("shop", 9),
        share("shop", &["us"]),
    ];
    for change in changes {
        let refusal = world.asks("us", change.clone()).expect_err("refused");
        assert_eq!(refusal.reason(), "OTHER_HOME", "{change:?}");
        assert!(refusal.to_string().contains("has its home in eu"), "{refusal}");
    }
    world.ok("us", share("shop", &["eu", "us"]));
    // What stays at home is each region's own.
    world.ok("us", namespace("local"));
    world.ok("us", create("local/mine", 1, 1, ""));
    world.ok("us", create("mine", 1, 1, ""));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "eu", "mine"), None);
}

#[test]
fn topics_that_both_sides_have_are_one_and_the_larger_number_of_partitions_wins() {
    let mut world = World::new(&["eu", "us"], Shape::Mesh);
    for (name, partitions) in [("eu", [1, 3]), ("us", [3, 2])] {
        world.ok(name, namespace("shop"));
        for (topic, partitions) in ["shop/a", "shop/b"].into_iter().zip(partitions) {
            world.ok(name, create(topic, partitions, 1, ""));
        }
    }
    world.ok("us", create("shop/only-here", 2, 1, ""));
    world.ok("eu", share("shop", &["eu", "us"]));
    settled(&mut world);
    for name in ["eu", "us"] {
        let all = ["shop/a", "shop/b", "shop/only-here"].map(|topic| partitions(&mut world, name, topic));
        assert_eq!(all, [Some(3), Some(3), Some(2)], "in {name}");
    }
}

#[test]
fn two_regions_that_share_at_the_same_time_have_one_home_in_the_end_and_lose_nothing() {
    let mut world = World::new(&["eu", "us"], Shape::Mesh);
    for (name, of_it) in [("eu", "shop/a"), ("us", "air/b")] {
        let space = of_it.split('/').next().expect("a namespace");
        world.ok(name, namespace(space));
        world.ok(name, create(of_it, 1, 1, ""));
        world.ok(name, share(space, &["eu", "us"]));
    }
    settled(&mut world);
    for name in ["eu", "us"] {
        let all = ["shop/a", "air/b"].map(|topic| partitions(&mut world, name, topic));
        assert_eq!(all, [Some(1), Some(1)], "in {name}");
        assert_eq!(world.at(name).machine.home("default").expect("a home").at.home, region("eu"));
    }
}

#[test]
fn what_was_deleted_does_not_come_back_by_an_offer_that_was_late() {
    let mut world = World::new(&["eu", "us"], Shape::Mesh);
    world.ok("us", namespace("shop"));
    world.ok("us", create("shop/old", 1, 1, ""));
    world.ok("eu", namespace("shop"));
    world.ok("eu", share("shop", &["eu", "us"]));
    while world.at("us").machine.offers(&region("eu"), FeatureLevel::BASE).is_empty() {
        world.speak();
        while let Some(letter) = world.wire.pop() {
            world.deliver(letter);
        }
    }
    let (offer, _) = world.at("us").machine.offers(&region("eu"), FeatureLevel::BASE).remove(0);
    settled(&mut world);
    assert_eq!(partitions(&mut world, "eu", "shop/old"), Some(1));
    world.ok("eu", delete("shop/old"));
    settled(&mut world);
    let change =
        ControlChange::TakeOffer { from: region("us"), offer: Box::new(offer), replica_count: 1, seed: 1 };
    assert!(world.asks("eu", change).is_err(), "it was true then");
    assert_eq!(partitions(&mut world, "eu", "shop/old"), None);
}

#[test]
fn a_topic_that_was_deleted_and_created_again_is_another_one_everywhere() {
    let mut world = sharing(&["eu", "us"], Shape::Mesh);
    world.ok("eu", create("shop/t", 1, 1, ""));
    settled(&mut world);
    let group = |world: &mut World| {
        world.at("us").machine.topic(&topic("shop/t")).expect("there").partitions[0].group
    };
    let before = group(&mut world);
    world.ok("eu", delete("shop/t"));
    world.finish_deletions();
    world.ok("eu", create("shop/t", 1, 1, ""));
    settled(&mut world);
    assert_ne!(group(&mut world), before, "its old messages are gone");
}

#[test]
fn while_a_home_is_handed_over_nobody_changes_what_is_shared() {
    let mut world = sharing(&["eu", "us"], Shape::Mesh);
    world.ok("eu", create("shop/a", 1, 1, ""));
    world.ok("eu", act(HomeAction::HandTo(region("us"))));
    for name in ["eu", "us"] {
        let refusal = world.asks(name, create("shop/b", 1, 1, "")).expect_err("refused");
        assert_eq!(refusal.reason(), "OTHER_HOME", "in {name}");
    }
    settled(&mut world);
    let home = world.at("eu").machine.home("default").expect("a home").at.clone();
    assert_eq!((home.epoch, &home.home), (2, &region("us")));
    assert!(world.asks("eu", create("shop/b", 1, 1, "")).is_err());
    world.ok("us", create("shop/b", 1, 1, ""));
    world.ok("us", delete("shop/a"));
    settled(&mut world);
    assert_eq!(
        (partitions(&mut world, "eu", "shop/a"), partitions(&mut world, "eu", "shop/b")),
        (None, Some(1))
    );
}

#[test]
fn a_home_goes_only_where_everything_that_is_shared_is() {
    let mut world = sharing(&["eu", "us"], Shape::Mesh);
    let refusal = world.asks("eu", act(HomeAction::HandTo(region("ap")))).expect_err("refused");
    assert!(refusal.to_string().contains("shop does not replicate to ap"), "{refusal}");
    let refusal = world.asks("us", act(HomeAction::HandTo(region("us")))).expect_err("refused");
    assert_eq!(refusal.reason(), "OTHER_HOME");
}

#[test]
fn a_home_that_returns_steps_down_and_what_it_did_alone_is_orphaned_until_somebody_decides() {
    let mut world = sharing(&["eu", "us"], Shape::Mesh);
    world.ok("eu", create("shop/known", 1, 1, ""));
    settled(&mut world);
    for name in ["shop/kept", "shop/dropped"] {
        world.ok("eu", create(name, 1, 1, ""));
    }
    world.ok("us", act(HomeAction::Promote));
    world.ok("us", delete("shop/known"));
    assert!(world.settle());
    let orphans: Vec<_> = world.at("eu").machine.orphans("default").cloned().collect();
    // What the new home deleted is not told from what it never knew: nothing is destroyed by guessing.
    assert_eq!(orphans, ["shop/dropped", "shop/kept", "shop/known"].map(topic));
    assert_eq!(partitions(&mut world, "us", "shop/kept"), None);
    world.ok("eu", settle_orphan("shop/kept", true));
    world.ok("eu", settle_orphan("shop/dropped", false));
    world.ok("eu", settle_orphan("shop/known", false));
    assert!(world.asks("eu", settle_orphan("shop/kept", true)).is_err(), "once");
    settled(&mut world);
    assert_eq!(partitions(&mut world, "us", "shop/kept"), Some(1));
    assert_eq!(partitions(&mut world, "eu", "shop/dropped"), None);
}

/// GEO-5: another region does not widen where messages may be.
#[test]
fn local_residency_rule_overrides_the_home() {
    let mut world = World::new(&["eu", "us", "ap"], Shape::Mesh);
    world.ok("us", namespace("shop"));
    let mut only = share("shop", &["us"]);
    if let ControlChange::SetNamespaceRegions { allowed, .. } = &mut only {
        *allowed = RegionSet::only([&region("eu"), &region("us")]);
    }
    world.ok("us", only);
    world.ok("eu", namespace("shop"));
    world.ok("eu", share("shop", &["eu", "us", "ap"]));
    assert!(world.settle());
    let row = world.at("us").machine.home("default").expect("a home").clone();
    assert!(row.misfits[0].contains("may not be in ap"), "{:?}", row.misfits);
    let settings = world.at("us").machine.namespace_regions("default", "shop").expect("said").clone();
    assert_eq!(settings.regions, RegionSet::only([&region("us")]));
    world.ok("eu", share("shop", &["eu", "us"]));
    settled(&mut world);
}

/// Nothing is believed that the link may not assert.
#[test]
fn metadata_is_accepted_only_from_its_routed_source() {
    let mut world = sharing(&["eu", "us", "ap"], Shape::Mesh);
    let told = TenantTold {
        tenant: "default".into(),
        at: HomeVersion { epoch: 90, home: region("eu"), version: 1 },
        base: None,
        heir: None,
        namespaces: Vec::<NamespaceTold>::new(),
        elsewhere: Vec::new(),
        asked: Vec::new(),
    };
    let change = |from: Region| ControlChange::Follow {
        from,
        told: Box::new(told.clone()),
        replica_count: 1,
        seed: 1,
    };
    let refusal = world.asks("us", change(region("ap"))).expect_err("refused");
    assert!(
        refusal.to_string().contains("ap is not the metadata source for the home region eu"),
        "{refusal}"
    );
}

#[test]
fn a_namespace_that_leaves_a_region_stays_there_as_its_own() {
    let mut world = sharing(&["eu", "us", "ap"], Shape::Mesh);
    world.ok("eu", create("shop/t", 1, 1, ""));
    settled(&mut world);
    world.ok("eu", share("shop", &["eu", "us"]));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "ap", "shop/t"), Some(1), "nothing is destroyed");
    world.ok("ap", delete("shop/t"));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "us", "shop/t"), Some(1));
}

#[test]
fn a_namespace_that_its_home_deletes_is_deleted_everywhere() {
    let mut world = sharing(&["eu", "us"], Shape::Mesh);
    world.ok("eu", create("shop/t", 1, 1, ""));
    settled(&mut world);
    world.ok("eu", delete("shop/t"));
    world.finish_deletions();
    let (tenant, name, request_id) = ("default".into(), "shop".into(), String::new());
    world.ok("eu", ControlChange::DeleteNamespace { tenant, name, request_id });
    settled(&mut world);
    assert_eq!(world.at("us").machine.namespaces("default").count(), 1, "the default one");
    assert_eq!(world.at("us").machine.all_namespace_regions().count(), 0);
}

/// What was asked before a namespace was shared here says nothing of it, also not that it was deleted.
#[test]
fn the_answer_to_an_old_question_deletes_nothing() {
    let mut world = sharing(&["eu", "us", "ap"], Shape::Mesh);
    world.ok("eu", create("shop/t", 1, 1, ""));
    settled(&mut world);
    world.ok("eu", share("shop", &["eu", "ap"]));
    let old = TenantAsk { tenant: "default".into(), shared: Vec::new(), newer: None };
    let told =
        Box::new(world.at("eu").machine.tell(&region("us"), &old, FeatureLevel::BASE).expect("told").0);
    let late = ControlChange::Follow { from: region("eu"), told, replica_count: 1, seed: 1 };
    world.asks("us", late).expect_err("to be asked for again");
    assert_eq!(partitions(&mut world, "us", "shop/t"), Some(1));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "us", "shop/t"), Some(1), "its own now");
}

/// A region between two others tells nothing that it has not whole itself.
#[test]
fn partly_applied_metadata_is_not_forwarded() {
    let mut world = sharing(&["eu", "us", "ap"], Shape::Chain);
    world.ok("us", namespace("air"));
    let mut only = share("air", &["us"]);
    if let ControlChange::SetNamespaceRegions { allowed, .. } = &mut only {
        *allowed = RegionSet::only([&region("eu"), &region("us")]);
    }
    world.ok("us", only);
    world.ok("eu", namespace("air"));
    world.ok("eu", create("air/t", 1, 1, ""));
    world.ok("eu", share("air", &["eu", "us", "ap"]));
    assert!(world.settle());
    assert_eq!(partitions(&mut world, "ap", "air/t"), None, "it does not fit in between");
    world.ok("us", share("air", &["us"]));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "ap", "air/t"), Some(1));
}

/// Without anything shared there is no home, and no row of one.
#[test]
fn a_region_that_shares_nothing_is_as_it_was() {
    let mut world = World::new(&["eu", "us"], Shape::Mesh);
    world.ok("eu", create("t", 1, 1, ""));
    world.ok("us", share("default", &["us"]));
    assert!(world.settle());
    for name in ["eu", "us"] {
        assert_eq!(world.at(name).machine.homes().count(), 0);
    }
}

/// For planted faults: every story, one after the other.
pub(super) const ALL: [fn(); 17] = [
    metadata_change_reaches_every_region,
    in_a_star_and_in_a_chain_the_ends_hear_of_it_from_between,
    only_the_home_changes_what_is_shared_and_the_refusal_names_it,
    topics_that_both_sides_have_are_one_and_the_larger_number_of_partitions_wins,
    two_regions_that_share_at_the_same_time_have_one_home_in_the_end_and_lose_nothing,
    what_was_deleted_does_not_come_back_by_an_offer_that_was_late,
    a_topic_that_was_deleted_and_created_again_is_another_one_everywhere,
    while_a_home_is_handed_over_nobody_changes_what_is_shared,
    a_home_goes_only_where_everything_that_is_shared_is,
    a_home_that_returns_steps_down_and_what_it_did_alone_is_orphaned_until_somebody_decides,
    local_residency_rule_overrides_the_home,
    metadata_is_accepted_only_from_its_routed_source,
    a_namespace_that_leaves_a_region_stays_there_as_its_own,
    a_namespace_that_its_home_deletes_is_deleted_everywhere,
    the_answer_to_an_old_question_deletes_nothing,
    partly_applied_metadata_is_not_forwarded,
    a_region_that_shares_nothing_is_as_it_was,
];
