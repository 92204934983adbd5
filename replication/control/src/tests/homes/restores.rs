//! A home that is restored or reinstalled deletes nothing elsewhere, and real deletions still propagate.

use meridian_machine::{EntryId, Table};
use meridian_model::topology::BacklogPolicy;
use meridian_model::{GroupId, limits};

use super::super::linking::region;
use super::super::{Cluster, create, delete, finish, topic};
use super::stories::{act, configure, govern, grow, namespace, partitions, settle_orphan, settled, share};
use super::world::{Shape, World};
use crate::{ControlChange, ControlCommand, HomeAction};

const BOTH: [&str; 2] = ["eu", "us"];
/// Which regions are at the latest level: every mix of two.
const MIXES: [&[&str]; 4] = [&BOTH, &["eu"], &["us"], &[]];

/// Regions that share `shop` and its topic `t`, with `eu` as their home.
fn sharing(names: &[&str], shape: Shape, finalized: &[&str]) -> World {
    let mut world = World::new(names, shape);
    finalized.iter().for_each(|name| world.finalize(name));
    for change in [namespace("shop"), share("shop", names), create("shop/t", 1, 1, "")] {
        world.ok("eu", change);
    }
    settled(&mut world);
    world
}

/// Makes changes in `eu` that every region follows, and that `eu` then loses.
fn lose(world: &mut World, changes: impl IntoIterator<Item = ControlChange>) {
    let image: Cluster = world.at("eu").clone();
    changes.into_iter().for_each(|change| world.ok("eu", change));
    settled(world);
    world.restore("eu", image);
}

/// Regions talk until nothing changes. They need not agree: there may be orphans.
fn talk(world: &mut World) {
    assert!(world.settle(), "it comes to an end");
    assert_eq!(world.broken, None);
}

/// Creates enough topics in `eu` for its version to pass any that it lost.
fn work(world: &mut World) {
    (0..4).for_each(|number| world.ok("eu", create(&format!("shop/new{number}"), 1, 1, "")));
}

fn orphans(world: &mut World, at: &str) -> Vec<String> {
    world.at(at).machine.orphans("default").map(|name| name.topic().to_owned()).collect()
}

/// Stands for a topic's messages: the group changes when the topic is deleted and created again.
fn group(world: &mut World, at: &str, name: &str) -> Option<GroupId> {
    Some(world.at(at).machine.topic(&topic(name))?.partitions[0].group)
}

fn delete_namespace(name: &str) -> ControlChange {
    ControlChange::DeleteNamespace { tenant: "default".into(), name: name.into(), request_id: String::new() }
}

#[test]
fn topic_that_a_restored_home_lost_becomes_an_orphan_at_every_level() {
    for finalized in MIXES {
        for (cut, promote) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut world = sharing(&BOTH, Shape::Mesh, finalized);
            lose(&mut world, [create("shop/late", 1, 1, "")]);
            if !cut {
                talk(&mut world);
            }
            work(&mut world);
            if promote {
                world.ok("eu", act(HomeAction::Promote));
            }
            talk(&mut world);
            world.ok("eu", create("shop/last", 1, 1, ""));
            talk(&mut world);
            let case = format!("finalized {finalized:?}, cut {cut}, promote {promote}");
            assert_eq!(orphans(&mut world, "us"), ["late"], "{case}");
            assert_eq!(partitions(&mut world, "us", "shop/last"), Some(1), "{case}");
        }
    }
}

#[test]
fn older_digest_is_enough_to_keep_a_topic_on_a_level_1_link() {
    for finalized in &MIXES[1..] {
        let mut world = sharing(&BOTH, Shape::Mesh, finalized);
        lose(&mut world, [create("shop/late", 1, 1, "")]);
        talk(&mut world);
        (5..9).for_each(|age_ms| world.ok("eu", configure("shop/t", age_ms)));
        talk(&mut world);
        assert_eq!(orphans(&mut world, "us"), ["late"], "finalized {finalized:?}");
    }
}

#[test]
fn topic_held_at_level_1_adds_no_table_and_can_be_adopted_after_the_finalize() {
    let mut world = sharing(&BOTH, Shape::Mesh, &[]);
    lose(&mut world, [create("shop/late", 1, 1, "")]);
    work(&mut world);
    world.ok("eu", configure("shop/t", 5));
    world.ok("eu", delete("shop/new3"));
    talk(&mut world);
    for name in BOTH {
        let new = |(table, _): &(Table, Vec<u8>)| matches!(table, Table::Revision | Table::HomeLedger);
        assert!(!world.at(name).disk.keys().any(new), "{name} wrote a row of level 2");
    }
    world.asks("us", settle_orphan("shop/late", true)).expect_err("the previous release would refuse it");
    world.finalize("us");
    world.ok("us", settle_orphan("shop/late", true));
    settled(&mut world);
    assert_eq!(partitions(&mut world, "eu", "shop/late"), Some(1));
}

#[test]
fn restored_home_is_followed_again_without_a_promotion() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    lose(&mut world, (0..9).map(|number| create(&format!("shop/late{number}"), 1, 1, "")));
    talk(&mut world);
    assert_eq!(orphans(&mut world, "us").len(), 9);
    world.ok("eu", delete("shop/t"));
    talk(&mut world);
    assert_eq!(group(&mut world, "us", "shop/t"), None);
}

#[test]
fn restored_home_does_not_displace_a_region_that_was_promoted() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    lose(&mut world, [create("shop/late", 1, 1, "")]);
    world.ok("us", act(HomeAction::Promote));
    settled(&mut world);
    assert_eq!(world.at("eu").machine.home("default").expect("a home").at.home, region("us"));
    assert_eq!(partitions(&mut world, "eu", "shop/late"), Some(1));
}

#[test]
fn adopted_orphan_is_listed_again_in_every_region_with_its_messages() {
    let names = ["eu", "us", "ap"];
    for (shape, adopter) in [(Shape::Mesh, "us"), (Shape::Chain, "us"), (Shape::Chain, "ap")] {
        let mut world = sharing(&names, shape, &names);
        lose(&mut world, [create("shop/late", 1, 1, "")]);
        let before = ["us", "ap"].map(|name| group(&mut world, name, "shop/late"));
        talk(&mut world);
        assert_eq!(orphans(&mut world, "ap"), ["late"]);
        world.ok(adopter, settle_orphan("shop/late", true));
        if adopter == "ap" {
            // The region in between decides for its own replica.
            world.ok("us", settle_orphan("shop/late", true));
        }
        settled(&mut world);
        assert_eq!(["us", "ap"].map(|name| group(&mut world, name, "shop/late")), before);
        assert!(names.iter().all(|name| orphans(&mut world, name).is_empty()), "{shape:?}");
    }
}

/// The new topic has the name, the birth and the home version of the lost one.
#[test]
fn other_topic_of_the_same_name_neither_replaces_nor_deletes_the_orphan() {
    for adopt in [false, true] {
        let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
        lose(&mut world, [create("shop/late", 1, 1, "")]);
        let before = group(&mut world, "us", "shop/late");
        world.ok("eu", create("shop/late", 1, 1, ""));
        talk(&mut world);
        assert_eq!(orphans(&mut world, "us"), ["late"]);
        world.ok("eu", delete("shop/late"));
        talk(&mut world);
        assert_eq!(group(&mut world, "us", "shop/late"), before, "the deletion names another topic");

        world.ok("eu", create("shop/late", 2, 1, ""));
        talk(&mut world);
        world.ok("us", settle_orphan("shop/late", adopt));
        settled(&mut world);
        assert_eq!(group(&mut world, "us", "shop/late") == before, adopt);
        assert_eq!(
            (orphans(&mut world, "us").len(), partitions(&mut world, "us", "shop/late")),
            (0, Some(2))
        );
    }
}

#[test]
fn reinstalled_home_orphans_topics_and_keeps_namespaces() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    for change in [namespace("air"), share("air", &BOTH), create("air/a", 1, 1, "")] {
        world.ok("eu", change);
    }
    for change in [namespace("empty"), share("empty", &BOTH), act(HomeAction::Promote)] {
        world.ok("eu", change);
    }
    settled(&mut world);
    let empty = World::new(&BOTH, Shape::Mesh).at("eu").clone();
    world.restore("eu", empty);
    world.finalize("eu");
    for change in [namespace("shop"), share("shop", &BOTH), create("shop/t", 1, 1, "")] {
        world.ok("eu", change);
    }
    work(&mut world);
    talk(&mut world);
    assert_eq!(orphans(&mut world, "us"), ["a", "t"]);
    assert_eq!(partitions(&mut world, "us", "shop/new0"), Some(1), "the lost epoch was made up for");
    assert!(world.at("us").machine.namespace_regions("default", "empty").is_some());
    world.ok("us", settle_orphan("air/a", true));
    talk(&mut world);
    assert_eq!(partitions(&mut world, "eu", "air/a"), Some(1));
}

#[test]
fn restored_home_does_not_take_back_retention_expiry_or_partitions() {
    let names = ["eu", "us", "ap"];
    let mut world = sharing(&names, Shape::Chain, &names);
    world.ok("eu", configure("shop/t", 5));
    world.ok("eu", govern("shop", 5));
    let hold = ControlChange::SetNamespacePolicy {
        tenant: "default".into(),
        namespace: "shop".into(),
        delivery: Default::default(),
        backlog: BacklogPolicy::Hold,
        expected_version: None,
        request_id: String::new(),
    };
    lose(&mut world, [configure("shop/t", 900), grow("shop/t", 3), hold]);
    work(&mut world);
    let settings = |world: &mut World, at: &str| {
        let (machine, name) = (&world.at(at).machine, topic("shop/t"));
        let (kept, inherited) =
            (machine.topic(&name).expect("there"), machine.namespace_policy("default", "shop"));
        let ttl = (machine.delivery(&name).ttl_ms, inherited.delivery.ttl_ms);
        (kept.partitions.len(), kept.retention.age_ms, ttl, inherited.backlog)
    };
    settled(&mut world);
    for name in names {
        assert_eq!(
            settings(&mut world, name),
            (3, Some(900), (Some(900), None), BacklogPolicy::Hold),
            "in {name}"
        );
    }
    world.ok("eu", configure("shop/t", 7));
    world.ok("eu", govern("shop", 8));
    settled(&mut world);
    assert_eq!(settings(&mut world, "ap"), (3, Some(7), (Some(7), Some(8)), BacklogPolicy::Drop));
}

#[test]
fn deletions_propagate_at_every_level_and_through_relays() {
    let names = ["eu", "us", "ap"];
    let mixes: [&[&str]; 8] =
        [&names, &["eu", "us"], &["us", "ap"], &["eu", "ap"], &["eu"], &["us"], &["ap"], &[]];
    for finalized in mixes {
        let mut world = sharing(&names, Shape::Chain, finalized);
        let before = group(&mut world, "ap", "shop/t");
        world.ok("eu", delete("shop/t"));
        world.finish_deletions();
        world.ok("eu", create("shop/t", 2, 1, ""));
        settled(&mut world);
        assert_ne!(group(&mut world, "ap", "shop/t"), before, "finalized {finalized:?}");

        world.ok("eu", delete("shop/t"));
        world.finish_deletions();
        world.ok("eu", delete_namespace("shop"));
        settled(&mut world);
        assert_eq!(world.at("ap").machine.all_namespace_regions().count(), 0, "finalized {finalized:?}");
    }
}

#[test]
fn topic_from_before_the_upgrade_gets_its_id_and_can_be_deleted() {
    for learned in [false, true] {
        let mut world = sharing(&BOTH, Shape::Mesh, &[]);
        BOTH.into_iter().for_each(|name| world.finalize(name));
        if learned {
            settled(&mut world);
            assert!(world.at("us").disk.keys().any(|(table, _)| *table == Table::Revision));
        }
        world.ok("eu", delete("shop/t"));
        settled(&mut world);
        assert_eq!(group(&mut world, "us", "shop/t"), None);
    }
}

#[test]
fn deletion_by_a_promoted_home_reaches_the_old_one() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    world.ok("eu", create("shop/alone", 1, 1, ""));
    world.ok("us", act(HomeAction::Promote));
    world.ok("us", delete("shop/t"));
    talk(&mut world);
    assert_eq!(
        (group(&mut world, "eu", "shop/t"), orphans(&mut world, "eu")),
        (None, vec!["alone".to_owned()])
    );
}

#[test]
fn deletion_whose_record_is_gone_leaves_an_orphan() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    world.ok("eu", create("shop/recent", 1, 1, ""));
    settled(&mut world);
    // Applied without the checks of the test cluster, which restore the machine after each command.
    let mut machine = world.at("eu").machine.clone();
    let churn = (1..limits::HOME_DELETIONS_MAX).flat_map(|seed| {
        let ControlChange::CreateTopic { name, retention, .. } = create("shop/churn", 1, 1, "") else {
            panic!("a create")
        };
        let (seed, request_id) = (seed as u128, String::new());
        let made =
            ControlChange::CreateTopic { name, partitions: 1, replication: 1, retention, seed, request_id };
        [made, delete("shop/churn"), finish("shop/churn")]
    });
    for change in [delete("shop/t"), delete("shop/recent")].into_iter().chain(churn) {
        let at = EntryId { term: 1, index: machine.last_applied().index + 1 };
        let command = ControlCommand { stamp: machine.last_stamp(), change };
        machine.apply(at, &command, &mut Vec::new()).result.expect("accepted");
    }
    world.at("eu").machine = machine;
    world.deleted.insert(topic("shop/recent"));
    world.speak();
    while let Some(letter) = world.wire.pop() {
        world.deliver(letter);
    }
    assert_eq!(
        (orphans(&mut world, "us"), partitions(&mut world, "us", "shop/recent")),
        (vec!["t".to_owned()], None)
    );
}

#[test]
fn deletion_does_not_reach_a_region_that_the_namespace_had_left() {
    let names = ["eu", "us", "ap"];
    let mut world = sharing(&names, Shape::Mesh, &names);
    let before = group(&mut world, "ap", "shop/t");
    world.ok("eu", share("shop", &BOTH));
    world.ok("eu", delete("shop/t"));
    settled(&mut world);
    world.ok("eu", share("shop", &names));
    settled(&mut world);
    assert_eq!(group(&mut world, "ap", "shop/t"), before);
}

#[test]
fn level_1_region_hears_nothing_of_a_restored_home_until_that_is_promoted() {
    let mut world = sharing(&["eu", "us", "ap"], Shape::Mesh, &BOTH);
    lose(&mut world, [create("shop/late", 1, 1, "")]);
    talk(&mut world);
    work(&mut world);
    talk(&mut world);
    assert_eq!(partitions(&mut world, "ap", "shop/new0"), None);
    world.ok("eu", act(HomeAction::Promote));
    talk(&mut world);
    assert_eq!(partitions(&mut world, "ap", "shop/new0"), Some(1));
    assert!(
        world.at("ap").machine.orphaned_from(&topic("shop/late")).is_some(),
        "by the rule of level 1 itself"
    );
}

/// Whether `to` takes the topic `shop/t` of `from` for another one than its own.
fn refuses(world: &mut World, from: &str, to: &str) -> bool {
    let (sender, name) = (&world.at(from).machine, topic("shop/t"));
    let claim = sender.claim(sender.topic(&name).expect("there"));
    world.at(to).machine.is_other_topic(&name, claim.as_ref())
}

#[test]
fn recreated_topic_is_another_one_in_both_directions_until_it_is_followed() {
    for finalized in MIXES {
        let mut world = sharing(&BOTH, Shape::Mesh, finalized);
        assert!(!refuses(&mut world, "eu", "us") && !refuses(&mut world, "us", "eu"));
        world.ok("eu", delete("shop/t"));
        world.finish_deletions();
        world.ok("eu", create("shop/t", 1, 1, ""));
        assert!(refuses(&mut world, "eu", "us") && refuses(&mut world, "us", "eu"));
        settled(&mut world);
        assert!(!refuses(&mut world, "eu", "us") && !refuses(&mut world, "us", "eu"));
    }
}

#[test]
fn homes_that_never_heard_of_each_other_share_topics_by_name() {
    let mut world = World::new(&BOTH, Shape::Mesh);
    for name in BOTH {
        world.finalize(name);
        for change in [namespace("shop"), share("shop", &BOTH), create("shop/t", 1, 1, "")] {
            world.ok(name, change);
        }
    }
    assert!(!refuses(&mut world, "us", "eu"));
    settled(&mut world);
    assert!(!refuses(&mut world, "us", "eu") && orphans(&mut world, "us").is_empty());
}

/// The restored home has the namespace as its own, so the follower makes it its own too, until it is shared again.
#[test]
fn sharing_again_after_a_restore_does_not_shorten_retention() {
    let mut world = sharing(&BOTH, Shape::Mesh, &BOTH);
    for change in [namespace("air"), create("air/a", 1, 1, ""), configure("air/a", 5)] {
        world.ok("eu", change);
    }
    lose(&mut world, [share("air", &BOTH), configure("air/a", 900)]);
    settled(&mut world);
    world.ok("eu", share("air", &BOTH));
    settled(&mut world);
    assert_eq!(world.at("us").machine.topic(&topic("air/a")).expect("kept").retention.age_ms, Some(900));
}
