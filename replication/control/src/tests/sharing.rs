//! Scenarios of replicated subscriptions (GEO-4, CTL-1).

use meridian_model::UnixMs;
use meridian_model::feature::FeatureLevel;
use meridian_model::subscription::Birth;

use super::linking::{link, name_region, put, region, set};
use super::subscribing::{subscribe, unsubscribe};
use super::{Cluster, create, delete, finish, topic};
use crate::{BeginAt, ControlChange, SubscriptionSettings};

pub(super) fn share(subscription: &str, birth: Option<Birth>) -> ControlChange {
    ControlChange::ShareSubscription {
        topic: topic("t"),
        name: subscription.into(),
        begin: BeginAt::Earliest,
        settings: Box::default(),
        birth: birth.map(Box::new),
        request_id: String::new(),
    }
}

pub(super) fn born_in(name: &str, index: u64) -> Birth {
    Birth { at: UnixMs(7), region: region(name), index }
}

fn eu() -> Cluster {
    let mut cluster = Cluster::formed();
    cluster.ok(create("t", 1, 1, ""));
    cluster.ok(name_region("eu"));
    cluster
}

#[test]
fn a_shared_subscription_has_the_birth_that_it_had_in_its_first_region() {
    let mut cluster = eu();
    cluster.ok(share("here", None));
    let at = cluster.machine.last_applied().index;
    let birth = cluster.machine.subscription_birth(&topic("t"), "here").cloned().expect("shared");
    assert_eq!((birth.region, birth.index), (region("eu"), at));
    cluster.ok(share("there", Some(born_in("us", 300))));
    assert_eq!(cluster.machine.subscription_birth(&topic("t"), "there"), Some(&born_in("us", 300)));
    cluster.ok(subscribe("t", "alone", ""));
    assert_eq!(cluster.machine.subscription_birth(&topic("t"), "alone"), None);
}

#[test]
fn one_that_was_deleted_does_not_come_back_from_another_region_and_one_of_its_name_may() {
    let mut cluster = eu();
    let birth = born_in("us", 5);
    cluster.ok(share("s", Some(birth.clone())));
    cluster.ok(unsubscribe("t", "s"));
    assert!(cluster.machine.has_ended(&birth));
    assert_eq!(cluster.reason(share("s", Some(birth.clone()))), "NOT_FOUND");
    cluster.ok(share("s", Some(born_in("us", 9))));
    // With its topic too.
    cluster.ok(put(link("us"), Some(0)));
    cluster.ok(set(&["eu", "us"], &[]));
    cluster.ok(delete("t"));
    cluster.ok(finish("t"));
    assert!(cluster.machine.has_ended(&born_in("us", 9)) && cluster.machine.has_ended(&birth));
}

/// Where histories parted, one region deletes its copy of the topic and gets it anew: nobody else loses a subscription.
#[test]
fn with_a_topic_of_this_region_alone_no_subscription_of_others_ends() {
    let mut cluster = eu();
    cluster.ok(put(link("us"), Some(0)));
    cluster.ok(set(&["eu", "us"], &[]));
    let birth = born_in("us", 5);
    cluster.ok(share("s", Some(birth.clone())));
    cluster.ok(set(&["eu"], &[]));
    cluster.ok(delete("t"));
    cluster.ok(finish("t"));
    assert!(!cluster.machine.has_ended(&birth));
    cluster.ok(create("t", 1, 1, ""));
    cluster.ok(set(&["eu", "us"], &[]));
    cluster.ok(share("s", Some(birth)));
}

#[test]
fn replicated_subscription_requires_durability_and_a_region() {
    let mut cluster = eu();
    let fleeting = || Box::new(SubscriptionSettings { durable: false, ..SubscriptionSettings::default() });
    let ControlChange::ShareSubscription { topic, name, begin, request_id, .. } = share("s", None) else {
        panic!("one that is shared")
    };
    let of = |settings| ControlChange::ShareSubscription {
        topic: topic.clone(),
        name: name.clone(),
        begin,
        settings,
        birth: None,
        request_id: request_id.clone(),
    };
    assert_eq!(cluster.reason(of(fleeting())), "INVALID_ARGUMENT");
    cluster.ok(of(Box::default()));
    let update = ControlChange::UpdateSubscription {
        topic: topic.clone(),
        name: name.clone(),
        settings: fleeting(),
        expected_version: None,
        request_id: String::new(),
    };
    assert_eq!(cluster.reason(update), "INVALID_ARGUMENT");
    let mut nowhere = Cluster::formed();
    nowhere.ok(create("t", 1, 1, ""));
    assert_eq!(nowhere.reason(share("s", None)), "CONFLICT");
}

/// A restored region gives the same control index to another subscription.
#[test]
fn ended_births_with_one_control_index_share_one_row() {
    let mut cluster = eu();
    let checked = cluster.machine.nodes().map(|record| (record.node, record.incarnation)).collect();
    cluster.ok(ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked });
    let (lost, later) = (born_in("us", 5), Birth { at: UnixMs(8), ..born_in("us", 5) });
    for birth in [&lost, &later] {
        cluster.ok(share("s", Some(birth.clone())));
        cluster.ok(unsubscribe("t", "s"));
    }
    assert!(cluster.machine.has_ended(&later));
    assert_eq!(cluster.restored(), cluster.machine);
}
