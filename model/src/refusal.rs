//! The outcome of appending a batch, which is the same on every replica of a partition.

use serde::{Deserialize, Serialize};

use crate::Offset;

/// The reason why a partition rejected a batch. This attempt stored nothing and got no offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The batch's first sequence does not follow the last one stored.
    #[error("sequence gap: expected {expected}, got {got}; resend from the expected sequence")]
    SequenceGap {
        /// The only sequence that can be stored next.
        expected: u64,
        /// The batch's first sequence.
        got: u64,
    },
    /// Only part of the batch is already stored, so the producer changed a batch after sending it.
    #[error("the batch partly overlaps stored sequences (the next is {expected}); resend batches unchanged")]
    PartialOverlap {
        /// The next sequence that can be stored.
        expected: u64,
    },
    /// The batch is already stored, but too long ago for its offset to be known.
    #[error("duplicate beyond the deduplication window: the batch is stored, but its offset is unknown")]
    DuplicateBeyondWindow,
    /// The partition does not know the producer, or has forgotten it, and the batch cannot start a new sequence.
    #[error("unknown producer: open the producer again and start at sequence 0")]
    UnknownProducer,
    /// The producer was fenced by a newer epoch.
    #[error("fenced: epoch {got} is older than {current}; another producer of this name has taken over")]
    StaleEpoch {
        /// The producer's current epoch.
        current: u32,
        /// The batch's epoch.
        got: u32,
    },
    /// The time at which the producer was opened is older than the deduplication horizon.
    #[error("the producer was opened too long ago; open it again")]
    TokenExpired,
    /// The partition's producer table is full.
    #[error("too many producers in this partition; try again when idle ones have expired")]
    TooManyProducers,
    /// The topic is being deleted.
    #[error("the topic is being deleted")]
    Sealed,
    /// The bytes are not a valid batch. Admission normally rejects them before they are proposed.
    #[error("the batch is malformed")]
    Malformed,
    /// The disk of a replica has reached its watermark.
    #[error("a replica's disk is at its watermark; lower the retention or free disk space")]
    DiskFull,
    /// The delivery delay exceeds the topic's maximum.
    #[error("the delivery delay exceeds the topic's maximum of {max_ms} ms by {late_ms} ms")]
    DelayTooLong {
        /// The topic's maximum delay, in milliseconds.
        max_ms: u64,
        /// By how many milliseconds the delay exceeds it.
        late_ms: u64,
    },
}

impl Refusal {
    /// The reason as it appears in `ErrorInfo.reason`.
    pub fn reason(&self) -> &'static str {
        match self {
            Refusal::SequenceGap { .. } => "SEQUENCE_GAP",
            Refusal::PartialOverlap { .. } => "PARTIAL_OVERLAP",
            Refusal::DuplicateBeyondWindow => "DUPLICATE_BEYOND_WINDOW",
            Refusal::UnknownProducer => "UNKNOWN_PRODUCER",
            Refusal::StaleEpoch { .. } => "STALE_EPOCH",
            Refusal::TokenExpired => "TOKEN_EXPIRED",
            Refusal::TooManyProducers => "TOO_MANY_PRODUCERS",
            Refusal::Sealed => "TOPIC_SEALED",
            Refusal::Malformed => "CORRUPT_BATCH",
            Refusal::DiskFull => "DISK_FULL",
            Refusal::DelayTooLong { .. } => "DELAY_TOO_LONG",
        }
    }
}

/// The result of applying one batch of a Raft entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// This entry stored the batch.
    Stored {
        /// The offset of the batch's first message.
        base: Offset,
    },
    /// An earlier entry stored the batch.
    Duplicate {
        /// The offset of the batch's first message.
        base: Offset,
    },
    /// The batch was rejected.
    Refused(Refusal),
}
