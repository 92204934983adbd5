//! The items that a reader returns.

use bytes::Bytes;
use meridian_model::{Batch, LogId, MessageId, Offset, ProducerId, UnixMs};

/// The start position of a reader or subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// The oldest retained message.
    #[default]
    Earliest,
    /// The end of the log, so that only messages appended afterwards are returned.
    Latest,
    /// This offset, in each selected partition.
    Offset(Offset),
    /// The first message appended at or after this time.
    Time(UnixMs),
}

/// An item returned by a [`Reader`](super::Reader).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A message.
    Record(Record),
    /// Retention removed the offsets `from..to` before they were read.
    Skipped {
        /// The partition number.
        partition: u32,
        /// The first removed offset.
        from: Offset,
        /// The first offset after the removed range.
        to: Offset,
    },
}

/// A stored message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The topic name as it was given to the builder.
    pub topic: std::sync::Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The id of the partition's log.
    pub log: LogId,
    /// The offset in the partition.
    pub offset: Offset,
    /// When the leader appended the message.
    pub appended_at: UnixMs,
    /// The id of the producer, or nil if the message was published without one.
    pub producer: ProducerId,
    /// The producer's epoch.
    pub epoch: u32,
    /// The producer's sequence number for the message in this partition.
    pub sequence: u64,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The properties, as pairs of name and value.
    pub properties: Vec<(String, Bytes)>,
    /// The payload.
    pub body: Bytes,
    /// The earliest delivery time for subscriptions, or zero if none was set. Readers ignore it.
    pub deliver_at: UnixMs,
    /// The expiry time for subscriptions, or zero if none was set. Readers ignore it.
    pub expire_at: UnixMs,
}

impl Record {
    /// Returns the permanent id of the message.
    pub fn id(&self) -> MessageId {
        MessageId { log: self.log, offset: self.offset }
    }
}

/// An item returned by a [`BatchReader`](super::BatchReader).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchItem {
    /// A batch as it was published, with its checksums verified.
    Batch {
        /// The partition number.
        partition: u32,
        /// The id of the partition's log.
        log: LogId,
        /// The offset of its first message, which may precede the requested start.
        base: Offset,
        /// When the leader appended the message.
        appended_at: UnixMs,
        /// The batch.
        batch: Batch,
    },
    /// Retention removed the offsets `from..to` before they were read.
    Skipped {
        /// The partition number.
        partition: u32,
        /// The first removed offset.
        from: Offset,
        /// The first offset after the removed range.
        to: Offset,
    },
}
