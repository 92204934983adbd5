//! Commands round-trip, and malformed input is an error, never a panic.

use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_model::{Offset, ProducerId, UnixMs};
use proptest::prelude::*;

use super::*;

fn items() -> impl Strategy<Value = Vec<AppendItem>> {
    let item = (prop::collection::vec(any::<u8>(), 0..200), any::<u64>());
    let item = item.prop_map(|(batch, opened)| AppendItem::new(Bytes::from(batch), UnixMs(opened)));
    prop::collection::vec(item, 0..20)
}

fn relocated() -> impl Strategy<Value = Vec<RelocateItem>> {
    let origin = any::<Option<(std::num::NonZeroU32, u64)>>();
    let item = (prop::collection::vec(any::<u8>(), 0..200), any::<[u64; 2]>(), origin);
    let item = item.prop_map(|(batch, [base, appended_at], origin)| RelocateItem {
        base: Offset(base),
        appended_at: UnixMs(appended_at),
        origin: origin.map(|(number, offset)| (number.get(), Offset(offset))),
        batch: Bytes::from(batch),
    });
    prop::collection::vec(item, 0..20)
}

fn partition_commands() -> impl Strategy<Value = PartitionCommand> {
    let stamp = any::<u64>().prop_map(UnixMs);
    let retention = any::<(Option<u64>, Option<u64>)>();
    let retention = retention.prop_map(|(age_ms, bytes)| Retention { age_ms, bytes });
    let delivery = any::<(Option<u64>, Option<u64>)>();
    let delivery = delivery.prop_map(|(delay_ms_max, ttl_ms)| DeliveryPolicy { delay_ms_max, ttl_ms });
    let sizes = any::<(u64, u64)>();
    let policy = (retention, sizes, delivery).prop_map(|(retention, (bytes, entries), delivery)| {
        PartitionPolicy { retention, segment_bytes: bytes, segment_entries: entries, delivery }
    });
    prop_oneof![
        (stamp.clone(), items()).prop_map(|(stamp, items)| PartitionCommand::Append { stamp, items }),
        (stamp.clone(), any::<u128>(), any::<u32>()).prop_map(|(stamp, id, epoch)| {
            PartitionCommand::Fence { stamp, producer: ProducerId::from_u128(id), epoch }
        }),
        (stamp.clone(), any::<u64>(), policy).prop_map(|(stamp, control_index, policy)| {
            PartitionCommand::SetPolicy { stamp, control_index, policy }
        }),
        (stamp.clone(), any::<[Option<u64>; 3]>()).prop_map(|(stamp, [before, keep_bytes, forget])| {
            let (before, forget_producers_before) = (before.map(UnixMs), forget.map(UnixMs));
            PartitionCommand::Trim { stamp, before, keep_bytes, forget_producers_before }
        }),
        (stamp.clone(), any::<u64>())
            .prop_map(|(stamp, control_index)| PartitionCommand::Seal { stamp, control_index }),
        (stamp, relocated()).prop_map(|(stamp, items)| PartitionCommand::Relocate { stamp, items }),
    ]
}

#[test]
fn a_relocation_is_a_table_and_then_its_batches() {
    let item = |base, origin, batch: &'static [u8]| RelocateItem {
        base: Offset(base),
        appended_at: UnixMs(7),
        origin,
        batch: Bytes::from_static(batch),
    };
    let items = vec![item(2, None, b"one"), item(9, Some((4, Offset(1))), b"two!")];
    let command = PartitionCommand::Relocate { stamp: UnixMs(5), items };
    let entry = Command::from(command.clone()).encode();
    let number = |value: u64| value.to_le_bytes().to_vec();
    let first = [vec![3, 0, 0, 0], number(2), number(7), vec![0; 12]].concat();
    let second = [vec![7, 0, 0, 0], number(9), number(7), vec![4, 0, 0, 0], number(1)].concat();
    let rows = [first, second].concat();
    let expected = [vec![1, 0, 17], number(5), vec![2, 0, 0, 0], rows, b"onetwo!".to_vec()].concat();
    assert_eq!(entry, expected);
    assert_eq!(Command::decode(entry.clone()), Ok(Command::from(command)));
    assert_eq!(append_batch_at(&entry, 1), Ok(Bytes::from_static(b"two!")));
    assert_eq!(append_batch_at(&entry, 2), Err(CommandError::Position { position: 2, count: 2 }));
}

#[test]
fn a_policy_that_says_something_of_delivery_has_a_kind_of_its_own() {
    let delivery = DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(0x0102) };
    let (stamp, control_index) = (UnixMs(5), 7);
    let set = |delivery| {
        let policy = PartitionPolicy { delivery, ..PartitionPolicy::default() };
        Command::from(PartitionCommand::SetPolicy { stamp, control_index, policy })
    };
    let (plain, entry) = (set(DeliveryPolicy::default()).encode(), set(delivery).encode());
    assert_eq!((plain[..3].to_vec(), entry[..3].to_vec()), (vec![1, 0, 3], vec![1, 0, 15]));
    assert_eq!(entry[3..53], plain[3..]);
    assert_eq!(entry[53..], [[0; 9], [1, 2, 1, 0, 0, 0, 0, 0, 0]].concat());
    assert_eq!(Command::decode(entry.clone()), Ok(set(delivery)));
    // Written with nothing to say, it would be two ways to say one thing.
    let nothing = [&entry[..53], &[0; 18]].concat();
    assert_eq!(Command::decode(Bytes::from(nothing)), Err(CommandError::Truncated));
}

#[test]
fn what_a_newer_build_wrote_is_an_error_that_says_so() {
    let decode = |bytes: &'static [u8]| Command::decode(Bytes::from_static(bytes));
    assert_eq!(decode(&[2, 0, 1]), Err(CommandError::Version(2)));
    assert_eq!(decode(&[1, 2, 1]), Err(CommandError::Machine(2)));
    assert_eq!(decode(&[1, 0, 200, 0, 0, 0, 0, 0, 0, 0, 0]), Err(CommandError::Kind { kind: 200 }));
    assert_eq!(decode(&[1, 0]), Err(CommandError::Truncated));
}

#[test]
fn a_control_entry_passes_through_undecoded() {
    let command = Command::Control(ControlEntry { kind: 200, body: Bytes::from_static(b"body") });
    let entry = command.encode();
    assert_eq!(entry[..], *b"\x01\x01\xc8body");
    assert_eq!(Command::decode(entry), Ok(command));
}

#[test]
fn decoding_an_append_copies_no_batch() {
    let batch = Bytes::from(vec![7; 1000]);
    let items = vec![AppendItem::new(batch, UnixMs(1)); 3];
    let entry = Command::Partition(PartitionCommand::Append { stamp: UnixMs(5), items }).encode();
    let within = entry.as_ptr_range();
    for batch in append_batches(&entry).expect("an append") {
        assert!(within.contains(&batch.as_ptr()));
    }
}

#[test]
fn a_batch_that_is_not_there_is_an_error() {
    let entry = Command::Partition(PartitionCommand::Append { stamp: UnixMs(5), items: vec![] }).encode();
    assert_eq!(append_batch_at(&entry, 0), Err(CommandError::Position { position: 0, count: 0 }));
    let seal = Command::Partition(PartitionCommand::Seal { stamp: UnixMs(5), control_index: 1 }).encode();
    assert_eq!(append_batch_at(&seal, 0), Err(CommandError::NotAppend));
}

proptest! {
    #[test]
    fn partition_commands_survive_the_wire(command in partition_commands()) {
        let entry = Command::Partition(command.clone()).encode();
        prop_assert_eq!(Command::decode(entry), Ok(Command::Partition(command)));
    }

    #[test]
    fn each_batch_is_found_by_its_position(items in items()) {
        let batches: Vec<Bytes> = items.iter().map(|i| i.batch.clone()).collect();
        let entry = Command::Partition(PartitionCommand::Append { stamp: UnixMs(1), items }).encode();
        for (batch, position) in batches.iter().zip(0..) {
            prop_assert_eq!(append_batch_at(&entry, position), Ok(batch.clone()));
        }
        prop_assert_eq!(append_batches(&entry), Ok(batches));
    }

    #[test]
    fn no_bytes_make_decoding_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..300), machine in 0u8..3, kind in 0u8..48,
        prefixed: bool
    ) {
        let mut entry = if prefixed { vec![FORMAT_VERSION, machine, kind] } else { vec![] };
        entry.extend(bytes);
        let entry = Bytes::from(entry);
        let _ = Command::decode(entry.clone());
        let _ = append_batch_at(&entry, 0);
        let _ = append_batches(&entry);
    }

    #[test]
    fn a_damaged_command_never_panics(
        command in partition_commands(), at: prop::sample::Index, value: u8, cut: prop::sample::Index
    ) {
        let mut entry = Command::Partition(command).encode().to_vec();
        let at = at.index(entry.len());
        entry[at] = value;
        let whole = Bytes::from(entry);
        let short = whole.slice(..cut.index(whole.len()));
        for entry in [whole, short] {
            let _ = Command::decode(entry.clone());
            let _ = append_batch_at(&entry, 1);
        }
    }

    #[test]
    fn a_command_cut_short_is_never_another_command(
        command in partition_commands(), cut: prop::sample::Index
    ) {
        let entry = Command::Partition(command).encode();
        prop_assert!(Command::decode(entry.slice(..cut.index(entry.len()))).is_err());
    }
}
