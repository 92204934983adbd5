//! Partition commands for replicated subscriptions, whose acks count in every region.
//!
//! Local offsets mean nothing in another region, so an ack names the message's origin log and its offset there. The
//! state machine cannot read the index, so the proposer does this translation and is trusted.

use meridian_geo_protocol::{AckSet, AckUpdate};
use meridian_model::{Region, SubscriptionId, UnixMs};

use super::subscription_codec::{put_start, put_u64, read_start};
use super::{CommandError, PREFIX_BYTES, StartAt, SubscriptionCommand, partition_prefix};
use crate::wire::{OutOfBytes, Reader, put_flag, put_list};

pub(super) const KIND_SET_SHARED: u8 = 40;
const KIND_ACKED: u8 = 41;
const KIND_BEGIN_EPOCH: u8 = 42;
pub(super) const KIND_JOIN_ACKS: u8 = 43;

/// A command for replicated subscriptions. Each carries the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharingCommand {
    /// Like [`SubscriptionCommand::SetSubscription`], for a replicated subscription.
    SetShared {
        /// The partition's region. Once set, it does not change.
        here: Region,
        /// For a new subscription created in this region: what counts as settled from the start. Used only if it starts
        /// at an offset; otherwise the partition derives it. `None` if it was created elsewhere and waits for that
        /// region's state.
        born: Option<AckSet>,
        /// The nested `SetSubscription` command.
        set: SubscriptionCommand,
    },
    /// Like [`SubscriptionCommand::Settle`] or [`SubscriptionCommand::Moved`], with the acks to send to other regions:
    /// one set for each part.
    Acked {
        /// Messages that were acked or dead-lettered. Never those that expired, were passed over, or were dropped.
        acks: Vec<AckSet>,
        /// The nested command.
        of: SubscriptionCommand,
    },
    /// Makes this region the active one under a higher epoch.
    BeginEpoch {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The subscription.
        id: SubscriptionId,
        /// The new epoch's counter will be above this value.
        above: u64,
        /// The new position and what counts as settled there; the set is used only for an offset. `None` keeps the
        /// position. Only the active region can seek.
        seek: Option<(StartAt, AckSet)>,
    },
    /// Merges ack state from another region.
    JoinAcks {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The subscription.
        id: SubscriptionId,
        /// The other region's ack state, whole or in part.
        told: AckUpdate,
    },
}

impl SharingCommand {
    /// The leader's timestamp.
    pub fn stamp(&self) -> UnixMs {
        match self {
            Self::SetShared { set: of, .. } | Self::Acked { of, .. } => of.stamp(),
            Self::BeginEpoch { stamp, .. } | Self::JoinAcks { stamp, .. } => *stamp,
        }
    }

    fn kind(&self) -> u8 {
        match self {
            Self::SetShared { .. } => KIND_SET_SHARED,
            Self::Acked { .. } => KIND_ACKED,
            Self::BeginEpoch { .. } => KIND_BEGIN_EPOCH,
            Self::JoinAcks { .. } => KIND_JOIN_ACKS,
        }
    }

    /// A nested command is encoded last, as its kind byte and the fields after its own timestamp.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        out.extend_from_slice(&partition_prefix(self.kind()));
        put_u64(&mut out, self.stamp().0);
        match self {
            Self::SetShared { here, born, set } => {
                here.encode(&mut out);
                put_flag(&mut out, born.is_some());
                born.iter().for_each(|born| born.encode(&mut out));
                put_command(&mut out, set);
            }
            Self::Acked { acks, of } => {
                put_list(&mut out, acks, |out, acks| acks.encode(out));
                put_command(&mut out, of);
            }
            Self::BeginEpoch { id, above, seek, .. } => {
                put_u64(&mut out, id.0);
                put_u64(&mut out, *above);
                put_flag(&mut out, seek.is_some());
                if let Some((to, acked)) = seek {
                    put_start(&mut out, *to);
                    acked.encode(&mut out);
                }
            }
            Self::JoinAcks { id, told, .. } => {
                put_u64(&mut out, id.0);
                told.encode(&mut out);
            }
        }
        out
    }

    /// `reader` is positioned after the timestamp.
    pub(super) fn decode(kind: u8, stamp: UnixMs, reader: &mut Reader<'_>) -> Result<Self, CommandError> {
        Ok(match kind {
            KIND_SET_SHARED => {
                let here = reader.take(Region::decode)?;
                let born = if reader.flag()? { Some(reader.take(AckSet::take)?) } else { None };
                let set = read_command(stamp, reader)?;
                match set {
                    SubscriptionCommand::SetSubscription { .. } => Self::SetShared { here, born, set },
                    _ => return Err(CommandError::Malformed("the nested command is not SetSubscription")),
                }
            }
            KIND_ACKED => {
                let acks = reader.list(4, |reader| reader.take(AckSet::take))?;
                let of = read_command(stamp, reader)?;
                let parts = match &of {
                    SubscriptionCommand::Settle { parts, .. } => parts.len(),
                    SubscriptionCommand::Moved { .. } => 1,
                    _ => {
                        return Err(CommandError::Malformed(
                            "the nested command is neither Settle nor Moved",
                        ));
                    }
                };
                if parts != acks.len() {
                    return Err(CommandError::Malformed(
                        "the number of ack sets differs from the number of parts",
                    ));
                }
                Self::Acked { acks, of }
            }
            KIND_BEGIN_EPOCH => {
                let (id, above) = (SubscriptionId(reader.u64()?), reader.u64()?);
                let seek = match reader.flag()? {
                    true => Some((read_start(reader)?, reader.take(AckSet::take)?)),
                    false => None,
                };
                Self::BeginEpoch { stamp, id, above, seek }
            }
            KIND_JOIN_ACKS => Self::JoinAcks {
                stamp,
                id: SubscriptionId(reader.u64()?),
                told: reader.take(|rest| AckUpdate::decode(std::mem::take(rest)).ok())?,
            },
            _ => return Err(CommandError::Kind { kind }),
        })
    }
}

fn put_command(out: &mut Vec<u8>, command: &SubscriptionCommand) {
    let encoded = command.encode();
    out.push(encoded[PREFIX_BYTES - 1]);
    out.extend_from_slice(&encoded[PREFIX_BYTES + 8..]);
}

fn read_command(stamp: UnixMs, reader: &mut Reader<'_>) -> Result<SubscriptionCommand, OutOfBytes> {
    let kind = reader.u8()?;
    SubscriptionCommand::decode(kind, stamp, reader)
}
