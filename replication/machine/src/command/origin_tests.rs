//! Geo-replication commands round-trip, and malformed input is an error, never a panic.

use bytes::Bytes;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::{Frame, Item, RouteEpoch, Skip, SkipReason, Verified};
use meridian_model::{
    BatchBuilder, Codec, Head, Leaf, LogId, Message, Offset, OffsetRange, Region, RegionSet, Stamp, UnixMs,
};
use proptest::prelude::*;

use super::*;

const LOG: LogId = LogId::from_u128(9);
const STAMP: UnixMs = UnixMs(5);

fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

/// A frame whose batches hash to the heads it gives: a batch for each even kind, a skip for each odd one.
fn frame(kinds: &[u8]) -> Verified {
    let (mut at, mut head, mut items) = (Offset(4), Head::initial(LOG), Vec::new());
    for kind in kinds {
        let item = match kind % 2 {
            0 => {
                let mut builder = BatchBuilder::new(Codec::None);
                builder.push(&Message::new(vec![*kind; usize::from(*kind)]));
                let batch = builder.build().expect("a batch");
                let stamp =
                    Stamp { regions: RegionSet::only(&[region("b")]), allowed: RegionSet::Everywhere };
                let after = head.after(at, &Leaf::of(batch.bytes()));
                Item::Batch(Shipped { base: at, appended_at: UnixMs(3), stamp, batch, after })
            }
            _ => {
                let range = OffsetRange::new(at, at.plus(u64::from(*kind)));
                let reason = SkipReason::ALL[usize::from(*kind) % 6];
                Item::Skip(Skip { range, reason, after: Head([*kind; 32]), verified: true })
            }
        };
        (at, head) = (item.range().to, item.after());
        items.push(item);
    }
    let frame = Frame::new(LOG, RouteEpoch(2), Offset(4), Some(Head::initial(LOG)), items).expect("a frame");
    frame.verify().expect("it hashes to its heads")
}

fn ingest(kinds: &[u8]) -> OriginCommand {
    OriginCommand::Ingest { stamp: STAMP, upstream: region("a"), frame: frame(kinds) }
}

fn encoded(command: OriginCommand) -> Bytes {
    Command::Partition(command.into()).encode()
}

fn others() -> Vec<OriginCommand> {
    let (stamp, log, epoch) = (STAMP, LOG, RouteEpoch(7));
    let (origin, upstream, here) = (region("eu-1"), region("us"), region("h"));
    let narrow = Stamp { regions: RegionSet::only([&origin]), allowed: RegionSet::Everywhere };
    vec![
        OriginCommand::SetRegions { stamp, control_index: 3, here: here.clone(), replicated: None },
        OriginCommand::SetRegions { stamp, control_index: 4, here, replicated: Some(narrow) },
        OriginCommand::OpenOrigin { stamp, log, origin, upstream: upstream.clone(), epoch },
        OriginCommand::Reroute { stamp, log, upstream, epoch },
        OriginCommand::CloseOrigin { stamp, log, epoch },
    ]
}

/// A change here needs a new kind: older builds must refuse what they would misread.
#[test]
fn the_entries_on_disk_are_those_of_the_first_build_that_knew_regions() {
    let mut hasher = blake3::Hasher::new();
    for command in others().into_iter().chain([ingest(&[2, 5, 8])]) {
        hasher.update(&encoded(command));
    }
    assert_eq!(hasher.finalize().to_hex()[..16], *"7332428ac1226d7b");
}

#[test]
fn each_kind_survives_the_wire_and_a_cut_one_is_none() {
    for (command, kind) in others().into_iter().zip([32, 32, 33, 34, 35]) {
        let entry = encoded(command.clone());
        assert_eq!(
            (entry[2], Command::decode(entry.clone())),
            (kind, Ok(Command::Partition(command.into())))
        );
        for cut in 0..entry.len() {
            assert!(Command::decode(entry.slice(..cut)).is_err(), "{kind} cut at {cut}");
        }
        assert_eq!(append_batch_at(&entry, 0), Err(CommandError::NotAppend));
    }
}

/// GEO-1: what the table says of a batch is what the frame says of it, or the entry is refused.
#[test]
fn a_table_that_differs_from_the_account_is_refused() {
    let entry = encoded(ingest(&[2, 4, 6]));
    // Prefix, stamp, upstream, account's bytes, number of batches.
    let table_at = 3 + 8 + 2 + 4 + 4;
    for at in [table_at, table_at + 36, table_at + 72] {
        let mut entry = entry.to_vec();
        entry[at] -= 1;
        assert!(Command::decode(Bytes::from(entry)).is_err(), "an end at {at}");
    }
    let mut other_leaf = entry.to_vec();
    other_leaf[table_at + 4] ^= 1;
    let decoded = Command::decode(Bytes::from(other_leaf)).expect("leaves are judged when it is applied");
    let Command::Partition(PartitionCommand::Origin(OriginCommand::Ingest { frame, .. })) = decoded else {
        panic!("no ingest");
    };
    assert!(frame.check_heads().is_err());
}

proptest! {
    #[test]
    fn an_ingest_survives_the_wire_and_each_batch_is_found_by_its_position(
        kinds in prop::collection::vec(1u8..40, 1..20), cut: prop::sample::Index,
    ) {
        let command = ingest(&kinds);
        let entry = encoded(command.clone());
        prop_assert_eq!(Command::decode(entry.clone()), Ok(Command::Partition(command.into())));
        let shipped = ingested(&entry).expect("an ingest");
        let batches: Vec<Bytes> = shipped.iter().map(|shipped| shipped.batch.bytes().clone()).collect();
        prop_assert_eq!(batches.len(), kinds.iter().filter(|kind| *kind % 2 == 0).count());
        for (batch, position) in batches.iter().zip(0..) {
            let found = append_batch_at(&entry, position).expect("a batch");
            prop_assert!(entry.as_ptr_range().contains(&found.as_ptr()), "copied");
            prop_assert_eq!(&found, batch);
        }
        let count = batches.len() as u32;
        prop_assert_eq!(append_batch_at(&entry, count), Err(CommandError::Position { position: count, count }));
        prop_assert_eq!(append_batches(&entry), Ok(batches));
        prop_assert!(Command::decode(entry.slice(..cut.index(entry.len()))).is_err());
    }

    #[test]
    fn a_damaged_ingest_never_panics_and_has_one_spelling(
        kinds in prop::collection::vec(1u8..20, 1..6), flips in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut entry = encoded(ingest(&kinds)).to_vec();
        for (at, value) in flips {
            let at = 3 + at.index(entry.len() - 3);
            entry[at] = value;
        }
        let entry = Bytes::from(entry);
        let _ = (append_batch_at(&entry, 0), append_batch_at(&entry, 1), append_batches(&entry), ingested(&entry));
        if let Ok(command) = Command::decode(entry.clone()) {
            prop_assert_eq!(command.encode(), entry);
        }
    }
}
