//! Link status types for metrics and the admin API.

use std::collections::BTreeMap;

use meridian_geo_protocol::StallReason;
use meridian_geo_protocol::link::{Lag, LinkState};
use meridian_model::feature::FeatureLevel;
use meridian_model::{LogId, Offset, Region};

use crate::PartitionName;

/// The status of this node's link to another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// The remote region.
    pub region: Region,
    /// The link state. One stalled log makes it `Stalled`, even while other logs are replicated.
    pub state: LinkState,
    /// Whether no log is stalled and the destination recently answered a probe from its applied state.
    pub healthy: bool,
    /// Whether the link's bandwidth cap is delaying frames.
    pub throttled: bool,
    /// A stalled log, if there is one.
    pub stalled: Option<(PartitionName, LogId)>,
    /// A human-readable description of the failure or the throttling.
    pub detail: Option<String>,
    /// The current or most recent endpoint.
    pub endpoint: Option<String>,
    /// The feature level of the stream. `None` while there is no stream.
    pub level: Option<FeatureLevel>,
    /// Frame bytes sent since the node started, after compression.
    pub shipped_bytes: u64,
    /// The send rate after compression, averaged over the last few seconds.
    pub bytes_per_second: u64,
    /// The logs that this node sends on the link.
    pub logs: Vec<LogStatus>,
}

impl LinkStatus {
    /// Returns the status of a link that has not connected yet.
    pub(crate) fn new(region: Region) -> Self {
        Self {
            region,
            state: LinkState::Connecting,
            healthy: false,
            throttled: false,
            stalled: None,
            detail: None,
            endpoint: None,
            level: None,
            shipped_bytes: 0,
            bytes_per_second: 0,
            logs: Vec::new(),
        }
    }
}

/// The status of one log on a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogStatus {
    /// The partition.
    pub place: PartitionName,
    /// The origin log.
    pub log: LogId,
    /// The region that owns the log.
    pub origin: Region,
    /// The destination's last reported watermark (exclusive).
    pub watermark: Offset,
    /// The local end offset (exclusive).
    pub end: Offset,
    /// The lag between `watermark` and `end`. Bytes are approximate, and as of the last heartbeat.
    pub lag: Lag,
    /// The reason why the log is stalled, if it is.
    pub stalled: Option<StallReason>,
    /// A human-readable description of the stall.
    pub detail: Option<String>,
    /// Whether the two regions have different histories of the log.
    pub diverged: bool,
    /// Frame bytes sent, after compression, since this node began to send the log.
    pub shipped_bytes: u64,
}

/// The status of a stream that another region opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboundSession {
    /// The sending region. `None` until the session first reports its status.
    pub region: Option<Region>,
    /// The logs on the stream.
    pub logs: Vec<InboundLog>,
}

/// The status of a log that this region receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundLog {
    /// The partition.
    pub place: PartitionName,
    /// The origin log.
    pub log: LogId,
    /// The region that owns the log.
    pub origin: Region,
    /// The local watermark (exclusive).
    pub watermark: Offset,
    /// The lag as of the last heartbeat.
    pub lag: Option<Lag>,
    /// Milliseconds since the last heartbeat. Appends to the log during that time are unknown here.
    pub silent_ms: Option<u64>,
}

/// The receiver's counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiverCounts {
    /// Frames received.
    pub frames: u64,
    /// Frame bytes received, before decompression.
    pub bytes: u64,
    /// Refused requests, frames and ack messages, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Rejected streams, by reason.
    pub dismissed: BTreeMap<&'static str, u64>,
}
