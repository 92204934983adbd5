//! Creates the benchmark's topic, subscriptions, producers and consumers.

use std::time::{Duration, Instant};

use meridian_sdk::admin::{NewSubscription, NewTopic, SubscriptionSettings};
use meridian_sdk::{Client, Codec, Consumer, Producer, Reason, Start};

use super::args::{ConsumeArgs, KindArg};
use crate::BenchError;

/// Delivery timeout of each message, unless --timeout is given.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a new topic may take to appear in the other region.
const TOPIC_REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The benchmark topic, with clients for the publishing and the consuming region.
pub(super) struct Target {
    pub(super) client: Client,
    /// The client for consumers, in the same region or another one.
    pub(super) there: Client,
    pub(super) topic: String,
    pub(super) timeout: Option<Duration>,
}

impl Target {
    pub(super) async fn create(&self, args: &ConsumeArgs) -> Result<(), BenchError> {
        let new = NewTopic {
            name: self.topic.clone(),
            partitions: args.partitions,
            replication: args.replication,
            ..NewTopic::default()
        };
        self.client.admin().create_topic(new).await?;
        let waited = Instant::now();
        while let Err(error) = self.there.admin().get_topic(&self.topic).await {
            if error.refusal() != Some(Reason::NotFound) || waited.elapsed() > TOPIC_REPLICATION_TIMEOUT {
                return Err(error.into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn delete(&self) -> Result<(), BenchError> {
        self.client.admin().delete_topic(&self.topic).await?;
        Ok(())
    }

    /// Creates a subscription. With `latest` it skips the existing messages.
    pub(super) async fn subscribe(&self, name: &str, kind: KindArg, latest: bool) -> Result<(), BenchError> {
        let start = if latest { Start::Latest } else { Start::Earliest };
        let mut settings = SubscriptionSettings::default();
        settings.rules.kind = kind.created();
        let new = NewSubscription { settings, start, ..NewSubscription::new(&self.topic, name) };
        self.there.admin().create_subscription(new).await?;
        Ok(())
    }

    pub(super) async fn consumer(&self, args: &ConsumeArgs, name: &str) -> Result<Consumer, BenchError> {
        let mut consumer = self.there.consumer([self.topic.as_str()]).subscription(name);
        consumer = consumer.kind(args.kind.kind()).batches(args.batches);
        if let Some(messages) = args.queue {
            consumer = consumer.queue_messages_max(messages);
        }
        if let Some(bytes) = args.queue_bytes {
            consumer = consumer.queue_bytes_max(bytes as u64);
        }
        Ok(consumer.open().await?)
    }

    pub(super) async fn producers(&self, args: &ConsumeArgs) -> Result<Vec<Producer>, BenchError> {
        let mut producers = Vec::new();
        for _ in 0..args.producers {
            let producer = self.client.producer(&self.topic).batch_bytes_max(args.batch).linger(args.linger);
            let producer = producer.buffer_bytes_max(args.buffer).codec(Codec::None);
            producers
                .push(producer.delivery_timeout(self.timeout.unwrap_or(DELIVERY_TIMEOUT)).build().await?);
        }
        Ok(producers)
    }

    /// The unsettled messages of a subscription over all partitions, including delayed ones.
    pub(super) async fn backlog(&self, name: &str) -> Result<u64, BenchError> {
        let found = self.there.admin().get_subscription(&self.topic, name).await?;
        let mut backlog = 0;
        for partition in found.partitions {
            match partition.standing {
                Ok(Some(state)) => backlog += state.backlog_messages + state.delayed_messages,
                Ok(None) => {}
                Err(why) => {
                    let (topic, number) = (&self.topic, partition.partition);
                    let message = format!("subscription {name} of {topic}, partition {number}: {why}");
                    return Err(BenchError::Local(message));
                }
            }
        }
        Ok(backlog)
    }
}
