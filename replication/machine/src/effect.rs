//! The effects of applying an entry: the rows to write and delete.

use meridian_model::{Offset, UnixMs};

/// The term and index of a Raft entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// The Raft term it was proposed in.
    pub term: u64,
    /// Its Raft index.
    pub index: u64,
}

/// The tables of a machine's state. The number is the tag in the key on disk: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Table {
    /// The state machine's scalar fields, in one row.
    Core = 1,
    /// Partition: closed segments, by the Raft index of their last entry.
    Segment = 2,
    /// Partition: producers, by id.
    Producer = 3,
    /// Partition: the dedup window, by producer id and slot.
    Sequence = 4,
    /// Owned by the Raft crate: the membership at a segment boundary.
    BoundaryMembership = 5,
    /// Partition: subscriptions, by id.
    Subscription = 6,
    /// Partition: settled ranges above the floors, by subscription, time (zero in the main lane) and first offset.
    Settled = 7,
    /// Partition: messages with failed attempts, by subscription, time and offset.
    Attempts = 8,
    /// Partition: dead-letter destinations, by subscription and log id.
    Destination = 9,
    /// Partition: dead letters in flight, by subscription, destination log id and sequence.
    DeadLetter = 10,
    /// Partition: dropped subscriptions, by id.
    DroppedSubscription = 11,
    /// Partition: closed segments with delayed messages, by the Raft index of their last entry.
    SegmentDelayed = 12,
    /// Partition: delayed batches, by time and first offset, both big-endian. The value: messages, u32.
    /// A row below the log's start means nothing.
    DelayedByTime = 13,
    /// Partition: delayed batches, by first offset, big-endian. The value: time u64, messages u32, delayed messages
    /// before it since the log began u64, little-endian. A row below the log's start means nothing.
    DelayedByOffset = 14,
    /// Partition: relocated batches, by first offset.
    Relocated = 15,
    /// Control: nodes.
    Node = 16,
    /// Control: tenants.
    Tenant = 17,
    /// Control: namespaces.
    Namespace = 18,
    /// Control: topics.
    Topic = 19,
    /// Control: epochs of named producers.
    NamedProducer = 20,
    /// Control: remembered request ids.
    Request = 21,
    /// Control: the segments of its own log, one row from the first trim on.
    ControlLog = 22,
    /// Control: nodes that are not serving.
    NodeState = 23,
    /// Control: replicas that are being removed.
    Move = 24,
    /// Control: subscriptions of topics, by topic and name.
    TopicSubscription = 25,
    /// Control: delay and expiry settings, by topic.
    TopicDelivery = 26,
    /// Control: the cluster's region, one row.
    NamedRegion = 27,
    /// Control: links to other regions, by region.
    Link = 28,
    /// Control: region settings, by tenant and namespace.
    NamespaceRegions = 29,
    /// Control: the route table, one row.
    Routes = 30,
    /// Control: home regions, by tenant.
    TenantHome = 31,
    /// Partition: the region it is in, one row.
    Regions = 32,
    /// Partition: the region sets that batches are stamped with, by number.
    Stamp = 33,
    /// Partition: logs of other regions, by log.
    Origin = 34,
    /// Partition: batches of other regions' logs, by the log's number and offset.
    OriginBatch = 35,
    /// Partition: skipped ranges of other regions' logs, by the log's number and offset.
    OriginSkip = 36,
    /// Partition: the part of each origin log in each closed segment, by Raft index and the log's number.
    SegmentOrigin = 37,
    /// Partition: the current epoch of each replicated subscription, by id.
    Sharing = 38,
    /// Partition: acks of replicated subscriptions from all regions, by subscription, origin log and first offset.
    Acked = 39,
    /// Control: replicated subscriptions, by topic and name.
    SharedSubscription = 41,
    /// Control: deleted replicated subscriptions, by the region and control index of their birth.
    EndedSubscription = 42,
    /// Control: lost regions, by region.
    LostRegion = 43,
    /// Partition: its own origin logs after the first, by first offset.
    OwnLog = 44,
    /// Control: the home status of shared namespaces and topics, by tenant, namespace and topic.
    HomeStatus = 48,
    /// Control: namespace policies, by tenant and namespace.
    NamespacePolicy = 51,
    /// Control: default idle timeouts of subscriptions, by tenant and namespace.
    NamespaceIdling = 52,
    /// Control: identities of shared topics and the age of shared settings, by tenant, namespace and topic.
    Revision = 60,
    /// Control: deletion records of what a tenant shares, by tenant.
    HomeLedger = 61,
    /// Control: API tokens, by digest.
    Token = 62,
    /// Control: grants, by principal, resource and action.
    Grant = 63,
    /// Control: quotas and the defaults for new tenants, by resource and kind.
    Quota = 64,
    /// Control: tenants whose tokens, grants and quotas came from their home region, by tenant.
    CopiedAccess = 65,
    /// Control: this region's shares of global limits, and what it has lent, by resource and kind.
    RegionShare = 70,
}

impl Table {
    /// Every table.
    pub const ALL: [Table; 53] = [
        Table::Core,
        Table::Segment,
        Table::Producer,
        Table::Sequence,
        Table::BoundaryMembership,
        Table::Subscription,
        Table::Settled,
        Table::Attempts,
        Table::Destination,
        Table::DeadLetter,
        Table::DroppedSubscription,
        Table::SegmentDelayed,
        Table::DelayedByTime,
        Table::DelayedByOffset,
        Table::Relocated,
        Table::Node,
        Table::Tenant,
        Table::Namespace,
        Table::Topic,
        Table::NamedProducer,
        Table::Request,
        Table::ControlLog,
        Table::NodeState,
        Table::Move,
        Table::TopicSubscription,
        Table::TopicDelivery,
        Table::NamedRegion,
        Table::Link,
        Table::NamespaceRegions,
        Table::Routes,
        Table::TenantHome,
        Table::Regions,
        Table::Stamp,
        Table::Origin,
        Table::OriginBatch,
        Table::OriginSkip,
        Table::SegmentOrigin,
        Table::Sharing,
        Table::Acked,
        Table::SharedSubscription,
        Table::EndedSubscription,
        Table::LostRegion,
        Table::OwnLog,
        Table::HomeStatus,
        Table::NamespacePolicy,
        Table::NamespaceIdling,
        Table::Revision,
        Table::HomeLedger,
        Table::Token,
        Table::Grant,
        Table::Quota,
        Table::CopiedAccess,
        Table::RegionShare,
    ];

    /// Whether the state machine only writes this table and does not load it on restore. Leaders look rows up in it,
    /// and it can have as many rows as there are messages.
    pub fn is_only_written(self) -> bool {
        matches!(self, Table::DelayedByTime | Table::DelayedByOffset)
    }

    /// Parses the stored tag.
    pub fn from_tag(tag: u8) -> Option<Table> {
        Table::ALL.into_iter().find(|t| *t as u8 == tag)
    }
}

/// A stored row of a state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its table.
    pub table: Table,
    /// Its key within the table.
    pub key: Vec<u8>,
    /// Its value.
    pub value: Vec<u8>,
}

/// The index row of a stored batch: its location in the Raft log, its size and its provenance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexRow {
    /// The Raft index of the entry that holds the batch.
    pub index: u64,
    /// The batch's position within that entry, from 0.
    pub position: u32,
    /// Messages in it.
    pub count: u32,
    /// Stored bytes of the batch.
    pub bytes: u32,
    /// The append time, by the leader's clock.
    pub stamp: UnixMs,
    /// The head of the hash chain after this batch.
    pub head: [u8; 32],
    /// The origin of the batch, or the regions that it may be replicated to.
    pub provenance: Provenance,
}

/// The origin of the batch, or the regions that it may be replicated to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Provenance {
    /// Published here, while the partition was not replicated.
    #[default]
    Unstamped,
    /// Published here, under the region stamp with this number.
    Stamped(u32),
    /// Ingested from another region's log.
    Origin {
        /// The log's number.
        number: u32,
        /// The offset of its first message in the origin log.
        offset: Offset,
    },
}

impl Provenance {
    /// Appends the big-endian encoding: nothing if unstamped; 1 and the stamp number; or 2, the log number and the
    /// offset.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Provenance::Unstamped => {}
            Provenance::Stamped(number) => {
                out.push(1);
                out.extend_from_slice(&number.to_be_bytes());
            }
            Provenance::Origin { number, offset } => {
                out.push(2);
                out.extend_from_slice(&number.to_be_bytes());
                out.extend_from_slice(&offset.0.to_be_bytes());
            }
        }
    }

    /// Decodes a provenance. Returns `None` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [] => Some(Provenance::Unstamped),
            [1, number @ ..] => Some(Provenance::Stamped(u32::from_be_bytes(number.try_into().ok()?))),
            [2, rest @ ..] => {
                let (number, offset) = rest.split_first_chunk::<4>()?;
                let offset = Offset(u64::from_be_bytes(offset.try_into().ok()?));
                Some(Provenance::Origin { number: u32::from_be_bytes(*number), offset })
            }
            _ => None,
        }
    }
}

/// One change to the stored state. All effects of an entry are written in one atomic step, with its index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write a row.
    Put(Row),
    /// Remove a row.
    Delete {
        /// Its table.
        table: Table,
        /// Its key.
        key: Vec<u8>,
    },
    /// Remove the rows of a table whose keys lie in a range.
    DeleteRange {
        /// Its table.
        table: Table,
        /// The lower bound, inclusive.
        from: Vec<u8>,
        /// The upper bound, exclusive.
        to: Vec<u8>,
    },
    /// Write an index row.
    Index {
        /// The offset of the batch's first message.
        base: Offset,
        /// The row.
        row: IndexRow,
    },
    /// A segment was closed at this entry, which can therefore become the start of the log.
    SegmentClosed {
        /// The entry.
        at: EntryId,
    },
    /// The log now begins after `at`. Index rows below `start` are deleted, and entries through `at` may be purged.
    Trimmed {
        /// The last trimmed entry.
        at: EntryId,
        /// The first retained offset.
        start: Offset,
    },
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_tag_is_one_tables() {
        let tags: std::collections::BTreeSet<u8> = Table::ALL.iter().map(|table| *table as u8).collect();
        assert_eq!(tags.len(), Table::ALL.len());
        assert!(Table::ALL.iter().all(|table| Table::from_tag(*table as u8) == Some(*table)));
    }

    proptest! {
        #[test]
        fn where_a_batch_is_from_survives_its_bytes(number: u32, offset: u64, cut in 1usize..12) {
            let stamped = Provenance::Stamped(number);
            let origin = Provenance::Origin { number, offset: Offset(offset) };
            for provenance in [Provenance::Unstamped, stamped, origin] {
                let mut bytes = Vec::new();
                provenance.encode(&mut bytes);
                prop_assert_eq!(Provenance::decode(&bytes), Some(provenance));
                let short = bytes.len().saturating_sub(cut);
                prop_assert!(short == 0 || Provenance::decode(&bytes[..short]).is_none());
                bytes.push(0);
                prop_assert_eq!(Provenance::decode(&bytes), None);
            }
        }
    }
}
