//! Frames, each of which carries the offset range `[from, to)` of one origin log to another region.
//!
//! Batches are sent verbatim. Every offset that is not sent is covered by a skip with a reason. Each item includes the
//! origin's chain head after it, so that the receiver can check that both have the same history. A frame is applied
//! atomically.

mod decode;
mod encode;
mod skip;
#[cfg(test)]
mod tests;

use meridian_model::batch::{Batch, BatchError};
use meridian_model::{Head, Leaf, LogId, Offset, OffsetRange, Stamp, UnixMs, limits};

pub use self::decode::DecodeError;
pub(crate) use self::encode::PREFIX_BYTES;
pub use self::skip::{Skip, SkipReason};
use crate::route::RouteEpoch;

/// A batch in a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shipped {
    /// The origin's offset of its first message.
    pub base: Offset,
    /// When the origin appended it, by the origin's clock.
    pub appended_at: UnixMs,
    /// The region sets that the origin recorded for it.
    pub stamp: Stamp,
    /// The batch, verbatim.
    pub batch: Batch,
    /// The origin's head after it.
    pub after: Head,
}

/// One range of offsets in a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// Offsets that are sent.
    Batch(Shipped),
    /// Offsets that are not sent.
    Skip(Skip),
}

impl Item {
    /// Returns the origin offsets that the item covers.
    pub fn range(&self) -> OffsetRange {
        match self {
            Item::Batch(shipped) => {
                let count = u64::from(shipped.batch.header().count);
                OffsetRange::new(shipped.base, shipped.base.plus(count))
            }
            Item::Skip(skip) => skip.range,
        }
    }

    /// Returns the origin's head after the item.
    pub fn after(&self) -> Head {
        match self {
            Item::Batch(shipped) => shipped.after,
            Item::Skip(skip) => skip.after,
        }
    }

    /// Returns the encoded size in bytes.
    pub fn bytes(&self) -> usize {
        encode::item_bytes(self)
    }
}

/// Consecutive offsets of one origin log. The structure has been validated, but not the hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    log: LogId,
    epoch: RouteEpoch,
    from: Offset,
    before: Option<Head>,
    items: Vec<Item>,
}

impl Frame {
    /// Creates a frame from contiguous items. `before` is the origin's head at `from`. A sender that no longer has it
    /// may pass `None` if the first item is an unverified skip.
    pub fn new(
        log: LogId,
        epoch: RouteEpoch,
        from: Offset,
        before: Option<Head>,
        items: Vec<Item>,
    ) -> Result<Self, FrameError> {
        let mut at = from;
        for item in &items {
            let range = item.range();
            if range.from != at || range.is_empty() {
                return Err(FrameError::NotContiguous { at });
            }
            at = range.to;
        }
        let first = items.first().ok_or(FrameError::Empty)?;
        let unverified = matches!(first, Item::Skip(skip) if !skip.verified);
        if before.is_none() && !unverified {
            return Err(FrameError::HeadMissing);
        }
        let frame = Self { log, epoch, from, before, items };
        let fits = frame.items.iter().all(|item| match item {
            Item::Batch(shipped) => shipped.stamp.fits(),
            Item::Skip(_) => true,
        });
        let (bytes, count) = (frame.bytes(), frame.items.len());
        if !fits || bytes > limits::GEO_FRAME_BYTES_MAX || count > limits::GEO_FRAME_ITEMS_MAX {
            return Err(FrameError::Oversized { bytes, items: count });
        }
        Ok(frame)
    }

    /// Returns the origin log.
    pub fn log(&self) -> LogId {
        self.log
    }

    /// The route epoch under which it was sent.
    pub fn epoch(&self) -> RouteEpoch {
        self.epoch
    }

    /// Returns the first offset (inclusive).
    pub fn from(&self) -> Offset {
        self.from
    }

    /// Returns the end offset (exclusive).
    pub fn to(&self) -> Offset {
        self.items.last().map_or(self.from, |item| item.range().to)
    }

    /// The origin's head at [`Frame::from`], if the sender knows it.
    pub fn before(&self) -> Option<Head> {
        self.before
    }

    /// The origin's head at [`Frame::to`].
    pub fn after(&self) -> Option<Head> {
        self.items.last().map(Item::after)
    }

    /// Returns the items, which are ordered and contiguous. There is at least one.
    pub fn items(&self) -> &[Item] {
        &self.items
    }

    /// Returns the encoded size in bytes.
    pub fn bytes(&self) -> usize {
        encode::frame_bytes(self)
    }

    /// Hashes every batch and checks the frame's heads. This takes two passes over the bytes, so it is done once,
    /// before the frame is proposed.
    pub fn verify(self) -> Result<Verified, FrameError> {
        let mut leaves = Vec::with_capacity(self.items.len());
        for item in &self.items {
            if let Item::Batch(shipped) = item {
                leaves.push(Leaf::of(shipped.batch.bytes()));
            }
        }
        let verified = Verified { frame: self, leaves };
        verified.check_heads()?;
        for item in &verified.frame.items {
            if let Item::Batch(shipped) = item {
                shipped.batch.header().verify_payload(shipped.batch.bytes())?;
            }
        }
        Ok(verified)
    }
}

/// A frame whose batches match its chain heads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    frame: Frame,
    leaves: Vec<Leaf>,
}

impl Verified {
    /// Wraps a frame whose batches were hashed earlier. Returns `None` unless there is one leaf per batch.
    pub fn trust(frame: Frame, leaves: Vec<Leaf>) -> Option<Self> {
        let batches = frame.items.iter().filter(|item| matches!(item, Item::Batch(_))).count();
        (batches == leaves.len()).then_some(Self { frame, leaves })
    }

    /// Checks that the frame's heads follow from the leaves. This is cheap, because no batch is hashed.
    pub fn check_heads(&self) -> Result<(), FrameError> {
        let (mut head, mut leaves) = (self.frame.before, self.leaves.iter());
        for item in &self.frame.items {
            if let Item::Batch(shipped) = item {
                let after = head.zip(leaves.next()).map(|(head, leaf)| head.after(shipped.base, leaf));
                if after != Some(shipped.after) {
                    return Err(FrameError::Chain { at: shipped.base });
                }
            }
            head = Some(item.after());
        }
        Ok(())
    }

    /// The frame.
    pub fn frame(&self) -> &Frame {
        &self.frame
    }

    /// The leaf of each of its batches, in order.
    pub fn leaves(&self) -> &[Leaf] {
        &self.leaves
    }
}

/// The reason why a frame is invalid. No part of it is stored, and resending it does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame has no items.
    #[error("the frame has no items")]
    Empty,
    /// An item is empty, or does not begin where the previous one ends.
    #[error("the frame's items are not contiguous at offset {at}")]
    NotContiguous {
        /// The expected first offset.
        at: Offset,
    },
    /// The frame has no preceding head, and does not begin with an unverified skip.
    #[error("a frame must include the preceding chain head, or begin with an unverified skip")]
    HeadMissing,
    /// A bound of [`limits`] is exceeded.
    #[error("a frame of {bytes} bytes and {items} items, or a region set in it, exceeds a limit")]
    Oversized {
        /// The encoded size in bytes.
        bytes: usize,
        /// The number of items.
        items: usize,
    },
    /// The bytes of a batch do not hash to the head given after it.
    #[error("the batch at offset {at} does not match the sender's hash chain")]
    Chain {
        /// The batch's first offset.
        at: Offset,
    },
    /// A batch is corrupt, and already was when the origin stored it.
    #[error(transparent)]
    Batch(#[from] BatchError),
}
