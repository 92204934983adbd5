//! Namespace and topic settings replicate from a tenant's home region to a linked region.

use meridian_sdk::admin::{LinkChange, LinkToken, NewLink, NewTopic};
use meridian_sdk::{Message, Reason};

use crate::cluster::{NODES, Region, Settings};
use crate::wait::until;

type Name = meridian_sdk::Region;

pub(crate) fn name(text: &str) -> Name {
    Name::parse(text).expect("a region")
}

/// `eu` and `us`, linked to each other.
pub(crate) async fn linked() -> (Region, Region) {
    let start = async |name| Region::start_with(Settings { geo: Some(name), ..Settings::default() }).await;
    let (eu, us) = (start("eu").await, start("us").await);
    link(&eu, &us, "us").await;
    link(&us, &eu, "eu").await;
    (eu, us)
}

/// Adds the link from `here` to `there`, which is the region `other`.
pub(crate) async fn link(here: &Region, there: &Region, other: &str) {
    let admin = here.client().admin();
    until("the cluster is a region", async || admin.list_links().await.ok()?.here).await;
    let token = || LinkToken::new("a-secret");
    let endpoints = NODES.map(|node| there.geo_address(node)).into();
    let link = NewLink {
        token: Some(token()),
        accepted_tokens: vec![token()],
        ..NewLink::new(name(other), endpoints)
    };
    admin.add_link(link).await.expect("added");
}

pub(crate) async fn share(region: &Region) {
    let admin = region.client().admin();
    admin.create_namespace("default", "shop").await.expect("created");
    let both = [name("eu"), name("us")];
    admin.set_namespace_regions("", "shop", &both, None, None).await.expect("told");
}

pub(crate) async fn create(region: &Region, topic: &str, partitions: u32) -> Result<(), Reason> {
    let created = region.client().admin().create_topic(NewTopic::new(topic, partitions)).await;
    created.map(drop).map_err(|error| error.refusal().expect("by the region"))
}

/// Waits until a region has the topic with so many partitions.
pub(crate) async fn appears(region: &Region, topic: &str, partitions: usize) {
    let admin = region.client().admin();
    until(&format!("{topic} with {partitions} partitions"), async || {
        let known = admin.get_topic(topic).await.ok()?;
        (known.partitions.len() == partitions && !known.deleting).then_some(())
    })
    .await;
}

async fn home(region: &Region) -> Option<(String, u64)> {
    let homes = region.client().admin().list_homes().await.ok()?.homes;
    homes.first().map(|home| (home.home.to_string(), home.epoch))
}

/// CTL-1 between regions; Pulsar #11376 and PIP-433: policies that do not reach the other side.
#[tokio::test(flavor = "multi_thread")]
async fn pulsar_11376_namespace_settings_replicate_to_the_other_region() {
    let (mut eu, us) = linked().await;
    share(&eu).await;
    create(&eu, "shop/orders", 2).await.expect("created");
    appears(&us, "shop/orders", 2).await;
    eu.client().admin().add_partitions("shop/orders", 3).await.expect("grown");
    appears(&us, "shop/orders", 3).await;

    // Messages follow without another word.
    let producer = eu.client().producer("shop/orders").build().await.expect("opened");
    producer.send(Message::new("an order")).await.expect("taken").await.expect("stored");
    let end = async || {
        let topic = us.client().admin().get_topic("shop/orders").await.ok()?;
        let stored = |partition: &meridian_sdk::admin::PartitionInfo| {
            let group = NODES.iter().find_map(|node| us.registry(*node).get(partition.group))?;
            group.view().partition(|machine| machine.end().0)
        };
        (topic.partitions.iter().filter_map(stored).sum::<u64>() == 1).then_some(())
    };
    until("the message is there", end).await;

    assert_eq!(create(&us, "shop/more", 1).await, Err(Reason::OtherHome));
    create(&us, "local", 1).await.expect("what stays at home is its own");

    let leader = eu.control_leader().await;
    eu.kill(leader).await;
    create(&eu, "shop/later", 1).await.expect("created");
    appears(&us, "shop/later", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn home_moves_and_a_lost_home_finds_its_topics_orphaned() {
    let (eu, us) = linked().await;
    share(&eu).await;
    create(&eu, "shop/a", 1).await.expect("created");
    appears(&us, "shop/a", 1).await;
    eu.client().admin().move_home("default", &name("us")).await.expect("handed over");
    until("us is the home, and eu knows", async || (home(&eu).await? == ("us".into(), 2)).then_some(()))
        .await;
    assert_eq!(create(&eu, "shop/b", 1).await, Err(Reason::OtherHome));
    create(&us, "shop/b", 1).await.expect("created");
    appears(&eu, "shop/b", 1).await;

    // Nothing of us reaches eu any more.
    let pause = |paused| LinkChange { paused: Some(paused), ..LinkChange::default() };
    us.client().admin().update_link(&name("eu"), pause(true)).await.expect("paused");
    create(&us, "shop/alone", 1).await.expect("created");
    eu.client().admin().promote_home("default").await.expect("promoted");
    create(&eu, "shop/new", 1).await.expect("created");
    appears(&us, "shop/new", 1).await;
    let orphans = until("us steps down", async || {
        let homes = us.client().admin().list_homes().await.ok()?.homes;
        Some(homes.first()?.orphaned_topics.clone()).filter(|orphans| !orphans.is_empty())
    })
    .await;
    assert_eq!(orphans, ["tenants/default/namespaces/shop/topics/alone"]);
    let producer = us.client().producer("shop/alone").build().await.expect("opened");
    let refused = producer.send(Message::new("an order")).await.expect("taken").await.expect_err("read-only");
    assert_eq!(refused.refusal(), Some(Reason::OtherHome));
    us.client().admin().update_link(&name("eu"), pause(false)).await.expect("resumed");
    us.client().admin().settle_orphaned_topic("shop/alone", true).await.expect("adopted");
    appears(&eu, "shop/alone", 1).await;
}
