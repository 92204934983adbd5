//! The core row of a partition: its scalar fields, rewritten with every entry.

use meridian_model::{LogId, Offset, UnixMs};

use super::segment::OpenSegment;
use super::subscription::SCALARS;
use super::{chain, origins};
use crate::command::PartitionPolicy;
use crate::wire::{OutOfBytes, Reader};
use crate::{CorruptState, EntryId, Table};

/// The format of this row, and of all other rows, in a partition without subscriptions or delayed messages.
const VERSION: u8 = 1;
/// Version 1, followed by the fields for subscriptions and delayed messages, of which at least one is non-zero.
const VERSION_SUBSCRIPTIONS: u8 = 2;
/// Version 2, whose fields may all be zero, followed by non-default delivery settings.
const VERSION_DELIVERY: u8 = 3;
/// Flag in the version byte: the geo fields follow, of which at least one is non-zero.
const IN_A_REGION: u8 = 0x40;
/// Flag in the version byte: the non-zero number of relocated batches follows.
const RELOCATED: u8 = 0x20;
/// Flag in the version byte: the non-zero number of replicated subscriptions follows.
const SHARES: u8 = 0x10;
/// Flag in the version byte: the number of the partition's own logs after the first follows.
const RENEWED: u8 = 0x08;

/// Counts that the other rows must match, so that a lost row is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Expected {
    pub(super) segments: u64,
    pub(super) producers: u64,
    pub(super) subscriptions: [u64; SCALARS],
    pub(super) origins: [u64; origins::SCALARS],
    pub(super) relocated: u64,
    pub(super) sharing: u64,
    pub(super) renewals: u64,
}

/// The scalar fields of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Core {
    pub(super) applied: EntryId,
    pub(super) last_stamp: UnixMs,
    pub(super) end: Offset,
    pub(super) head: [u8; 32],
    /// The Raft index of the boundary at which the log starts; 0 until the first trim.
    pub(super) start_index: u64,
    pub(super) control_index: u64,
    pub(super) policy: PartitionPolicy,
    pub(super) sealed: bool,
    pub(super) open: OpenSegment,
}

impl Core {
    pub(super) fn new(log: LogId) -> Self {
        Self {
            applied: EntryId::default(),
            last_stamp: UnixMs(0),
            end: Offset(0),
            head: chain::initial(log),
            start_index: 0,
            control_index: 0,
            policy: PartitionPolicy::default(),
            sealed: false,
            open: OpenSegment::default(),
        }
    }

    /// Encodes the row, with the counts of the other rows.
    pub(super) fn encode(&self, log: LogId, rows: &Expected) -> Vec<u8> {
        let Expected { segments, producers, subscriptions, origins, relocated, sharing, renewals } = *rows;
        let version = match (self.policy.says_nothing_of_delivery(), subscriptions == [0; SCALARS]) {
            (false, _) => VERSION_DELIVERY,
            (true, false) => VERSION_SUBSCRIPTIONS,
            (true, true) => VERSION,
        };
        let mut out = Vec::with_capacity(if version == VERSION { 224 } else { 320 });
        out.push(version);
        out.extend_from_slice(&log.0);
        for value in [self.applied.term, self.applied.index, self.last_stamp.0, self.end.0] {
            out.extend_from_slice(&value.to_le_bytes());
        }
        out.extend_from_slice(&self.head);
        out.extend_from_slice(&self.start_index.to_le_bytes());
        out.extend_from_slice(&self.control_index.to_le_bytes());
        self.policy.write(&mut out);
        out.push(u8::from(self.sealed));
        for count in [segments, producers] {
            out.extend_from_slice(&count.to_le_bytes());
        }
        let open = &self.open;
        for value in
            [open.entries, open.entry_bytes, open.bytes, open.messages, open.first_stamp.0, open.last_stamp.0]
        {
            out.extend_from_slice(&value.to_le_bytes());
        }
        for value in subscriptions.iter().filter(|_| version != VERSION) {
            out.extend_from_slice(&value.to_le_bytes());
        }
        if version == VERSION_DELIVERY {
            self.policy.write_delivery(&mut out);
        }
        if origins.iter().any(|value| *value > 0) {
            out[0] |= IN_A_REGION;
            origins.iter().for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
        }
        if relocated > 0 {
            out[0] |= RELOCATED;
            out.extend_from_slice(&relocated.to_le_bytes());
        }
        if sharing > 0 {
            out[0] |= SHARES;
            out.extend_from_slice(&sharing.to_le_bytes());
        }
        if renewals > 0 {
            out[0] |= RENEWED;
            out.extend_from_slice(&renewals.to_le_bytes());
        }
        out
    }

    /// Decodes the scalar fields and the counts of the other rows.
    pub(super) fn decode(log: LogId, bytes: &[u8]) -> Result<(Self, Expected), CorruptState> {
        let first = *bytes.first().ok_or(CorruptState::row(Table::Core, "empty"))?;
        let (in_a_region, has_relocated) = (first & IN_A_REGION != 0, first & RELOCATED != 0);
        let (shares, renewed) = (first & SHARES != 0, first & RENEWED != 0);
        let version = match first & !(IN_A_REGION | RELOCATED | SHARES | RENEWED) {
            known @ (VERSION | VERSION_SUBSCRIPTIONS | VERSION_DELIVERY) => known,
            _ => return Err(CorruptState::Version(first)),
        };
        let mut reader = Reader::new(&bytes[1..]);
        let written_for = LogId(reader.array().map_err(CorruptState::length(Table::Core))?);
        if written_for != log {
            return Err(CorruptState::OtherLog);
        }
        let (mut core, rows) = Self::read(&mut reader).map_err(CorruptState::length(Table::Core))?;
        let mut subscriptions = [0; SCALARS];
        for value in subscriptions.iter_mut().filter(|_| version != VERSION) {
            *value = reader.u64().map_err(CorruptState::length(Table::Core))?;
        }
        if version == VERSION_DELIVERY {
            let delivery = PartitionPolicy::read_delivery(&mut reader);
            core.policy.delivery = delivery.map_err(CorruptState::length(Table::Core))?;
        }
        let mut origins = [0; origins::SCALARS];
        for value in origins.iter_mut().filter(|_| in_a_region) {
            *value = reader.u64().map_err(CorruptState::length(Table::Core))?;
        }
        let relocated =
            if has_relocated { reader.u64().map_err(CorruptState::length(Table::Core))? } else { 0 };
        let sharing = if shares { reader.u64().map_err(CorruptState::length(Table::Core))? } else { 0 };
        let renewals = if renewed { reader.u64().map_err(CorruptState::length(Table::Core))? } else { 0 };
        reader.end().map_err(CorruptState::length(Table::Core))?;
        if has_relocated && relocated == 0 {
            return Err(CorruptState::row(Table::Core, "the count of relocated batches is present but zero"));
        }
        if shares && sharing == 0 {
            return Err(CorruptState::row(
                Table::Core,
                "the count of replicated subscriptions is present but zero",
            ));
        }
        if renewed && renewals == 0 {
            return Err(CorruptState::row(Table::Core, "the count of renewed logs is present but zero"));
        }
        if in_a_region != origins.iter().any(|value| *value > 0) {
            return Err(CorruptState::row(Table::Core, "the geo fields contradict the region flag"));
        }
        if version == VERSION_SUBSCRIPTIONS && subscriptions == [0; SCALARS] {
            return Err(CorruptState::row(Table::Core, "the subscription fields are present but empty"));
        }
        let [segments, producers] = rows;
        Ok((core, Expected { segments, producers, subscriptions, origins, relocated, sharing, renewals }))
    }

    fn read(reader: &mut Reader<'_>) -> Result<(Self, [u64; 2]), OutOfBytes> {
        let mut core = Self {
            applied: EntryId { term: reader.u64()?, index: reader.u64()? },
            last_stamp: UnixMs(reader.u64()?),
            end: Offset(reader.u64()?),
            head: reader.array()?,
            start_index: reader.u64()?,
            control_index: reader.u64()?,
            policy: PartitionPolicy::read(reader)?,
            sealed: reader.flag()?,
            open: OpenSegment::default(),
        };
        let rows = [reader.u64()?, reader.u64()?];
        core.open = OpenSegment {
            entries: reader.u64()?,
            entry_bytes: reader.u64()?,
            bytes: reader.u64()?,
            messages: reader.u64()?,
            first_stamp: UnixMs(reader.u64()?),
            last_stamp: UnixMs(reader.u64()?),
        };
        Ok((core, rows))
    }
}
