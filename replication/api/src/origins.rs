//! The trait for geo-replication at a partition: opening origin logs, ingesting frames, and reading logs to send.

use async_trait::async_trait;
use futures::future::BoxFuture;
use meridian_geo_protocol::coverage::CoverageRow;
use meridian_geo_protocol::shipper::Reading;
use meridian_geo_protocol::{RouteEpoch, Verified};
use meridian_model::{GroupId, Head, LogId, NodeId, Offset, Region, UnixMs};

use crate::OriginRefusal;

/// A partition's state of one origin log, which is the log of another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The origin log.
    pub log: LogId,
    /// How much of it is stored here, and which region may send more.
    pub coverage: CoverageRow,
    /// The first retained offset. Only what is covered from here on can be relayed.
    pub start: Offset,
}

/// An origin log and the route over which it arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginRoute {
    /// The origin log.
    pub log: LogId,
    /// The region that the log belongs to.
    pub origin: Region,
    /// The region that may send it.
    pub upstream: Region,
    /// The epoch of the route.
    pub epoch: RouteEpoch,
}

/// The result of a frame that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ingested {
    /// The offset below which the log is covered here.
    pub watermark: Offset,
    /// The hash chain head at the watermark.
    pub head: Head,
    /// The whole frame was stored before.
    pub known: bool,
}

/// A sender's request to read a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOrigin {
    /// Returned unchanged in the reading.
    pub session: u64,
    /// The first offset to read.
    pub from: Offset,
    /// The approximate size in bytes. At least one piece is returned.
    pub bytes: usize,
    /// Batches that expired before this time are skipped. It must be a time that is safe for destroying data; `None`
    /// while there is no such time.
    pub expired_before: Option<UnixMs>,
}

/// Why a geo-replication call on a partition failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OriginsError {
    /// Nothing changed: this node does not lead the partition.
    #[error("this node does not lead the partition")]
    NotLeader {
        /// The leader's node, if known.
        leader: Option<NodeId>,
    },
    /// Nothing changed: there is no quorum, or the partition is not ready. Retry.
    #[error("the partition is not available: {0}")]
    Unavailable(String),
    /// Proposed, and it may or may not be applied. Check the watermark, or send the same again.
    #[error("the outcome is unknown: {0}")]
    Indeterminate(String),
    /// The offset is beyond the end of the log here. A relay may lag its destination, so wait.
    #[error("offset {offset} is beyond the end of the log, {end}")]
    BeyondEnd {
        /// The requested offset.
        offset: Offset,
        /// The next offset.
        end: Offset,
    },
    /// The stored data is damaged, or the disk failed.
    #[error("the disk failed: {0}")]
    Disk(String),
    /// Nothing changed: the state machine refused the call.
    #[error(transparent)]
    Refused(#[from] OriginRefusal),
}

/// The future result of an ingest. Dropping it does not cancel the ingest.
pub type IngestTicket = BoxFuture<'static, Result<Ingested, OriginsError>>;

/// Stores the logs of other regions in partitions, and reads logs to replicate them.
///
/// - `Ok` from a ticket, or from a call that changes state, means committed by a quorum and applied. A watermark
///   never decreases, even across leader changes.
/// - A frame is stored atomically and once: a repeated frame is `known`, on every leader. Frames are proposed in the
///   order in which their `ingest` calls returned, so the frames of one log can be pipelined.
/// - Replicated messages get local offsets and are read like any others. They are not part of the partition's own log
///   as it is sent to other regions, which skips them as `elsewhere`. They do not affect the partition's producers.
/// - A closed log keeps its coverage. Reopened under a higher epoch, it continues from there.
/// - A read for sending returns committed, whole batches without gaps. What is no longer stored is a hole.
/// - Dropping a call does not cancel its command.
#[async_trait]
pub trait Origins: Send + Sync + 'static {
    /// The applied state of an origin log on this replica, which may lag. Good enough for relaying, but not for
    /// answering an upstream.
    fn origin(&self, group: GroupId, log: LogId) -> Result<Origin, OriginsError>;

    /// The same for every origin log, including closed ones, ordered by id.
    fn origins(&self, group: GroupId) -> Result<Vec<Origin>, OriginsError>;

    /// The linearizable state of an open origin log, for an upstream that asks where to resume. Fails unless a quorum
    /// confirms that this node leads the partition.
    async fn watermark(&self, group: GroupId, log: LogId) -> Result<Origin, OriginsError>;

    /// Opens an origin log for ingest. Idempotent.
    async fn open(&self, group: GroupId, opening: OriginRoute) -> Result<Origin, OriginsError>;

    /// Changes the region that sends the log. The caller has already decided that it may.
    async fn reroute(
        &self,
        group: GroupId,
        log: LogId,
        upstream: Region,
        epoch: RouteEpoch,
    ) -> Result<Origin, OriginsError>;

    /// Closes an origin log. It cannot be reopened under this epoch or a lower one.
    async fn close(&self, group: GroupId, log: LogId, epoch: RouteEpoch) -> Result<(), OriginsError>;

    /// Queues a frame from an upstream. A frame with the wrong route, residency or size is refused before it is
    /// proposed, so it never reaches the log. Waits while the partition's queue is full; cancel safe until it
    /// returns.
    async fn ingest(
        &self,
        group: GroupId,
        upstream: Region,
        frame: Verified,
    ) -> Result<IngestTicket, OriginsError>;

    /// Reads pieces of the partition's own log, or of one that it relays, to send them. Cancel safe.
    async fn read_origin(
        &self,
        group: GroupId,
        log: LogId,
        read: ReadOrigin,
    ) -> Result<Reading, OriginsError>;
}
