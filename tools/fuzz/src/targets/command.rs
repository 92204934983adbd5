//! Fuzzes state machine commands.
//!
//! A partition command has exactly one encoding. Every command survives a round trip and contains only valid names, and
//! each batch of an append can be found by its position.

use bytes::Bytes;
use meridian_control::{ControlChange, ControlCommand};
use meridian_geo_protocol::{RouteEpoch, SkipReason};
use meridian_machine::Command;
use meridian_machine::command::{
    AppendItem, CommandError, LiveDelayed, OriginCommand, PartitionCommand, PartitionPolicy, RelocateItem,
    SettlePart, StartAt, SubscriptionCommand, append_batch_at, append_batches, ingested,
};
use meridian_model::subscription::{DelayedRange, DelayedSettlement, Nack, Settlement, SubscriptionRules};
use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_model::{
    ConsumerId, LogId, Offset, OffsetRange, Place, ProducerId, Region, RegionSet, Stamp, SubscriptionId,
    TopicName, UnixMs, name,
};

use super::{Verdict, room};
use crate::memory;

/// More than the longest list of nodes a command may begin with is set aside before it is read.
const AHEAD_BYTES: usize = 1024 * 1024;

/// The input is an entry's payload.
pub(super) fn check(input: &[u8]) -> Verdict {
    let entry = Bytes::copy_from_slice(input);
    let decoded = memory::within(AHEAD_BYTES + room(input, 64), || decode(entry.clone()));
    let Ok((command, control)) = decoded else {
        assert!(append_batches(&entry).is_err(), "what is no command holds no batches");
        return Verdict::Refused;
    };
    match control {
        None => {
            let again = command.encode();
            assert_eq!(again, entry, "a partition's command has one spelling");
            assert_eq!(Command::decode(again).as_ref(), Ok(&command));
        }
        Some(control) => {
            assert_names(&control.change);
            assert_eq!(super::control::decode_command(control.encode()), Some(control));
        }
    }
    assert_batches(&command, &entry);
    Verdict::Understood
}

/// Decodes an entry as a replica does, including the control command that it may hold.
fn decode(entry: Bytes) -> Result<(Command, Option<ControlCommand>), CommandError> {
    let command = Command::decode(entry)?;
    let control = match &command {
        Command::Control(entry) => Some(ControlCommand::decode(entry)?),
        Command::Partition(_) => None,
    };
    Ok((command, control))
}

fn assert_batches(command: &Command, entry: &Bytes) {
    let batches: Vec<Bytes> = match command {
        Command::Partition(PartitionCommand::Append { items, .. }) => {
            items.iter().map(|item| item.batch.clone()).collect()
        }
        Command::Partition(PartitionCommand::Relocate { items, .. }) => {
            items.iter().map(|item| item.batch.clone()).collect()
        }
        Command::Partition(PartitionCommand::Origin(OriginCommand::Ingest { .. })) => {
            let shipped = ingested(entry).expect("an ingest");
            shipped.into_iter().map(|shipped| shipped.batch.into_bytes()).collect()
        }
        _ => {
            assert_eq!(append_batch_at(entry, 0), Err(CommandError::NotAppend));
            return;
        }
    };
    for (batch, position) in batches.iter().zip(0..) {
        assert_eq!(append_batch_at(entry, position).as_ref(), Ok(batch));
    }
    let count = batches.len() as u32;
    assert_eq!(append_batch_at(entry, count), Err(CommandError::Position { position: count, count }));
    assert_eq!(append_batches(entry).as_ref(), Ok(&batches));
    let held: usize = batches.iter().map(Bytes::len).sum();
    assert!(held <= entry.len(), "batches lie within the entry, once");
}

/// A topic's name is trusted wherever it is met: whoever decodes one has checked it.
fn assert_names(change: &ControlChange) {
    let named = match change {
        ControlChange::CreateTopic { name, .. }
        | ControlChange::UpdateTopic { name, .. }
        | ControlChange::ConfigureTopic { name, .. }
        | ControlChange::AddPartitions { name, .. }
        | ControlChange::DeleteTopic { name, .. }
        | ControlChange::FinishDelete { name, .. }
        | ControlChange::OpenProducer { topic: name, .. }
        | ControlChange::CreateSubscription { topic: name, .. }
        | ControlChange::UpdateSubscription { topic: name, .. }
        | ControlChange::DeleteSubscription { topic: name, .. } => name,
        _ => return,
    };
    for part in [named.tenant(), named.namespace(), named.topic()] {
        assert_eq!(name::check("a part", part), Ok(()), "{part:?} passes for a name");
    }
    assert_eq!(TopicName::parse(&named.resource()).as_ref(), Ok(named));
}

/// A command of each kind: a partition's, and the control group's.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let control = super::control::commands().into_iter().map(|command| command.encode().to_vec());
    let partition = partition_commands().into_iter().map(|command| command.encode().to_vec());
    let subscriptions = subscription_commands().map(|command| command.encode().to_vec());
    let origins = origin_commands().map(|command| command.encode().to_vec());
    partition.chain(control).chain(subscriptions).chain(origins).collect()
}

fn relocated(base: u64, batch: &'static [u8]) -> RelocateItem {
    let origin = (base > 5).then_some((1, Offset(3)));
    RelocateItem { base: Offset(base), appended_at: UnixMs(7), origin, batch: Bytes::from_static(batch) }
}

fn partition_commands() -> Vec<Command> {
    let stamp = UnixMs(1_700_000_000_000);
    let item = |batch: &'static [u8]| AppendItem::new(Bytes::from_static(batch), stamp);
    let policy = PartitionPolicy {
        retention: Retention { age_ms: Some(60_000), bytes: None },
        ..PartitionPolicy::default()
    };
    let delivery = DeliveryPolicy { delay_ms_max: Some(5_000), ttl_ms: None };
    let commands = [
        PartitionCommand::Append { stamp, items: vec![item(b"one"), item(b""), item(b"three")] },
        PartitionCommand::Append { stamp, items: vec![] },
        PartitionCommand::Fence { stamp, producer: ProducerId::from_u128(9), epoch: 2 },
        PartitionCommand::SetPolicy { stamp, control_index: 4, policy },
        PartitionCommand::SetPolicy {
            stamp,
            control_index: 5,
            policy: PartitionPolicy { delivery, ..policy },
        },
        PartitionCommand::Trim {
            stamp,
            before: Some(stamp),
            keep_bytes: None,
            forget_producers_before: Some(UnixMs(1)),
        },
        PartitionCommand::Seal { stamp, control_index: 5 },
        PartitionCommand::Relocate { stamp, items: vec![relocated(2, b"one"), relocated(9, b"two")] },
    ];
    commands.into_iter().map(Command::Partition).collect()
}

fn origin_commands() -> impl Iterator<Item = Command> {
    let (stamp, log, epoch) = (UnixMs(1_700_000_000_000), LogId::from_u128(0xfeed), RouteEpoch(1));
    let region = |name| Region::parse(name).expect("a name");
    let (here, origin, upstream) = (region("h"), region("eu-1"), region("u"));
    let replicated = Stamp { regions: RegionSet::only([&here, &origin]), ..Stamp::default() };
    let frame = super::geo::frame(&SkipReason::ALL).verify().expect("it hashes to its heads");
    let commands = [
        OriginCommand::SetRegions { stamp, control_index: 4, here: here.clone(), replicated: None },
        OriginCommand::SetRegions { stamp, control_index: 5, here, replicated: Some(replicated) },
        OriginCommand::OpenOrigin { stamp, log, origin, upstream: upstream.clone(), epoch },
        OriginCommand::Reroute { stamp, log, upstream: upstream.clone(), epoch },
        OriginCommand::CloseOrigin { stamp, log, epoch },
        OriginCommand::Ingest { stamp, upstream, frame },
    ];
    commands.into_iter().map(|command| Command::Partition(command.into()))
}

fn subscription_commands() -> impl Iterator<Item = Command> {
    let (stamp, id) = (UnixMs(1_700_000_000_000), SubscriptionId(3));
    let range = OffsetRange::one(Offset(4));
    let delayed = DelayedSettlement {
        acked: vec![DelayedRange { deliver_at: stamp, range }],
        floor: Some(Place { deliver_at: stamp, offset: Offset(2) }),
        ..DelayedSettlement::default()
    };
    let nacked = vec![Nack { offset: Offset(5), not_before: stamp }];
    let settlement = Settlement { acked: vec![range], nacked, delayed, ..Settlement::default() };
    let commands = [
        SubscriptionCommand::SetSubscription {
            stamp,
            control_index: 3,
            id,
            rules: SubscriptionRules::default(),
            start: StartAt::Earliest,
        },
        SubscriptionCommand::Own { stamp, id, owner: Some(ConsumerId::from_u128(1)) },
        SubscriptionCommand::Settle {
            stamp,
            parts: vec![SettlePart { id, seek_epoch: 0, owner_epoch: Some(1), settlement }],
        },
        SubscriptionCommand::Seek { stamp, id, to: StartAt::Latest },
        SubscriptionCommand::Redirect { stamp, id, from: LogId::from_u128(1), to: LogId::from_u128(2) },
        SubscriptionCommand::SweepDelayed {
            stamp,
            batches: vec![Place { deliver_at: stamp, offset: Offset(0) }],
        },
        SubscriptionCommand::TrimBacklog {
            stamp,
            before: Some(stamp),
            keep_bytes: None,
            forget_producers_before: None,
            live_delayed: Some(LiveDelayed { as_of: 1, from: Offset(1) }),
            drop_backlog: true,
            fleeting: vec![],
        },
    ];
    commands.into_iter().map(Command::from)
}
