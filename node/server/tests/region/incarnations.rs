//! Two regions tell topics of one name apart: after a deletion behind a cut link, and after a home lost its disks.

use meridian_model::NodeId;
use meridian_sdk::admin::{LinkChange, NewSubscription, SubscriptionSettings};
use meridian_sdk::{Item, Message, Reason, Start};

use crate::cluster::{NODES, Region};
use crate::homes::{appears, create, link, linked, name, share};
use crate::wait::until;

const TOPIC: &str = "shop/t";

async fn publish(region: &Region, bodies: &[&'static str]) {
    let producer = region.client().producer(TOPIC).build().await.expect("opened");
    for body in bodies {
        producer.send(Message::new(*body)).await.expect("taken").await.expect("stored");
    }
}

/// The messages of the topic's only partition, sorted.
async fn bodies(region: &Region) -> Option<Vec<String>> {
    let client = region.client();
    let reader = client.reader(TOPIC).partition(0).start(Start::Earliest).replica(NodeId(NODES[0]));
    let (mut reader, mut bodies) = (reader.open().await.ok()?, Vec::new());
    while let Some(item) = reader.next().await {
        let Item::Record(record) = item.ok()? else { panic!("messages were skipped") };
        bodies.push(String::from_utf8_lossy(&record.body).into_owned());
    }
    bodies.sort();
    Some(bodies)
}

async fn holds(region: &Region, expected: &[&str]) {
    until(&format!("the topic holds {expected:?}"), async || {
        (bodies(region).await? == expected).then_some(())
    })
    .await;
}

async fn pause(region: &Region, to: &str, paused: bool) {
    let admin = region.client().admin();
    admin
        .update_link(&name(to), LinkChange { paused: Some(paused), ..LinkChange::default() })
        .await
        .expect("set");
    until("every node has the setting", async || {
        let status = admin.geo_status().await.ok().filter(|status| status.silent.is_empty())?;
        let mut links = status.nodes.values().flat_map(|node| &node.links);
        links.all(|link| (link.state == "paused") == paused).then_some(())
    })
    .await;
}

/// Waits until a region's messages are refused because the other one has another topic of that name.
async fn is_refused(region: &Region) {
    until("the link reports another topic", async || {
        let status = region.client().admin().geo_status().await.ok()?;
        let mut links = status.nodes.values().flat_map(|node| &node.links);
        links.any(|link| link.detail.contains("a different topic")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_recreated_behind_a_cut_link_gets_nothing_of_the_old_one() {
    let (eu, us) = linked().await;
    share(&eu).await;
    create(&eu, TOPIC, 1).await.expect("created");
    appears(&us, TOPIC, 1).await;
    pause(&eu, "us", true).await;
    pause(&us, "eu", true).await;
    let settings = SubscriptionSettings { replicated: true, ..SubscriptionSettings::default() };
    let old = NewSubscription { settings, ..NewSubscription::new(TOPIC, "old") };
    us.client().admin().create_subscription(old).await.expect("created");
    publish(&us, &["old"]).await;
    let admin = eu.client().admin();
    admin.delete_topic(TOPIC).await.expect("deleted");
    until("the name is free", async || create(&eu, TOPIC, 1).await.ok()).await;
    publish(&eu, &["new in eu"]).await;

    // The follower ships first, so it has not heard of the deletion.
    pause(&us, "eu", false).await;
    is_refused(&us).await;
    assert_eq!(us.client().admin().geo_status().await.expect("answered").lag_messages("eu"), 1);
    let audit = us.client().admin().compare_logs(TOPIC, 0, &name("eu")).await;
    assert_eq!(audit.expect_err("another topic").refusal(), Some(Reason::NotFound));

    let before = us.client().admin().get_topic(TOPIC).await.expect("there").partitions[0].group;
    pause(&eu, "us", false).await;
    until("the follower has the new topic", async || {
        (us.client().admin().get_topic(TOPIC).await.ok()?.partitions[0].group != before).then_some(())
    })
    .await;
    holds(&us, &["new in eu"]).await;
    publish(&us, &["new in us"]).await;
    holds(&eu, &["new in eu", "new in us"]).await;
    let missing = admin.get_subscription(TOPIC, "old").await.expect_err("it belonged to the old topic");
    assert_eq!(missing.refusal(), Some(Reason::NotFound));
    assert_eq!(admin.geo_status_with_levels().await.expect("answered").1.of("us"), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn reinstalled_home_leaves_an_orphan_that_can_be_adopted() {
    let (mut eu, us) = linked().await;
    share(&eu).await;
    create(&eu, "shop/first", 1).await.expect("created");
    create(&eu, TOPIC, 1).await.expect("created");
    appears(&us, TOPIC, 1).await;
    publish(&us, &["acked"]).await;

    for node in NODES {
        eu.kill(node).await;
        eu.replace_disk(node);
    }
    for node in NODES {
        eu.start_node(node).await;
    }
    eu.formed().await;
    link(&eu, &us, "us").await;
    share(&eu).await;
    for topic in [TOPIC, "shop/second", "shop/third"] {
        create(&eu, topic, 1).await.expect("created");
    }
    appears(&us, "shop/third", 1).await;
    publish(&eu, &["later"]).await;
    is_refused(&eu).await;
    let admin = us.client().admin();
    let orphans = admin.list_homes().await.expect("listed").homes.remove(0).orphaned_topics;
    assert_eq!(
        orphans,
        ["first", "t"].map(|topic| format!("tenants/default/namespaces/shop/topics/{topic}"))
    );
    holds(&us, &["acked"]).await;

    admin.settle_orphaned_topic(TOPIC, true).await.expect("adopted");
    holds(&eu, &["acked", "later"]).await;
    holds(&us, &["acked", "later"]).await;
}
