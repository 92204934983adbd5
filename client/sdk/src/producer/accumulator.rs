//! Accumulates the messages of one partition into batches, encoding each as it arrives.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use meridian_model::batch::{BatchHeader, FLAG_NAMED_PRODUCER};
use meridian_model::{Batch, BatchBuilder, Codec, Message, Region, Times, UnixMs};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::delivery::{Delivery, Promise, Waiters};
use super::identity::Identity;
use super::settings::{BatchLimits, Settings};
use crate::Error;

/// The table row, flags and lengths of one message in a batch.
const MESSAGE_OVERHEAD_BYTES: usize = 32;
/// Maximum idle builders kept for reuse. Each retains the memory of one batch.
const IDLE_BUILDERS_MAX: usize = 4;

/// A pool of batch builders, shared by the partitions of a producer to reuse their memory.
pub(super) struct BuilderPool {
    codec: Codec,
    /// The destination regions of every batch.
    regions: BTreeSet<Region>,
    builders: Mutex<Vec<BatchBuilder>>,
}

impl BuilderPool {
    pub(super) fn new(settings: &Settings) -> Self {
        Self { codec: settings.codec, regions: settings.regions.clone(), builders: Mutex::default() }
    }

    fn take(&self) -> BatchBuilder {
        let spare = self.builders.lock().pop();
        spare.unwrap_or_else(|| BatchBuilder::new(self.codec)).regions(&self.regions)
    }

    fn give(&self, builder: BatchBuilder) {
        let mut builders = self.builders.lock();
        if builders.len() < IDLE_BUILDERS_MAX {
            builders.push(builder);
        }
    }
}

/// A batch that may still grow.
pub(super) struct OpenBatch {
    builder: BatchBuilder,
    waiters: Waiters,
    first_ordinal: u64,
    queued: Instant,
    /// The delivery and expiry times, which all its messages share.
    times: Times,
}

/// An encoded batch whose messages no longer change.
pub(super) struct Frozen {
    pub(super) batch: Result<Batch, Error>,
    pub(super) waiters: Waiters,
    pub(super) first_ordinal: u64,
    /// When the oldest message was passed to `send`.
    pub(super) queued: Instant,
}

/// The open batches of one partition, in order. Only the last one grows.
#[derive(Default)]
pub(super) struct Accumulator {
    batches: VecDeque<OpenBatch>,
    next_ordinal: u64,
}

/// A message to append.
pub(super) struct NewMessage<'a> {
    pub(super) message: &'a Message,
    /// Its delivery and expiry times.
    pub(super) times: Times,
    /// Its buffer usage, which is released when it is resolved.
    pub(super) buffer_bytes: usize,
    /// Whether it is a one-way message, whose failure is only counted.
    pub(super) one_way: bool,
}

/// The result of appending a message.
pub(super) struct Pushed {
    pub(super) delivery: Delivery,
    /// Whether the message started a new batch.
    pub(super) begins: bool,
    /// Whether there is now a full batch and was none before.
    pub(super) fills: bool,
}

impl Accumulator {
    /// Appends a message.
    pub(super) fn push(&mut self, sent: &NewMessage<'_>, limits: BatchLimits, pool: &BuilderPool) -> Pushed {
        let (message, times) = (sent.message, sent.times);
        let full_before = self.is_full(limits);
        let fits = |last: &OpenBatch| last.times == times && last.has_room(message, limits);
        let begins = !self.batches.back().is_some_and(fits);
        if begins {
            self.batches.push_back(OpenBatch {
                builder: pool.take(),
                waiters: Waiters { promise: Promise::new(), buffer_bytes: 0, one_way: 0 },
                first_ordinal: self.next_ordinal,
                queued: Instant::now(),
                times,
            });
        }
        self.next_ordinal += 1;
        let last = self.batches.len() - 1;
        let batch = &mut self.batches[last];
        let delivery = batch.waiters.promise.delivery(batch.builder.count());
        batch.builder.push(message);
        batch.waiters.buffer_bytes += sent.buffer_bytes;
        batch.waiters.one_way += u64::from(sent.one_way);
        Pushed { delivery, begins, fills: !full_before && self.is_full(limits) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether there is a batch that cannot grow any more.
    pub(super) fn is_full(&self, limits: BatchLimits) -> bool {
        match self.batches.front() {
            Some(first) if self.batches.len() == 1 => first.is_full(limits),
            first => first.is_some(),
        }
    }

    /// The buffer usage of the oldest batch.
    pub(super) fn first_buffer_bytes(&self) -> usize {
        self.batches.front().map_or(0, |batch| batch.waiters.buffer_bytes)
    }

    /// When the oldest message was passed to `send`.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.batches.front().map(|batch| batch.queued)
    }

    /// The ordinal that the next message will get.
    pub(super) fn next_ordinal(&self) -> u64 {
        self.next_ordinal
    }

    /// The ordinal of the oldest message.
    pub(super) fn first_ordinal(&self) -> Option<u64> {
        self.batches.front().map(|batch| batch.first_ordinal)
    }

    /// Removes the oldest batch.
    pub(super) fn pop(&mut self) -> Option<OpenBatch> {
        self.batches.pop_front()
    }
}

impl OpenBatch {
    fn has_room(&self, message: &Message, limits: BatchLimits) -> bool {
        let bytes = self.builder.raw_bytes() + message.size_bytes() + MESSAGE_OVERHEAD_BYTES;
        bytes <= limits.bytes && self.builder.count() < limits.messages && self.builder.fits(message)
    }

    fn is_full(&self, limits: BatchLimits) -> bool {
        self.builder.raw_bytes() + MESSAGE_OVERHEAD_BYTES >= limits.bytes
            || self.builder.count() >= limits.messages
    }

    /// Discards the messages and returns their waiters.
    pub(super) fn into_waiters(self) -> Waiters {
        self.waiters
    }

    /// Encodes the batch.
    pub(super) fn freeze(
        self,
        pool: &BuilderPool,
        identity: Identity,
        first_sequence: u64,
        now: UnixMs,
    ) -> Frozen {
        let flags = if identity.named { FLAG_NAMED_PRODUCER } else { 0 };
        let mut builder = self
            .builder
            .producer(identity.producer, identity.epoch, first_sequence)
            .flags(flags)
            .published_at(now)
            .deliver_at(self.times.deliver_at)
            .expire_at(self.times.expire_at);
        let batch = builder.finish().map_err(|error| Error::invalid("message", error));
        pool.give(builder);
        Frozen { batch, waiters: self.waiters, first_ordinal: self.first_ordinal, queued: self.queued }
    }
}

/// Rewrites a batch's header with another identity and sequence, leaving the payload untouched.
pub(super) fn renumber(batch: &Bytes, identity: Identity, first_sequence: u64) -> Result<Bytes, Error> {
    let mut header = BatchHeader::decode(batch).map_err(|error| Error::internal(error.to_string()))?;
    let payload_at = header.header_bytes();
    header.producer = identity.producer;
    header.epoch = identity.epoch;
    header.first_sequence = first_sequence;
    let mut bytes = Vec::with_capacity(batch.len());
    header.encode(&mut bytes);
    bytes.extend_from_slice(&batch[payload_at..]);
    Ok(Bytes::from(bytes))
}
