//! The producer builder.

use std::sync::Arc;
use std::time::Duration;

use meridian_model::{Codec, Region};

use super::Producer;
use super::settings::Settings;
use crate::Error;
use crate::client::Shared;

/// Configures and opens a [`Producer`]. Created by [`Client::producer`](crate::Client::producer).
#[must_use = "a producer is opened by `build`"]
pub struct ProducerBuilder {
    shared: Arc<Shared>,
    topic: String,
    settings: Settings,
}

impl ProducerBuilder {
    pub(crate) fn new(shared: Arc<Shared>, topic: String) -> Self {
        Self { shared, topic, settings: Settings::default() }
    }

    /// Names the producer. Opening it fences all earlier producers with that name on this topic.
    ///
    /// Unnamed producers, the default, are equally idempotent but never fence each other.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.settings.name = Some(name.into());
        self
    }

    /// Sets the compression of batches. Default: LZ4.
    pub fn codec(mut self, codec: Codec) -> Self {
        self.settings.codec = codec;
        self
    }

    /// Sets the maximum size of a batch in bytes, before compression. Default: 512 KiB. Under a low rate quota,
    /// batches are smaller.
    pub fn batch_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.batch_bytes_max = bytes;
        self
    }

    /// Sets the maximum number of messages in a batch. Default: 8,192.
    pub fn batch_messages_max(mut self, messages: u32) -> Self {
        self.settings.batch_messages_max = messages;
        self
    }

    /// Sets how long a partial batch waits for more messages when its partition has no batch in flight. Default: zero,
    /// so that the next batch consists of the messages sent while the previous one was in flight.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.settings.linger = linger;
        self
    }

    /// Sets the maximum number of unacknowledged batches per partition. A node may allow fewer. Default: 16.
    pub fn in_flight_max(mut self, batches: usize) -> Self {
        self.settings.in_flight_max = batches;
        self
    }

    /// Sets the size of the buffer for messages that are neither acked nor failed, in bytes. [`Producer::send`] waits
    /// while it is full. Default: 128 KiB per partition that the topic has at opening, clamped to between 32 and 128
    /// MiB.
    pub fn buffer_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.buffer_bytes_max = Some(bytes);
        self
    }

    /// Sets how long a message is retried before its delivery fails. Default: 2 minutes. The timeout starts again
    /// whenever a rate quota delays the partition.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.settings.delivery_timeout = timeout;
        self
    }

    /// Restricts replication to these regions of the namespace, in addition to the local one. Any relay on the route to
    /// one of them must be included. Default: all regions of the namespace.
    pub fn regions(mut self, regions: impl IntoIterator<Item = Region>) -> Self {
        self.settings.regions = regions.into_iter().collect();
        self
    }

    /// Opens the producer: looks up the topic and obtains a producer id. Cancellation safe.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for an invalid setting, `NOT_FOUND` for an unknown topic, and [`Error::Connect`] or
    /// [`Error::Timeout`] if the cluster is unreachable.
    pub async fn build(self) -> Result<Producer, Error> {
        Producer::open(self.shared, self.topic, self.settings).await
    }
}
