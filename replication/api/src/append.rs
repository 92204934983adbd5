//! The trait for appending batches to a partition.

use async_trait::async_trait;
use futures::future::BoxFuture;
use meridian_model::{Batch, GroupId, Offset, Refusal, UnixMs};

use crate::WriteError;

/// A stored batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its first message.
    pub base: Offset,
    /// The batch is a retry: an earlier send stored it.
    pub duplicate: bool,
}

/// Why a batch was not stored, or may not have been. After `Indeterminate`, resend the same batch.
pub type AppendError = WriteError<Refusal>;

/// A resource that an in-flight batch holds, such as a permit for its bytes. The log drops it when the append
/// completes, even if the caller no longer waits.
pub type AppendPermit = Box<dyn Send + Sync>;

/// The future result of an append. Dropping it does not cancel the append.
pub type AppendTicket = BoxFuture<'static, Result<Appended, AppendError>>;

/// Appends to partitions that this node leads.
///
/// - Batches are proposed in the order in which their `append` calls returned.
/// - `Ok` from a ticket means that the batch is fsynced by a quorum and readable.
/// - An error other than `Indeterminate` means that the batch is not stored and never will be.
#[async_trait]
pub trait Append: Send + Sync + 'static {
    /// Queues a verified batch and holds `permit` until the append completes. `opened_at` is the token that opening
    /// the producer returned. Waits while the partition's queue is full; cancel safe until it returns.
    async fn append(
        &self,
        group: GroupId,
        batch: Batch,
        opened_at: UnixMs,
        permit: AppendPermit,
    ) -> Result<AppendTicket, AppendError>;
}
