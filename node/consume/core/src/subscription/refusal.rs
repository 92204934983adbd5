//! Reasons for refusing a consumer's request, or a part of it; the refused part has no effect.

use meridian_model::subscription::SubscriptionKind;
use meridian_model::{Offset, UnixMs};

/// Why a consumer's request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The consumer expects another subscription kind.
    #[error("the requested kind does not match the subscription's kind, {is:?}")]
    OtherKind {
        /// The subscription's actual kind.
        is: SubscriptionKind,
    },
    /// The subscription is exclusive and has a consumer. A retry can help.
    #[error("the exclusive subscription already has a consumer")]
    OwnerPresent,
    /// The consumer limit is reached. A retry can help.
    #[error("the limit of {max} consumers per partition is reached")]
    TooManyConsumers {
        /// The limit.
        max: usize,
    },
    /// The join claims more messages than a consumer may hold.
    #[error("the consumer claims more than the limit of {max} unacked messages")]
    TooManyHeld {
        /// The limit.
        max: usize,
    },
    /// A key range overlaps another one, or ends before it begins.
    #[error("a key range is empty or overlaps another key range")]
    RangeTaken,
    /// Some consumers specify key ranges and others do not.
    #[error("either all consumers must specify key ranges or none")]
    RangesMixed,
    /// The consumer has not joined.
    #[error("the consumer is not attached to the partition")]
    UnknownConsumer,
    /// The grant would raise the consumer's credit above the limit.
    #[error("credit would exceed the limit of {messages} messages or {bytes} bytes")]
    CreditOverflow {
        /// The limit in messages.
        messages: u64,
        /// The limit in bytes.
        bytes: u64,
    },
    /// The consumer does not hold the message: it was never delivered to it, or was settled long ago.
    #[error("message {offset} is not held by this consumer")]
    NotHeld {
        /// The message's offset.
        offset: Offset,
    },
    /// Another consumer holds the message.
    #[error("message {offset} is held by another consumer")]
    Foreign {
        /// The message's offset.
        offset: Offset,
    },
    /// The consumer's lease on the message has expired.
    #[error("the lease of message {offset} has expired")]
    LeaseEnded {
        /// The message's offset.
        offset: Offset,
    },
    /// The request carries a dispatch epoch from the future.
    #[error("dispatch epoch {got} is ahead of the current epoch {current}")]
    UnknownEpoch {
        /// The epoch in the request.
        got: u64,
        /// The current epoch.
        current: u64,
    },
    /// The message was delivered to an earlier owner.
    #[error("the delivery belongs to an earlier owner: owner epoch {got}, current epoch {current}")]
    StaleOwner {
        /// The epoch in the request.
        got: u64,
        /// The current epoch.
        current: u64,
    },
    /// The message was delivered before a seek.
    #[error("the delivery predates a seek: seek epoch {got}, current epoch {current}")]
    StaleSeek {
        /// The epoch in the request.
        got: u64,
        /// The current epoch.
        current: u64,
    },
    /// A cumulative ack on a shared or key-shared subscription, where it would cover other consumers' messages.
    #[error("cumulative acks require an exclusive or failover subscription")]
    CumulativeShared,
    /// The delayed message is not due, so it cannot have been delivered.
    #[error("message {offset} is not due yet")]
    NotDue {
        /// The message's offset.
        offset: Offset,
    },
    /// The seek target is outside the log.
    #[error("seek target {to} is outside the log's offsets {start}..{end}")]
    SeekOutside {
        /// The seek target.
        to: Offset,
        /// The first retained offset.
        start: Offset,
        /// The log end.
        end: Offset,
    },
    /// Only the partition's owner may seek.
    #[error("only the consumer that owns the partition may seek")]
    NotOwner,
    /// The ack would exceed the limit on individually acked ranges. A retry can help once older messages are
    /// settled.
    #[error("acking message {offset} would create too many separate acked ranges; ack older messages first")]
    TooManyAckRanges {
        /// The message's offset.
        offset: Offset,
    },
    /// Too many of the consumer's requests wait for confirmation. A retry can help.
    #[error("too many requests of this consumer await confirmation at time {since}; try again")]
    Busy {
        /// The time of the refusal.
        since: UnixMs,
    },
}
