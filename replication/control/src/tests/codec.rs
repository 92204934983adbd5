//! Control commands round-trip, and malformed input is an error, never a panic.

use bytes::Bytes;
use meridian_machine::command::{AppendItem, FORMAT_VERSION, PartitionCommand, PartitionPolicy};
use meridian_machine::{Command, CommandError};
use meridian_model::topology::{NodeAddresses, NodeRecord, Retention};
use meridian_model::{ClusterId, Incarnation, NodeId, ProducerId, ReplicaId, TopicName, UnixMs};
use proptest::prelude::*;

use super::decode_entry;
use crate::change::KIND_LAST;
use crate::{ControlChange, ControlCommand};

fn control_changes() -> Vec<ControlChange> {
    let topic = TopicName::parse("acme/air/flights").expect("a name");
    let (name, request_id) = ("air".to_owned(), "r-1".to_owned());
    let tenant = "acme".to_owned();
    let retention = Retention { age_ms: Some(1), bytes: None };
    let record = NodeRecord {
        node: NodeId(3),
        incarnation: Incarnation::from_u128(7),
        addresses: NodeAddresses { client: "a:1".into(), raft: "a:2".into() },
        zone: "z".into(),
        control_replica: ReplicaId(9),
    };
    let cluster = ClusterId::from_u128(5);
    vec![
        ControlChange::Form { cluster, name: name.clone(), nodes: vec![record.clone()] },
        ControlChange::RegisterNode { record },
        ControlChange::CreateTenant { name: name.clone(), request_id: request_id.clone() },
        ControlChange::DeleteTenant { name: name.clone(), request_id: request_id.clone() },
        ControlChange::CreateNamespace {
            tenant: tenant.clone(),
            name: name.clone(),
            request_id: request_id.clone(),
        },
        ControlChange::DeleteNamespace { tenant, name: name.clone(), request_id: request_id.clone() },
        ControlChange::CreateTopic {
            name: topic.clone(),
            partitions: 3,
            replication: 2,
            retention,
            seed: u128::MAX,
            request_id: request_id.clone(),
        },
        ControlChange::UpdateTopic {
            name: topic.clone(),
            retention,
            expected_version: Some(4),
            request_id: request_id.clone(),
        },
        ControlChange::AddPartitions {
            name: topic.clone(),
            total: 9,
            seed: 1,
            request_id: request_id.clone(),
        },
        ControlChange::DeleteTopic { name: topic.clone(), request_id: request_id.clone() },
        ControlChange::FinishDelete { name: topic.clone(), expected_version: None },
        ControlChange::OpenProducer { topic, name, request_id },
        ControlChange::TrimLog { closed: 9 },
    ]
}

#[test]
fn each_control_change_has_its_own_kind_and_survives_the_wire() {
    let changes = control_changes();
    for (change, kind) in changes.into_iter().zip(0u8..) {
        let command = ControlCommand { stamp: UnixMs(77), change };
        let entry = command.encode();
        assert_eq!(entry[..3], [FORMAT_VERSION, 1, kind]);
        assert_eq!(decode_entry(entry.clone()), Ok(command));
        let mut another_kind = entry.to_vec();
        another_kind[2] = (kind + 1) % 13;
        assert!(decode_entry(Bytes::from(another_kind)).is_err());
    }
}

/// A change here needs a new format version: older builds must refuse what they would misread. Control commands
/// that came later are pinned one by one in `golden.rs`.
#[test]
fn the_entries_on_disk_are_those_of_version_1() {
    let policy = PartitionPolicy::default();
    let items = vec![AppendItem::new(Bytes::from_static(b"batch"), UnixMs(3)); 2];
    let (stamp, before) = (UnixMs(5), Some(UnixMs(4)));
    let partition = [
        PartitionCommand::Append { stamp, items },
        PartitionCommand::Fence { stamp, producer: ProducerId::from_u128(1), epoch: 2 },
        PartitionCommand::SetPolicy { stamp, control_index: 7, policy },
        PartitionCommand::Trim { stamp, before, keep_bytes: None, forget_producers_before: None },
        PartitionCommand::Seal { stamp, control_index: 8 },
    ];
    let control =
        control_changes().into_iter().take(12).map(|change| ControlCommand { stamp, change }.into());
    let mut hasher = blake3::Hasher::new();
    for command in partition.map(Command::from).into_iter().chain(control) {
        hasher.update(&command.encode());
    }
    assert_eq!(hasher.finalize().to_hex()[..16], *"bd939383deb0a4a4");
}

#[test]
fn a_command_that_names_a_topic_by_what_is_no_name_is_refused() {
    let name = TopicName::parse("acme/air/flights").expect("a name");
    let change = ControlChange::DeleteTopic { name, request_id: String::new() };
    let entry = ControlCommand { stamp: UnixMs(7), change }.encode();
    let at = entry.windows(7).position(|bytes| bytes == b"flights").expect("the name is in it");
    for hostile in [b"fli/hts", b"../../x", b"fl\0ghts", b"fl ghts"] {
        let mut entry = entry.to_vec();
        entry[at..at + 7].copy_from_slice(hostile);
        let refused = decode_entry(Bytes::from(entry));
        assert_eq!(refused, Err(CommandError::Malformed("control command")), "{hostile:?}");
    }
}

#[test]
fn a_kind_of_a_newer_build_is_an_error_that_says_so() {
    let kind = KIND_LAST + 1;
    assert_eq!(decode_entry(Bytes::from(vec![FORMAT_VERSION, 1, kind])), Err(CommandError::Kind { kind }));
}

proptest! {
    #[test]
    fn no_bytes_make_decoding_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), kind in 0..=KIND_LAST + 1) {
        let entry = Bytes::from([vec![FORMAT_VERSION, 1, kind], bytes].concat());
        if let Ok(command) = decode_entry(entry) {
            prop_assert_eq!(decode_entry(command.encode()), Ok(command));
        }
    }
}
