//! The consumer builder.

use std::sync::Arc;
use std::time::Duration;

use super::settings::{Kind, RedeliveryBackoff, Settings, TakeOver};
use super::{Consumer, task};
use crate::client::Shared;
use crate::{Error, Start};

/// Configures and opens a [`Consumer`]. Created by [`Client::consumer`](crate::Client::consumer).
///
/// Settings "of a new subscription" apply only if [`ConsumerBuilder::create`] is set and the subscription does not
/// exist.
#[must_use = "a consumer is opened by `open`"]
pub struct ConsumerBuilder {
    shared: Arc<Shared>,
    settings: Settings,
}

impl ConsumerBuilder {
    pub(crate) fn new(shared: Arc<Shared>, topics: Vec<String>) -> Self {
        Self { shared, settings: Settings::new(topics) }
    }

    /// Sets the name of the subscription, which is the same on every topic. Required.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.settings.subscription = name.into();
        self
    }

    /// Sets the kind of the subscription. Opening fails if the existing subscription has another kind. Default: shared.
    pub fn kind(mut self, kind: Kind) -> Self {
        self.settings.kind = kind;
        self
    }

    /// Creates the subscription on topics that do not have it. Default: `false`.
    pub fn create(mut self, create: bool) -> Self {
        self.settings.create = create;
        self
    }

    /// Sets the start position of a new subscription. Default: [`Start::Latest`].
    pub fn start(mut self, start: Start) -> Self {
        self.settings.start = Some(start);
        self
    }

    /// Sets the lease of a new subscription: how long a consumer may hold a message without acking, nacking or
    /// extending it. Default: 30 s.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = Some(lease);
        self
    }

    /// Sets the redelivery backoff of a new subscription. Default: 1 s, doubling up to 60 s.
    pub fn backoff(mut self, backoff: RedeliveryBackoff) -> Self {
        self.settings.backoff = Some(backoff);
        self
    }

    /// Sets the dead-letter topic of a new subscription, which gets a message after `attempts_max` failed attempts.
    /// Default: none, so messages are retried indefinitely.
    pub fn dead_letters(mut self, attempts_max: u32, topic: impl Into<String>) -> Self {
        self.settings.attempts_max = Some(attempts_max);
        self.settings.dead_letter_topic = Some(topic.into());
        self
    }

    /// Also consumes `topic`, and sets it as the retry topic of a new subscription.
    ///
    /// A message that has used its attempts moves to the retry topic and is redelivered from there after the backoff.
    /// It is dead-lettered only after the same number of attempts has failed again.
    pub fn retries(mut self, topic: impl Into<String>) -> Self {
        let topic = topic.into();
        if !self.settings.topics.contains(&topic) {
            self.settings.topics.push(topic.clone());
        }
        self.settings.retry_topic = Some(topic);
        self
    }

    /// Sets whether a new subscription is durable: it holds back retention and outlives its consumers. A non-durable
    /// one is deleted, with its acks, 10 s after its last consumer leaves. Default: `true`.
    pub fn durable(mut self, durable: bool) -> Self {
        self.settings.durable = durable;
        self
    }

    /// Sets whether a new subscription is replicated between regions, so that consumers can move. An ack in one region
    /// applies in all, and only the active region serves consumers. Default: `false`.
    pub fn replicated(mut self, replicated: bool) -> Self {
        self.settings.replicated = replicated;
        self
    }

    /// Sets what happens if the subscription is active in another region. Default: [`TakeOver::Never`].
    pub fn take_over(mut self, take_over: TakeOver) -> Self {
        self.settings.take_over = take_over;
        self
    }

    /// Sets the idle timeout of a new subscription, which is deleted after this long without a consumer. Default: none.
    pub fn idle_max(mut self, idle: Duration) -> Self {
        self.settings.idle_max = Some(idle);
        self
    }

    /// Sets the id by which nodes recognize this consumer. Default: random.
    pub fn consumer_id(mut self, id: [u8; 16]) -> Self {
        self.settings.consumer_id = Some(id);
        self
    }

    /// Sets the priority in a failover subscription. The consumers with the lowest value share the partitions. Default:
    /// 0.
    pub fn priority(mut self, priority: u32) -> Self {
        self.settings.priority = priority;
        self
    }

    /// Sets the keys that this consumer takes in a key-shared subscription, as inclusive ranges of the upper 16 bits of
    /// the key hash. Default: keys are spread over all consumers.
    pub fn key_ranges(mut self, ranges: impl IntoIterator<Item = (u16, u16)>) -> Self {
        self.settings.key_ranges = ranges.into_iter().collect();
        self
    }

    /// Receives whole batches and decodes them in the client, which verifies their checksums end to end. Only for
    /// exclusive and failover subscriptions. Default: `false`.
    pub fn batches(mut self, batches: bool) -> Self {
        self.settings.batches = batches;
        self
    }

    /// Sets the maximum number of prefetched messages. Default: 10,000.
    ///
    /// Prefetched messages are unavailable to other consumers, so the queue starts at no more than 1,000 and grows only
    /// if the application drains it quickly. More messages are requested when it is half empty.
    pub fn queue_messages_max(mut self, messages: u64) -> Self {
        self.settings.queue.messages = messages;
        self
    }

    /// Sets the maximum size of the prefetched messages in bytes. Default: 16 MiB.
    pub fn queue_bytes_max(mut self, bytes: u64) -> Self {
        self.settings.queue.bytes = bytes;
        self
    }

    /// Sets the maximum number of unsettled messages, including those whose acks are not durable yet. At the limit, no
    /// more are requested. Default and maximum: 16,000.
    pub fn held_max(mut self, messages: u64) -> Self {
        self.settings.held_max = messages;
        self
    }

    /// Extends the lease of every held message automatically, at half its length. An application that hangs then keeps
    /// its messages. Default: `false`.
    pub fn extend_leases(mut self, extend: bool) -> Self {
        self.settings.extends = extend;
        self
    }

    /// Sets how long all nodes may be unreachable before the consumer fails. Default: 2 minutes.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.settings.patience = patience;
        self
    }

    /// Opens the consumer on a node, which then attaches the partitions one by one.
    ///
    /// Cancellation safe: the cluster forgets a half-opened consumer after a while.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for an invalid setting; `NOT_FOUND` for an unknown topic or subscription; `OTHER_KIND`,
    /// `CONSUMER_PRESENT` or `ACTIVE_ELSEWHERE`; and [`Error::Connect`] or [`Error::Timeout`] if the cluster is
    /// unreachable.
    pub async fn open(self) -> Result<Consumer, Error> {
        self.settings.check()?;
        task::open(self.shared, self.settings).await
    }
}
