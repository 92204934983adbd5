//! Refusals are stored in the released wording and shown in plain wording.

use meridian_machine::Table;

use super::super::wording::for_display;
use super::super::{ControlChange, ControlRefusal};
use super::Cluster;

#[test]
fn refusal_is_stored_unchanged_and_reworded_in_every_reply() {
    let mut cluster = Cluster::formed();
    cluster.ok(ControlChange::CreateTenant { name: "acme".into(), request_id: String::new() });
    let (tenant, name) = ("acme".to_owned(), "shop".to_owned());
    cluster.ok(ControlChange::CreateNamespace { tenant, name, request_id: String::new() });
    let delete = || ControlChange::DeleteTenant { name: "acme".into(), request_id: "once".into() };

    let first = cluster.apply(delete());
    let why = "tenants/acme: the tenant has namespaces: delete them first".to_owned();
    assert_eq!(first.result, Err(ControlRefusal::Conflict { why }));
    assert_eq!(cluster.apply(delete()), first);

    let (_, row) =
        cluster.disk.iter().find(|((table, _), _)| *table == Table::Request).expect("a stored reply");
    assert!(row.ends_with(b"\x19the tenant has namespaces"), "{row:?}");
}

#[test]
fn stored_text_is_fixed_and_is_shown_like_display() {
    for (refusal, stored) in [
        (ControlRefusal::AlreadyExists { resource: "tenants/a".into() }, "tenants/a exists already"),
        (ControlRefusal::Limit { what: "topics".into(), max: 3 }, "topics: the most is 3"),
        (
            ControlRefusal::NotEnoughNodes { need: 3, have: 2 },
            "3 copies need as many nodes, 2 are too few: add nodes first, or ask for fewer copies",
        ),
    ] {
        assert_eq!(refusal.stored_text(), stored);
        assert_eq!(for_display(stored), refusal.to_string());
    }
}
