//! The stall reasons of a link, which appear in status output, metrics and alerts.

/// The reason of a stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StallReason {
    /// The destination did not answer a watermark request or the hello.
    NoAnswer,
    /// Frames were sent, but the watermark does not advance.
    NoProgress,
    /// Probes are not answered from the destination's applied state.
    ProbeLost,
    /// The destination's partition has no leader.
    DestinationNoLeader,
    /// The destination's disk has reached its usage watermark.
    DestinationFull,
    /// The destination's topic has no such partition yet.
    DestinationPartitionMissing,
    /// The destination does not know the topic.
    DestinationTopicMissing,
    /// The link's bandwidth cap is reached.
    Throttled,
    /// The destination expects another upstream or route epoch.
    WrongRoute,
    /// The destination does not accept this log.
    ForeignOrigin,
    /// The two regions disagree about the residency rule.
    Residency,
    /// A batch exceeds the destination's size limit.
    Oversized,
    /// The local log cannot be read.
    SourceUnreadable,
    /// The handshake was rejected, for example because of a certificate or a token.
    Unauthorized,
}

impl StallReason {
    /// Every reason.
    pub const ALL: [StallReason; 14] = [
        StallReason::NoAnswer,
        StallReason::NoProgress,
        StallReason::ProbeLost,
        StallReason::DestinationNoLeader,
        StallReason::DestinationFull,
        StallReason::DestinationPartitionMissing,
        StallReason::DestinationTopicMissing,
        StallReason::Throttled,
        StallReason::WrongRoute,
        StallReason::ForeignOrigin,
        StallReason::Residency,
        StallReason::Oversized,
        StallReason::SourceUnreadable,
        StallReason::Unauthorized,
    ];

    /// Returns the name used in metrics and API responses.
    pub fn reason(self) -> &'static str {
        match self {
            StallReason::NoAnswer => "NO_ANSWER",
            StallReason::NoProgress => "NO_PROGRESS",
            StallReason::ProbeLost => "PROBE_LOST",
            StallReason::DestinationNoLeader => "DESTINATION_NO_LEADER",
            StallReason::DestinationFull => "DESTINATION_FULL",
            StallReason::DestinationPartitionMissing => "DESTINATION_PARTITION_MISSING",
            StallReason::DestinationTopicMissing => "DESTINATION_TOPIC_MISSING",
            StallReason::Throttled => "THROTTLED",
            StallReason::WrongRoute => "WRONG_ROUTE",
            StallReason::ForeignOrigin => "FOREIGN_ORIGIN",
            StallReason::Residency => "RESIDENCY",
            StallReason::Oversized => "OVERSIZED",
            StallReason::SourceUnreadable => "SOURCE_UNREADABLE",
            StallReason::Unauthorized => "UNAUTHORIZED",
        }
    }

    /// Whether the watchdog inferred the reason from a timeout, rather than one side reporting it.
    pub fn is_inferred(self) -> bool {
        matches!(self, StallReason::NoAnswer | StallReason::NoProgress | StallReason::ProbeLost)
    }
}
