//! Fuzzes the control group's checkpoint.
//!
//! Invalid rows are rejected, using memory proportional to their size. A restored state machine applies commands
//! without panicking, and writes rows from which the same state is restored.

mod access;
mod regions;
mod replicas;

use bytes::Bytes;
use meridian_control::{
    BeginAt, ControlChange, ControlCommand, ControlMachine, NodeState, SubscriptionSettings,
};
use meridian_machine::{Command, Effect, EntryId};
use meridian_model::subscription::SubscriptionRules;
use meridian_model::topology::{DeliveryPolicy, NodeAddresses, NodeRecord, Retention};
use meridian_model::{ClusterId, GroupId, Incarnation, NodeId, ReplicaId, TopicName, UnixMs};

use super::{Verdict, room};
use crate::replay::{self, Disk, Replay};

/// Set aside before a list is read, by whoever reads one.
const AHEAD_BYTES: usize = 1024 * 1024;

/// The input is rows, then entries.
pub(super) fn check(input: &[u8]) -> Verdict {
    replay::check_halves(
        input,
        AHEAD_BYTES + room(input, 64),
        |disk: &Disk| ControlMachine::restore(disk.rows()),
        apply,
    )
}

/// The control command in an entry, if it holds a valid one.
pub(super) fn decode_command(entry: Bytes) -> Option<ControlCommand> {
    let Ok(Command::Control(entry)) = Command::decode(entry) else { return None };
    ControlCommand::decode(&entry).ok()
}

/// Applies one entry, and looks at everything that can be seen.
fn apply(machine: &mut ControlMachine, entry: Option<&Bytes>) -> Vec<Effect> {
    let applied = machine.last_applied();
    let at = EntryId { term: applied.term, index: applied.index + 1 };
    let mut effects = Vec::new();
    match entry.cloned().and_then(decode_command) {
        Some(command) => {
            machine.apply(at, &command, &mut effects);
        }
        None => machine.skip(at, &mut effects),
    }
    let partitions = machine.topics().map(|topic| topic.partitions.len()).sum::<usize>();
    assert_eq!(machine.groups_count(), partitions, "a group is one partition of one topic");
    for subscription in machine.subscriptions() {
        assert!(machine.topic(&subscription.topic).is_some(), "{subscription:?} of a topic that is gone");
    }
    for (group, copy) in machine.all_leaving() {
        assert!(machine.group(group).is_some(), "{copy:?} of a group that is gone");
    }
    replicas::assert_sound(machine);
    regions::assert_sound(machine);
    access::assert_sound(machine);
    effects
}

fn record(node: u64) -> NodeRecord {
    NodeRecord {
        node: NodeId(node),
        incarnation: Incarnation::from_u128(node.into()),
        addresses: NodeAddresses { client: format!("n{node}:1"), raft: format!("n{node}:2") },
        zone: format!("zone-{}", node % 3),
        control_replica: ReplicaId(node),
    }
}

/// Subscriptions of two topics: created, changed, deleted.
fn subscriptions(flights: &TopicName, other: &TopicName, dead: &TopicName) -> [ControlChange; 4] {
    let (name, id) = ("board".to_owned(), |id: &str| id.to_owned());
    let subscribe = |topic: &TopicName, settings, request_id| ControlChange::CreateSubscription {
        topic: topic.clone(),
        name: name.clone(),
        begin: BeginAt::Time(UnixMs(5)),
        settings: Box::new(settings),
        request_id,
    };
    let letters = SubscriptionSettings {
        rules: SubscriptionRules { attempts_max: Some(5), ..SubscriptionRules::default() },
        dead_letter: Some(dead.clone()),
        durable: false,
        ..SubscriptionSettings::default()
    };
    [
        subscribe(flights, SubscriptionSettings::default(), id("r10")),
        subscribe(other, SubscriptionSettings::default(), id("")),
        ControlChange::UpdateSubscription {
            topic: flights.clone(),
            name: name.clone(),
            settings: Box::new(letters),
            expected_version: None,
            request_id: id("r11"),
        },
        ControlChange::DeleteSubscription {
            topic: flights.clone(),
            name: name.clone(),
            expected_version: None,
            request_id: id("r12"),
        },
    ]
}

/// A region's life, with every kind of change.
pub(super) fn commands() -> Vec<Command> {
    let topic = |name: &str| TopicName::parse(name).expect("a name");
    let (flights, seed) = (topic("acme/air/flights"), 7u128);
    let (tenant, name) = ("acme".to_owned(), "air".to_owned());
    let retention = Retention { age_ms: Some(60_000), bytes: None };
    let id = |id: &str| id.to_owned();
    let wiped = NodeRecord { incarnation: Incarnation::from_u128(99), ..record(2) };
    let form = ControlChange::Form {
        cluster: ClusterId::from_u128(5),
        name: "test".into(),
        nodes: (1..=3).map(record).collect(),
    };
    let create = |name: TopicName, partitions, request_id| ControlChange::CreateTopic {
        name,
        partitions,
        replication: 2,
        retention,
        seed,
        request_id,
    };
    let open =
        |request_id| ControlChange::OpenProducer { topic: flights.clone(), name: "tower".into(), request_id };
    let begun = [
        form,
        ControlChange::RegisterNode { record: record(4) },
        ControlChange::CreateTenant { name: tenant.clone(), request_id: id("r1") },
        ControlChange::CreateNamespace { tenant: tenant.clone(), name: name.clone(), request_id: id("r2") },
        create(flights.clone(), 2, id("r3")),
        create(topic("short-lived"), 1, id("")),
        ControlChange::UpdateTopic {
            name: flights.clone(),
            retention,
            expected_version: None,
            request_id: id("r4"),
        },
        ControlChange::ConfigureTopic {
            name: flights.clone(),
            retention,
            delivery: DeliveryPolicy { delay_ms_max: Some(5_000), ttl_ms: Some(9) },
            expected_version: None,
            request_id: id("r10"),
        },
        ControlChange::AddPartitions { name: flights.clone(), total: 3, seed, request_id: id("r5") },
        open(id("r6")),
        open(id("r6")),
        ControlChange::TrimLog { closed: 0 },
        ControlChange::PreferLeader { group: GroupId(1), node: NodeId(2) },
        ControlChange::MoveReplica { group: GroupId(1), from: NodeId(1), to: NodeId(4) },
        ControlChange::MoveReplica { group: GroupId(2), from: NodeId(2), to: NodeId(4) },
        ControlChange::FinishMove { group: GroupId(1), replica: ReplicaId(5) },
        ControlChange::RegisterNode { record: wiped },
        ControlChange::SetNodeState { node: NodeId(3), node_state: NodeState::Draining },
        ControlChange::SetNodeState { node: NodeId(1), node_state: NodeState::Leaving },
        ControlChange::ForgetNode { node: NodeId(1) },
        create(topic("acme/air/dead"), 1, id("")),
    ];
    let linked = regions::changes(&tenant, &name);
    let ended = [
        ControlChange::DeleteTopic { name: topic("short-lived"), request_id: id("r7") },
        ControlChange::FinishDelete { name: topic("short-lived"), expected_version: None },
        ControlChange::DeleteNamespace { tenant: tenant.clone(), name, request_id: id("r8") },
        ControlChange::DeleteTenant { name: tenant, request_id: id("r9") },
        ControlChange::TrimLog { closed: 12 },
    ];
    let subscribed = subscriptions(&flights, &topic("short-lived"), &topic("acme/air/dead"));
    let changes = begun.into_iter().chain(subscribed).chain(linked).chain(ended);
    let stamped = changes.zip(1_700_000_000_000..);
    stamped.map(|(change, at)| Command::from(ControlCommand { stamp: UnixMs(at), change })).collect()
}

/// All of that life as entries, then as a checkpoint after every fourth of them with the rest as entries.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let history: Vec<Option<Bytes>> = commands().iter().map(|command| Some(command.encode())).collect();
    let (mut machine, mut disk) = (ControlMachine::new(), Disk::default());
    let mut seeds = vec![Replay::write(&disk, &history)];
    for (entry, done) in history.iter().zip(1..) {
        disk.write(&apply(&mut machine, entry.as_ref()));
        if done % 4 == 0 {
            seeds.push(Replay::write(&disk, &history[done..]));
            seeds.extend(share_seeds(&machine, disk.clone()));
        }
    }
    seeds
}

/// If a global limit is divided, a checkpoint before its shares are stored and one after. The command must name the
/// present term and revision to take effect.
fn share_seeds(machine: &ControlMachine, mut disk: Disk) -> Vec<Vec<u8>> {
    let Some(state) = machine.divided_limits().next() else { return Vec::new() };
    let change = access::lend(state.key, state.term, state.revision);
    let entries = [Some(Command::from(ControlCommand { stamp: UnixMs(5), change }).encode())];
    let before = Replay::write(&disk, &entries);
    let mut machine = ControlMachine::restore(disk.rows()).expect("a machine's own rows");
    disk.write(&apply(&mut machine, entries[0].as_ref()));
    vec![before, Replay::write(&disk, &entries)]
}
