//! Why a region takes nothing: of one log, or of a whole stream.

use meridian_commitlog::{OriginsError, OriginsRefusal};
use meridian_geo_protocol::{Refused, StallReason};

/// Why an ask or a frame was refused. Nothing was changed, unless it says so.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// By the rules of the protocol: the shipper knows what to do.
    #[error(transparent)]
    Protocol(#[from] Refused),
    /// The partition has no leader that could be reached, or it changed. Whether the last frame was applied is told by
    /// the next ask.
    #[error("the partition has no leader there now; ask again")]
    NoLeader,
    /// A disk of the partition is at its watermark, or failed.
    #[error("the partition takes nothing while a disk of it is full")]
    Full,
    /// The topic has fewer partitions there.
    #[error("the topic has no such partition there; add partitions")]
    PartitionMissing,
    /// There is no such topic, or it is being deleted.
    #[error("there is no such topic there; create it")]
    TopicMissing,
    /// The topic of that name is another incarnation there. Sent only on a link at feature level 2.
    #[error(
        "the topic of this name there is another one: wait until a deletion arrives, or adopt or drop the orphan"
    )]
    OtherTopic,
    /// The bytes are no frame, or its batches are not what its chain says.
    #[error("the frame is not what it says: {0}")]
    Damaged(String),
}

impl Refusal {
    /// The published reason why a log stands still, where one does.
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
            OriginsRefusal::Frame(refused) => refused.into(),
            OriginsRefusal::Sealed => Refusal::TopicMissing,
            OriginsRefusal::Chain { at } => {
                Refusal::Damaged(format!("the batch at {at} is not of its chain"))
            }
            // A partition learns its region a moment after its namespace did.
            OriginsRefusal::NoRegion
            | OriginsRefusal::Own
            | OriginsRefusal::TooManyOrigins
            | OriginsRefusal::OtherOrigin
            | OriginsRefusal::Unknown
            | OriginsRefusal::StaleEpoch { .. } => Refused::ForeignOrigin.into(),
        }
    }
}

/// Why a region does not listen to another one at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Dismissal {
    /// The first message was no hello, or none came in time.
    #[error("a stream begins with a hello")]
    NoHello,
    /// Another version of the protocol.
    #[error("this version of the protocol is not spoken here")]
    Version,
    /// No link to a region of that name.
    #[error("there is no link to a region of that name")]
    UnknownRegion,
    /// The hello is for another region.
    #[error("this is another region")]
    WrongDestination,
    /// Both ends are the same cluster, or the sender claims the receiver's name.
    #[error("a region does not link to itself")]
    Itself,
    /// What was shown is not believed.
    #[error("neither the token nor the certificate is believed")]
    NotBelieved,
    /// It says what the link may not say: a second hello, a frame of a log that was not asked for, another log's frame.
    #[error("the stream says what this link may not")]
    NotAsked,
    /// More logs, or more streams, than there may be.
    #[error("there are as many streams, or logs on this one, as may be")]
    TooMany,
}

impl Dismissal {
    /// Every one.
    pub const ALL: [Dismissal; 8] = [
        Dismissal::NoHello,
        Dismissal::Version,
        Dismissal::UnknownRegion,
        Dismissal::WrongDestination,
        Dismissal::Itself,
        Dismissal::NotBelieved,
        Dismissal::NotAsked,
        Dismissal::TooMany,
    ];

    /// As in metrics and answers.
    pub fn reason(self) -> &'static str {
        match self {
            Dismissal::NoHello => "NO_HELLO",
            Dismissal::Version => "VERSION",
            Dismissal::UnknownRegion => "UNKNOWN_REGION",
            Dismissal::WrongDestination => "WRONG_DESTINATION",
            Dismissal::Itself => "ITSELF",
            Dismissal::NotBelieved => "NOT_BELIEVED",
            Dismissal::NotAsked => "NOT_ASKED",
            Dismissal::TooMany => "TOO_MANY",
        }
    }
}
