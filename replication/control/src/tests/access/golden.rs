//! Version 1 of the commands and rows of tokens, grants and quotas, byte by byte.

use meridian_machine::{Effect, Table};
use meridian_model::UnixMs;
use meridian_model::access::{Action, ApiToken};
use meridian_model::home::{HomeVersion, TenantAccess, TenantTold};
use meridian_model::quota::{Quota, QuotaKind, QuotaScope, QuotaSource, Share};

use super::super::decode_entry;
use super::super::golden::{bytes, hex};
use super::super::linking::region;
use super::{cluster, create_token, digest, grant, key, principal, resource, revoke_token};
use crate::home::CopiedAccess;
use crate::row::Stored;
use crate::{ControlChange, ControlCommand, HomeTerm, Loan, RegionShare};

/// One of each kind, in order of the kind.
fn changes() -> [ControlChange; 6] {
    let consume = grant("acme/al", Action::Consume, "acme/prod");
    let told = TenantTold {
        tenant: "acme".into(),
        at: HomeVersion { epoch: 2, home: region("eu"), version: 300 },
        base: None,
        heir: None,
        namespaces: Vec::new(),
        elsewhere: Vec::new(),
        asked: Vec::new(),
    };
    let token = ApiToken {
        digest: digest(7),
        principal: principal("acme/al"),
        created_at: UnixMs(5),
        expires_at: Some(UnixMs(9)),
    };
    let quota = Quota { limit: 300, scope: QuotaScope::Global, source: QuotaSource::Set };
    let quotas = vec![(key("acme", QuotaKind::PublishBytes), quota)];
    let access = TenantAccess { tokens: vec![token], grants: vec![consume.clone()], quotas };
    [
        create_token("acme/al", 7, Some(300)),
        revoke_token("acme/al", 7, "r"),
        ControlChange::AddGrant { grant: consume, request_id: "r".into() },
        ControlChange::RemoveGrant {
            grant: grant("jwt:bo", Action::Administer, "*"),
            request_id: "r".into(),
        },
        ControlChange::SetQuotas {
            resource: resource("acme"),
            changes: vec![
                (QuotaKind::PublishBytes, Some((300, QuotaScope::Global))),
                (QuotaKind::Weight, None),
            ],
            request_id: "r".into(),
        },
        ControlChange::FollowWithAccess {
            from: region("eu"),
            told: Box::new(told),
            history: Box::default(),
            access: Box::new(access),
            replica_count: 3,
            seed: 7,
        },
    ]
}

const COMMANDS: [&str; 6] = [
    "010128e8072800010461636d6502616c0707070707070707070707070707070707070707070707070707070707070707\
     01ac02",
    "010129e8072900010461636d6502616c0707070707070707070707070707070707070707070707070707070707070707\
     0172",
    "01012ae8072a00010461636d6502616c020461636d650470726f64010172",
    "01012be8072b0102626f00020172",
    "01012ce8072c010461636d65020001ac02010b000172",
    "01012de8072d0265750461636d6502026575ac0200000000000000000001070707070707070707070707070707070707\
     070707070707070707070707070700010461636d6502616c0501090100010461636d6502616c020461636d650470726f\
     640101010461636d6500ac0201000307",
];

#[test]
fn access_commands_are_written_and_read_as_in_version_1() {
    for (golden, change) in COMMANDS.into_iter().zip(changes()) {
        let command = ControlCommand { stamp: UnixMs(1_000), change };
        assert_eq!(hex(&command.encode()), golden);
        assert_eq!(decode_entry(bytes(golden)), Ok(command));
    }
}

const ROWS: [(Table, &str, &str); 3] = [
    (
        Table::Token,
        "0707070707070707070707070707070707070707070707070707070707070707",
        "01070707070707070707070707070707070707070707070707070707070707070700010461636d6502616cee07019a0a",
    ),
    (
        Table::Grant,
        "000d746f6b656e3a61636d652f616c000961636d652f70726f640007636f6e73756d65",
        "0100010461636d6502616c020461636d650470726f6401",
    ),
    (Table::Quota, "000461636d65000d7075626c6973682d6279746573", "01010461636d6500ac020100"),
];

#[test]
fn access_rows_are_written_as_in_version_1() {
    let mut cluster = cluster();
    let [token, _, grant, _, mut quotas, _] = changes();
    if let ControlChange::SetQuotas { request_id, .. } = &mut quotas {
        request_id.clear();
    }
    for change in [token, grant, quotas] {
        cluster.ok(change);
    }
    for (table, key, value) in ROWS {
        let stored = cluster.disk.get(&(table, bytes(key).to_vec()));
        assert_eq!(stored.map(|stored| hex(stored)).as_deref(), Some(value), "{table:?}");
    }
    let Effect::Put(row) = (CopiedAccess { tenant: "acme".into() }).put() else { panic!("a put") };
    assert_eq!([hex(&row.key), hex(&row.value)], ["000461636d65", "010461636d65"]);
    assert_eq!(
        [Table::Token, Table::Grant, Table::Quota, row.table].map(|table| table as u8),
        [62, 63, 64, 65]
    );
}

#[test]
fn region_shares_are_written_and_read_as_in_version_1() {
    const STATE: &str = "010461636d65000202657507e0a71200c0843d01027573e0dc2a03";
    let state = RegionShare {
        key: key("acme", QuotaKind::PublishBytes),
        term: HomeTerm { epoch: 2, home: region("eu") },
        revision: 7,
        held: Share(300_000),
        serial: 0,
        capacity: Share::WHOLE,
        loans: [(region("us"), Loan { share: Share(700_000), serial: 3 })].into(),
    };
    let Effect::Put(row) = state.put() else { panic!("a put") };
    assert_eq!(row.table as u8, 70);
    assert_eq!(hex(&row.key), "000461636d65000d7075626c6973682d6279746573");
    assert_eq!(hex(&row.value), format!("01{STATE}"));

    let change = ControlChange::StoreShares { shares: vec![state] };
    let (command, golden) =
        (ControlCommand { stamp: UnixMs(1_000), change }, format!("01012ee8072e01{STATE}"));
    assert_eq!(hex(&command.encode()), golden);
    assert_eq!(decode_entry(bytes(&golden)), Ok(command));
}
