//! Settings changed with work in flight: the number of partitions, and the dead-letter topic.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use meridian_checker::Record;
use meridian_sdk::admin::{NewSubscription, SubscriptionSettings};
use meridian_sdk::{Client, Reason, Start, SubscriptionRules};

use crate::deployment::Deployment;
use crate::ledger::{Ledger, compare, read};
use crate::operator::{HOME, Operator};
use crate::retry::retry;

const SUBSCRIPTION: &str = "failing";
/// Messages refused before each change of the dead-letter topic: more than a node moves at once.
const REFUSED_AT_ONCE: u32 = 300;

impl<D: Deployment> Operator<'_, D> {
    pub(crate) async fn add_partitions(&mut self) -> Result<()> {
        let before = self.chance.between(1, 2) as u32;
        let after = before + self.chance.between(1, 2) as u32;
        let (ledger, admin) = (self.create_topic("grown", before).await?, self.client(HOME)?.admin());
        let mut publishers = Vec::new();
        for region in self.all_regions() {
            let mut publisher = self.start_publisher(&ledger, region).await?;
            publisher.await_acks(4).await?;
            publishers.push(publisher);
        }
        retry("partitions to be added", async || {
            let added = admin.add_partitions(ledger.topic(), after).await;
            // An earlier attempt may have succeeded without an answer.
            ensure!(admin.get_topic(ledger.topic()).await?.partitions.len() == after as usize, "{added:?}");
            Ok(())
        })
        .await?;
        for region in self.all_regions() {
            self.await_partitions(ledger.topic(), region, after).await?;
            let from = ledger.acked();
            retry("a message in a new partition", async || {
                self.publish(&ledger, region, 16).await?;
                let reached = ledger.since(from).iter().any(|m| m.origin == region && m.partition >= before);
                ensure!(reached, "region {region} publishes to the first {before} only");
                Ok(())
            })
            .await?;
        }
        for publisher in publishers {
            publisher.stop().await?;
        }
        self.close_topic(ledger, self.all_regions()).await
    }

    /// Every message fails its only attempt, and must end up in exactly one of the dead-letter topics.
    pub(crate) async fn change_dead_letter_topic(&mut self) -> Result<()> {
        let (jobs, client) = (self.create_topic("jobs", 2).await?, self.client(HOME)?);
        let mut destinations = Vec::new();
        for _ in 0..3 {
            destinations.push(self.create_topic("dead", 1).await?);
        }
        let (topic, admin) = (jobs.topic(), client.admin());
        retry("the subscription to be created", async || {
            let (settings, start) = (settings(&destinations[0]), Start::Earliest);
            let new = NewSubscription { settings, start, ..NewSubscription::new(topic, SUBSCRIPTION) };
            match admin.create_subscription(new).await {
                Err(error) if error.refusal() != Some(Reason::AlreadyExists) => Err(error.into()),
                _ => Ok(()),
            }
        })
        .await?;
        for destination in &destinations[1..] {
            self.publish(&jobs, HOME, REFUSED_AT_ONCE.into()).await?;
            retry("messages to fail", async || {
                let refused = refuse(&client, topic).await;
                // Pulls whose answers were lost may have failed them all.
                ensure!(refused.is_ok() || unsettled(&client, topic).await? == 0, "{refused:?}");
                Ok(())
            })
            .await?;
            let settings = settings(destination);
            let update = async || Ok(admin.update_subscription(topic, SUBSCRIPTION, &settings, None).await?);
            retry("the dead-letter topic to change", update).await?;
        }
        self.publish(&jobs, HOME, 20).await?;
        retry("every message to be dead-lettered", async || {
            let refused = refuse(&client, topic).await;
            let left = unsettled(&client, topic).await?;
            ensure!(left == 0, "{left} are in the backlog or an outbox, after {refused:?}");
            Ok(())
        })
        .await?;

        // Dead letters come in no promised order, so each is a key of its own.
        let unordered = |record: Record| Record::new(record.id.clone(), record.id);
        let expected: Vec<Record> = jobs.since(0).into_iter().map(|acked| unordered(acked.record)).collect();
        retry("each message to be in one dead-letter topic", async || {
            let mut letters = Vec::new();
            for destination in &destinations {
                letters.extend(read(&client, destination.topic(), None).await?.into_iter().map(unordered));
            }
            compare(&expected, &BTreeMap::from([("the dead-letter topics".to_owned(), letters)]))
        })
        .await?;
        self.close_topic(jobs, vec![HOME]).await
    }
}

/// A short lease, so that a pull whose answer was lost fails its messages soon.
fn settings(destination: &Ledger) -> SubscriptionSettings {
    let rules = SubscriptionRules { attempts_max: Some(1), lease_ms: 2_000, ..SubscriptionRules::default() };
    let dead_letter_topic = Some(destination.topic().to_owned());
    SubscriptionSettings { rules, dead_letter_topic, ..SubscriptionSettings::default() }
}

/// Pulls what is there and refuses it in one call. A request that fails leaves its messages to the end of their lease.
async fn refuse(client: &Client, topic: &str) -> Result<()> {
    let mut ack_ids = Vec::new();
    while ack_ids.len() < REFUSED_AT_ONCE as usize {
        match client.pull(topic, SUBSCRIPTION, REFUSED_AT_ONCE, Duration::from_millis(300), None).await {
            Ok(pulled) if !pulled.is_empty() => ack_ids.extend(pulled.into_iter().map(|one| one.ack_id)),
            _ => break,
        }
    }
    ensure!(!ack_ids.is_empty(), "nothing was delivered");
    let _ = client.refuse(topic, SUBSCRIPTION, ack_ids).await;
    Ok(())
}

/// Messages in the backlog, and dead letters that have not reached their topic.
async fn unsettled(client: &Client, topic: &str) -> Result<u64> {
    let mut messages = 0;
    for partition in client.admin().get_subscription(topic, SUBSCRIPTION).await?.partitions {
        let state = partition.standing.map_err(|why| anyhow!(why))?.context("no subscription yet")?;
        messages += state.backlog_messages + state.dead_letters;
    }
    Ok(messages)
}
