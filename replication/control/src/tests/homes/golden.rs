//! Version 1 of the commands and rows of homes, byte by byte.

use meridian_machine::Table;
use meridian_model::home::{
    Birth, Deletion, HomeVersion, NamespaceRevision, NamespaceTold, TenantHistory, TenantOffer, TenantTold,
    TopicIdentity, TopicRevision, TopicTold,
};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use meridian_model::{GroupId, RegionSet, TopicId, UnixMs};

use super::super::golden::{bytes, hex};
use super::super::linking::region;
use super::stories::{act, settle_orphan};
use super::world::{Shape, World};
use crate::tests::decode_entry;
use crate::{ControlChange, ControlCommand, HomeAction};

fn namespaces() -> Vec<NamespaceTold> {
    let topic = TopicTold {
        topic: "t".into(),
        birth: Birth { region: region("eu"), group: GroupId(300) },
        partitions: 4,
        retention: Retention { age_ms: Some(300), bytes: None },
        delivery: DeliveryPolicy { delay_ms_max: None, ttl_ms: Some(7) },
    };
    let (regions, allowed) = (RegionSet::only([&region("eu"), &region("us")]), RegionSet::Everywhere);
    vec![NamespaceTold {
        namespace: "shop".into(),
        regions,
        allowed,
        delivery: DeliveryPolicy { delay_ms_max: Some(9), ttl_ms: None },
        backlog: BacklogPolicy::Drop,
        topics: vec![topic],
    }]
}

/// One of each kind, in order of the kind.
fn changes() -> [ControlChange; 7] {
    let at = |epoch| HomeVersion { epoch, home: region("eu"), version: 300 };
    let told = TenantTold {
        tenant: "acme".into(),
        at: at(2),
        base: Some(at(1)),
        heir: Some(region("us")),
        namespaces: namespaces(),
        elsewhere: vec!["air".into()],
        asked: vec!["air".into(), "shop".into()],
    };
    let offer = TenantOffer { tenant: "acme".into(), at: at(2), namespaces: namespaces() };
    let topics = vec![TopicRevision { id: Some(TopicId::from_u128(6)), settings_at: UnixMs(7) }];
    let revisions = vec![NamespaceRevision { settings_at: UnixMs(5), topics }];
    let deleted = TopicIdentity { birth: Birth { region: region("eu"), group: GroupId(300) }, id: None };
    let deletions = vec![
        Deletion { namespace: "shop".into(), topic: Some(("t".into(), deleted)) },
        Deletion { namespace: "air".into(), topic: None },
    ];
    let history = Box::new(TenantHistory {
        changed_at: UnixMs(4),
        restored_from: Some(at(1)),
        revisions: revisions.clone(),
        deletions,
    });
    let (told, offer) = (Box::new(told), Box::new(offer));
    [
        act(HomeAction::HandTo(region("us"))),
        ControlChange::Follow { from: region("eu"), told: told.clone(), replica_count: 3, seed: 7 },
        ControlChange::TakeOffer { from: region("us"), offer: offer.clone(), replica_count: 3, seed: 7 },
        settle_orphan("t", true),
        ControlChange::FollowWithHistory { from: region("eu"), told, history, replica_count: 3, seed: 7 },
        ControlChange::TakeOfferWithRevisions {
            from: region("us"),
            offer,
            revisions,
            replica_count: 3,
            seed: 7,
        },
        ControlChange::AdvanceHomeVersion { tenant: "acme".into(), past: at(2) },
    ]
}

const COMMANDS: [&str; 7] = [
    "01011ce8071c0764656661756c740002757300",
    "01011de8071d0265750461636d6502026575ac020101026575ac0201027573010473686f7001020265750275730001090001010174026575ac020401ac0200000107010361697202036169720473686f700307",
    "01011ee8071e0275730461636d6502026575ac02010473686f7001020265750275730001090001010174026575ac020401ac02000001070307",
    "01011fe8071f0764656661756c740764656661756c7401740100",
    "010125e807250265750461636d6502026575ac020101026575ac0201027573010473686f7001020265750275730001090001010174026575ac020401ac0200000107010361697202036169720473686f70040101026575ac02010501010000000000000000000000000000000607020473686f70010174026575ac020003616972000307",
    "010126e807260275730461636d6502026575ac02010473686f7001020265750275730001090001010174026575ac020401ac02000001070105010100000000000000000000000000000006070307",
    "010127e807270461636d6502026575ac02",
];

#[test]
fn each_command_of_homes_is_written_and_read_as_in_version_1() {
    let changes = changes();
    let written = |change: &ControlChange| {
        hex(&ControlCommand { stamp: UnixMs(1_000), change: change.clone() }.encode())
    };
    let all: Vec<String> = changes.iter().map(written).collect();
    assert_eq!(all, COMMANDS, "{all:#?}");
    for (golden, change) in COMMANDS.iter().zip(changes) {
        let Ok(command) = decode_entry(bytes(golden)) else { panic!("{golden}") };
        assert_eq!((command.stamp, command.change), (UnixMs(1_000), change));
    }
}

/// Of a region that follows, with a namespace, a topic of the home, and one that is offered.
const ROWS: [(Table, &str, &str); 4] = [
    (
        Table::TenantHome,
        "000764656661756c74",
        "010764656661756c7402026575ac0201010275730700020265750275730006",
    ),
    (
        Table::HomeStatus,
        "000764656661756c74000473686f700000",
        "010764656661756c740473686f700000000002026575ac02",
    ),
    (
        Table::HomeStatus,
        "000764656661756c74000473686f70000174",
        "010764656661756c740473686f7001740001026575ac020402026575ac02",
    ),
    (
        Table::HomeStatus,
        "000764656661756c74000473686f7000046d696e65",
        "010764656661756c740473686f70046d696e6501",
    ),
];

#[test]
fn each_row_of_homes_is_written_and_read_as_in_version_1() {
    let mut world = World::new(&["eu", "us"], Shape::Mesh);
    let told = TenantTold {
        tenant: "default".into(),
        at: HomeVersion { epoch: 2, home: region("eu"), version: 300 },
        base: Some(HomeVersion { epoch: 1, home: region("us"), version: 7 }),
        heir: None,
        namespaces: namespaces(),
        elsewhere: Vec::new(),
        asked: Vec::new(),
    };
    world.ok("us", super::stories::namespace("shop"));
    world.ok("us", super::super::create("shop/mine", 1, 1, ""));
    world.ok(
        "us",
        ControlChange::Follow { from: region("eu"), told: Box::new(told), replica_count: 1, seed: 7 },
    );
    let us = world.at("us");
    let of_homes = |table: &Table| matches!(table, Table::TenantHome | Table::HomeStatus);
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| (*table, hex(key), hex(value));
    let all: Vec<_> = us.disk.iter().filter(|((table, _), _)| of_homes(table)).map(row).collect();
    let golden = ROWS.map(|(table, key, value)| (table, key.to_owned(), value.to_owned()));
    assert_eq!(all, golden, "{all:#?}");
    us.disk.retain(|(table, _), _| !of_homes(table));
    us.disk.extend(ROWS.map(|(table, key, value)| ((table, bytes(key).to_vec()), bytes(value).to_vec())));
    assert_eq!(us.restored(), us.machine);
}
