//! The possible outcomes of applying a frame.

use meridian_model::{Head, Leaf, LogId, Offset, Region};
use serde::{Deserialize, Serialize};

use super::Divergence;
use crate::frame::{Shipped, Skip};
use crate::route::RouteEpoch;

/// The decision about one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The whole frame is stored, atomically.
    Accept(Accepted),
    /// The whole frame is a duplicate of offsets already stored or skipped. The sender may discard it.
    Ignore {
        /// The destination's watermark (exclusive).
        watermark: Offset,
        /// The chain head at the watermark.
        head: Head,
    },
    /// No part of the frame is stored.
    Refuse(Refused),
}

/// The changes to write, in one atomic step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The origin log.
    pub log: LogId,
    /// The batches to append, in order.
    pub batches: Vec<Arrived>,
    /// The skips to record, which readers, tokens and acks need.
    pub skips: Vec<Skip>,
    /// The new watermark (exclusive).
    pub watermark: Offset,
    /// The origin's chain head at the new watermark.
    pub head: Head,
}

/// A batch to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrived {
    /// The batch as received.
    pub shipped: Shipped,
    /// The batch's hash, which the local chain also needs.
    pub leaf: Leaf,
}

/// The reason why a frame is refused. [`Refused::reason`] names each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The frame does not begin at the watermark. The sender can always recover by resuming from there.
    #[error("the frame does not begin at the watermark {watermark}; resend from there")]
    Gap {
        /// The destination's watermark (exclusive).
        watermark: Offset,
        /// The chain head at the watermark.
        head: Head,
    },
    /// The histories differ. The link halts until an operator intervenes.
    #[error("the log's histories have diverged: {0}")]
    Diverged(Divergence),
    /// The frame's upstream or route epoch is not the current one. The sender must learn the route.
    #[error("the destination expects upstream region {upstream} under route epoch {epoch}")]
    WrongRoute {
        /// The region that may send the log.
        upstream: Region,
        /// The current route epoch.
        epoch: RouteEpoch,
    },
    /// The log is not open at the destination: it never was, or its topic was deleted.
    #[error("the destination does not accept this origin log")]
    ForeignOrigin,
    /// A batch's region sets exclude the destination. The sender is at fault, and no part of the frame is proposed.
    #[error("residency forbids storing the batch at offset {at} in the destination region")]
    Residency {
        /// The batch's first offset.
        at: Offset,
    },
    /// The frame exceeds the destination's size limit. Smaller frames help.
    #[error("the frame exceeds the destination's limit of {bytes_max} bytes")]
    Oversized {
        /// The limit, in bytes.
        bytes_max: usize,
    },
}

impl Refused {
    /// Returns the name used in metrics and in replies between regions. Clients never see it.
    pub fn reason(&self) -> &'static str {
        match self {
            Refused::Gap { .. } => "GEO_GAP",
            Refused::Diverged(_) => "GEO_DIVERGED",
            Refused::WrongRoute { .. } => "GEO_WRONG_ROUTE",
            Refused::ForeignOrigin => "GEO_FOREIGN_ORIGIN",
            Refused::Residency { .. } => "GEO_RESIDENCY",
            Refused::Oversized { .. } => "GEO_OVERSIZED",
        }
    }
}
