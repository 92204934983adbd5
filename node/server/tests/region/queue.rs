//! A work queue for tests: a subscription named [`NAME`], its messages, and its state.

use bytes::Bytes;
use meridian_model::{Batch, Offset, batch};
use meridian_sdk::admin::{NewSubscription, Standing, SubscriptionSettings, TopicInfo};
use meridian_sdk::consumer::Pulled;
use meridian_sdk::{Client, Message, Start, SubscriptionId, SubscriptionRules};

use crate::cluster::Region;
use crate::wait::{PATIENCE, until};

/// The name of the subscription.
pub(crate) const NAME: &str = "workers";

/// Settings with a lease that outlasts the test.
pub(crate) fn unlimited() -> SubscriptionSettings {
    let rules = SubscriptionRules { lease_ms: 3_600_000, ..SubscriptionRules::default() };
    SubscriptionSettings { rules, ..SubscriptionSettings::default() }
}

/// Settings under which the first failed attempt sends a message to `dead`.
pub(crate) fn one_attempt(dead: &str) -> SubscriptionSettings {
    let rules = SubscriptionRules { attempts_max: Some(1), ..unlimited().rules };
    SubscriptionSettings { rules, dead_letter_topic: Some(dead.into()), ..unlimited() }
}

pub(crate) async fn subscribe(
    client: &Client,
    topic: &str,
    settings: SubscriptionSettings,
) -> SubscriptionId {
    let new = NewSubscription { start: Start::Earliest, settings, ..NewSubscription::new(topic, NAME) };
    client.admin().create_subscription(new).await.expect("a subscription").subscription.id
}

/// Publishes `count` messages whose bodies are the numbers from 0.
pub(crate) async fn publish(client: &Client, topic: &str, count: u64) {
    let messages = (0..count).map(|number| Message::new(number.to_string())).collect();
    client.publish_once(topic, Some(0), messages).await.expect("published");
}

/// Pulls until `count` messages have come.
pub(crate) async fn pull(client: &Client, topic: &str, count: usize) -> Vec<Pulled> {
    let mut pulled = Vec::new();
    until("the messages are pulled", async || {
        let missing = (count - pulled.len()) as u32;
        pulled.extend(client.pull(topic, NAME, missing, PATIENCE / 6, None).await.expect("answered"));
        (pulled.len() == count).then_some(())
    })
    .await;
    pulled
}

pub(crate) fn ids(pulled: &[Pulled]) -> Vec<Bytes> {
    pulled.iter().map(|message| message.ack_id.clone()).collect()
}

/// Pulls `count` messages and nacks each.
pub(crate) async fn fail(client: &Client, topic: &str, count: usize) {
    for ids in ids(&pull(client, topic, count).await).chunks(1_000) {
        let outcomes = client.refuse(topic, NAME, ids.to_vec()).await.expect("answered");
        assert_eq!(outcomes.iter().find(|outcome| outcome.is_err()).map(|error| format!("{error:?}")), None);
    }
}

/// The state of the subscription in partition 0, once it satisfies `holds`.
pub(crate) async fn standing(
    client: &Client,
    topic: &str,
    what: &str,
    holds: impl Fn(&Standing) -> bool,
) -> Standing {
    until(what, async || {
        let found = client.admin().get_subscription(topic, NAME).await.ok()?;
        found.partitions.into_iter().next()?.standing.ok().flatten().filter(&holds)
    })
    .await
}

/// The batches of partition 0, with everything acknowledged before the call.
pub(crate) async fn batches(region: &Region, topic: &TopicInfo) -> Vec<Batch> {
    until("the leader is read", async || {
        let group = region.group(region.leader(topic).await, topic)?;
        group.linearizable(PATIENCE / 6).await.ok()?;
        let (mut next, mut batches) = (Offset(0), Vec::new());
        while next < group.view().applied().end {
            for stored in group.view().read(next, usize::MAX).await.ok()? {
                next = stored.base.plus(u64::from(stored.count));
                batches.push(Batch::verify(stored.bytes).expect("a batch"));
            }
        }
        Some(batches)
    })
    .await
}

/// The numbers in the bodies of partition 0 of these topics, sorted.
pub(crate) async fn numbers(region: &Region, topics: &[&TopicInfo]) -> Vec<u64> {
    let mut numbers = Vec::new();
    for topic in topics {
        for stored in batches(region, topic).await {
            let messages = batch::decode_messages(&stored).expect("messages");
            let number =
                |message: &Message| String::from_utf8_lossy(&message.body).parse::<u64>().expect("a number");
            numbers.extend(messages.iter().map(number));
        }
    }
    numbers.sort_unstable();
    numbers
}
