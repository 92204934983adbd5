//! The dispatcher's output: actions that the runtime executes.

use meridian_api::{CursorFence, SeekTo, SubscriptionRefusal};
use meridian_model::subscription::Settlement;
use meridian_model::{ConsumerId, Offset, Place, UnixMs};

use super::{Epochs, FetchId, Refusal, Token};

/// The delivery of one message to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The receiving consumer.
    pub consumer: ConsumerId,
    /// The message's position, by which acks, nacks and extensions identify it.
    pub position: Place,
    /// The attempt number, from 1. Only committed failures raise it.
    pub attempt: u32,
    /// When the lease expires unless the message is acked, nacked or extended.
    pub lease_until: UnixMs,
    /// The current epochs, which the consumer sends back with each request about the message.
    pub epochs: Epochs,
}

/// Why a message was revoked from a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revoked {
    /// The lease expired, which counts as a failed attempt.
    LeaseEnded,
    /// An ack for a delivery of an earlier dispatch epoch settled the message.
    Settled,
    /// A seek moved the subscription.
    Sought,
    /// Retention removed the message.
    Trimmed,
    /// The consumer claimed the message when it joined, but cannot keep it; it may go to another consumer.
    NotKept,
}

/// An action for the runtime to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Read the log.
    Fetch {
        /// Identifies the fetch in [`Event::Fetched`](super::Event::Fetched).
        fetch: FetchId,
        /// Start with the batch that contains this offset.
        from: Offset,
        /// Approximate size of the batches to read, in bytes.
        bytes: usize,
    },
    /// Read the delay index.
    FetchDelayed {
        /// Identifies the fetch in [`Event::Due`](super::Event::Due).
        fetch: FetchId,
        /// The first position to read (inclusive).
        from: Place,
        /// The latest delivery time to read (inclusive).
        through: UnixMs,
        /// Approximate size of the batches to read, in bytes.
        bytes: usize,
    },
    /// Send a message.
    Deliver(Delivery),
    /// Commit a settlement, in one entry with those of other subscriptions. A dispatcher has at most one in flight.
    /// An empty settlement only advances the partition's timestamp.
    Settle {
        /// Identifies the commit in the event that reports its outcome.
        token: Token,
        /// The subscription and the epochs that fence the settlement.
        fence: CursorFence,
        /// The decisions to commit. Boxed to keep `Action` small: there is one per round, but one delivery per
        /// message.
        settlement: Box<Settlement>,
    },
    /// Commit the partition's new owner.
    Own {
        /// Identifies the commit in the event that reports its outcome.
        token: Token,
        /// The new owner.
        consumer: ConsumerId,
    },
    /// Begin a new dispatch epoch and report the cursor state, because the outcome of a settlement is unknown. The
    /// runtime retries until it succeeds or another node leads.
    Begin(Token),
    /// Commit a seek, report the resulting cursor state, and respond to the consumer.
    Seek {
        /// The consumer that asked for the seek.
        consumer: ConsumerId,
        /// The consumer's request number.
        request: u64,
        /// The seek target.
        to: SeekTo,
    },
    /// Confirm a request. Its effect is durable, except for a lease extension.
    Confirm {
        /// The consumer that sent the request.
        consumer: ConsumerId,
        /// The consumer's request number.
        request: u64,
    },
    /// Refuse a request. The consumer's stream stays open unless the request was its join.
    Refuse {
        /// The consumer that sent the request.
        consumer: ConsumerId,
        /// The consumer's request number, if the request has one.
        request: Option<u64>,
        /// The reason.
        refusal: Refusal,
    },
    /// Notify a consumer that it no longer holds a message.
    Revoke {
        /// The consumer that held the message.
        consumer: ConsumerId,
        /// The message's position.
        position: Place,
        /// The reason.
        why: Revoked,
    },
    /// Notify a draining consumer that it holds no more messages. The dispatcher has removed it.
    DrainComplete(ConsumerId),
    /// Close the stream of a consumer that was silent for too long. The dispatcher has removed it.
    Disconnect(ConsumerId),
    /// Send [`Event::Tick`](super::Event::Tick) no later than this time.
    WakeAt(UnixMs),
    /// Drop this dispatcher; it ignores all further events.
    Stop(Stopped),
}

/// Why a dispatcher stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// Another node leads the partition.
    NotLeader,
    /// The partition refused a command that was valid by the dispatcher's state: the subscription was deleted, or
    /// its settings or owner changed. If it still exists, a new dispatcher continues from the committed state.
    Refused(SubscriptionRefusal),
}
