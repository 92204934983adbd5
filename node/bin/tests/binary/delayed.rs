//! Delayed messages are kept on disk, so they do not increase a node's memory use at startup.

use std::time::{Duration, Instant};

use meridian_sdk::admin::{NewSubscription, NewTopic};
use meridian_sdk::{Client, ClientConfig, Message};

use crate::process::{PATIENCE, Server};
use crate::serve::SingleNode;
use crate::victim::resident_kib;

const PENDING: u64 = 20_000;
/// The most memory that the delayed messages may add, in KiB.
const GROWN_KIB_MAX: u64 = 24 * 1024;

/// Publishes delayed messages, each with a different delivery time.
async fn publish(client: &Client, pending: u64) {
    let producer = client.producer("later").build().await.expect("opens");
    for nth in 0..pending {
        let after = Duration::from_millis(24 * 3_600_000 + nth);
        producer.send(Message::new("later").deliver_after(after)).await.expect("taken in");
    }
    producer.close().await.expect("stored");
}

async fn delayed(client: &Client) -> Option<u64> {
    let found = client.admin().get_subscription("later", "s").await.ok()?;
    let state = found.partitions.into_iter().next()?.standing.ok().flatten()?;
    Some(state.delayed_messages)
}

/// Starts a node and waits until it reports `pending` delayed messages. Returns it with its resident memory in KiB and
/// the startup time.
async fn started(lone: &SingleNode, client: &Client, pending: u64) -> (Server, u64, Duration) {
    let begun = Instant::now();
    let server = lone.serve("");
    while delayed(client).await != Some(pending) {
        assert!(begun.elapsed() < PATIENCE, "{pending} are not there");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let took = begun.elapsed();
    let kib = resident_kib(server.pid());
    (server, kib, took)
}

#[tokio::test(flavor = "multi_thread")]
async fn delayed_messages_do_not_increase_startup_memory() {
    let asked = std::env::var("MERIDIAN_DELAYED").ok().and_then(|count| count.parse().ok());
    let pending = asked.unwrap_or(PENDING);
    let lone = SingleNode::new();
    let server = lone.serve("");
    lone.ready();
    let client = Client::new(ClientConfig::new([lone.address(0)])).expect("a client");
    client.admin().create_topic(NewTopic::new("later", 1)).await.expect("created");
    client.admin().create_subscription(NewSubscription::new("later", "s")).await.expect("created");
    assert_eq!(server.stop(), Some(0));

    let (server, without, _) = started(&lone, &client, 0).await;
    publish(&client, pending).await;
    let taking_in = resident_kib(server.pid()).saturating_sub(without);
    assert_eq!(server.stop(), Some(0));
    let (server, with, took) = started(&lone, &client, pending).await;
    println!(
        "{pending} delayed messages: {taking_in} KiB more after they were taken in; started again in {took:.2?} with \
         {with} KiB, {without} without them"
    );
    assert!(with < without + GROWN_KIB_MAX, "{with} KiB with them, {without} without");
    assert_eq!(server.stop(), Some(0));
}
