//! What can be asked of a partition.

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
/// A policy that says something about delivery. One that does not is written as before there were such.
const KIND_SET_POLICY_DELIVERY: u8 = 15;
const KIND_RENEW: u8 = 44;

/// A command to one partition. Each carries the leader's stamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionCommand {
    /// Store batches, each on its own: one may be stored and the next refused.
    Append {
        /// The leader's stamp.
        stamp: UnixMs,
        /// The batches, in the order in which they get offsets.
        items: Vec<AppendItem>,
    },
    /// A named producer was opened: earlier epochs write no more.
    Fence {
        /// The leader's stamp.
        stamp: UnixMs,
        /// Who was opened.
        producer: ProducerId,
        /// The epoch that opening returned.
        epoch: u32,
    },
    /// The topic's settings changed.
    SetPolicy {
        /// The leader's stamp.
        stamp: UnixMs,
        /// The control index of the change: an older one than that in force is refused.
        control_index: u64,
        /// The complete policy.
        policy: PartitionPolicy,
    },
    /// Remove old segments and forget old producers. Nothing goes that a subscription waits for; as nobody looked
    /// where the delayed messages are for which one waits, no segment with delayed messages goes at all.
    Trim {
        /// The leader's stamp.
        stamp: UnixMs,
        /// Messages appended before this may go.
        before: Option<UnixMs>,
        /// The oldest messages may go while this many bytes of stored batches stay.
        keep_bytes: Option<u64>,
        /// Producers that made up their name and sent nothing since may be forgotten. The machine never
        /// forgets one whose token could still be accepted, whatever is asked.
        forget_producers_before: Option<UnixMs>,
    },
    /// The topic is being deleted: nothing more is stored.
    Seal {
        /// The leader's stamp.
        stamp: UnixMs,
        /// The control index of the deletion.
        control_index: u64,
    },
    /// About subscriptions.
    Subscription(SubscriptionCommand),
    /// About other regions.
    Origin(OriginCommand),
    /// Batches that subscriptions still wait for stand here a second time, under their old offsets, so that a trim may
    /// take the segment they were appended to.
    Relocate {
        /// The leader's stamp.
        stamp: UnixMs,
        /// The batches, as the log has them.
        items: Vec<RelocateItem>,
    },
    /// About subscriptions that regions share.
    Sharing(SharingCommand),
    /// A part of the past is given up: what is published from here on belongs to a log of its own.
    Renew {
        /// The leader's stamp, or zero where nobody leads.
        stamp: UnixMs,
        /// A log that nothing belongs to yet.
        log: LogId,
    },
}

/// What a partition knows of its topic's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPolicy {
    /// What is kept.
    pub retention: Retention,
    /// Entry bytes after which a segment is closed.
    pub segment_bytes: u64,
    /// Entries after which a segment is closed.
    pub segment_entries: u64,
    /// When messages are delivered.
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
    /// 34 bytes: all but what it says about delivery.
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

    /// 18 bytes: what it says about delivery.
    pub(crate) fn write_delivery(&self, out: &mut Vec<u8>) {
        put_option_u64(out, self.delivery.delay_ms_max);
        put_option_u64(out, self.delivery.ttl_ms);
    }

    /// Never as by default: that is not written.
    pub(crate) fn read_delivery(reader: &mut Reader<'_>) -> Result<DeliveryPolicy, OutOfBytes> {
        let delivery = DeliveryPolicy { delay_ms_max: reader.option_u64()?, ttl_ms: reader.option_u64()? };
        Some(delivery).filter(|delivery| *delivery != DeliveryPolicy::default()).ok_or(OutOfBytes)
    }

    pub(crate) fn says_nothing_of_delivery(&self) -> bool {
        self.delivery == DeliveryPolicy::default()
    }
}

impl PartitionCommand {
    /// The leader's stamp.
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
