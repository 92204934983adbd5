//! Pins the bytes of version 1 of every control row and command.
//!
//! A change here needs a new version: older data must stay readable, and replicas of one feature level must hold the
//! same rows.

use std::collections::BTreeMap;
use std::fmt::Write;

use bytes::Bytes;
use meridian_geo_protocol::Routes;
use meridian_machine::Table;
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::subscription::{Backoff, SubscriptionKind, SubscriptionRules};
use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_model::{GroupId, NodeId, Offset, ReplicaId, UnixMs};

use super::fencing::{fence, recovered};
use super::idle_timeout::idle_timeout;
use super::linking::{link, name_region, put, region, route, set};
use super::sharing::{born_in, share};
use super::subscribing::subscribe;
use super::{Cluster, create, delete, finish, form, node, open, topic};
use crate::tests::decode_entry;
use crate::{BeginAt, ControlChange, ControlCommand, NodeState, SubscriptionSettings};

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

pub(super) fn bytes(hex: &str) -> Bytes {
    let digits = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("text"), 16).expect("hex");
    hex.as_bytes().chunks(2).map(digits).collect::<Vec<_>>().into()
}

/// None of them as they are by default.
fn settings() -> SubscriptionSettings {
    let rules = SubscriptionRules {
        kind: SubscriptionKind::KeyShared,
        lease_ms: 300,
        backoff: Backoff::Linear { step_ms: 7, max_ms: 300 },
        attempts_max: Some(5),
    };
    let (dead_letter, retry) = (Some(topic("d")), Some(topic("r")));
    SubscriptionSettings { rules, dead_letter, retry, durable: false, idle_ms_max: Some(300) }
}

/// One of each kind, in order of the kind.
fn changes() -> Vec<ControlChange> {
    let id = || "r".to_owned();
    let retention = Retention { age_ms: Some(300), bytes: None };
    vec![
        form(5),
        ControlChange::RegisterNode { record: node(4, 104) },
        ControlChange::CreateTenant { name: "acme".into(), request_id: id() },
        ControlChange::DeleteTenant { name: "acme".into(), request_id: id() },
        ControlChange::CreateNamespace { tenant: "acme".into(), name: "air".into(), request_id: id() },
        ControlChange::DeleteNamespace { tenant: "acme".into(), name: "air".into(), request_id: id() },
        create("acme/air/t", 2, 3, "r"),
        ControlChange::UpdateTopic {
            name: topic("t"),
            retention,
            expected_version: Some(9),
            request_id: id(),
        },
        ControlChange::AddPartitions { name: topic("t"), total: 3, seed: 7, request_id: id() },
        delete("t"),
        finish("t"),
        open("t", "p", "r"),
        ControlChange::TrimLog { closed: 300 },
        ControlChange::SetNodeState { node: NodeId(300), node_state: NodeState::Leaving },
        ControlChange::ForgetNode { node: NodeId(300) },
        ControlChange::MoveReplica { group: GroupId(300), from: NodeId(3), to: NodeId(4) },
        ControlChange::FinishMove { group: GroupId(300), replica: ReplicaId(301) },
        ControlChange::PreferLeader { group: GroupId(300), node: NodeId(4) },
        ControlChange::CreateSubscription {
            topic: topic("t"),
            name: "s".into(),
            begin: BeginAt::Time(UnixMs(300)),
            settings: Box::new(settings()),
            request_id: id(),
        },
        ControlChange::UpdateSubscription {
            topic: topic("t"),
            name: "s".into(),
            settings: Box::default(),
            expected_version: Some(9),
            request_id: id(),
        },
        ControlChange::DeleteSubscription {
            topic: topic("t"),
            name: "s".into(),
            expected_version: Some(300),
            request_id: id(),
        },
        ControlChange::ConfigureTopic {
            name: topic("t"),
            retention,
            delivery: DeliveryPolicy { delay_ms_max: Some(300), ttl_ms: None },
            expected_version: Some(9),
            request_id: id(),
        },
        name_region("eu"),
        put(known_link(), Some(300)),
        ControlChange::RemoveLink { region: region("us"), expected_version: None, request_id: id() },
        set(&["eu", "us"], &["eu", "us", "ap"]),
        route(300, &chain()),
        ControlChange::SetRegionLost { region: region("us"), lost: true },
        share("s", Some(born_in("us", 300))),
        idle_timeout(Some(300)),
    ]
}

/// With nothing left out.
fn known_link() -> Link {
    let tokens = LinkTokens { shown: "t".into(), believed: vec![[7; 32], [8; 32]] };
    let (bytes_per_second, ship_from) = (Some(300), ShipFrom::Time(UnixMs(300)));
    Link { tokens, bytes_per_second, paused: true, ship_from, ..link("us") }
}

fn chain() -> Routes {
    Routes::chain(&["eu", "us", "ap"].map(region)).expect("a chain")
}

/// In order of the kind.
const COMMANDS: [&str; 30] = [
    "010100e8070000000000000000000000000000000005056e6f72746803010000000000000000000000000000\
     0065046e313a31046e313a32067a6f6e652d31010200000000000000000000000000000066046e323a31046e\
     323a32067a6f6e652d32020300000000000000000000000000000067046e333a31046e333a32067a6f6e652d\
     3003",
    "010101e807010400000000000000000000000000000068046e343a31046e343a32067a6f6e652d3104",
    "010102e807020461636d650172",
    "010103e807030461636d650172",
    "010104e807040461636d65036169720172",
    "010105e807050461636d65036169720172",
    "010106e807060461636d65036169720174020300002a0172",
    "010107e807070764656661756c740764656661756c74017401ac020001090172",
    "010108e807080764656661756c740764656661756c74017403070172",
    "010109e807090764656661756c740764656661756c74017400",
    "01010ae8070a0764656661756c740764656661756c74017400",
    "01010be8070b0764656661756c740764656661756c74017401700172",
    "01010ce8070cac02",
    "01010de8070dac0202",
    "01010ee8070eac02",
    "01010fe8070fac020304",
    "010110e80710ac02ad02",
    "010111e80711ac0204",
    "010112e807120764656661756c740764656661756c740174017302ac0203ac020007ac020105010764656661756c7407\
     64656661756c740164010764656661756c740764656661756c7401720001ac020172",
    "010113e807130764656661756c740764656661756c740174017302b0ea0101e807e0d403000000010001090172",
    "010114e807140764656661756c740764656661756c740174017301ac020172",
    "010115e807150764656661756c740764656661756c74017401ac020001ac020001090172",
    "010116e80716026575",
    "010117e80717027573010f75732e6578616d706c653a3731373501740207070707070707070707070707070707070707\
     07070707070707070707070707080808080808080808080808080808080808080808080808080808080808080801ac02\
     0101ac020001ac0200",
    "010118e80718027573000172",
    "010119e807190764656661756c740764656661756c74010202657502757301030261700265750275730000",
    "01011ae8071aac0206026170026575027573026170027573026170026575026170027573026575027573026575027573\
     02617002757302757302657502757300",
    "010120e8072002757301",
    "010121e807210764656661756c740764656661756c74017401730002b0ea0101e807e0d40300000001000107027573ac0200",
    "010122e807220764656661756c740764656661756c7401ac02",
];

#[test]
fn each_command_is_written_and_read_as_in_version_1() {
    let changes = changes();
    let written =
        |change: &ControlChange| ControlCommand { stamp: UnixMs(1_000), change: change.clone() }.encode();
    let all: Vec<String> = changes.iter().map(|change| hex(&written(change))).collect();
    assert_eq!(all, COMMANDS, "{all:#?}");
    for (golden, change) in COMMANDS.iter().zip(changes) {
        let Ok(command) = decode_entry(bytes(golden)) else { panic!("{golden}") };
        assert_eq!((command.stamp, command.change), (UnixMs(1_000), change));
    }
}

const ROWS: [(Table, &str, &str); 9] = [
    (Table::Core, "", "010106ee070100000000000000000000000000000005056e6f727468e9070102030200"),
    (
        Table::Node,
        "0000000000000001",
        "010100000000000000000000000000000065046e313a31046e313a32067a6f6e652d3101",
    ),
    (Table::Tenant, "000764656661756c74", "010764656661756c74e90701"),
    (Table::Namespace, "000764656661756c74000764656661756c74", "010764656661756c740764656661756c74e90701"),
    (
        Table::Topic,
        "000764656661756c74000764656661756c74000174",
        "010764656661756c740764656661756c74017401000001017b5353c1ad27d591bcac7a57f112555a01020100\
         0000000000000000000000000000650102010200",
    ),
    (
        Table::NamedProducer,
        "000764656661756c74000764656661756c74000174000170",
        "010764656661756c740764656661756c740174017001",
    ),
    (
        Table::Request,
        "0000000000000000",
        "01000764656661756c740172062b74656e616e74732f64656661756c742f6e616d657370616365732f646566\
         61756c742f746f706963732f7402000301",
    ),
    (
        Table::Request,
        "0000000000000001",
        "01010764656661756c740173062b74656e616e74732f64656661756c742f6e616d657370616365732f646566\
         61756c742f746f706963732f750601050901",
    ),
    (Table::ControlLog, "", "0101040105"),
];

/// A cluster with at least one row in each table but those of nodes that do not serve and of moves.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let nodes = vec![node(1, 101)];
    let ControlChange::Form { cluster: id, name, .. } = form(5) else { panic!("a form") };
    cluster.ok(ControlChange::Form { cluster: id, name, nodes });
    cluster.ok(create("t", 1, 1, "r"));
    cluster.ok(open("t", "p", ""));
    for closed in [0, 4] {
        cluster.ok(ControlChange::TrimLog { closed });
    }
    cluster.apply(create("u", 1, 9, "s"));
    cluster
}

#[test]
fn each_row_is_written_and_read_as_in_version_1() {
    let written = cluster();
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| (*table, hex(key), hex(value));
    let all: Vec<(Table, String, String)> = written.disk.iter().map(row).collect();
    let golden = ROWS.map(|(table, key, value)| (table, key.to_owned(), value.to_owned()));
    assert_eq!(all, golden, "{all:#?}");
    let rows = ROWS.map(|(table, key, value)| ((table, bytes(key).to_vec()), bytes(value).to_vec()));
    let read = Cluster { disk: BTreeMap::from(rows), ..Cluster::new() };
    assert_eq!(read.restored(), written.machine);
}

/// Of nodes that do not simply serve, one in each way; and of a copy on its way out.
const MOVED_ROWS: [(Table, &str, &str); 4] = [
    (Table::NodeState, "0000000000000003", "010301"),
    (Table::NodeState, "0000000000000004", "010402"),
    (Table::NodeState, "0000000000000005", "01050300000000000000000000000000000069"),
    (Table::Move, "00000000000000010000000000000002", "0101020100000000000000000000000000000065"),
];

/// A cluster with those rows.
fn moved() -> Cluster {
    let mut cluster = Cluster::new();
    let ControlChange::Form { cluster: id, name, .. } = form(5) else { panic!("a form") };
    cluster.ok(ControlChange::Form { cluster: id, name, nodes: vec![node(1, 101)] });
    cluster.ok(create("t", 1, 1, ""));
    for number in 2..=5 {
        cluster.ok(ControlChange::RegisterNode { record: node(number, 100 + u128::from(number)) });
    }
    cluster.ok(ControlChange::MoveReplica { group: GroupId(1), from: NodeId(1), to: NodeId(2) });
    for (number, node_state) in [(3, NodeState::Draining), (4, NodeState::Leaving), (5, NodeState::Leaving)] {
        cluster.ok(ControlChange::SetNodeState { node: NodeId(number), node_state });
    }
    cluster.ok(ControlChange::ForgetNode { node: NodeId(5) });
    cluster
}

#[test]
fn each_row_of_nodes_and_moves_is_written_and_read_as_in_version_1() {
    let mut moved = moved();
    let of_moves = |table: &Table| matches!(table, Table::NodeState | Table::Move);
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| (*table, hex(key), hex(value));
    let all: Vec<_> = moved.disk.iter().filter(|((table, _), _)| of_moves(table)).map(row).collect();
    let golden = MOVED_ROWS.map(|(table, key, value)| (table, key.to_owned(), value.to_owned()));
    assert_eq!(all, golden, "{all:#?}");
    let rows = MOVED_ROWS.map(|(table, key, value)| ((table, bytes(key).to_vec()), bytes(value).to_vec()));
    moved.disk.retain(|(table, _), _| !of_moves(table));
    moved.disk.extend(rows);
    assert_eq!(moved.restored(), moved.machine);
}

#[test]
fn fenced_state_is_written_and_read_as_in_version_1() {
    let golden = bytes("01010de8070d030400000000000000000000000000000067");
    assert_eq!(ControlCommand { stamp: UnixMs(1_000), change: fence(3) }.encode(), golden);
    let Ok(command) = decode_entry(golden) else { panic!("does not decode") };
    assert_eq!(command.change, fence(3));

    let cluster = recovered(3, &[3]);
    let row = &cluster.disk[&(Table::NodeState, bytes("0000000000000003").to_vec())];
    assert_eq!(hex(row), "01030400000000000000000000000000000067");
    assert_eq!(cluster.restored(), cluster.machine);
}

/// Of a subscription that begins at an offset, and of one with nothing left out.
const SUBSCRIPTION_ROWS: [(Table, &str, &str); 2] = [
    (
        Table::TopicSubscription,
        "000764656661756c74000764656661756c74000174000173",
        "010764656661756c740764656661756c7401740173050002b0ea0101e807e0d40300000001000205",
    ),
    (
        Table::TopicSubscription,
        "000764656661756c74000764656661756c7400017400017a",
        "010764656661756c740764656661756c740174017a0603ac0203ac020007ac020105010764656661756c740764656661\
         756c740164010764656661756c740764656661756c7401720001ac020206",
    ),
];

/// A cluster with those rows.
fn subscribed() -> Cluster {
    let mut cluster = Cluster::formed();
    for name in ["t", "d", "r"] {
        cluster.ok(create(name, 2, 1, ""));
    }
    cluster.ok(subscribe("t", "s", ""));
    cluster.ok(ControlChange::CreateSubscription {
        topic: topic("t"),
        name: "z".into(),
        begin: BeginAt::Offset(Offset(300)),
        settings: Box::new(settings()),
        request_id: String::new(),
    });
    cluster
}

#[test]
fn each_row_of_subscriptions_is_written_and_read_as_in_version_1() {
    let mut written = subscribed();
    let of_subscriptions = |table: &Table| *table == Table::TopicSubscription;
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| (*table, hex(key), hex(value));
    let all: Vec<_> =
        written.disk.iter().filter(|((table, _), _)| of_subscriptions(table)).map(row).collect();
    let golden = SUBSCRIPTION_ROWS.map(|(table, key, value)| (table, key.to_owned(), value.to_owned()));
    assert_eq!(all, golden, "{all:#?}");
    let rows =
        SUBSCRIPTION_ROWS.map(|(table, key, value)| ((table, bytes(key).to_vec()), bytes(value).to_vec()));
    written.disk.retain(|(table, _), _| !of_subscriptions(table));
    written.disk.extend(rows);
    assert_eq!(written.restored(), written.machine);
}

/// Of a topic that says something about delivery.
const DELIVERY_ROW: (Table, &str, &str) = (
    Table::TopicDelivery,
    "000764656661756c74000764656661756c74000174",
    "010764656661756c740764656661756c740174000107",
);

#[test]
fn the_row_of_a_topics_delivery_is_written_and_read_as_in_version_1() {
    let mut written = Cluster::formed();
    written.ok(create("t", 2, 1, ""));
    written.ok(ControlChange::ConfigureTopic {
        name: topic("t"),
        retention: Retention::default(),
        delivery: DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(7) },
        expected_version: None,
        request_id: String::new(),
    });
    let (table, key, value) = DELIVERY_ROW;
    let row = written.disk.remove(&(table, bytes(key).to_vec())).map(|value| hex(&value));
    assert_eq!(row.as_deref(), Some(value));
    written.disk.insert((table, bytes(key).to_vec()), bytes(value).to_vec());
    assert_eq!(written.restored(), written.machine);
}

/// Of a cluster that is a region, with a link that has nothing left out, a namespace and a table.
const REGION_ROWS: [(Table, &str, &str); 4] = [
    (Table::NamedRegion, "", "01026575"),
    (
        Table::Link,
        "00027573",
        "01027573010f75732e6578616d706c653a37313735017402070707070707070707070707070707070707070707070707\
         0707070707070707080808080808080808080808080808080808080808080808080808080808080801ac020101ac0203",
    ),
    (
        Table::NamespaceRegions,
        "000764656661756c74000764656661756c74",
        "010764656661756c740764656661756c740102026575027573010302617002657502757304",
    ),
    (
        Table::Routes,
        "",
        "01ac02060261700265750275730261700275730261700265750261700275730265750275730265750275730261700275\
         73027573026575027573",
    ),
];

#[test]
fn each_row_of_regions_is_written_and_read_as_in_version_1() {
    let mut written = Cluster::formed();
    for change in [name_region("eu"), put(known_link(), None), set(&["eu", "us"], &["eu", "us", "ap"])] {
        written.ok(change);
    }
    written.ok(route(300, &chain()));
    let of_regions = |table: &Table| REGION_ROWS.iter().any(|(of, _, _)| of == table);
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| (*table, hex(key), hex(value));
    let all: Vec<_> = written.disk.iter().filter(|((table, _), _)| of_regions(table)).map(row).collect();
    let golden = REGION_ROWS.map(|(table, key, value)| (table, key.to_owned(), value.to_owned()));
    assert_eq!(all, golden, "{all:#?}");
    let rows = REGION_ROWS.map(|(table, key, value)| ((table, bytes(key).to_vec()), bytes(value).to_vec()));
    written.disk.retain(|(table, _), _| !of_regions(table));
    written.disk.extend(rows);
    assert_eq!(written.restored(), written.machine);
}
