//! Encodes messages into a batch.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::batch::{Batch, BatchError, BatchHeader, Codec, header};
use crate::{Message, ProducerId, Region, UnixMs, hash, limits};

/// Collects messages and encodes them as one immutable [`Batch`].
#[derive(Debug, Default)]
pub struct BatchBuilder {
    header: BatchHeader,
    table: Vec<u8>,
    raw: Vec<u8>,
    /// The compression buffer. It is reused, and keeps the largest length that was needed.
    packed: Vec<u8>,
}

impl BatchBuilder {
    /// Creates an empty builder that compresses with `codec`.
    pub fn new(codec: Codec) -> Self {
        Self { header: BatchHeader { codec, ..Default::default() }, ..Default::default() }
    }

    /// Sets the producer's id and epoch, and the sequence of the first message.
    pub fn producer(mut self, producer: ProducerId, epoch: u32, first_sequence: u64) -> Self {
        self.header.producer = producer;
        self.header.epoch = epoch;
        self.header.first_sequence = first_sequence;
        self
    }

    /// Sets the header's `FLAG_*` bits.
    pub fn flags(mut self, flags: u32) -> Self {
        self.header.flags = flags;
        self
    }

    /// Sets the publish time, by the producer's clock.
    pub fn published_at(mut self, at: UnixMs) -> Self {
        self.header.published_at = at;
        self
    }

    /// Sets the earliest time at which subscriptions deliver the batch. Zero means immediately.
    pub fn deliver_at(mut self, at: UnixMs) -> Self {
        self.header.deliver_at = at;
        self
    }

    /// Sets the time after which subscriptions no longer deliver the batch. Zero means that the topic's TTL applies.
    pub fn expire_at(mut self, at: UnixMs) -> Self {
        self.header.expire_at = at;
        self
    }

    /// Restricts replication to these regions. If there are none, the namespace's regions apply.
    pub fn regions<'a>(mut self, regions: impl IntoIterator<Item = &'a Region>) -> Self {
        let regions: BTreeSet<&Region> = regions.into_iter().collect();
        self.header.regions = regions.into_iter().map(|region| region.name().to_owned()).collect();
        self
    }

    /// The number of messages added so far.
    pub fn count(&self) -> u32 {
        self.header.count
    }

    /// The uncompressed size of the messages added so far, in bytes, including the table.
    pub fn raw_bytes(&self) -> usize {
        self.raw.len() + self.table.len()
    }

    /// Whether `message` can be added without exceeding the batch limits. An empty builder accepts any message.
    pub fn fits(&self, message: &Message) -> bool {
        let bytes_max = limits::BATCH_BYTES_MAX - 4 * 1024;
        self.count() < limits::BATCH_MESSAGES_MAX
            && (self.count() == 0 || self.raw_bytes() + message.size_bytes() + 1024 <= bytes_max)
    }

    /// Adds a message without checking limits; see [`Message::check`] and [`BatchBuilder::fits`].
    pub fn push(&mut self, message: &Message) {
        let start = self.raw.len();
        let mut flags = 0u8;
        flags |= u8::from(message.key.is_some());
        flags |= u8::from(!message.properties.is_empty()) << 1;
        self.raw.push(flags);
        if let Some(key) = &message.key {
            self.raw.extend_from_slice(&(key.len() as u32).to_le_bytes());
            self.raw.extend_from_slice(key);
        }
        if !message.properties.is_empty() {
            self.raw.extend_from_slice(&(message.properties.len() as u16).to_le_bytes());
            for (name, value) in &message.properties {
                self.raw.extend_from_slice(&(name.len() as u16).to_le_bytes());
                self.raw.extend_from_slice(name.as_bytes());
                self.raw.extend_from_slice(&(value.len() as u32).to_le_bytes());
                self.raw.extend_from_slice(value);
            }
        }
        self.raw.extend_from_slice(&message.body);
        let key_hash = message.key.as_deref().map_or(0, hash::key_hash);
        self.table.extend_from_slice(&key_hash.to_le_bytes());
        self.table.extend_from_slice(&((self.raw.len() - start) as u32).to_le_bytes());
        self.header.count += 1;
    }

    /// Encodes the batch. The body is stored uncompressed if compression does not shrink it.
    ///
    /// Fails if the batch is empty or exceeds a limit.
    pub fn build(mut self) -> Result<Batch, BatchError> {
        self.finish()
    }

    /// Like [`BatchBuilder::build`], but leaves the builder empty for the next batch. The codec and the buffers are
    /// kept, which saves allocations; all other header fields are reset.
    pub fn finish(&mut self) -> Result<Batch, BatchError> {
        let codec = self.header.codec;
        let mut header = std::mem::replace(&mut self.header, BatchHeader { codec, ..Default::default() });
        if header.count == 0 {
            return Err(BatchError::Empty);
        }
        header.raw_bytes = self.raw.len() as u32;
        let body = match codec.compress_into(&self.raw, &mut self.packed) {
            Some(length) => &self.packed[..length],
            None => {
                header.codec = Codec::None;
                &self.raw[..]
            }
        };
        header.body_bytes = body.len() as u32;
        header.payload_crc = crc32c::crc32c_append(crc32c::crc32c(&self.table), body);
        debug_assert_eq!(self.table.len(), header.count as usize * header::ROW_BYTES);
        let mut bytes = Vec::with_capacity(header.total_bytes());
        header.encode(&mut bytes);
        bytes.extend_from_slice(&self.table);
        bytes.extend_from_slice(body);
        self.table.clear();
        self.raw.clear();
        Batch::trust(Bytes::from(bytes))
    }
}
