//! Compression of batch bodies.

use super::BatchError;

/// The compression algorithm of a batch body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// The LZ4 block format, which is faster than Zstandard.
    Lz4,
    /// Zstandard at level 1, which compresses better than LZ4.
    Zstd,
}

impl Codec {
    /// The codec's number in the batch header.
    pub fn to_wire(self) -> u8 {
        match self {
            Codec::None => 0,
            Codec::Lz4 => 1,
            Codec::Zstd => 2,
        }
    }

    /// Parses the codec number of a batch header.
    pub fn from_wire(value: u8) -> Result<Self, BatchError> {
        match value {
            0 => Ok(Codec::None),
            1 => Ok(Codec::Lz4),
            2 => Ok(Codec::Zstd),
            _ => Err(BatchError::Unsupported("codec")),
        }
    }

    /// Compresses `raw` into the start of `packed` and returns the compressed length, or `None` if it would not
    /// shrink. `packed` only grows, so that one buffer can serve many batches.
    pub(super) fn compress_into(self, raw: &[u8], packed: &mut Vec<u8>) -> Option<usize> {
        let bound = match self {
            Codec::None => return None,
            Codec::Lz4 => lz4_flex::block::get_maximum_output_size(raw.len()),
            Codec::Zstd => zstd::zstd_safe::compress_bound(raw.len()),
        };
        if packed.len() < bound {
            packed.resize(bound, 0);
        }
        let length = match self {
            Codec::None => return None,
            Codec::Lz4 => lz4_flex::block::compress_into(raw, packed).ok()?,
            Codec::Zstd => zstd::bulk::compress_to_buffer(raw, packed.as_mut_slice(), 1).ok()?,
        };
        (length < raw.len()).then_some(length)
    }

    /// Decompresses a body, which is malformed unless it yields exactly `raw_len` bytes.
    pub(super) fn decompress(self, packed: &[u8], raw_len: usize) -> Result<Vec<u8>, BatchError> {
        let raw = match self {
            Codec::None => packed.to_vec(),
            Codec::Lz4 => {
                lz4_flex::block::decompress(packed, raw_len).map_err(|_| BatchError::Body("lz4"))?
            }
            Codec::Zstd => zstd::bulk::decompress(packed, raw_len).map_err(|_| BatchError::Body("zstd"))?,
        };
        if raw.len() != raw_len {
            return Err(BatchError::Body("raw length"));
        }
        Ok(raw)
    }
}
