//! The traits through which upper layers use a partition, and their errors.
//!
//! They cover appending, reading committed messages, settling subscriptions and geo-replication. Their documentation is
//! the contract; [`conformance`] checks it, and [`memory`] is a minimal implementation.
#![forbid(unsafe_code)]

mod append;
mod audit;
pub mod conformance;
mod cursors;
mod error;
pub mod memory;
mod origins;
mod read;
mod refusal;
mod sharing;
mod timing;

pub use append::{Append, AppendError, AppendPermit, AppendTicket, Appended};
pub use audit::{Audit, Scrubbed};
pub use cursors::{
    ActiveRegion, CursorError, CursorFence, CursorState, CursorSummary, Cursors, DelayedPage, PartitionTail,
    SeekTo, Settled,
};
pub use error::{ProposeError, WriteError};
pub use origins::{IngestTicket, Ingested, Origin, OriginRoute, Origins, OriginsError, ReadOrigin};
pub use read::{FollowGuard, LogBounds, ReadCommitted, ReadError, StoredBatch};
pub use refusal::{OriginRefusal, SubscriptionBound, SubscriptionRefusal};
pub use sharing::SharedCursors;
pub use timing::GroupConfig;
