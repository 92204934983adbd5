//! Publishes messages in ordered batches, storing each once however often it is resent.
//!
//! A producer has an identity and numbers its messages per partition. A partition stores a sequence number only after
//! the preceding one and recognizes duplicates, so a batch can be resent, byte for byte, until it is acked. Only
//! batches that are certainly not stored are ever sent under a new identity.
//!
//! If the outcome is still unknown at the delivery timeout, the delivery fails with [`Error::Indeterminate`]. Such a
//! batch may still be in the network and be stored after messages that were sent later, unless the producer is named:
//! its next epoch fences the batch.
//!
//! A rate quota delays batches and suspends their timeouts; see [`Producer::throttled`]. A quota that is used up fails
//! them with `QUOTA_EXCEEDED`, and a revocation with `PERMISSION_DENIED` or `UNAUTHENTICATED`, or as indeterminate if
//! they were in flight. The producer works again once the cause is removed.

mod accumulator;
mod backpressure;
mod builder;
mod delivery;
mod identity;
mod inbox;
mod one_way;
mod queue;
#[cfg(test)]
mod queue_tests;
mod recovery;
mod sender;
mod settings;
mod sticky;
mod stream;
mod streams;
mod suspect_node;
mod throttle;
mod verdict;
mod window;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_model::{Message, Times};
use parking_lot::RwLock;
use tokio::sync::{Semaphore, SemaphorePermit};

pub use builder::ProducerBuilder;
pub use delivery::{Delivery, Receipt};
pub use one_way::OneWay;
pub use throttle::Throttled;

use crate::Error;
use crate::client::Shared;
use accumulator::{BuilderPool, NewMessage};
use backpressure::Backpressure;
use identity::Identities;
use inbox::{Inbox, InboxReceiver};
use one_way::Counts;
use sender::{PartitionSender, ProducerContext};
use settings::Settings;
use sticky::Sticky;
use streams::StreamPool;
use throttle::Throttle;

/// The buffer space charged per message in addition to its size.
const BUFFER_OVERHEAD_BYTES: usize = 128;
/// The age at which the topic's partition count is refreshed.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(30);

/// Publishes messages to one topic. It is cheap to clone, and clones share one identity and one buffer.
///
/// After the last clone is dropped, buffered messages are still delivered in the background for as long as the runtime
/// lives. [`Producer::close`] waits for them.
#[derive(Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

struct Inner {
    context: Arc<ProducerContext>,
    senders: RwLock<BTreeMap<u32, Arc<Inbox>>>,
    sticky: Sticky,
    partitions: AtomicU32,
    asking: Arc<AtomicBool>,
    closed: AtomicBool,
}

impl Producer {
    async fn open(shared: Arc<Shared>, topic: String, settings: Settings) -> Result<Self, Error> {
        settings.check()?;
        let partitions = shared.lookup(&topic).await?.partition_count();
        let throttle = Arc::new(Throttle::new());
        let identities =
            Identities::open(shared.clone(), topic.clone(), settings.name.clone(), throttle.clone()).await?;
        let streams = StreamPool::new(shared.clone(), topic.clone(), throttle.clone());
        let buffer_bytes = settings.buffer_bytes_max.unwrap_or_else(|| settings::buffer_bytes(partitions));
        let buffer = Semaphore::new(buffer_bytes);
        let (fenced, pool) = (OnceLock::new(), BuilderPool::new(&settings));
        let (backpressure, one_way) =
            (Backpressure::new(buffer_bytes, settings.delivery_timeout), Counts::default());
        let context = ProducerContext {
            shared,
            topic,
            settings,
            identities,
            streams,
            backpressure,
            buffer,
            buffer_bytes,
            fenced,
            pool,
            one_way,
            throttle,
        };
        let inner = Inner {
            context: Arc::new(context),
            senders: RwLock::default(),
            sticky: Sticky::default(),
            partitions: AtomicU32::new(partitions),
            asking: Arc::default(),
            closed: AtomicBool::new(false),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Adds a message to the buffer, waiting while that is full, and returns a future of its ack.
    ///
    /// Messages with the same key are stored in the order of these calls. The partition and the delivery and expiry
    /// times are fixed by this call. Messages with different times do not share a batch.
    ///
    /// Cancellation safe: a call that is dropped before it returns has sent nothing.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for an invalid message, [`Error::Closed`] after [`Producer::close`], and [`Error::Fenced`]
    /// once a producer with the same name has taken over.
    pub async fn send(&self, message: Message) -> Result<Delivery, Error> {
        let ((bytes, times), buffer) = (self.validate(&message)?, &self.inner.context.buffer);
        let reserved = match buffer.try_acquire_many(bytes) {
            Ok(reserved) => reserved,
            Err(_) => buffer.acquire_many(bytes).await.map_err(|_| Error::Closed)?,
        };
        self.enqueue((&message, times), reserved, false)
    }

    /// Sends a message without waiting and without reporting its outcome (fire and forget).
    ///
    /// The message is lost if the buffer is full or the publish fails later; [`Producer::one_way`] counts both cases.
    /// Lower values of [`ProducerBuilder::buffer_bytes_max`] and [`ProducerBuilder::delivery_timeout`] hold less in
    /// memory and lose more.
    ///
    /// # Errors
    ///
    /// The same as [`Producer::send`]. Messages rejected with an error are not counted.
    pub fn send_one_way(&self, message: Message) -> Result<(), Error> {
        let ((bytes, times), context) = (self.validate(&message)?, &self.inner.context);
        match context.buffer.try_acquire_many(bytes) {
            Ok(reserved) => {
                self.enqueue((&message, times), reserved, true)?;
                context.one_way.took();
            }
            Err(_) => context.one_way.had_no_room(),
        }
        Ok(())
    }

    /// Returns the counters of the one-way messages sent by this producer and its clones.
    pub fn one_way(&self) -> OneWay {
        self.inner.context.one_way.now()
    }

    /// Returns the rate quota that has delayed this producer within the last two seconds, if any.
    ///
    /// A throttled producer is slowed and nothing fails: its timeouts start again when the throttling ends, and
    /// [`Producer::send`] waits once the buffer is full.
    pub fn throttled(&self) -> Option<Throttled> {
        self.inner.context.throttle.current()
    }

    /// Validates a message, and returns its buffer usage and its delivery and expiry times.
    fn validate(&self, message: &Message) -> Result<(u32, Times), Error> {
        let invalid = |error| Error::invalid("message", error);
        message.check().map_err(invalid)?;
        let context = &self.inner.context;
        let times = match (message.deliver, message.expire) {
            (None, None) => Times::default(),
            _ => message.times(context.shared.config.clock.now()).map_err(invalid)?,
        };
        let bytes = message.size_bytes() + BUFFER_OVERHEAD_BYTES;
        Ok((bytes.min(context.buffer_bytes) as u32, times))
    }

    /// Chooses the partition and appends the message, consuming the buffer space reserved for it.
    fn enqueue(
        &self,
        (message, times): (&Message, Times),
        reserved: SemaphorePermit<'_>,
        one_way: bool,
    ) -> Result<Delivery, Error> {
        let context = &self.inner.context;
        if self.inner.closed.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        if let Some(error) = context.fenced.get() {
            return Err(error.clone());
        }
        let (partitions, limits) = (self.inner.partitions.load(Ordering::Relaxed), context.batch_limits());
        let random = &context.shared.random;
        let has_open_batch = |partition| self.inbox(partition).has_open_batch(limits);
        let partition = self.inner.sticky.route(message, partitions, limits.bytes, random, has_open_batch);
        let sent = NewMessage { message, times, buffer_bytes: reserved.num_permits(), one_way };
        let pushed = self.inbox(partition).push(&sent, limits, &context.pool).ok_or(Error::Closed)?;
        reserved.forget();
        if pushed.begins {
            self.refresh_partition_count();
            context.throttle.forget_old_rates();
        }
        Ok(pushed.delivery)
    }

    /// Waits until every message sent before this call is acked or has failed. Cancellation safe.
    ///
    /// # Errors
    ///
    /// The first failure since the last flush, so that callers can drop their deliveries and still notice one.
    /// [`Error::Indeterminate`] if the runtime in which the messages were sent has shut down.
    pub async fn flush(&self) -> Result<(), Error> {
        let waiting: Vec<_> = self.inner.senders.read().values().filter_map(|inbox| inbox.flush()).collect();
        let mut outcome = Ok(());
        for flushed in waiting {
            let in_doubt =
                || Err(Error::Indeterminate { what: format!("flush to {}", self.topic()), last: None });
            outcome = outcome.and(flushed.await.unwrap_or_else(|_| in_doubt()));
        }
        outcome
    }

    /// Closes the producer and all its clones to further messages, then waits like [`Producer::flush`].
    pub async fn close(self) -> Result<(), Error> {
        self.inner.closed.store(true, Ordering::Release);
        let outcome = self.flush().await;
        self.inner.close_senders();
        outcome
    }

    /// Returns the topic name as it was given to the builder.
    pub fn topic(&self) -> &str {
        &self.inner.context.topic
    }

    fn inbox(&self, partition: u32) -> Arc<Inbox> {
        if let Some(inbox) = self.inner.senders.read().get(&partition) {
            return Arc::clone(inbox);
        }
        let mut senders = self.inner.senders.write();
        let inbox = senders.entry(partition).or_insert_with(|| {
            let inbox = Arc::new(Inbox::default());
            let receiver = InboxReceiver::new(Arc::clone(&inbox));
            let context = self.inner.context.clone();
            tokio::spawn(async move {
                let identity = context.identities.current().await;
                PartitionSender::new(context, partition, identity, receiver).run().await;
            });
            inbox
        });
        Arc::clone(inbox)
    }

    /// Adopts the cached partition count, and refreshes it in the background if it is old.
    fn refresh_partition_count(&self) {
        let inner = &self.inner;
        let (shared, topic) = (&inner.context.shared, &inner.context.topic);
        if let Some(route) = shared.metadata.cached(topic) {
            inner.partitions.fetch_max(route.partition_count(), Ordering::Relaxed);
            if route.age() > ROUTE_AGE_MAX && !inner.asking.swap(true, Ordering::AcqRel) {
                let (context, asking) = (inner.context.clone(), inner.asking.clone());
                tokio::spawn(async move {
                    let _ = context.shared.lookup_again(&context.topic).await;
                    asking.store(false, Ordering::Release);
                });
            }
        }
    }
}

impl Inner {
    fn close_senders(&self) {
        std::mem::take(&mut *self.senders.write()).into_values().for_each(|inbox| inbox.close());
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close_senders();
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").field("topic", &self.topic()).finish_non_exhaustive()
    }
}
