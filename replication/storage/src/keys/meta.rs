//! The `meta` column family: maps a group and tag to an item of Raft metadata.

use meridian_model::GroupId;

use super::{Malformed, u64_at};
use crate::engine::Range;

/// An item of metadata. The number is the tag on disk: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum MetaKey {
    /// The vote.
    Vote = 1,
    /// The last purged log position.
    Purged = 2,
    /// The last log position that was applied or skipped, and the membership at that position.
    Applied = 3,
    /// The position of the state tables, if an installed snapshot is ahead of `Applied`.
    TablesAt = 4,
    /// A snapshot is being moved from staging into place.
    Installing = 5,
    /// The identity of this replica and what it replicates.
    Replica = 6,
    /// The start of the log: the boundary that the last trim left.
    Boundary = 7,
    /// The replica is quarantined and must not be opened. The value gives the reason.
    Condemned = 8,
    /// Control group only: the nodes that an unsafe recovery gave up, with which this node does not communicate.
    Fence = 9,
    /// Control group only: the cluster that this node joined, or the plan by which it formed one.
    Origin = 16,
    /// Control group only: the number of starts and of synced log or vote writes on this disk.
    DiskWrites = 20,
    /// Control group only: the latest runs of the node on this disk.
    DiskRuns = 21,
    /// Control group only: the last known progress of the other nodes' disks.
    PeerDisks = 22,
}

/// The key of one item.
pub fn encode(group: GroupId, key_kind: MetaKey) -> Vec<u8> {
    let mut out = group.0.to_be_bytes().to_vec();
    out.push(key_kind as u8);
    out
}

/// Decodes a key into its group and tag.
pub fn decode(key: &[u8]) -> Result<(GroupId, u8), Malformed> {
    match (u64_at(key, 0), key.get(8), key.len()) {
        (Some(group), Some(tag), 9) => Ok((GroupId(group), *tag)),
        _ => Err(Malformed("meta")),
    }
}

/// All metadata of a group.
pub fn all(group: GroupId) -> Range {
    Range::prefix(&group.0.to_be_bytes())
}

/// All metadata of all groups.
pub fn everything() -> Range {
    Range { from: Vec::new(), to: vec![0xff; 10] }
}

/// Encodes a log position.
pub fn encode_position(term: u64, index: u64) -> Vec<u8> {
    [term.to_be_bytes(), index.to_be_bytes()].concat()
}

/// Decodes a log position into its term and index.
pub fn decode_position(bytes: &[u8]) -> Result<(u64, u64), Malformed> {
    match (u64_at(bytes, 0), u64_at(bytes, 8), bytes.len()) {
        (Some(term), Some(index), 16) => Ok((term, index)),
        _ => Err(Malformed("meta")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn positions_round_trip_and_keep_order(a: (u64, u64), b: (u64, u64)) {
            let (ea, eb) = (encode_position(a.0, a.1), encode_position(b.0, b.1));
            prop_assert_eq!(decode_position(&ea), Ok(a));
            prop_assert_eq!(ea.cmp(&eb), a.cmp(&b));
        }

        #[test]
        fn keys_round_trip(group: u64) {
            prop_assert_eq!(decode(&encode(GroupId(group), MetaKey::Vote)), Ok((GroupId(group), 1)));
        }

        #[test]
        fn any_bytes_decode_without_panic(key in prop::collection::vec(any::<u8>(), 0..40)) {
            prop_assert_eq!(decode(&key).is_ok(), key.len() == 9);
            prop_assert_eq!(decode_position(&key).is_ok(), key.len() == 16);
        }
    }
}
