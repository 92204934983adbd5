//! The rows of replicated subscriptions. Keys are big-endian, so that ranges are adjacent and ordered.

use meridian_geo_protocol::{AckEpoch, AckState};
use meridian_model::{LogId, Offset, OffsetRange, Region, SubscriptionId};

use super::Shared;
use crate::wire::{OutOfBytes, Reader, put_flag};

/// By subscription. 8 bytes.
pub(super) fn subscription(id: SubscriptionId) -> Vec<u8> {
    id.0.to_be_bytes().to_vec()
}

/// By subscription, log and first offset. 32 bytes.
pub(super) fn range(id: SubscriptionId, log: LogId, from: Offset) -> Vec<u8> {
    [&id.0.to_be_bytes()[..], &log.0, &from.0.to_be_bytes()].concat()
}

/// The value of a range: where it ends.
pub(super) fn end(range: OffsetRange) -> Vec<u8> {
    range.to.0.to_le_bytes().to_vec()
}

pub(super) fn read_subscription(key: &[u8]) -> Result<SubscriptionId, OutOfBytes> {
    key.try_into().map(|id| SubscriptionId(u64::from_be_bytes(id))).map_err(|_| OutOfBytes)
}

pub(super) fn read_range(
    key: &[u8],
    value: &[u8],
) -> Result<(SubscriptionId, LogId, OffsetRange), OutOfBytes> {
    let mut reader = Reader::new(key);
    let id = reader.array().map(|id| SubscriptionId(u64::from_be_bytes(id)))?;
    let (log, from) = (LogId(reader.array()?), reader.array().map(|from| Offset(u64::from_be_bytes(from)))?);
    reader.end()?;
    let mut reader = Reader::new(value);
    let to = Offset(reader.u64()?);
    reader.end()?;
    if from < to { Ok((id, log, OffsetRange { from, to })) } else { Err(OutOfBytes) }
}

/// The row of a replicated subscription, which has everything but the ranges.
pub(super) struct Head {
    pub(super) here: Region,
    pub(super) epoch: Option<AckEpoch>,
    pub(super) untold: u64,
    /// The number of ranges, so that a lost row is detected.
    pub(super) ranges: u32,
}

impl Shared {
    /// Bytes: the region here (length 1, name), an epoch's flag and, where there is one, its counter 8 and region, then
    /// untold 8 and the number of ranges 4.
    pub(super) fn row(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        self.state.here().encode(&mut out);
        let epoch = self.state.epoch();
        put_flag(&mut out, epoch.is_some());
        if let Some(AckEpoch { counter, region }) = epoch {
            out.extend_from_slice(&counter.to_le_bytes());
            region.encode(&mut out);
        }
        out.extend_from_slice(&self.untold.to_le_bytes());
        out.extend_from_slice(&(self.state.acked().ranges() as u32).to_le_bytes());
        out
    }
}

impl Head {
    pub(super) fn read(value: &[u8]) -> Result<Self, OutOfBytes> {
        let mut reader = Reader::new(value);
        let here = reader.take(Region::decode)?;
        let epoch = match reader.flag()? {
            true => Some(AckEpoch { counter: reader.u64()?, region: reader.take(Region::decode)? }),
            false => None,
        };
        let head = Self { here, epoch, untold: reader.u64()?, ranges: reader.u32()? };
        reader.end().map(|()| head)
    }

    pub(super) fn state(self, acked: meridian_geo_protocol::AckSet) -> Shared {
        Shared { state: AckState::restored(self.here, self.epoch, false, acked), untold: self.untold }
    }
}
