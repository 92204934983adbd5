//! The reasons why a receiver refuses a request for one log, or rejects a whole stream.

use meridian_api::{OriginRefusal, OriginsError};
use meridian_geo_protocol::{Refused, StallReason};

/// The reason why a watermark request or a frame was refused. Nothing was changed, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A protocol rule refused it. The shipper handles these refusals.
    #[error(transparent)]
    Protocol(#[from] Refused),
    /// The partition has no reachable leader, or the leader changed. The next watermark request shows whether the last
    /// frame was applied.
    #[error("the destination partition has no reachable leader")]
    NoLeader,
    /// A disk of the partition has reached its usage watermark, or has failed.
    #[error("a disk of the destination partition is full")]
    Full,
    /// The topic has fewer partitions at the destination.
    #[error("the partition does not exist in the destination region; add partitions there")]
    PartitionMissing,
    /// The topic does not exist at the destination, or is being deleted.
    #[error("the topic does not exist in the destination region; create it there")]
    TopicMissing,
    /// The destination has a different incarnation of the topic. Sent only on a link at feature level 2.
    #[error(
        "the destination has a different topic with this name; wait for its deletion, or adopt or drop the orphan"
    )]
    OtherTopic,
    /// The frame cannot be decoded, or its batches do not match its hash chain.
    #[error("the frame is corrupt: {0}")]
    Damaged(String),
}

impl Refusal {
    /// Returns the stall reason to report, or `None` for a gap or a divergence.
    pub fn stall(&self) -> Option<StallReason> {
        Some(match self {
            Refusal::Protocol(Refused::Gap { .. } | Refused::Diverged(_)) => return None,
            Refusal::Protocol(Refused::WrongRoute { .. }) => StallReason::WrongRoute,
            Refusal::Protocol(Refused::ForeignOrigin) => StallReason::ForeignOrigin,
            Refusal::Protocol(Refused::Residency { .. }) => StallReason::Residency,
            Refusal::Protocol(Refused::Oversized { .. }) => StallReason::Oversized,
            Refusal::NoLeader => StallReason::DestinationNoLeader,
            Refusal::Full => StallReason::DestinationFull,
            Refusal::PartitionMissing => StallReason::DestinationPartitionMissing,
            Refusal::TopicMissing | Refusal::OtherTopic => StallReason::DestinationTopicMissing,
            Refusal::Damaged(_) => StallReason::SourceUnreadable,
        })
    }
}

impl From<OriginsError> for Refusal {
    fn from(error: OriginsError) -> Self {
        let refusal = match error {
            OriginsError::Refused(refusal) => refusal,
            OriginsError::Disk(_) => return Refusal::Full,
            OriginsError::NotLeader { .. }
            | OriginsError::Unavailable(_)
            | OriginsError::Indeterminate(_)
            | OriginsError::BeyondEnd { .. } => return Refusal::NoLeader,
        };
        match refusal {
            OriginRefusal::Frame(refused) => refused.into(),
            OriginRefusal::Sealed => Refusal::TopicMissing,
            OriginRefusal::Chain { at } => {
                Refusal::Damaged(format!("the batch at offset {at} does not match the hash chain"))
            }
            // A partition learns its region shortly after its namespace does.
            OriginRefusal::NoRegion
            | OriginRefusal::StaleControl { .. }
            | OriginRefusal::OtherRegion
            | OriginRefusal::TooManyRegions
            | OriginRefusal::TooManyStamps
            | OriginRefusal::Own
            | OriginRefusal::TooManyOrigins
            | OriginRefusal::OtherOrigin
            | OriginRefusal::Unknown
            | OriginRefusal::StaleEpoch { .. } => Refused::ForeignOrigin.into(),
        }
    }
}

/// The reason why a receiver rejects a whole stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum StreamRejection {
    /// The first message was not a hello, or did not arrive in time.
    #[error("the stream did not begin with a hello in time")]
    NoHello,
    /// The sender uses another protocol version.
    #[error("the receiver does not support this protocol version")]
    Version,
    /// The receiver has no link to the sender's region.
    #[error("the receiver has no link to the sending region")]
    UnknownRegion,
    /// The hello is addressed to another region.
    #[error("the endpoint belongs to a different region than the link names")]
    WrongDestination,
    /// Both ends are the same cluster, or the sender claims the receiver's region name.
    #[error("a region cannot link to itself")]
    Itself,
    /// The sender's token or certificate was not accepted.
    #[error("the receiver did not accept the sender's token or certificate")]
    Unauthenticated,
    /// The sender violated the protocol, for example with a second hello, a frame on an unopened lane, or a request
    /// that reuses a lane for another log.
    #[error("the sender made a request that is not allowed on this link")]
    NotAsked,
    /// The limit on streams, or on logs per stream, was reached.
    #[error("the receiver's limit on streams, or on logs per stream, is reached")]
    TooMany,
}

impl StreamRejection {
    /// All variants.
    pub const ALL: [StreamRejection; 8] = [
        StreamRejection::NoHello,
        StreamRejection::Version,
        StreamRejection::UnknownRegion,
        StreamRejection::WrongDestination,
        StreamRejection::Itself,
        StreamRejection::Unauthenticated,
        StreamRejection::NotAsked,
        StreamRejection::TooMany,
    ];

    /// Returns the name used in metrics and API responses.
    pub fn reason(self) -> &'static str {
        match self {
            StreamRejection::NoHello => "NO_HELLO",
            StreamRejection::Version => "VERSION",
            StreamRejection::UnknownRegion => "UNKNOWN_REGION",
            StreamRejection::WrongDestination => "WRONG_DESTINATION",
            StreamRejection::Itself => "ITSELF",
            StreamRejection::Unauthenticated => "NOT_BELIEVED",
            StreamRejection::NotAsked => "NOT_ASKED",
            StreamRejection::TooMany => "TOO_MANY",
        }
    }
}
