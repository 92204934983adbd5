//! Scenarios of regions, links and routes (CTL-1).

use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_machine::{CorruptState, Row, Table};
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::{Region, RegionSet, limits};

use super::{Cluster, operation};
use crate::{ControlChange, ControlMachine, ControlRefusal, RegionsError};

pub(super) fn region(name: &str) -> Region {
    operation::region(name)
}

pub(super) fn name_region(name: &str) -> ControlChange {
    ControlChange::NameRegion { region: region(name) }
}

pub(super) fn link(to: &str) -> Link {
    Link {
        region: region(to),
        endpoints: vec![format!("{to}.example:7175")],
        tokens: LinkTokens { shown: "secret".into(), believed: vec![[7; 32]] },
        bytes_per_second: None,
        paused: false,
        ship_from: ShipFrom::Retained,
        version: 0,
    }
}

pub(super) fn put(link: Link, expected_version: Option<u64>) -> ControlChange {
    ControlChange::PutLink { link: Box::new(link), expected_version, request_id: String::new() }
}

fn remove(to: &str) -> ControlChange {
    let (expected_version, request_id) = (None, String::new());
    ControlChange::RemoveLink { region: region(to), expected_version, request_id }
}

pub(super) fn set(regions: &[&str], allowed: &[&str]) -> ControlChange {
    let only = |names: &[&str]| RegionSet::Only(names.iter().map(|name| region(name)).collect());
    ControlChange::SetNamespaceRegions {
        tenant: "default".into(),
        namespace: "default".into(),
        regions: only(regions),
        allowed: if allowed.is_empty() { RegionSet::Everywhere } else { only(allowed) },
        expected_version: None,
        request_id: String::new(),
    }
}

pub(super) fn route(epoch: u64, routes: &Routes) -> ControlChange {
    ControlChange::SetRoutes {
        epoch: RouteEpoch(epoch),
        legs: routes.legs().collect(),
        request_id: String::new(),
    }
}

/// A cluster that is the region `eu`, with links.
fn linked(to: &[&str]) -> Cluster {
    let mut cluster = Cluster::formed();
    cluster.ok(name_region("eu"));
    for other in to {
        cluster.ok(put(link(other), Some(0)));
    }
    cluster
}

fn star() -> Routes {
    Routes::star(&region("us"), &[region("eu"), region("ap")]).expect("a star")
}

fn why(refused: Result<super::super::ControlDone, ControlRefusal>) -> String {
    refused.expect_err("refused").to_string()
}

#[test]
fn the_first_name_of_a_region_stays() {
    let mut cluster = linked(&[]);
    cluster.ok(name_region("eu"));
    let refused = why(cluster.apply(name_region("us")).result);
    assert!(refused.contains("the region eu"), "{refused}");
    assert_eq!(cluster.machine.region(), Some(&region("eu")));
}

#[test]
fn geo_settings_require_a_region() {
    let mut cluster = Cluster::formed();
    for change in [put(link("us"), None), set(&["eu"], &[]), route(2, &star())] {
        let refused = why(cluster.apply(change).result);
        assert!(refused.contains("[geo]"), "{refused}");
    }
}

#[test]
fn a_link_is_added_once_and_changed_by_its_version() {
    let mut cluster = linked(&["us"]);
    assert_eq!(cluster.reason(put(link("us"), Some(0))), "ALREADY_EXISTS");
    let version = cluster.machine.link(&region("us")).expect("a link").version;
    let paused = Link { paused: true, ..link("us") };
    assert_eq!(cluster.reason(put(paused.clone(), Some(version + 1))), "CONFLICT");
    let index = cluster.apply(put(paused, Some(version))).index;
    let known = cluster.machine.link(&region("us")).expect("a link");
    assert!(known.paused && known.version == index, "{known:?}");
    assert_eq!(cluster.reason(put(link("us"), Some(version))), "CONFLICT", "it has changed since");
    assert_eq!(cluster.reason(put(link("ap"), Some(version))), "NOT_FOUND");
}

#[test]
fn a_secret_is_not_printed_with_the_state() {
    let cluster = linked(&["us"]);
    assert!(!format!("{:?}", cluster.machine).contains("secret"));
    let kept = cluster.disk.values().any(|value| value.windows(6).any(|bytes| bytes == b"secret"));
    assert!(kept, "it is there, or nothing was tested");
}

#[test]
fn a_link_stays_while_a_namespace_needs_it() {
    let mut cluster = linked(&["us", "ap"]);
    cluster.ok(set(&["eu", "us"], &[]));
    let refused = why(cluster.apply(remove("us")).result);
    assert!(refused.contains("default/default"), "{refused}");
    cluster.ok(remove("ap"));
    cluster.ok(set(&["eu"], &[]));
    cluster.ok(remove("us"));
    assert_eq!(cluster.machine.links().count(), 0);
}

#[test]
fn namespace_regions_must_include_the_local_one_and_be_allowed() {
    let mut cluster = linked(&["us"]);
    for (bad, what) in [
        (set(&["us"], &[]), "eu is the local region and must be listed"),
        (set(&["eu", "us"], &["eu"]), "us is not among the allowed"),
    ] {
        let refused = why(cluster.apply(bad).result);
        assert!(refused.contains(what), "{refused}");
    }
    let refused = why(cluster.apply(set(&["eu", "ap"], &[])).result);
    assert_eq!(refused, "tenants/default/namespaces/default/regions: there is no link to ap: add it first");
    cluster.ok(set(&["eu", "us"], &["eu", "us"]));
    let settings = cluster.machine.namespace_regions("default", "default").expect("it says something");
    assert_eq!(settings.version, cluster.machine.last_applied().index);
}

#[test]
fn in_a_star_messages_pass_the_centre_and_a_namespace_may_not_leave_it_out() {
    let mut cluster = linked(&["us"]);
    cluster.ok(route(2, &star()));
    let refused = why(cluster.apply(set(&["eu", "ap"], &[])).result);
    assert_eq!(
        refused,
        "tenants/default/namespaces/default/regions: messages for ap pass us, which the region set omits"
    );
    cluster.ok(set(&["eu", "us", "ap"], &[]));
    let (eu, ap, us) = (region("eu"), region("ap"), region("us"));
    let machine = &cluster.machine;
    assert_eq!(machine.destinations_of("default", "default"), [&ap, &us]);
    assert_eq!(machine.downstreams_of(&eu, "default", "default"), [&us], "the centre ships to the others");
    assert_eq!(machine.downstreams_of(&us, "default", "default"), Vec::<&Region>::new());
    assert_eq!((machine.upstream(&eu, &ap), machine.upstream(&ap, &eu)), (Some(&us), Some(&us)));
    assert_eq!(cluster.reason(remove("us")), "CONFLICT");
}

#[test]
fn without_a_table_each_region_ships_to_each_other_one() {
    let mut cluster = linked(&["us", "ap"]);
    cluster.ok(set(&["eu", "us", "ap"], &[]));
    let (eu, us, ap) = (region("eu"), region("us"), region("ap"));
    let machine = &cluster.machine;
    assert_eq!(machine.routes(), (RouteEpoch(1), None));
    assert_eq!(machine.downstreams_of(&eu, "default", "default"), [&ap, &us]);
    assert_eq!((machine.upstream(&us, &eu), machine.upstream(&eu, &eu)), (Some(&us), None));
}

#[test]
fn a_table_begins_a_higher_epoch_and_leaves_no_namespace_behind() {
    let mut cluster = linked(&["us", "ap"]);
    cluster.ok(set(&["eu", "ap"], &[]));
    assert_eq!(cluster.reason(route(1, &star())), "CONFLICT", "the full mesh has epoch 1");
    let refused = why(cluster.apply(route(2, &star())).result);
    assert!(refused.contains("default/default"), "it omits the centre: {refused}");
    cluster.ok(set(&["eu", "us", "ap"], &[]));
    cluster.ok(route(2, &star()));
    assert_eq!(cluster.reason(route(2, &star())), "CONFLICT");
    let away = Routes::full_mesh(&[region("us"), region("ap")]).expect("a table");
    assert_eq!(cluster.reason(route(3, &away)), "INVALID_ARGUMENT", "it is not about this region");
}

#[test]
fn a_batch_may_name_regions_of_its_namespace_with_every_hop_between() {
    let mut cluster = linked(&["us"]);
    let check = |cluster: &Cluster, named: &[&str]| {
        let named: Vec<String> = named.iter().map(|name| (*name).to_owned()).collect();
        cluster.machine.check_named("default", "default", &named)
    };
    assert_eq!(check(&cluster, &[]), Ok(()));
    assert_eq!(check(&cluster, &["eu"]), Ok(()), "it stays where it is published");
    assert_eq!(check(&cluster, &["us"]), Err(RegionsError::NotReplicated("us".into())));
    cluster.ok(route(2, &star()));
    cluster.ok(set(&["eu", "us", "ap"], &[]));
    assert_eq!(check(&cluster, &["us"]), Ok(()));
    assert_eq!(check(&cluster, &["ap", "us"]), Ok(()));
    assert!(matches!(check(&cluster, &["ap"]), Err(RegionsError::OmitsHop(_))));
    assert_eq!(check(&cluster, &["us", "mars"]), Err(RegionsError::NotReplicated("mars".into())));
    assert_eq!(check(&cluster, &["a b"]), Err(RegionsError::NotReplicated("a b".into())));
}

#[test]
fn recreated_namespace_has_no_region_settings() {
    let mut cluster = linked(&["us"]);
    let create = || ControlChange::CreateNamespace {
        tenant: "default".into(),
        name: "n".into(),
        request_id: String::new(),
    };
    let delete = ControlChange::DeleteNamespace {
        tenant: "default".into(),
        name: "n".into(),
        request_id: String::new(),
    };
    cluster.ok(create());
    let ControlChange::SetNamespaceRegions { tenant, regions, allowed, .. } = set(&["eu", "us"], &[]) else {
        panic!("regions");
    };
    let (namespace, expected_version, request_id) = ("n".into(), None, String::new());
    cluster.ok(ControlChange::SetNamespaceRegions {
        tenant,
        namespace,
        regions,
        allowed,
        expected_version,
        request_id,
    });
    cluster.ok(delete);
    cluster.ok(create());
    assert_eq!(cluster.machine.namespace_regions("default", "n"), None);
    cluster.ok(remove("us"));
}

#[test]
fn there_are_as_many_links_as_regions_may_be() {
    let mut cluster = linked(&[]);
    for number in 0..limits::LINKS_MAX {
        cluster.ok(put(link(&format!("r{number}")), None));
    }
    assert_eq!(cluster.reason(put(link("one-more"), None)), "LIMIT");
    cluster.ok(put(link("r0"), None));
}

#[test]
fn links_of_a_cluster_in_no_region_are_no_state_to_begin_with() {
    let cluster = linked(&["us"]);
    let rows = cluster.disk.iter().filter(|((table, _), _)| *table != Table::NamedRegion);
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| Row {
        table: *table,
        key: key.clone(),
        value: value.clone(),
    };
    let restored = ControlMachine::restore(rows.map(row));
    assert!(matches!(restored, Err(CorruptState::Row { .. })), "{restored:?}");
}
