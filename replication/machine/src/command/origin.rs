//! Partition commands for geo-replication: region settings, origin logs and ingestion.

use meridian_geo_protocol::{RouteEpoch, Verified};
use meridian_model::{LogId, Region, Stamp, UnixMs};

use super::{CommandError, partition_prefix};
use crate::wire::{OutOfBytes, Reader, put_flag};

pub(super) const KIND_SET_REGIONS: u8 = 32;
const KIND_OPEN_ORIGIN: u8 = 33;
const KIND_REROUTE: u8 = 34;
pub(super) const KIND_CLOSE_ORIGIN: u8 = 35;
pub(super) const KIND_INGEST: u8 = 36;

/// A geo-replication command. Each carries the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OriginCommand {
    /// The namespace's regions changed.
    SetRegions {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The control index of the change. A change older than the current one is refused.
        control_index: u64,
        /// The partition's region. Once set, it does not change.
        here: Region,
        /// The region sets to stamp on later batches. With `None`, batches are not stamped and not replicated.
        replicated: Option<Stamp>,
    },
    /// Opens or reopens another region's log for ingestion.
    OpenOrigin {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The origin log.
        log: LogId,
        /// The region that owns the log.
        origin: Region,
        /// The region that may send frames of the log.
        upstream: Region,
        /// The route epoch.
        epoch: RouteEpoch,
    },
    /// Changes the region that sends the log.
    Reroute {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The origin log.
        log: LogId,
        /// The region that may send frames of the log.
        upstream: Region,
        /// The route epoch.
        epoch: RouteEpoch,
    },
    /// Closes an origin log for ingestion.
    CloseOrigin {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The origin log.
        log: LogId,
        /// The log cannot be reopened under this epoch or an earlier one.
        epoch: RouteEpoch,
    },
    /// Ingests one frame atomically.
    Ingest {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The region that sent the frame.
        upstream: Region,
        /// The frame, whose batches the leader hashed.
        frame: Verified,
    },
}

impl OriginCommand {
    /// The leader's timestamp.
    pub fn stamp(&self) -> UnixMs {
        match self {
            Self::SetRegions { stamp, .. }
            | Self::OpenOrigin { stamp, .. }
            | Self::Reroute { stamp, .. }
            | Self::CloseOrigin { stamp, .. }
            | Self::Ingest { stamp, .. } => *stamp,
        }
    }

    fn kind(&self) -> u8 {
        match self {
            Self::SetRegions { .. } => KIND_SET_REGIONS,
            Self::OpenOrigin { .. } => KIND_OPEN_ORIGIN,
            Self::Reroute { .. } => KIND_REROUTE,
            Self::CloseOrigin { .. } => KIND_CLOSE_ORIGIN,
            Self::Ingest { .. } => KIND_INGEST,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        out.extend_from_slice(&partition_prefix(self.kind()));
        out.extend_from_slice(&self.stamp().0.to_le_bytes());
        match self {
            Self::SetRegions { control_index, here, replicated, .. } => {
                out.extend_from_slice(&control_index.to_le_bytes());
                here.encode(&mut out);
                put_flag(&mut out, replicated.is_some());
                replicated.iter().for_each(|stamp| stamp.encode(&mut out));
            }
            Self::OpenOrigin { log, origin, upstream, epoch, .. } => {
                out.extend_from_slice(&log.0);
                origin.encode(&mut out);
                upstream.encode(&mut out);
                out.extend_from_slice(&epoch.0.to_le_bytes());
            }
            Self::Reroute { log, upstream, epoch, .. } => {
                out.extend_from_slice(&log.0);
                upstream.encode(&mut out);
                out.extend_from_slice(&epoch.0.to_le_bytes());
            }
            Self::CloseOrigin { log, epoch, .. } => {
                out.extend_from_slice(&log.0);
                out.extend_from_slice(&epoch.0.to_le_bytes());
            }
            Self::Ingest { upstream, frame, .. } => super::ingest::encode(upstream, frame, &mut out),
        }
        out
    }

    /// Decodes any kind but an ingest. `reader` is positioned after the timestamp.
    pub(super) fn decode(kind: u8, stamp: UnixMs, reader: &mut Reader<'_>) -> Result<Self, CommandError> {
        Ok(match kind {
            KIND_SET_REGIONS => Self::SetRegions {
                stamp,
                control_index: reader.u64()?,
                here: reader.take(Region::decode)?,
                replicated: read_replicated(reader)?,
            },
            KIND_OPEN_ORIGIN => Self::OpenOrigin {
                stamp,
                log: LogId(reader.array()?),
                origin: reader.take(Region::decode)?,
                upstream: reader.take(Region::decode)?,
                epoch: RouteEpoch(reader.u64()?),
            },
            KIND_REROUTE => Self::Reroute {
                stamp,
                log: LogId(reader.array()?),
                upstream: reader.take(Region::decode)?,
                epoch: RouteEpoch(reader.u64()?),
            },
            KIND_CLOSE_ORIGIN => {
                Self::CloseOrigin { stamp, log: LogId(reader.array()?), epoch: RouteEpoch(reader.u64()?) }
            }
            _ => return Err(CommandError::Kind { kind }),
        })
    }
}

fn read_replicated(reader: &mut Reader<'_>) -> Result<Option<Stamp>, OutOfBytes> {
    if reader.flag()? { reader.take(Stamp::decode).map(Some) } else { Ok(None) }
}
