//! The trait for checking a stored log against its own hash chain and against another region's replica.

use async_trait::async_trait;
use meridian_geo_protocol::audit::{AskHeads, Damage, Heads};
use meridian_model::{GroupId, LogId, Offset, OffsetRange};

use crate::OriginsError;

/// The result of recomputing part of a log's hash chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scrubbed {
    /// The offset up to which the log was verified, exclusive.
    pub to: Offset,
    /// Batches that were hashed.
    pub batches: u64,
    /// Bytes that were hashed.
    pub bytes: u64,
    /// The number of offsets that are not stored here and so cannot be verified.
    pub unverifiable: u64,
    /// The damage found after `to`. The scrub stops at the first damage.
    pub damage: Option<Damage>,
}

/// Inspects the partition's own log or an origin log on this replica, which may lag.
///
/// - Heads are the values computed when the messages were stored. They describe what the region should have, and
///   reading them takes time independent of the size of the messages.
/// - A scrub reads the bytes from disk, not from memory, and hashes them.
#[async_trait]
pub trait Audit: Send + Sync + 'static {
    /// The hash chain heads of a log at the requested offsets. Cancel safe.
    async fn heads(&self, group: GroupId, log: LogId, ask: AskHeads) -> Result<Heads, OriginsError>;

    /// Recomputes part of a log's hash chain, beginning with the batch that holds `range.from` or at the log's start.
    /// Hashes about `bytes` bytes and at least one batch, so it may stop before the end of the range; the next call
    /// continues from there. Cancel safe.
    async fn scrub(
        &self,
        group: GroupId,
        log: LogId,
        range: OffsetRange,
        bytes: usize,
    ) -> Result<Scrubbed, OriginsError>;
}
