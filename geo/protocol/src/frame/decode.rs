//! Decodes frames from other regions, returning a frame or an error for any input.

use bytes::Bytes;
use meridian_model::batch::{Batch, BatchError};
use meridian_model::{Head, LogId, Offset, OffsetRange, Stamp, UnixMs, limits};

use super::encode::{SKIP_BYTES, TAG_BATCH, TAG_SKIP, VERSION_MAX};
use super::{Frame, FrameError, Item, Shipped, Skip, SkipReason};
use crate::route::RouteEpoch;
use crate::wire::{OutOfBytes, Reader};

/// The reason why a frame could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The version is not supported by this build.
    #[error("frame version {0} is not supported by this build")]
    Version(u8),
    /// The size in bytes exceeds the frame limit.
    #[error("the frame has {0} bytes, which exceeds the frame size limit")]
    Bytes(usize),
    /// The input is truncated, has trailing bytes or contains an invalid value.
    #[error("the frame is malformed")]
    Malformed,
    /// The items do not end at the frame's declared end offset.
    #[error("the frame's items do not end at its end offset {to}")]
    End {
        /// The declared end offset.
        to: Offset,
    },
    /// A batch is malformed.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The items do not form a valid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

impl From<OutOfBytes> for DecodeError {
    fn from(OutOfBytes: OutOfBytes) -> Self {
        DecodeError::Malformed
    }
}

/// A source of batch bytes.
trait Batches {
    /// Returns the next batch, which has `length` bytes.
    fn next(&mut self, reader: &mut Reader<'_>, length: usize) -> Result<Bytes, OutOfBytes>;
}

/// Batches stored inside their items.
struct Inline<'a>(&'a Bytes);

impl Batches for Inline<'_> {
    fn next(&mut self, reader: &mut Reader<'_>, length: usize) -> Result<Bytes, OutOfBytes> {
        Ok(self.0.slice_ref(reader.bytes(length)?))
    }
}

/// Batches concatenated after the frame's metadata.
struct Trailing(Bytes);

impl Batches for Trailing {
    fn next(&mut self, _: &mut Reader<'_>, length: usize) -> Result<Bytes, OutOfBytes> {
        if length > self.0.len() { Err(OutOfBytes) } else { Ok(self.0.split_to(length)) }
    }
}

impl Frame {
    /// Decodes a frame that fills the whole buffer. The batches share the buffer's memory. Checks the structure, the
    /// limits and the batch headers, but not the hashes: see [`Frame::verify`].
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        if bytes.len() > limits::GEO_FRAME_BYTES_MAX {
            return Err(DecodeError::Bytes(bytes.len()));
        }
        read(bytes, &mut Inline(bytes))
    }

    /// Decodes the output of [`Frame::encode_account`] together with the concatenated batches, whose memory the frame
    /// shares. Both inputs must be consumed completely.
    pub fn decode_account(account: &[u8], batches: Bytes) -> Result<Self, DecodeError> {
        let mut trailing = Trailing(batches);
        let frame = read(account, &mut trailing)?;
        if trailing.0.is_empty() { Ok(frame) } else { Err(DecodeError::Malformed) }
    }
}

fn read(bytes: &[u8], batches: &mut impl Batches) -> Result<Frame, DecodeError> {
    let mut reader = Reader::new(bytes);
    let version = match reader.u8()? {
        version @ 1..=VERSION_MAX => version,
        version => return Err(DecodeError::Version(version)),
    };
    let log = LogId(reader.array()?);
    let epoch = RouteEpoch(reader.u64()?);
    let (from, to) = (reader.offset()?, reader.offset()?);
    let before = match (reader.flag()?, reader.array::<32>()?) {
        (true, head) => Some(Head(head)),
        (false, none) if none == [0; 32] => None,
        (false, _) => return Err(DecodeError::Malformed),
    };
    let count = reader.u32()? as usize;
    // Bound the allocation by the size of the input.
    if count > limits::GEO_FRAME_ITEMS_MAX || count > reader.left() / SKIP_BYTES {
        return Err(DecodeError::Malformed);
    }
    let (mut items, mut at) = (Vec::with_capacity(count), from);
    for _ in 0..count {
        let item = read_item(&mut reader, batches, at)?;
        at = item.range().to;
        // Checked after each item, so that the sum of the counts cannot overflow.
        if at > to {
            return Err(DecodeError::End { to });
        }
        items.push(item);
    }
    reader.end()?;
    if at != to {
        return Err(DecodeError::End { to });
    }
    let frame = Frame::new(log, epoch, from, before, items)?;
    // The encoding is canonical: the version must be exactly the lowest one that can represent the frame.
    if frame.version() == version { Ok(frame) } else { Err(DecodeError::Malformed) }
}

fn read_item(reader: &mut Reader<'_>, batches: &mut impl Batches, at: Offset) -> Result<Item, DecodeError> {
    match reader.u8()? {
        TAG_BATCH => {
            let appended_at = UnixMs(reader.u64()?);
            let stamp = reader.take(Stamp::decode)?;
            let length = reader.u32()? as usize;
            let batch = Batch::trust(batches.next(reader, length)?)?;
            let after = Head(reader.array()?);
            Ok(Item::Batch(Shipped { base: at, appended_at, stamp, batch, after }))
        }
        TAG_SKIP => {
            let reason = SkipReason::from_wire(reader.u8()?).ok_or(OutOfBytes)?;
            let verified = reader.flag()?;
            let range = OffsetRange::new(at, at.plus(reader.count()?));
            Ok(Item::Skip(Skip { range, reason, after: Head(reader.array()?), verified }))
        }
        _ => Err(DecodeError::Malformed),
    }
}
