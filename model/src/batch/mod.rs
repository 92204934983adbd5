//! The batch format, which producers send, Raft stores and readers receive as the same bytes.
//!
//! Version 1 is little-endian. It has a header with its own CRC32C, a table with the key hash and uncompressed length
//! of each message, and an optionally compressed body. `docs/batch-format.md` is the specification.

mod body;
mod builder;
mod codec;
mod header;

pub use body::{decode_messages, decode_range, table};
pub use builder::BatchBuilder;
pub use codec::Codec;
pub use header::{BatchHeader, FLAG_NAMED_PRODUCER, FLAG_POSSIBLE_DUPLICATE, HEADER_BYTES, MAGIC, VERSION};

use bytes::Bytes;

/// An encoded batch with a validated header. It keeps the original bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// Validates the magic, lengths, limits and both checksums. `bytes` must be exactly one batch.
    pub fn verify(bytes: Bytes) -> Result<Self, BatchError> {
        let batch = Self::trust(bytes)?;
        batch.header.verify_payload(&batch.bytes)?;
        Ok(batch)
    }

    /// Like [`Batch::verify`], but skips the payload checksum. Use it for bytes that have already been verified.
    pub fn trust(bytes: Bytes) -> Result<Self, BatchError> {
        let header = BatchHeader::decode(&bytes)?;
        if header.total_bytes() != bytes.len() {
            return Err(BatchError::Length { expected: header.total_bytes(), got: bytes.len() });
        }
        Ok(Self { header, bytes })
    }

    /// Verifies the payload checksum of a batch from [`Batch::trust`].
    pub fn verify_payload(&self) -> Result<(), BatchError> {
        self.header.verify_payload(&self.bytes)
    }

    /// Fails if a message exceeds [`crate::limits::DELIVERABLE_BYTES_MAX`] and so would not fit into a response.
    pub fn check_deliverable(&self) -> Result<(), BatchError> {
        let max = crate::limits::DELIVERABLE_BYTES_MAX;
        if self.header.raw_bytes as usize <= max {
            return Ok(());
        }
        match table(self).map(|(_, bytes)| bytes as usize).find(|bytes| *bytes > max) {
            Some(got) => Err(BatchError::Limit { what: "bytes of a decompressed message", got, max }),
            None => Ok(()),
        }
    }

    /// The decoded header.
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The encoded batch, as it is sent and stored.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the encoded batch, as it is sent and stored.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

/// The reason why a batch is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The input is shorter than the header.
    #[error("batch is truncated: it has {got} bytes, but its header needs {need}")]
    Truncated {
        /// The size of the header, in bytes.
        need: usize,
        /// The size of the input, in bytes.
        got: usize,
    },
    /// The input does not start with [`MAGIC`].
    #[error("bad magic: not a Meridian batch")]
    Magic,
    /// The batch has a format version that this build cannot read.
    #[error("batch format version {0} is not supported by this build")]
    Version(u8),
    /// The header does not match its checksum.
    #[error("header checksum mismatch: the batch is corrupt")]
    HeaderCrc,
    /// The table and body do not match their checksum.
    #[error("payload checksum mismatch: the batch is corrupt")]
    PayloadCrc,
    /// The lengths in the header do not match the input.
    #[error("batch length mismatch: the header implies {expected} bytes, but there are {got}")]
    Length {
        /// The size according to the header, in bytes.
        expected: usize,
        /// The actual size, in bytes.
        got: usize,
    },
    /// The batch exceeds one of the [`crate::limits`].
    #[error("limit exceeded for {what}: {got}, maximum {max}")]
    Limit {
        /// The quantity that is limited.
        what: &'static str,
        /// Its value in the batch.
        got: usize,
        /// The limit, inclusive.
        max: usize,
    },
    /// The batch uses an unknown codec, body format or flag, or a reserved field.
    #[error("{0} is not supported by this build")]
    Unsupported(&'static str),
    /// The body cannot be decompressed, or does not match the table.
    #[error("malformed body: {0}")]
    Body(&'static str),
    /// The batch has no messages.
    #[error("the batch contains no messages")]
    Empty,
}

#[cfg(test)]
mod tests;
