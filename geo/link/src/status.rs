//! How links stand: for metrics, and for operators.

use std::collections::BTreeMap;

use meridian_geo_protocol::StallReason;
use meridian_geo_protocol::link::{Lag, LinkState};
use meridian_model::feature::FeatureLevel;
use meridian_model::{LogId, Offset, Region};

use crate::Place;

/// How this node's link to another region stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkStatus {
    /// The other region.
    pub region: Region,
    /// What the link is doing. A log that cannot go on is named here while others travel.
    pub state: LinkState,
    /// Everything travels, and a probe came back from the other side's applied state a short time ago.
    pub healthy: bool,
    /// The link's cap is what holds frames back.
    pub throttled: bool,
    /// The log that stands still, where it is one.
    pub stalled: Option<(Place, LogId)>,
    /// In words, what is wrong, or holds it back.
    pub detail: Option<String>,
    /// Where the stream goes, or went last.
    pub endpoint: Option<String>,
    /// The feature level of the stream. `None` while there is no stream.
    pub level: Option<FeatureLevel>,
    /// Bytes of frames since the node started, as they travelled.
    pub shipped_bytes: u64,
    /// The same of the last seconds, for each second.
    pub bytes_per_second: u64,
    /// The logs that this node ships there.
    pub logs: Vec<LogStatus>,
}

impl LinkStatus {
    /// Of a link that has done nothing yet.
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

/// How one log on a link stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogStatus {
    /// The partition.
    pub place: Place,
    /// Whose offsets.
    pub log: LogId,
    /// The region whose log it is.
    pub origin: Region,
    /// What the destination has, as last heard.
    pub watermark: Offset,
    /// The end here.
    pub end: Offset,
    /// Between both, in bytes about, as of the last heartbeat.
    pub lag: Lag,
    /// Why it stands still.
    pub stalled: Option<StallReason>,
    /// In words.
    pub detail: Option<String>,
    /// Histories differ.
    pub diverged: bool,
    /// Bytes of its frames since this node ships it, as they travelled.
    pub shipped_bytes: u64,
}

/// A stream that another region opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntrySession {
    /// Who opened it. `None` before its hello.
    pub region: Option<Region>,
    /// The logs on it.
    pub logs: Vec<EntryLog>,
}

/// What is known here of a log that another region ships.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryLog {
    /// The partition.
    pub place: Place,
    /// Whose offsets.
    pub log: LogId,
    /// The region whose log it is.
    pub origin: Region,
    /// What is here.
    pub watermark: Offset,
    /// What is missing, as of the last heartbeat.
    pub lag: Option<Lag>,
    /// For how long there was no heartbeat: what came into the log since is unknown.
    pub silent_ms: Option<u64>,
}

/// What an entry has counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryCounts {
    /// Frames that came.
    pub frames: u64,
    /// Their bytes, as they travelled.
    pub bytes: u64,
    /// Asks and frames that were refused, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Streams that were refused, by reason.
    pub dismissed: BTreeMap<&'static str, u64>,
}
