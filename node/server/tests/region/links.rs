//! Geo settings are durable, reach every partition, and are rejected if invalid.

use meridian_model::link::ShipFrom;
use meridian_model::{BatchBuilder, Codec, Message, Stamp};
use meridian_proto::admin as pb;
use meridian_proto::admin::admin_service_client::AdminServiceClient;
use meridian_proto::admin::geo_admin_service_client::GeoAdminServiceClient;
use meridian_proto::v1::publish_request::Payload;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::{ErrorReason, Failure, PublishRequest};
use meridian_sdk::admin::{Admin, LinkChange, LinkInfo, LinkToken, NewLink, NewTopic, RouteShape, TopicInfo};
use meridian_sdk::{Error, Reason, RegionSet};

use crate::cluster::{NODES, Region, Settings};
use crate::producer::channel;
use crate::wait::until;

type Name = meridian_sdk::Region;

fn name(text: &str) -> Name {
    Name::parse(text).expect("a region")
}

fn names<const N: usize>(texts: [&str; N]) -> [Name; N] {
    texts.map(name)
}

fn link(to: &str) -> NewLink {
    NewLink::new(name(to), vec![format!("{to}.example:7175")])
}

/// A cluster that is the region `eu`, and knows it.
async fn eu() -> Region {
    let region = Region::start_with(Settings { geo: Some("eu"), ..Settings::default() }).await;
    named(&region).await;
    region
}

async fn named(region: &Region) {
    let admin = region.client().admin();
    until("the cluster is a region", async || admin.list_links().await.ok()?.here).await;
}

async fn replicate(admin: &Admin, regions: &[Name], allowed: Option<&RegionSet>) -> u64 {
    let set = admin.set_namespace_regions("", "", regions, allowed, None).await;
    let (said, pending) = set.expect("the namespace is told");
    assert_eq!(pending, 0, "no partition is left behind");
    said.etag.parse().expect("a version")
}

/// Waits until every replica of the topic, on every running node, was told this at this control index.
async fn every_replica_knows(region: &Region, topic: &TopicInfo, version: u64, stamp: &Stamp) {
    until("every replica knows the regions of its namespace", async || {
        let knows = |node: u64| {
            topic.partitions.iter().all(|partition| {
                let group = region.registry(node).get(partition.group);
                let knows = group.and_then(|group| {
                    group.view().partition(|machine| {
                        let (here, index) = (machine.region(), machine.regions_control_index());
                        (here, machine.stamp_in_force(), index) == (Some(&name("eu")), Some(stamp), version)
                    })
                });
                knows == Some(true)
            })
        };
        region.running().into_iter().all(knows).then_some(())
    })
    .await;
}

/// CTL-1.
#[tokio::test(flavor = "multi_thread")]
async fn geo_settings_survive_a_leader_change_and_power_loss() {
    let mut region = eu().await;
    let admin = region.client().admin();
    let secret = NewLink {
        token: Some(LinkToken::new("a-secret")),
        accepted_tokens: vec![LinkToken::new("b-secret")],
        bytes_per_second: Some(1 << 20),
        ..link("us")
    };
    let us: LinkInfo = admin.add_link(secret).await.expect("added").expect("still there");
    assert!(us.shows_token && us.accepted_tokens == 1 && us.ship_from == ShipFrom::Retained, "{us:?}");
    let star = RouteShape::Star { centre: name("us"), around: names(["eu", "ap"]).into() };
    let routes = admin.set_routes(&star, 2).await.expect("set");
    assert_eq!((routes.epoch, routes.legs.len()), (2, 6));
    let allowed = RegionSet::only(&names(["eu", "us", "ap"]));
    replicate(&admin, &names(["eu", "us", "ap"]), Some(&allowed)).await;
    let said = async |region: &Region| {
        let admin = region.client().admin();
        let links = admin.list_links().await.expect("listed");
        (
            links,
            admin.get_routes().await.expect("shown"),
            admin.get_namespace_regions("", "").await.expect("shown"),
        )
    };
    let before = said(&region).await;
    assert_eq!((&before.0.links[..], &before.1), (&[us][..], &routes));

    let leader = region.control_leader().await;
    region.lose_power(leader).await;
    region.control_leader().await;
    assert_eq!(said(&region).await, before, "after the leader's death");
    region.start_node(leader).await;
    for node in NODES {
        region.lose_power(node).await;
    }
    for node in NODES {
        region.start_node(node).await;
    }
    region.formed().await;
    assert_eq!(said(&region).await, before, "after everybody's");
}

/// GEO-5: what binds a partition's messages is what its namespace said last, whoever leads.
#[tokio::test(flavor = "multi_thread")]
async fn namespace_regions_reach_every_partition() {
    let mut region = eu().await;
    let admin = region.client().admin();
    let create = async |admin: &Admin, topic: &str| {
        admin.create_topic(NewTopic::new(topic, 3)).await.expect("created").topic
    };
    let early = create(&admin, "early").await;
    admin.add_link(link("us")).await.expect("added");
    let version = replicate(&admin, &names(["eu", "us"]), None).await;
    let stamp = Stamp { regions: RegionSet::only(&names(["eu", "us"])), allowed: RegionSet::Everywhere };
    every_replica_knows(&region, &early, version, &stamp).await;
    let late = create(&admin, "late").await;
    every_replica_knows(&region, &late, version, &stamp).await;

    let leader = region.leader(&early).await;
    region.kill(leader).await;
    let allowed = RegionSet::only(&names(["eu"]));
    let version = replicate(&admin, &names(["eu"]), Some(&allowed)).await;
    let stamp = Stamp { regions: allowed.clone(), allowed };
    every_replica_knows(&region, &early, version, &stamp).await;
    region.start_node(leader).await;
    for topic in [&early, &late] {
        every_replica_knows(&region, topic, version, &stamp).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_the_wrong_region_stops_and_names_both() {
    let mut region = eu().await;
    region.kill(3).await;
    region.tell_region(Some("us"));
    region.start_node(3).await;
    let why = region.failure(3).await;
    assert!(why.contains("this node is \"us\"") && why.contains("is the region \"eu\""), "{why}");
    assert!(why.contains("region = \"eu\""), "it says what to do: {why}");
    region.kill(3).await;
    region.tell_region(None);
    region.start_node(3).await;
    region.formed().await;
}

/// The reason and the field of a refusal.
fn refused<T: std::fmt::Debug>(refused: Result<T, Error>) -> (Reason, String) {
    let error = refused.expect_err("refused");
    let field = match &error {
        Error::Refused(refused) => refused.metadata.get("field").cloned().unwrap_or_default(),
        _ => String::new(),
    };
    (error.refusal().expect("by the region"), field)
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_geo_requests_are_refused_with_a_reason() {
    let region = eu().await;
    let admin = region.client().admin();
    let invalid = |field: &str| (Reason::InvalidArgument, field.to_owned());
    let plain = |reason| (reason, String::new());
    let token = |text: &str| vec![LinkToken::new(text)];
    admin.add_link(link("us")).await.expect("added");
    let many = (0..3).flat_map(|number| token(&format!("t{number}"))).collect();
    let nowhere = NewLink { endpoints: vec!["us".into()], ..link("ap") };
    for (bad, expected) in [
        (link("eu"), invalid("region")),
        (nowhere, invalid("endpoints")),
        (NewLink { endpoints: Vec::new(), ..link("ap") }, invalid("endpoints")),
        (NewLink { token: Some(LinkToken::new("a b")), ..link("ap") }, invalid("token")),
        (NewLink { accepted_tokens: many, ..link("ap") }, invalid("accepted_tokens")),
        (NewLink { accepted_tokens: token("a b"), ..link("ap") }, invalid("accepted_tokens")),
        (NewLink { bytes_per_second: Some(0), ..link("ap") }, invalid("bytes_per_second")),
        (link("us"), plain(Reason::AlreadyExists)),
    ] {
        assert_eq!(refused(admin.add_link(bad.clone()).await), expected, "{bad:?}");
    }
    let stale = LinkChange { paused: Some(true), etag: Some("1".into()), ..LinkChange::default() };
    assert_eq!(refused(admin.update_link(&name("us"), stale.clone()).await), plain(Reason::Conflict));
    let unknown = refused(admin.update_link(&name("ap"), stale).await);
    assert_eq!(unknown, (Reason::NotFound, "region".into()));

    let set = async |namespace: &str, regions: &[Name], allowed: Option<&RegionSet>| {
        refused(admin.set_namespace_regions("", namespace, regions, allowed, None).await)
    };
    assert_eq!(set("", &names(["us"]), None).await, invalid("regions"), "the own one is missing");
    let only_here = RegionSet::only(&names(["eu"]));
    assert_eq!(
        set("", &names(["eu", "us"]), Some(&only_here)).await,
        invalid("regions"),
        "not allowed there"
    );
    assert_eq!(set("", &names(["eu", "ap"]), None).await, plain(Reason::Conflict), "no link");
    assert_eq!(set("nowhere", &names(["eu"]), None).await, plain(Reason::NotFound));
    replicate(&admin, &names(["eu", "us"]), None).await;
    assert_eq!(refused(admin.remove_link(&name("us"), None).await), plain(Reason::Conflict), "it is needed");

    let mesh = RouteShape::Mesh(names(["eu", "us"]).into());
    assert_eq!(refused(admin.set_routes(&mesh, 1).await), plain(Reason::Conflict), "the epoch in force");
    let twice = RouteShape::Mesh(names(["eu", "us", "eu"]).into());
    assert_eq!(refused(admin.set_routes(&twice, 2).await), invalid("shape"));
    let away = RouteShape::Mesh(names(["us", "ap"]).into());
    assert_eq!(refused(admin.set_routes(&away, 2).await), invalid("legs"), "not about this region");
    let around = RouteShape::Star { centre: name("ap"), around: names(["eu", "us"]).into() };
    assert_eq!(
        refused(admin.set_routes(&around, 2).await),
        plain(Reason::Conflict),
        "it strands a namespace"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_a_region_has_no_links() {
    let region = Region::start().await;
    let admin = region.client().admin();
    assert_eq!(admin.list_links().await.expect("listed").here, None);
    let error = admin.add_link(link("us")).await.expect_err("refused");
    assert!(error.refusal() == Some(Reason::Conflict) && error.to_string().contains("[geo]"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_contain_no_link_tokens() {
    let region = eu().await;
    let mut geo = GeoAdminServiceClient::new(channel(&region.address(2)));
    let add = pb::AddLinkRequest {
        region: "us".into(),
        endpoints: vec!["us.example:7175".into()],
        token: "a-secret".into(),
        accepted_tokens: vec!["b-secret".into()],
        ..Default::default()
    };
    let added = geo.add_link(add).await.expect("added").into_inner();
    let pause = pb::UpdateLinkRequest { region: "us".into(), paused: Some(true), ..Default::default() };
    let updated = geo.update_link(pause).await.expect("updated").into_inner();
    let listed = geo.list_links(pb::ListLinksRequest {}).await.expect("listed").into_inner();
    assert!(listed.links[0].paused && listed.links[0].shows_token, "{listed:?}");
    let answers = format!("{added:?} {updated:?} {listed:?}");
    assert!(answers.contains("us.example:7175") && !answers.contains("secret"), "{answers}");
}

/// What is said of batches for regions that their namespace does not replicate to, or not by that way.
pub(crate) async fn refusals(region: &Region) -> Vec<(ErrorReason, &'static str, Failure)> {
    named(region).await;
    let admin = region.client().admin();
    admin.create_namespace("default", "linked").await.expect("created");
    admin.create_topic(NewTopic::new("linked/t", 1)).await.expect("created");
    admin.add_link(link("us")).await.expect("added");
    let star = RouteShape::Star { centre: name("us"), around: names(["eu", "ap"]).into() };
    admin.set_routes(&star, 2).await.expect("set");
    let all = names(["eu", "us", "ap"]);
    admin.set_namespace_regions("", "linked", &all, None, None).await.expect("told");
    let mut publish = PublishServiceClient::new(channel(&region.address(2)));
    let mut told = Vec::new();
    for (reason, how, regions) in [
        (ErrorReason::RegionNotReplicated, "a batch for a region of no link", names(["us", "mars"])),
        (ErrorReason::RegionOmitsHop, "a batch that leaves out the centre of the star", names(["eu", "ap"])),
    ] {
        let request = for_regions("linked/t", &regions);
        let failure = until("a node that knows the namespace answers", async || {
            let status = publish.publish(request.clone()).await.err()?;
            Failure::told_by(&status).filter(|failure| failure.reason() == reason)
        })
        .await;
        told.push((reason, how, failure));
    }
    let metadata =
        |failure: &Failure| (failure.metadata.get("region").cloned(), failure.metadata.get("hop").cloned());
    assert_eq!(metadata(&told[0].2), (Some("mars".into()), None));
    assert_eq!(metadata(&told[1].2), (Some("ap".into()), Some("us".into())));
    let stored = publish.publish(for_regions("linked/t", &names(["us", "ap"]))).await;
    assert_eq!(
        stored.expect("stored").into_inner().ack.map(|ack| ack.base_offset),
        Some(0),
        "nothing before it"
    );
    // Nobody is there to take over, so nobody changes anything.
    admin.move_home("default", &name("us")).await.expect("it goes to us");
    let mut admin = AdminServiceClient::new(channel(&region.address(2)));
    let grow = pb::AddPartitionsRequest { topic: "linked/t".into(), total: 2, ..Default::default() };
    let elsewhere =
        Failure::told_by(&admin.add_partitions(grow).await.expect_err("refused")).expect("a reason");
    assert_eq!(elsewhere.metadata.get("home").map(String::as_str), Some("us"));
    told.push((ErrorReason::OtherHome, "a change of a topic whose home is another region", elsewhere));
    told
}

fn for_regions(topic: &str, regions: &[Name]) -> PublishRequest {
    let mut builder = BatchBuilder::new(Codec::None).regions(regions);
    builder.push(&Message::new("narrowed"));
    let batch = builder.build().expect("a batch").into_bytes();
    let payload = Some(Payload::Batch(batch));
    PublishRequest { topic: topic.into(), partition: Some(0), payload, ..Default::default() }
}
