//! Results and refusals of geo-replication commands, which are the same in every replica.

use meridian_geo_protocol::Refused;
use meridian_model::{Head, Offset};
use serde::{Deserialize, Serialize};

/// The result of ingesting a frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IngestOutcome {
    /// The whole frame was stored or recorded as skipped.
    Stored {
        /// The offset below which the origin log is covered.
        watermark: Offset,
        /// The origin log's hash chain head at the watermark.
        head: Head,
        /// The local offset of the frame's first message, or the end of the log if it had none.
        base: Offset,
        /// The number of messages stored.
        messages: u64,
    },
    /// The whole frame was already covered.
    Known {
        /// The offset below which the origin log is covered.
        watermark: Offset,
        /// The origin log's hash chain head at the watermark.
        head: Head,
    },
    /// Nothing of the frame was stored.
    Refused(IngestRefusal),
}

/// Why a frame is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum IngestRefusal {
    /// The topic is being deleted here.
    #[error("the topic is being deleted")]
    Sealed,
    /// The frame's hash chain heads do not follow from its batches. Proposers verify frames first.
    #[error("the batch at offset {at} does not match the sender's hash chain")]
    Chain {
        /// The first offset of the mismatching batch.
        at: Offset,
    },
    /// The geo-replication protocol refuses the frame.
    #[error(transparent)]
    Protocol(#[from] Refused),
}
