//! The ack update that one region sends to another, and its encoding.

use super::{AckEpoch, AckSet};
use crate::wire::{OutOfBytes, Reader};
use meridian_model::Region;

/// The version this build writes.
const VERSION: u8 = 1;

/// A full ack state or a delta. It may be lost, duplicated or delayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckUpdate {
    /// The epoch of the state.
    pub epoch: AckEpoch,
    /// Whether this epoch deleted the subscription.
    pub deleted: bool,
    /// Whether `acked` is the sender's full state for the epoch, including its base, rather than a delta.
    pub whole: bool,
    /// The acked offsets.
    pub acked: AckSet,
}

/// The reason why an ack update could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AckUpdateError {
    /// The version is not supported by this build.
    #[error("ack state version {0} is not supported by this build")]
    Version(u8),
    /// The input is truncated, has trailing bytes, exceeds a limit or contains an invalid value.
    #[error("the ack state is malformed")]
    Malformed,
}

impl From<OutOfBytes> for AckUpdateError {
    fn from(OutOfBytes: OutOfBytes) -> Self {
        AckUpdateError::Malformed
    }
}

impl AckUpdate {
    /// Appends the encoding to `out`: version, counter, region, deleted, whole, acks.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        out.extend_from_slice(&self.epoch.counter.to_le_bytes());
        self.epoch.region.encode(out);
        out.extend_from_slice(&[u8::from(self.deleted), u8::from(self.whole)]);
        self.acked.encode(out);
    }

    /// Decodes an update that fills the whole buffer. For any input it terminates, and uses memory proportional to the
    /// input's size.
    pub fn decode(bytes: &[u8]) -> Result<Self, AckUpdateError> {
        let mut reader = Reader::new(bytes);
        match reader.u8()? {
            VERSION => {}
            version => return Err(AckUpdateError::Version(version)),
        }
        let epoch = AckEpoch { counter: reader.count()?, region: reader.take(Region::decode)? };
        let (deleted, whole) = (reader.flag()?, reader.flag()?);
        let acked = AckSet::decode(&mut reader)?;
        reader.end()?;
        Ok(Self { epoch, deleted, whole, acked })
    }
}
