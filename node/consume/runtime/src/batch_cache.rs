//! A per-partition cache of recently read batches, each decoded at most once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use meridian_api::StoredBatch;
use meridian_consume_core::subscription::{BatchMeta, MessageMeta};
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{Batch, BatchError, Codec, Message, Offset, OffsetRange, Times, batch};

/// Cache size in bytes that a partition may use even when the node's budget is exhausted.
const PARTITION_BYTES_MIN: usize = 256 * 1024;
/// Maximum cache size of one partition, in bytes.
const PARTITION_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The memory budget shared by all batch caches of a node.
pub struct BatchCacheBudget {
    kept: AtomicUsize,
    bytes_max: usize,
}

impl BatchCacheBudget {
    /// A budget of `bytes_max` bytes, counting stored and decoded sizes. Each partition may keep a small minimum
    /// beyond it.
    pub fn new(bytes_max: usize) -> Self {
        Self { kept: AtomicUsize::new(0), bytes_max }
    }

    fn is_spent(&self) -> bool {
        self.kept.load(Ordering::Relaxed) > self.bytes_max
    }
}

/// A cached batch, whose messages are decoded on first use.
pub(crate) struct CachedBatch {
    pub(crate) stored: StoredBatch,
    batch: Batch,
    /// Key hash and raw length of each message.
    table: Vec<(u64, u32)>,
    pub(crate) producer: Bytes,
    messages: OnceLock<Result<Vec<Message>, BatchError>>,
}

impl CachedBatch {
    fn open(stored: StoredBatch) -> Result<Self, BatchError> {
        let batch = Batch::trust(stored.bytes.clone())?;
        let table = batch::table(&batch).collect();
        let producer = Bytes::copy_from_slice(&batch.header().producer.0);
        Ok(Self { stored, batch, table, producer, messages: OnceLock::new() })
    }

    pub(crate) fn base(&self) -> Offset {
        self.stored.base
    }

    pub(crate) fn end(&self) -> Offset {
        self.stored.base.plus(u64::from(self.stored.count))
    }

    pub(crate) fn holds(&self, offset: Offset) -> bool {
        self.base() <= offset && offset < self.end()
    }

    pub(crate) fn batch(&self) -> &Batch {
        &self.batch
    }

    /// The memory charged for the batch: its stored size plus its decoded size, even before it is decoded. The
    /// messages of an uncompressed batch share its buffer.
    fn bytes(&self) -> usize {
        let head = self.batch.header();
        let decoded = if head.codec == Codec::None { 0 } else { head.raw_bytes as usize };
        let messages = self.table.len() * (size_of::<(u64, u32)>() + size_of::<Message>());
        self.stored.bytes.len() + decoded + messages
    }

    /// The message at an offset. The first call verifies and decodes the batch.
    pub(crate) fn message(&self, offset: Offset) -> Result<&Message, BatchError> {
        let messages = self.messages.get_or_init(|| {
            self.batch.verify_payload()?;
            batch::decode_messages(&self.batch)
        });
        let messages = messages.as_ref().map_err(BatchError::clone)?;
        let at = offset.0.checked_sub(self.base().0).and_then(|at| messages.get(at as usize));
        at.ok_or(BatchError::Body("the offset is outside the batch"))
    }

    /// The byte credit that a message consumes.
    pub(crate) fn credit_bytes(&self, offset: Offset) -> u64 {
        let at = offset.0.checked_sub(self.base().0).and_then(|at| self.table.get(at as usize));
        at.map_or(0, |(_, bytes)| u64::from(*bytes))
    }

    /// The metadata for a dispatcher, with the topic's delivery policy applied. `acked` lists the offsets that were
    /// acked in another region.
    pub(crate) fn meta(&self, delivery: &DeliveryPolicy, acked: &[OffsetRange]) -> BatchMeta {
        let header = self.batch.header();
        let times = Times { deliver_at: header.deliver_at, expire_at: header.expire_at };
        let is_acked = |at: u64| acked.iter().any(|range| range.contains(self.base().plus(at)));
        let message = |((key_hash, bytes), at): (&(u64, u32), u64)| {
            let acked = !acked.is_empty() && is_acked(at);
            MessageMeta { key_hash: *key_hash, bytes: *bytes, acked }
        };
        BatchMeta {
            base: self.base(),
            appended_at: self.stored.appended_at,
            deliver_at: header.deliver_at,
            expire_at: delivery.expire_at(times, self.stored.appended_at),
            messages: self.table.iter().zip(0..).map(message).collect(),
        }
    }
}

/// The batch cache of one partition. Batches are evicted in the order in which they were read.
pub(crate) struct BatchCache {
    budget: Arc<BatchCacheBudget>,
    batches: BTreeMap<Offset, (u64, Arc<CachedBatch>)>,
    /// Base offsets by read sequence number.
    order: BTreeMap<u64, Offset>,
    read: u64,
    bytes: usize,
}

impl BatchCache {
    pub(crate) fn new(budget: Arc<BatchCacheBudget>) -> Self {
        Self { budget, batches: BTreeMap::new(), order: BTreeMap::new(), read: 0, bytes: 0 }
    }

    /// The cached batch that contains an offset, if any.
    pub(crate) fn holding(&self, offset: Offset) -> Option<&Arc<CachedBatch>> {
        let (_, (_, cached)) = self.batches.range(..=offset).next_back()?;
        (offset < cached.end()).then_some(cached)
    }

    /// Consecutive cached batches, starting with the one that contains `from`. Only the first may exceed `bytes`.
    pub(crate) fn run(&self, from: Offset, bytes: usize) -> Vec<Arc<CachedBatch>> {
        let (mut next, mut total, mut run) = (from, 0, Vec::new());
        while let Some(cached) = self.holding(next)
            && (total == 0 || total + cached.stored.bytes.len() <= bytes)
        {
            total += cached.stored.bytes.len();
            next = cached.end();
            run.push(Arc::clone(cached));
        }
        run
    }

    /// Inserts a batch unless it is cached already.
    pub(crate) fn keep(&mut self, stored: StoredBatch) -> Result<Arc<CachedBatch>, BatchError> {
        if let Some(cached) = self.holding(stored.base) {
            return Ok(Arc::clone(cached));
        }
        let cached = Arc::new(CachedBatch::open(stored)?);
        self.read += 1;
        self.add(cached.bytes());
        self.order.insert(self.read, cached.base());
        self.batches.insert(cached.base(), (self.read, Arc::clone(&cached)));
        self.evict();
        Ok(cached)
    }

    /// Evicts the batches below the log start.
    pub(crate) fn trim(&mut self, start: Offset) {
        while let Some((base, (_, cached))) = self.batches.first_key_value()
            && cached.end() <= start
        {
            let base = *base;
            self.forget(base);
        }
    }

    /// Evicts all batches.
    pub(crate) fn clear(&mut self) {
        self.batches.clear();
        self.order.clear();
        self.give_back(self.bytes);
    }

    fn evict(&mut self) {
        let over = |cache: &Self| {
            cache.bytes > PARTITION_BYTES_MAX
                || (cache.budget.is_spent() && cache.bytes > PARTITION_BYTES_MIN)
        };
        while over(self)
            && self.batches.len() > 1
            && let Some((_, base)) = self.order.first_key_value()
        {
            let base = *base;
            self.forget(base);
        }
    }

    fn forget(&mut self, base: Offset) {
        if let Some((read, cached)) = self.batches.remove(&base) {
            self.order.remove(&read);
            self.give_back(cached.bytes());
        }
    }

    fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.budget.kept.fetch_add(bytes, Ordering::Relaxed);
    }

    fn give_back(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.budget.kept.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for BatchCache {
    fn drop(&mut self) {
        self.clear();
    }
}
