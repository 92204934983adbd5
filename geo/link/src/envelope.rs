//! The wire form of a frame, compressed when that saves enough bytes.

use bytes::Bytes;
use meridian_geo_protocol::{Frame, Item};
use meridian_model::batch::Codec;
use meridian_model::limits;

/// Compression is not attempted on a frame with fewer bytes of uncompressed batches than this.
const COMPRESS_MIN_BYTES: usize = 512;
/// The zstd level. It is low so that the network, not the CPU, limits a link.
const LEVEL: i32 = 1;

/// An encoded and possibly compressed frame.
#[derive(Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The decompressed size in bytes, or `None` if `bytes` is not compressed.
    pub raw_bytes: Option<u32>,
    /// The bytes on the wire.
    pub bytes: Bytes,
}

/// The reason why an envelope could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The size in bytes exceeds the frame limit.
    #[error("the frame has {0} bytes, which exceeds the frame size limit")]
    Oversized(usize),
    /// Decompression failed, or did not produce the declared size.
    #[error("the frame cannot be decompressed")]
    Damaged,
}

impl std::fmt::Debug for Envelope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Envelope({} bytes, raw {:?})", self.bytes.len(), self.raw_bytes)
    }
}

impl Envelope {
    /// Encodes a frame. It is compressed if at least half of it is uncompressed batches and that saves over an eighth.
    pub fn seal(frame: &Frame) -> Self {
        Self::around(frame, is_plain(frame))
    }

    /// Like [`Envelope::seal`], but the caller decides whether to attempt compression.
    pub(crate) fn around(frame: &Frame, compress: bool) -> Self {
        let mut raw = Vec::new();
        frame.encode(&mut raw);
        let packed = compress.then(|| zstd::bulk::compress(&raw, LEVEL).ok()).flatten();
        match packed.filter(|packed| packed.len() < raw.len() - raw.len() / 8) {
            Some(packed) => Self { raw_bytes: Some(raw.len() as u32), bytes: packed.into() },
            None => Self { raw_bytes: None, bytes: raw.into() },
        }
    }

    /// Returns the encoded frame. The result never exceeds the frame size limit, whatever the input.
    pub fn open(self) -> Result<Bytes, EnvelopeError> {
        let claimed = self.raw_bytes.map_or(self.bytes.len(), |raw| raw as usize);
        if claimed.max(self.bytes.len()) > limits::GEO_FRAME_BYTES_MAX {
            return Err(EnvelopeError::Oversized(claimed.max(self.bytes.len())));
        }
        let Some(raw) = self.raw_bytes else { return Ok(self.bytes) };
        let opened = zstd::bulk::decompress(&self.bytes, raw as usize).map_err(|_| EnvelopeError::Damaged)?;
        if opened.len() == raw as usize { Ok(opened.into()) } else { Err(EnvelopeError::Damaged) }
    }
}

/// Whether uncompressed batches make up at least half of the frame, and enough bytes to be worth compressing.
fn is_plain(frame: &Frame) -> bool {
    let bytes = |item: &Item| match item {
        Item::Batch(shipped) if shipped.batch.header().codec != Codec::None => 0,
        Item::Batch(shipped) => shipped.batch.bytes().len(),
        Item::Skip(_) => 0,
    };
    let plain: usize = frame.items().iter().map(bytes).sum();
    plain >= COMPRESS_MIN_BYTES && plain >= frame.bytes() / 2
}

/// The number of a log's frames that are sent uncompressed after one that did not shrink.
const SKIPPED_FRAMES: u32 = 15;

/// Decides which frames of a log to compress, so that little CPU is spent on random or encrypted data.
#[derive(Debug, Default)]
pub(crate) struct CompressionBackoff {
    rests: u32,
}

impl CompressionBackoff {
    /// Whether to attempt compression of the log's next frame.
    pub(crate) fn next(&mut self, frame: &Frame) -> bool {
        is_plain(frame) && self.is_due()
    }

    fn is_due(&mut self) -> bool {
        let due = self.rests == 0;
        self.rests = self.rests.saturating_sub(1);
        due
    }

    /// Records the result of a compression attempt.
    pub(crate) fn tried(&mut self, envelope: &Envelope) {
        self.rests = if envelope.raw_bytes.is_none() { SKIPPED_FRAMES } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compression_backs_off_only_after_an_incompressible_frame() {
        let (dense, smaller) = (
            Envelope { raw_bytes: None, bytes: Bytes::new() },
            Envelope { raw_bytes: Some(9), bytes: Bytes::new() },
        );
        let mut compression = CompressionBackoff::default();
        assert!(compression.is_due());
        compression.tried(&dense);
        assert_eq!((0..SKIPPED_FRAMES).filter(|_| compression.is_due()).count(), 0);
        assert!(compression.is_due());
        compression.tried(&smaller);
        assert_eq!((0..3).filter(|_| compression.is_due()).count(), 3);
    }
}
