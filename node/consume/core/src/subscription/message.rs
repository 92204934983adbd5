//! The metadata that a dispatcher keeps for each message.

use meridian_model::{Offset, Place, UnixMs};

use super::event::{BatchMeta, MessageMeta};
use super::state::MemberId;

/// An unsettled message, without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) offset: Offset,
    /// The key hash, or zero without a key.
    pub(super) key: u64,
    pub(super) bytes: u32,
    /// The number of committed failed attempts.
    pub(super) attempts: u32,
    /// Zero if the message never expires.
    pub(super) expire_at: UnixMs,
    /// Zero for an ordinary (not delayed) message.
    pub(super) deliver_at: UnixMs,
    /// The last consumer that held the message under this dispatcher.
    pub(super) last: Option<MemberId>,
    /// The end offset (exclusive) of its batch.
    pub(super) batch_end: Offset,
    /// Acked in another region.
    pub(super) acked: bool,
}

impl Message {
    pub(super) fn of(batch: &BatchMeta, offset: Offset, meta: MessageMeta) -> Self {
        Self {
            offset,
            key: meta.key_hash,
            bytes: meta.bytes,
            attempts: 0,
            expire_at: batch.expire_at,
            deliver_at: if batch.is_delayed() { batch.deliver_at } else { UnixMs(0) },
            last: None,
            batch_end: batch.end(),
            acked: meta.acked,
        }
    }

    pub(super) fn is_delayed(&self) -> bool {
        self.deliver_at > UnixMs(0)
    }

    pub(super) fn position(&self) -> Place {
        Place { deliver_at: self.deliver_at, offset: self.offset }
    }

    /// Whether the message has expired at `now`.
    pub(super) fn has_expired(&self, now: UnixMs) -> bool {
        if planted!(ExpiresLate) {
            return self.expire_at > UnixMs(0) && now.0 > self.expire_at.0 + 5;
        }
        self.expire_at > UnixMs(0) && now > self.expire_at
    }
}

impl BatchMeta {
    /// Whether the batch is delayed, by the same rule that the partition applied when it stored the batch.
    pub fn is_delayed(&self) -> bool {
        self.deliver_at > self.appended_at
    }

    /// The offset after the batch's last message.
    pub fn end(&self) -> Offset {
        self.base.plus(self.messages.len() as u64)
    }
}
