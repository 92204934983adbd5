//! Stored tokens, grants and quotas are validated when the state is restored.

use meridian_machine::{CorruptState, Effect, Row, Table};
use meridian_model::UnixMs;
use meridian_model::access::{Action, ApiToken};
use meridian_model::quota::QuotaKind;

use super::super::Cluster;
use super::{cluster, create_tenant, digest, grant, principal, set_quotas};
use crate::ControlMachine;
use crate::home::CopiedAccess;
use crate::row::Stored;

fn rows(cluster: &Cluster) -> Vec<Row> {
    let row = |((table, key), value): (&(Table, Vec<u8>), &Vec<u8>)| Row {
        table: *table,
        key: key.clone(),
        value: value.clone(),
    };
    cluster.disk.iter().map(row).collect()
}

fn row_of(stored: &impl Stored) -> Row {
    let Effect::Put(row) = stored.put() else { panic!("a put") };
    row
}

fn token(holder: &str) -> Row {
    row_of(&ApiToken {
        digest: digest(1),
        principal: principal(holder),
        created_at: UnixMs(1),
        expires_at: None,
    })
}

/// The row of a tenant's weight, with its limit replaced.
fn weight(tenant: &str, limit: u8) -> Row {
    let mut cluster = cluster();
    cluster.ok(create_tenant("nobody"));
    cluster.ok(set_quotas(tenant, &[(QuotaKind::Weight, Some(1))]));
    let mut row = rows(&cluster).into_iter().find(|row| row.table == Table::Quota).expect("a row");
    // The scope and the source follow it.
    let at = row.value.len() - 3;
    row.value[at] = limit;
    row
}

#[test]
fn invalid_or_ownerless_row_is_corruption() {
    let sound = rows(&cluster());
    let restore = |row: Row| ControlMachine::restore(sound.iter().cloned().chain([row]));
    for row in [token("acme/alice"), row_of(&grant("root", Action::Produce, "*")), weight("acme", 2)] {
        assert!(restore(row).expect("sound rows").uses_tenancy());
    }
    let corrupt = [
        token("nobody/alice"),
        token("jwt:alice"),
        row_of(&grant("root", Action::Produce, "nobody")),
        row_of(&grant("acme/alice", Action::Produce, "*")),
        weight("nobody", 2),
        weight("acme", 0),
        row_of(&CopiedAccess { tenant: "nobody".into() }),
    ];
    for row in corrupt {
        let refused = restore(row.clone());
        assert!(matches!(refused, Err(CorruptState::Row { table, .. }) if table == row.table), "{row:?}");
    }
}
