//! The input of a shipper: pieces of an origin log, as the sending region stores them.

use meridian_model::batch::Batch;
use meridian_model::{Head, Offset, OffsetRange, Stamp, UnixMs};

use crate::frame::{Shipped, Skip, SkipReason};

/// The answer to [`super::Action::Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The session of the read request.
    pub session: u64,
    /// The first offset of the read request.
    pub from: Offset,
    /// The head at `from`. `None` if it is no longer stored, in which case the first piece is a hole.
    pub before: Option<Head>,
    /// Contiguous pieces from `from` on. Batches are whole, and there is at least one piece unless `from` is the end.
    pub pieces: Vec<Piece>,
    /// Batches that expired before this time are skipped. It comes from
    /// [`meridian_model::clock::QuorumTime::destructive`], and is `None` while that is unavailable.
    pub expired_before: Option<UnixMs>,
}

/// A range of offsets of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A batch.
    Batch {
        /// Its first offset.
        base: Offset,
        /// When the origin appended it, by the origin's clock.
        appended_at: UnixMs,
        /// The region sets that the origin recorded for it.
        stamp: Stamp,
        /// The batch, verbatim.
        batch: Batch,
        /// The head after it.
        after: Head,
    },
    /// Offsets without a stored batch: retention removed it, this region skipped it, or it belongs to an older log. The
    /// hole is unverified if any skip within it is.
    Hole(Skip),
}

impl Piece {
    pub(super) fn range(&self) -> OffsetRange {
        match self {
            Piece::Batch { base, batch, .. } => {
                OffsetRange::new(*base, base.plus(u64::from(batch.header().count)))
            }
            Piece::Hole(skip) => skip.range,
        }
    }

    pub(crate) fn into_shipped(self) -> Result<Shipped, Skip> {
        match self {
            Piece::Batch { base, appended_at, stamp, batch, after } => {
                Ok(Shipped { base, appended_at, stamp, batch, after })
            }
            Piece::Hole(skip) => Err(skip),
        }
    }

    pub(crate) fn skipped(&self, reason: SkipReason) -> Skip {
        match self {
            Piece::Batch { after, .. } => Skip { range: self.range(), reason, after: *after, verified: true },
            Piece::Hole(skip) => *skip,
        }
    }
}
