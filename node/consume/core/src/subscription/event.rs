//! The dispatcher's input: consumer requests, results of actions, and changes of the log.

use meridian_api::{CursorError, CursorState, SeekTo};
use meridian_model::subscription::{DelayedRange, SubscriptionKind};
use meridian_model::{ConsumerId, Offset, Place, UnixMs};

use super::{Epochs, FetchId, Token};

/// An inclusive range of key hashes, given by the upper 16 bits of the hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first value (inclusive).
    pub first: u16,
    /// The last value (inclusive).
    pub last: u16,
}

/// A consumer's request to join the subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The consumer's id. A known id is a reconnect, which replaces the earlier stream.
    pub consumer: ConsumerId,
    /// The subscription kind that the consumer expects.
    pub kind: SubscriptionKind,
    /// Failover only: the consumer with the lowest value becomes the owner.
    pub priority: u32,
    /// Key-shared only: the key ranges to receive. If empty, keys are spread over all consumers.
    pub ranges: Vec<KeyRange>,
    /// Positions of messages that the consumer received earlier and wants to keep.
    pub holds: Vec<Place>,
    /// The seek epoch of the deliveries in `holds`. They are not kept if a seek happened since.
    pub seek_epoch: u64,
    /// Exclusive and failover only: the consumer receives whole batches, so a batch is delivered to its end even if
    /// that overdraws the credit.
    pub batches: bool,
}

/// How a consumer left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveReason {
    /// The consumer closed its stream. Its messages are redelivered at once, without counting an attempt.
    Closed,
    /// The stream broke. The consumer's leases expire unless it reconnects within the grace period.
    Lost,
}

/// Metadata of a fetched message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageMeta {
    /// The hash of the key, or zero without a key.
    pub key_hash: u64,
    /// The byte credit that the message consumes.
    pub bytes: u32,
    /// The message was acked in another region, so it is settled without being delivered.
    pub acked: bool,
}

/// Metadata of a fetched batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchMeta {
    /// The offset of its first message.
    pub base: Offset,
    /// The append timestamp.
    pub appended_at: UnixMs,
    /// The earliest delivery time, or zero for immediate delivery.
    pub deliver_at: UnixMs,
    /// The latest delivery time (inclusive), or zero if the batch never expires.
    pub expire_at: UnixMs,
    /// The messages, in offset order.
    pub messages: Vec<MessageMeta>,
}

/// An ack, nack or lease extension from a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRequest<T> {
    /// The consumer that sent the request.
    pub consumer: ConsumerId,
    /// The consumer's request number, which the response repeats.
    pub request: u64,
    /// The epochs of the deliveries.
    pub epochs: Epochs,
    /// The messages that the request refers to.
    pub target: T,
}

/// An input to the dispatcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A consumer joined or reconnected.
    Joined(Join),
    /// A consumer left.
    Left(ConsumerId, LeaveReason),
    /// A consumer wants no more messages, and leaves once those it holds are settled.
    Draining(ConsumerId),
    /// A consumer is alive. Every other request also counts as a heartbeat.
    Heartbeat(ConsumerId),
    /// A consumer grants more credit.
    Credit {
        /// The consumer.
        consumer: ConsumerId,
        /// Additional messages.
        messages: u64,
        /// Additional bytes.
        bytes: u64,
    },
    /// Acks ranges of positions. The delivery time of ordinary messages is zero.
    Ack(ConsumerRequest<Vec<DelayedRange>>),
    /// Acks all delivered ordinary messages below this offset. Exclusive and failover only. Delayed messages are
    /// not covered and must be acked by position.
    AckCumulative(ConsumerRequest<Offset>),
    /// Nacks these messages.
    Nack(ConsumerRequest<Vec<Place>>),
    /// Restarts the leases of these messages.
    Extend(ConsumerRequest<Vec<Place>>),
    /// A consumer asks for a seek.
    Seek {
        /// The consumer.
        consumer: ConsumerId,
        /// The consumer's request number.
        request: u64,
        /// The seek target.
        to: SeekTo,
    },
    /// The result of [`Action::Fetch`](super::Action::Fetch).
    Fetched {
        /// The id of the fetch.
        fetch: FetchId,
        /// Whole batches in offset order. Offsets missing between them were removed and count as settled.
        batches: Vec<BatchMeta>,
    },
    /// The result of [`Action::FetchDelayed`](super::Action::FetchDelayed).
    Due {
        /// The id of the fetch.
        fetch: FetchId,
        /// Whole batches in position order.
        batches: Vec<BatchMeta>,
        /// The start of the next page, or `None` if all due messages were read.
        next: Option<Place>,
        /// The earliest delivery time after the requested range, if any.
        due_next: Option<UnixMs>,
    },
    /// A fetch failed. The dispatcher retries it.
    FetchFailed(FetchId),
    /// The log grew.
    TailMoved {
        /// The log end (exclusive).
        end: Offset,
        /// The latest applied timestamp.
        stamp: UnixMs,
        /// The earliest delivery time among the new delayed messages, if any.
        delayed: Option<UnixMs>,
    },
    /// A settlement was committed and applied.
    Committed {
        /// The token of the settlement.
        token: Token,
        /// The timestamp of its log entry.
        stamp: UnixMs,
        /// The number of dead letters that the outbox can still take.
        outbox_room: usize,
    },
    /// A settlement failed, or its outcome is unknown.
    CommitFailed(Token, CursorError),
    /// The new owner was committed, with this owner epoch.
    Owned(Token, u64),
    /// Committing the new owner failed, or its outcome is unknown.
    OwnFailed(Token, CursorError),
    /// A new dispatch epoch began in the partition.
    Begun {
        /// The token of the [`Action::Begin`](super::Action::Begin) that this answers, which must have been issued
        /// before the epoch was proposed. `None` if the epoch was begun for another subscription.
        token: Option<Token>,
        /// The cursor state after the entry that began the epoch.
        cursor: Box<CursorState>,
    },
    /// A seek was committed and resulted in this cursor state.
    Sought(Box<CursorState>),
    /// The current state of the dead-letter outbox.
    Outbox {
        /// The number of dead letters that the outbox can still take.
        capacity: usize,
        /// The destination log. While it is `None`, dead letters wait.
        to: Option<meridian_model::LogId>,
    },
    /// Retention removed the messages below this offset. Batches relocated for the subscription are not below it.
    Trimmed(Offset),
    /// Time passed.
    Tick,
}
