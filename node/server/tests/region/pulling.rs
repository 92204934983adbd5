//! Pulls across partitions, which together may supply more messages than the pull returns.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_sdk::admin::{NewSubscription, NewTopic};
use meridian_sdk::{Client, Message, Start};

use crate::cluster::Region;

const PARTITIONS: u32 = 3;
const MESSAGES: usize = 9;
/// Far less than a lease.
const WAIT: Duration = Duration::from_secs(10);

/// A topic with three messages in each of three partitions, and a subscription that has seen none of them.
async fn topic(client: &Client, name: &str) {
    client.admin().create_topic(NewTopic::new(name, PARTITIONS)).await.expect("a topic");
    for partition in 0..PARTITIONS {
        let messages = (0..3).map(|number| Message::new(format!("{partition} {number}"))).collect();
        client.publish_once(name, Some(partition), messages).await.expect("published");
    }
    let new = NewSubscription { start: Start::Earliest, ..NewSubscription::new(name, "work") };
    client.admin().create_subscription(new).await.expect("a subscription");
}

async fn settled(client: &Client, topic: &str, ids: Vec<bytes::Bytes>) {
    let acked = client.acknowledge(topic, "work", ids).await.expect("answered");
    assert!(acked.iter().all(Result::is_ok), "{acked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn surplus_of_a_pull_goes_to_the_next_pull_as_a_first_attempt() {
    let region = Region::start().await;
    let client = region.client();
    topic(&client, "spread").await;
    let mut seen = BTreeSet::new();
    for _ in 0..MESSAGES {
        let pulled = client.pull("spread", "work", 1, WAIT, None).await.expect("answered");
        let [message] = &pulled[..] else { panic!("{} instead of one: {pulled:?}", pulled.len()) };
        assert_eq!(message.attempt, 1, "{message:?}");
        assert!(seen.insert((message.partition, message.offset)), "twice: {message:?}");
        settled(&client, "spread", vec![message.ack_id.clone()]).await;
    }
    let left = client.pull("spread", "work", 1, Duration::from_millis(100), None).await.expect("answered");
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pulls_return_disjoint_messages() {
    let region = Region::start().await;
    let (first, second) = (region.client(), region.client());
    topic(&first, "shared").await;
    let held = first.pull("shared", "work", 4, WAIT, None).await.expect("answered");
    assert!((1..=4).contains(&held.len()), "{held:?}");
    let mut others = Vec::new();
    while held.len() + others.len() < MESSAGES {
        let pulled = second.pull("shared", "work", 2, WAIT, None).await.expect("answered");
        assert!((1..=2).contains(&pulled.len()), "{pulled:?}");
        others.extend(pulled);
    }
    let places: BTreeSet<_> = held.iter().chain(&others).map(|m| (m.partition, m.offset)).collect();
    assert_eq!(places.len(), MESSAGES, "each message is somebody's");
    settled(&second, "shared", others.into_iter().map(|message| message.ack_id).collect()).await;
    settled(&first, "shared", held.into_iter().map(|message| message.ack_id).collect()).await;
}
