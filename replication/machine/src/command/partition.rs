//! The commands of a partition's state machine.

use bytes::Bytes;
use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_model::{LogId, ProducerId, UnixMs, limits};
use serde::{Deserialize, Serialize};

use super::append::{self, AppendItem, KIND_APPEND};
use super::ingest;
use super::origin::{KIND_CLOSE_ORIGIN, KIND_INGEST, KIND_SET_REGIONS};
use super::relocate::{self, KIND_RELOCATE, RelocateItem};
use super::sharing::{KIND_JOIN_ACKS, KIND_SET_SHARED};
use super::subscription_codec::{
    KIND_EXPIRE, KIND_REDIRECT, KIND_SET_SUBSCRIPTION, KIND_TRIM_BACKLOG, KIND_TRIM_FLEETING,
};
use super::{
    CommandError, OriginCommand, PREFIX_BYTES, SharingCommand, SubscriptionCommand, partition_prefix,
};
use crate::wire::{OutOfBytes, Reader, put_option_u64};

const KIND_FENCE: u8 = 2;
const KIND_SET_POLICY: u8 = 3;
const KIND_TRIM: u8 = 4;
const KIND_SEAL: u8 = 5;
/// A policy with delivery settings. A policy without them uses `KIND_SET_POLICY`.
const KIND_SET_POLICY_DELIVERY: u8 = 15;
const KIND_RENEW: u8 = 44;

/// A command to one partition. Each carries the leader's timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionCommand {
    /// Appends batches. Each is accepted or refused on its own.
    Append {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The batches, in the order in which they get offsets.
        items: Vec<AppendItem>,
    },
    /// Fences the earlier epochs of a named producer.
    Fence {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The producer.
        producer: ProducerId,
        /// The producer's new epoch.
        epoch: u32,
    },
    /// The topic's settings changed.
    SetPolicy {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The control index of the change. A change older than the current one is refused.
        control_index: u64,
        /// The complete policy.
        policy: PartitionPolicy,
    },
    /// Removes old segments and forgets old producers. Messages that a subscription still needs are kept. The command
    /// has no information about pending delayed messages, so while any is pending, all segments with delayed messages
    /// are kept.
    Trim {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// Messages appended before this time may be removed.
        before: Option<UnixMs>,
        /// The oldest messages may be removed as long as this many bytes of batches remain.
        keep_bytes: Option<u64>,
        /// Unnamed producers that have been idle since this time may be forgotten. A producer whose token could still
        /// be accepted is never forgotten.
        forget_producers_before: Option<UnixMs>,
    },
    /// Seals the partition of a topic that is being deleted. Nothing more is appended.
    Seal {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The control index of the deletion.
        control_index: u64,
    },
    /// A subscription command.
    Subscription(SubscriptionCommand),
    /// A geo-replication command.
    Origin(OriginCommand),
    /// Writes batches that subscriptions still need to the log again, under their old offsets, so that a trim can
    /// remove their original segment.
    Relocate {
        /// The leader's timestamp.
        stamp: UnixMs,
        /// The batches, as stored in the log.
        items: Vec<RelocateItem>,
    },
    /// A command for replicated subscriptions.
    Sharing(SharingCommand),
    /// Starts a new origin log for later messages, after part of the partition's history was lost.
    Renew {
        /// The leader's timestamp, or zero if there is no leader.
        stamp: UnixMs,
        /// A new, unused log id.
        log: LogId,
    },
}

/// The topic settings that a partition applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPolicy {
    /// The retention limits.
    pub retention: Retention,
    /// Entry bytes after which a segment is closed.
    pub segment_bytes: u64,
    /// Entries after which a segment is closed.
    pub segment_entries: u64,
    /// The delay and expiry settings.
    pub delivery: DeliveryPolicy,
}

impl Default for PartitionPolicy {
    fn default() -> Self {
        Self {
            retention: Retention::default(),
            segment_bytes: limits::SEGMENT_BYTES,
            segment_entries: limits::SEGMENT_ENTRIES,
            delivery: DeliveryPolicy::default(),
        }
    }
}

impl PartitionPolicy {
    /// Writes everything but the delivery settings, in 34 bytes.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        put_option_u64(out, self.retention.age_ms);
        put_option_u64(out, self.retention.bytes);
        out.extend_from_slice(&self.segment_bytes.to_le_bytes());
        out.extend_from_slice(&self.segment_entries.to_le_bytes());
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, OutOfBytes> {
        Ok(Self {
            retention: Retention { age_ms: reader.option_u64()?, bytes: reader.option_u64()? },
            segment_bytes: reader.u64()?,
            segment_entries: reader.u64()?,
            delivery: DeliveryPolicy::default(),
        })
    }

    /// Writes the delivery settings, in 18 bytes.
    pub(crate) fn write_delivery(&self, out: &mut Vec<u8>) {
        put_option_u64(out, self.delivery.delay_ms_max);
        put_option_u64(out, self.delivery.ttl_ms);
    }

    /// Rejects the default settings, which are never written.
    pub(crate) fn read_delivery(reader: &mut Reader<'_>) -> Result<DeliveryPolicy, OutOfBytes> {
        let delivery = DeliveryPolicy { delay_ms_max: reader.option_u64()?, ttl_ms: reader.option_u64()? };
        Some(delivery).filter(|delivery| *delivery != DeliveryPolicy::default()).ok_or(OutOfBytes)
    }

    pub(crate) fn says_nothing_of_delivery(&self) -> bool {
        self.delivery == DeliveryPolicy::default()
    }
}

impl PartitionCommand {
    /// The leader's timestamp.
    pub fn stamp(&self) -> UnixMs {
        match self {
            PartitionCommand::Append { stamp, .. }
            | PartitionCommand::Fence { stamp, .. }
            | PartitionCommand::SetPolicy { stamp, .. }
            | PartitionCommand::Trim { stamp, .. }
            | PartitionCommand::Seal { stamp, .. }
            | PartitionCommand::Relocate { stamp, .. }
            | PartitionCommand::Renew { stamp, .. } => *stamp,
            PartitionCommand::Subscription(command) => command.stamp(),
            PartitionCommand::Origin(command) => command.stamp(),
            PartitionCommand::Sharing(command) => command.stamp(),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        let mut begin = |kind: u8, stamp: &UnixMs| {
            out.extend_from_slice(&partition_prefix(kind));
            out.extend_from_slice(&stamp.0.to_le_bytes());
        };
        match self {
            PartitionCommand::Append { stamp, items } => return append::encode(*stamp, items),
            PartitionCommand::Relocate { stamp, items } => return relocate::encode(*stamp, items),
            PartitionCommand::Subscription(command) => return Bytes::from(command.encode()),
            PartitionCommand::Origin(command) => return Bytes::from(command.encode()),
            PartitionCommand::Sharing(command) => return Bytes::from(command.encode()),
            PartitionCommand::Fence { stamp, producer, epoch } => {
                begin(KIND_FENCE, stamp);
                out.extend_from_slice(&producer.0);
                out.extend_from_slice(&epoch.to_le_bytes());
            }
            PartitionCommand::SetPolicy { stamp, control_index, policy } => {
                let plain = policy.says_nothing_of_delivery();
                begin(if plain { KIND_SET_POLICY } else { KIND_SET_POLICY_DELIVERY }, stamp);
                out.extend_from_slice(&control_index.to_le_bytes());
                policy.write(&mut out);
                if !plain {
                    policy.write_delivery(&mut out);
                }
            }
            PartitionCommand::Trim { stamp, before, keep_bytes, forget_producers_before } => {
                begin(KIND_TRIM, stamp);
                put_option_u64(&mut out, before.map(|t| t.0));
                put_option_u64(&mut out, *keep_bytes);
                put_option_u64(&mut out, forget_producers_before.map(|t| t.0));
            }
            PartitionCommand::Seal { stamp, control_index } => {
                begin(KIND_SEAL, stamp);
                out.extend_from_slice(&control_index.to_le_bytes());
            }
            PartitionCommand::Renew { stamp, log } => {
                begin(KIND_RENEW, stamp);
                out.extend_from_slice(&log.0);
            }
        }
        Bytes::from(out)
    }

    /// `entry` begins with the prefix.
    pub(super) fn decode(kind: u8, entry: Bytes) -> Result<Self, CommandError> {
        match kind {
            KIND_APPEND => return append::decode(&entry),
            KIND_INGEST => return ingest::decode(&entry),
            KIND_RELOCATE => return relocate::decode(&entry),
            _ => {}
        }
        let mut reader = Reader::new(&entry[PREFIX_BYTES..]);
        let stamp = UnixMs(reader.u64()?);
        let command = match kind {
            KIND_FENCE => {
                PartitionCommand::Fence { stamp, producer: ProducerId(reader.array()?), epoch: reader.u32()? }
            }
            KIND_SET_POLICY => PartitionCommand::SetPolicy {
                stamp,
                control_index: reader.u64()?,
                policy: PartitionPolicy::read(&mut reader)?,
            },
            KIND_SET_POLICY_DELIVERY => {
                let (control_index, policy) = (reader.u64()?, PartitionPolicy::read(&mut reader)?);
                let delivery = PartitionPolicy::read_delivery(&mut reader)?;
                PartitionCommand::SetPolicy {
                    stamp,
                    control_index,
                    policy: PartitionPolicy { delivery, ..policy },
                }
            }
            KIND_TRIM => PartitionCommand::Trim {
                stamp,
                before: reader.option_u64()?.map(UnixMs),
                keep_bytes: reader.option_u64()?,
                forget_producers_before: reader.option_u64()?.map(UnixMs),
            },
            KIND_SEAL => PartitionCommand::Seal { stamp, control_index: reader.u64()? },
            KIND_RENEW => PartitionCommand::Renew { stamp, log: LogId(reader.array()?) },
            KIND_SET_SUBSCRIPTION..=KIND_TRIM_BACKLOG | KIND_TRIM_FLEETING | KIND_EXPIRE | KIND_REDIRECT => {
                PartitionCommand::Subscription(SubscriptionCommand::decode(kind, stamp, &mut reader)?)
            }
            KIND_SET_REGIONS..=KIND_CLOSE_ORIGIN => {
                PartitionCommand::Origin(OriginCommand::decode(kind, stamp, &mut reader)?)
            }
            KIND_SET_SHARED..=KIND_JOIN_ACKS => {
                PartitionCommand::Sharing(SharingCommand::decode(kind, stamp, &mut reader)?)
            }
            _ => return Err(CommandError::Kind { kind }),
        };
        reader.end()?;
        Ok(command)
    }
}
