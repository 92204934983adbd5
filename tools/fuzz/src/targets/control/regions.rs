//! Seed commands and invariants for the control group's state about other regions.

use meridian_control::{ControlChange, ControlMachine, HomeAction, NodeState};
use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{
    Birth, Deletion, HomeVersion, NamespaceRevision, NamespaceTold, TenantHistory, TenantOffer, TenantTold,
    TopicIdentity, TopicRevision, TopicTold,
};
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use meridian_model::{GroupId, Incarnation, NodeId, Region, RegionSet, TopicId, UnixMs};

/// Panics where something is said of regions by a cluster in none, or messages of a namespace would go to a region from
/// itself.
pub(super) fn assert_sound(machine: &ControlMachine) {
    let said = machine.links().next().is_some()
        || machine.all_namespace_regions().next().is_some()
        || machine.routes().1.is_some();
    let Some(here) = machine.region() else {
        assert!(!said, "other regions of a cluster in none");
        return;
    };
    assert!(machine.link(here).is_none(), "a link to the own region");
    for (tenant, namespace, _) in machine.all_namespace_regions() {
        let destinations = machine.destinations_of(tenant, namespace);
        assert!(!destinations.contains(&here), "{tenant}/{namespace} goes where it is");
        let next = machine.downstreams_of(here, tenant, namespace);
        assert!(next.iter().all(|region| destinations.contains(region)), "{next:?} of {destinations:?}");
        for (origin, destination) in destinations.iter().map(|destination| (here, *destination)) {
            let upstream = machine.upstream(origin, destination).expect("it gets there");
            assert_ne!(upstream, destination, "ships to itself");
        }
    }
}

fn region(name: &str) -> Region {
    Region::parse(name).expect("a region")
}

/// A region with two links, a table of routes and a namespace that replicates, and the end of it.
pub(super) fn changes(tenant: &str, namespace: &str) -> Vec<ControlChange> {
    let id = |id: &str| id.to_owned();
    let link = |to: &str, ship_from| Link {
        region: region(to),
        endpoints: vec![format!("{to}-1:7175"), "[::1]:7175".into()],
        tokens: LinkTokens { shown: "new".into(), believed: vec![LinkTokens::hash("new"), [7; 32]] },
        bytes_per_second: Some(1 << 20),
        paused: false,
        ship_from,
        version: 0,
    };
    let put = |link, expected_version| ControlChange::PutLink {
        link: Box::new(link),
        expected_version,
        request_id: id("l1"),
    };
    let set = |regions: &[Region]| ControlChange::SetNamespaceRegions {
        tenant: tenant.to_owned(),
        namespace: namespace.to_owned(),
        regions: RegionSet::only(regions),
        allowed: RegionSet::Everywhere,
        expected_version: None,
        request_id: id(""),
    };
    let [eu, us, ap] = ["eu", "us", "ap"].map(region);
    let star = Routes::star(&us, &[eu.clone(), ap.clone()]).expect("a star");
    [
        ControlChange::NameRegion { region: eu.clone() },
        put(link("us", ShipFrom::Retained), Some(0)),
        put(link("sa", ShipFrom::Time(UnixMs(5))), None),
        ControlChange::SetRoutes { epoch: RouteEpoch(2), legs: star.legs().collect(), request_id: id("l2") },
        set(&[eu.clone(), us, ap]),
        ControlChange::RemoveLink { region: region("sa"), expected_version: None, request_id: id("l3") },
        ControlChange::ActOnHome {
            tenant: tenant.to_owned(),
            act: HomeAction::Promote,
            request_id: id("l4"),
        },
        follow(tenant, namespace),
    ]
    .into_iter()
    .chain(with_topic_ids(tenant, namespace))
    .chain([follow_with_access(tenant, namespace)])
    .chain(super::access::changes(tenant))
    .chain([set(&[eu])])
    .collect()
}

/// The level rises and a node is fenced. This home learns of a version that it lost, takes an offer, and follows
/// another home.
fn with_topic_ids(tenant: &str, namespace: &str) -> [ControlChange; 5] {
    let lives = (1..=4)
        .flat_map(|node| [u128::from(node), 99].map(|life| (NodeId(node), Incarnation::from_u128(life))));
    let ControlChange::Follow { from, mut told, replica_count: copies, seed } = follow(tenant, namespace)
    else {
        unreachable!("`follow` makes that variant")
    };
    let past = HomeVersion { epoch: 11, home: region("eu"), version: 900 };
    let revision = TopicRevision { id: Some(TopicId::from_u128(4)), settings_at: UnixMs(6) };
    let revisions = vec![NamespaceRevision { settings_at: UnixMs(5), topics: vec![revision] }];
    let at = HomeVersion { version: 901, ..past.clone() };
    let offer = Box::new(TenantOffer { tenant: tenant.to_owned(), at, namespaces: told.namespaces.clone() });
    let deleted = TopicIdentity { birth: Birth { region: from.clone(), group: GroupId(2) }, id: None };
    let deletion = |topic| Deletion { namespace: namespace.to_owned(), topic };
    let history = Box::new(TenantHistory {
        changed_at: UnixMs(7),
        restored_from: Some(told.at.clone()),
        revisions: revisions.clone(),
        deletions: vec![deletion(Some(("gone".into(), deleted))), deletion(None)],
    });
    told.at.epoch = 12;
    [
        ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked: lives.collect() },
        ControlChange::SetNodeState {
            node: NodeId(4),
            node_state: NodeState::Fenced { incarnation: Incarnation::from_u128(4) },
        },
        ControlChange::AdvanceHomeVersion { tenant: tenant.to_owned(), past },
        ControlChange::TakeOfferWithRevisions {
            from: from.clone(),
            offer,
            revisions,
            replica_count: copies,
            seed,
        },
        ControlChange::FollowWithHistory { from, told, history, replica_count: copies, seed },
    ]
}

/// A later home sends the tenant's tokens, grants and quotas.
fn follow_with_access(tenant: &str, namespace: &str) -> ControlChange {
    let ControlChange::Follow { from, mut told, replica_count, seed } = follow(tenant, namespace) else {
        unreachable!("`follow` makes that variant")
    };
    told.at.epoch = 14;
    let access = Box::new(super::access::of_tenant(tenant));
    ControlChange::FollowWithAccess { from, told, history: Box::default(), access, replica_count, seed }
}

/// Another region became the home, and says so.
fn follow(tenant: &str, namespace: &str) -> ControlChange {
    let [eu, us, ap] = ["eu", "us", "ap"].map(region);
    let at = HomeVersion { epoch: 9, home: us.clone(), version: 300 };
    let topic = TopicTold {
        topic: "told".into(),
        birth: Birth { region: us.clone(), group: GroupId(3) },
        partitions: 2,
        retention: Retention::default(),
        delivery: DeliveryPolicy::default(),
    };
    let (regions, allowed) = (RegionSet::only([&eu, &us, &ap]), RegionSet::Everywhere);
    let namespaces = vec![NamespaceTold {
        namespace: namespace.to_owned(),
        regions,
        allowed,
        delivery: DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(5) },
        backlog: BacklogPolicy::Drop,
        topics: vec![topic],
    }];
    // It hands over at once, so that what follows is accepted here.
    let (tenant, base, heir) = (tenant.to_owned(), None, Some(eu));
    let (elsewhere, asked) = (Vec::new(), vec![namespace.to_owned()]);
    let told = Box::new(TenantTold { tenant, at, base, heir, namespaces, elsewhere, asked });
    ControlChange::Follow { from: us, told, replica_count: 1, seed: 5 }
}
