//! Setting quotas, and the defaults for new tenants.

use meridian_model::quota::QuotaKind::{PublishBytes, Storage, Topics, Weight};
use meridian_model::quota::{Quota, QuotaKind, QuotaScope, QuotaSource};

use super::{cluster, cluster_with, create_tenant, key, limit, resource, set_quotas};
use crate::{Bounds, ControlChange};

fn set_global(on: &str, kind: QuotaKind, request_id: &str) -> ControlChange {
    let changes = vec![(kind, Some((7, QuotaScope::Global)))];
    ControlChange::SetQuotas { resource: resource(on), changes, request_id: request_id.into() }
}

#[test]
fn set_quotas_changes_only_the_named_kinds() {
    let mut cluster = cluster();
    cluster.ok(set_quotas("acme/later", &[(Storage, Some(5)), (Topics, Some(0))]));
    cluster.ok(set_global("acme/later", PublishBytes, ""));
    cluster.ok(set_quotas("acme/later", &[(Topics, None), (Weight, None)]));
    let limits = [Storage, Topics].map(|kind| limit(&cluster, "acme/later", kind));
    assert_eq!(limits, [Some(5), None]);
    let global = Quota { limit: 7, scope: QuotaScope::Global, source: QuotaSource::Set };
    assert_eq!(cluster.machine.quota(&key("acme/later", PublishBytes)), Some(global));
}

#[test]
fn invalid_quota_refuses_the_whole_change() {
    let mut cluster = cluster();
    let invalid = [
        set_quotas("acme", &[]),
        set_quotas("acme", &[(Storage, Some(5)), (PublishBytes, Some(0))]),
        set_quotas("acme", &[(Storage, Some(5)), (Storage, None)]),
        set_quotas("acme/prod", &[(Weight, Some(2))]),
        set_quotas("acme/prod/orders/billing", &[(Storage, Some(5))]),
        set_global("acme", Storage, ""),
    ];
    let too_high = QuotaKind::ALL.map(|kind| set_quotas("acme", &[(kind, Some(kind.range().end() + 1))]));
    for change in invalid.into_iter().chain(too_high) {
        assert_eq!(cluster.reason(change.clone()), "INVALID_ARGUMENT", "{change:?}");
    }
    assert_eq!(cluster.reason(set_quotas("nobody", &[(Storage, Some(5))])), "NOT_FOUND");
    assert!(!cluster.machine.uses_tenancy());
    cluster.ok(set_quotas("acme", &QuotaKind::ALL.map(|kind| (kind, Some(*kind.range().end())))));
}

#[test]
fn retried_quota_change_does_not_undo_a_later_one() {
    let mut cluster = cluster();
    cluster.ok(set_global("acme", PublishBytes, "r1"));
    cluster.ok(set_quotas("acme", &[(PublishBytes, Some(9))]));
    cluster.ok(set_global("acme", PublishBytes, "r1"));
    assert_eq!(limit(&cluster, "acme", PublishBytes), Some(9));
}

#[test]
fn quotas_are_limited_per_tenant() {
    let mut cluster = cluster_with(Bounds { quotas_tenant_max: 2, ..Bounds::default() });
    cluster.ok(set_quotas("acme", &[(Storage, Some(5)), (Topics, Some(5))]));
    assert_eq!(cluster.reason(set_quotas("acme/prod", &[(Storage, Some(5))])), "LIMIT");
    cluster.ok(set_quotas("acme", &[(Storage, Some(6)), (Weight, Some(2)), (Topics, None)]));
    cluster.ok(set_quotas("zeta", &[(Storage, Some(5))]));
    assert_eq!(cluster.machine.quotas().count(), 3);
}

#[test]
fn defaults_are_copied_when_a_tenant_is_created() {
    let mut cluster = cluster();
    cluster.ok(set_quotas("*", &[(Storage, Some(5)), (Weight, Some(2))]));
    assert!(cluster.machine.uses_tenancy());
    assert_eq!((limit(&cluster, "*", Storage), cluster.machine.quotas().count()), (Some(5), 0));
    assert_eq!(cluster.reason(create_tenant("acme")), "ALREADY_EXISTS");
    assert_eq!(limit(&cluster, "acme", Storage), None);

    cluster.ok(create_tenant("new"));
    cluster.ok(set_quotas("*", &[(Storage, Some(6))]));
    let copied = Quota { limit: 5, scope: QuotaScope::Region, source: QuotaSource::Default };
    assert_eq!(cluster.machine.quota(&key("new", Storage)), Some(copied));
    assert_eq!(limit(&cluster, "new", Weight), Some(2));
}
