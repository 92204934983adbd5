//! Asynchronous operations that a partition's task runs for its dispatchers.

use std::time::Duration;

use futures::future::BoxFuture;
use meridian_api::{
    CursorError, CursorState, DelayedPage, ReadError, SeekTo, Settled, StoredBatch, SubscriptionRefusal,
};
use meridian_consume_core::subscription::{FetchId, Token};
use meridian_model::{ConsumerId, Offset, OffsetRange, SubscriptionId};

/// Delay before a failed dispatch start or seek is retried.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Identifies the dispatcher instance that an operation belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DispatcherRef {
    pub(crate) subscription: SubscriptionId,
    pub(crate) generation: u64,
}

/// The result of an operation.
pub(crate) enum Completion {
    /// A new dispatch epoch. With a token, a running dispatcher requested it; without, the dispatcher is starting.
    Begun(DispatcherRef, Option<Token>, Result<u64, CursorError>),
    /// Batches from an offset, for all dispatchers that wait for them.
    Read(Offset, Result<Vec<StoredBatch>, ReadError>),
    /// Batches, with their offsets that were acked in other regions.
    Fetched(DispatcherRef, FetchId, Result<(Vec<StoredBatch>, Vec<OffsetRange>), ReadError>),
    Due(DispatcherRef, FetchId, Result<(DelayedPage, Vec<OffsetRange>), CursorError>),
    /// The outcomes of one round of settlements.
    Settled(Vec<(DispatcherRef, Token)>, Result<Vec<Result<Settled, SubscriptionRefusal>>, CursorError>),
    Owned(DispatcherRef, Token, Result<u64, CursorError>),
    /// The offset that a seek by time resolved to.
    Found(DispatcherRef, RequestRef, Result<Offset, ReadError>),
    Sought(DispatcherRef, RequestRef, SeekTo, Result<Box<CursorState>, CursorError>),
}

/// Identifies a consumer's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestRef {
    pub(crate) consumer: ConsumerId,
    pub(crate) request: u64,
}

/// A fetch that waits for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reader {
    pub(crate) of: DispatcherRef,
    pub(crate) fetch: FetchId,
    /// Target size in bytes. At least one batch is returned.
    pub(crate) bytes: usize,
}

/// An operation in flight.
pub(crate) type Operation = BoxFuture<'static, Completion>;
