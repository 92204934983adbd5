//! A region is restored from the image of one disk, older than what it had acknowledged and shipped: it goes on, the link
//! too, and other regions get nothing twice (GEO-3).

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use meridian_harness::cluster::{Cluster, READY_MAX, Setup, binary};
use meridian_harness::regions::Regions;
use meridian_harness::{shell, wait};
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, Item, Message, Start};

const TOPIC: &str = "orders";
const PATIENCE: Duration = Duration::from_secs(60);
const CONSENT: &str = "--i-accept-that-acknowledged-messages-may-be-lost";

async fn publish(client: &Client, name: &str, count: u64) -> Result<()> {
    let producer = client.producer(TOPIC).build().await?;
    for number in 0..count {
        producer.send(Message::new(format!("{name}-{number}"))).await?.await?;
    }
    Ok(())
}

/// How often each message is there, by what it is called before its number.
async fn read(client: &Client) -> Result<BTreeMap<String, u64>> {
    let mut reader = client.reader(TOPIC).start(Start::Earliest).open().await?;
    let mut found = BTreeMap::<String, u64>::new();
    while let Some(item) = reader.next().await {
        let Item::Record(record) = item? else { bail!("messages are skipped") };
        let body = String::from_utf8_lossy(&record.body).into_owned();
        *found.entry(body).or_default() += 1;
    }
    ensure!(found.values().all(|count| *count == 1), "something is there twice: {found:?}");
    let mut names = BTreeMap::<String, u64>::new();
    for body in found.into_keys() {
        let (name, _) = body.rsplit_once('-').context("a message without a number")?;
        *names.entry(name.to_owned()).or_default() += 1;
    }
    Ok(names)
}

async fn ends_at(client: &Client, end: u64) -> Result<()> {
    wait::until(&format!("the log to end at {end}"), PATIENCE, async || {
        (client.end_offset(TOPIC, 0, true).await.ok()?.0 == end).then_some(())
    })
    .await
}

/// Puts an image in the place of a node's data, tells it that the others are lost, and starts all of them.
async fn restore(cluster: &Cluster, from: u64, image: &str) -> Result<()> {
    let ids = cluster.ids();
    for id in &ids {
        let mut node = cluster.node(*id)?;
        node.kill()?;
        node.disk().wipe()?;
    }
    let (data, config) = {
        let node = cluster.node(from)?;
        (node.disk().data().display().to_string(), node.file("toml").display().to_string())
    };
    shell::run("cp", &["-a", &format!("{image}/."), &data])?;
    let lost: Vec<String> = ids.iter().filter(|id| **id != from).map(ToString::to_string).collect();
    let program = binary()?.display().to_string();
    let said =
        shell::run(&program, &["unsafe-recover", "--config", &config, "--lost", &lost.join(","), CONSENT])?;
    ensure!(said.contains("continues on this node alone"), "{said}");
    for id in &ids {
        cluster.node(*id)?.start()?;
        cluster.await_ready(*id, READY_MAX).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_restored_from_an_old_disk_ships_on_and_nothing_twice() -> Result<()> {
    let regions = Regions::start("restored", &["eu", "us"], Setup::default()).await?;
    regions.link().await?;
    regions.create_topic(NewTopic::new(TOPIC, 1)).await?;
    let (eu, us) = (regions.cluster("eu")?.client(41)?, regions.cluster("us")?.client(42)?);
    publish(&us, "before", 200).await?;
    publish(&eu, "other", 50).await?;
    ends_at(&us, 250).await?;
    ends_at(&eu, 250).await?;

    // The image is of one disk, of a moment at which everything was there.
    let cluster = regions.cluster("us")?;
    let from = cluster.ids()[0];
    let image = cluster.node(from)?.file("image").display().to_string();
    {
        let mut node = cluster.node(from)?;
        node.shut_down()?;
        shell::run("cp", &["-a", &node.disk().data().display().to_string(), &image])?;
        node.start()?;
    }
    cluster.await_ready(from, READY_MAX).await?;
    publish(&us, "lost", 100).await?;
    ends_at(&eu, 350).await?;

    restore(cluster, from, &image).await?;
    ends_at(&us, 250).await?;
    publish(&us, "after", 70).await?;
    ends_at(&us, 320).await?;
    ends_at(&eu, 420).await?;
    let named =
        |names: &[(&str, u64)]| names.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
    let here: BTreeMap<String, u64> = named(&[("after", 70), ("before", 200), ("other", 50)]);
    ensure!(read(&us).await? == here, "us has something else");
    let there: BTreeMap<String, u64> = named(&[("after", 70), ("before", 200), ("lost", 100), ("other", 50)]);
    ensure!(read(&eu).await? == there, "eu has something else");
    // And the other way too.
    publish(&eu, "again", 30).await?;
    ends_at(&us, 350).await?;
    println!(
        "restored 100 messages back: 70 new ones came once, 100 that us lost are in eu, the link ships both ways"
    );
    regions.finish();
    Ok(())
}
