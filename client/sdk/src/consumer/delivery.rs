//! A message delivered to a consumer.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use meridian_model::{LogId, MessageId, Offset, ProducerId, UnixMs};

use super::hold::{Epochs, Hold, Revoked};

/// A message delivered to a consumer. The consumer holds it until it is acked or nacked or its lease expires; dropping
/// this value does none of these.
#[derive(Clone)]
pub struct Delivery {
    /// The topic's resource name.
    pub topic: Arc<str>,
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
    /// The delivery attempt: 1 plus the number of failed attempts.
    pub attempt: u32,
    /// When the lease expires unless it is extended, by the node's clock.
    pub lease_until: UnixMs,
    /// The requested delivery time, or zero if the message was not delayed.
    pub deliver_at: UnixMs,
    /// The bytes of credit that it used.
    pub(super) cost_bytes: u64,
    pub(super) hold: Arc<Hold>,
}

impl Delivery {
    /// Returns the permanent id of the message.
    pub fn id(&self) -> MessageId {
        MessageId { log: self.log, offset: self.offset }
    }

    /// Whether this consumer is known to no longer hold the message: it was settled, lost or given to another consumer.
    /// `false` is no guarantee, because a revocation may be in flight.
    pub fn is_revoked(&self) -> bool {
        self.hold.revoked().is_some()
    }

    /// Returns why this consumer no longer holds the message. The reason is [`Revoked::Settled`] after its own ack too.
    pub fn revoked(&self) -> Option<Revoked> {
        self.hold.revoked()
    }

    /// Returns the epochs under which the message was delivered.
    pub fn epochs(&self) -> Epochs {
        self.hold.epochs
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("topic", &self.topic)
            .field("partition", &self.partition)
            .field("offset", &self.offset)
            .field("attempt", &self.attempt)
            .field("revoked", &self.revoked())
            .finish_non_exhaustive()
    }
}
