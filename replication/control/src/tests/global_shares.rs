//! The control group stores the shares of global limits, and never more than the whole.

use meridian_machine::Table;
use meridian_model::feature::FeatureLevel;
use meridian_model::limits;
use meridian_model::quota::{QuotaKey, QuotaKind, QuotaScope, Share};

use super::Cluster;
use super::linking::{link, name_region, put, region, set};
use crate::{ControlChange, HomeAction, Loan, RegionShare};

fn key() -> QuotaKey {
    QuotaKey { resource: "default".parse().expect("a resource"), kind: QuotaKind::PublishBytes }
}

fn limit(scope: Option<QuotaScope>) -> ControlChange {
    let changes = vec![(key().kind, scope.map(|scope| (1_000, scope)))];
    ControlChange::SetQuotas { resource: key().resource, changes, request_id: String::new() }
}

fn promote() -> ControlChange {
    ControlChange::ActOnHome { tenant: "default".into(), act: HomeAction::Promote, request_id: String::new() }
}

/// The region `eu` with a global limit, before its tenant replicates anything.
fn limited() -> Cluster {
    let mut cluster = Cluster::formed();
    let checked = cluster.machine.nodes().map(|record| (record.node, record.incarnation)).collect();
    cluster.ok(ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked });
    cluster.ok(name_region("eu"));
    cluster.ok(put(link("us"), None));
    cluster.ok(limit(Some(QuotaScope::Global)));
    cluster
}

/// The home of a tenant that replicates to `us`.
fn home() -> Cluster {
    let mut cluster = limited();
    cluster.ok(set(&["eu", "us"], &[]));
    cluster
}

fn lend(cluster: &Cluster, held: u32, lent: u32) -> ControlChange {
    let state = cluster.machine.divided_limit(&key()).expect("a divided limit");
    let loans = [(region("us"), Loan { share: Share(lent), serial: 1 })].into();
    ControlChange::StoreShares { shares: vec![RegionShare { held: Share(held), loans, ..state }] }
}

fn has_rows(cluster: &Cluster) -> bool {
    cluster.disk.keys().any(|(table, _)| *table == Table::RegionShare)
}

#[test]
fn limit_is_divided_only_while_its_tenant_replicates() {
    let mut cluster = limited();
    assert_eq!(cluster.machine.divided_limit(&key()), None);
    assert_eq!(cluster.machine.fixed_share_divisor(&key()), 1);
    cluster.ok(set(&["eu", "us"], &[]));
    assert_eq!(cluster.machine.region_share(&key()), Share::WHOLE);
    assert_eq!(cluster.machine.fixed_share_divisor(&key()) as usize, limits::REGIONS_MAX);
    cluster.ok(lend(&cluster, 300_000, 700_000));
    assert_eq!(cluster.machine.region_share(&key()), Share(300_000));
    cluster.ok(set(&["eu"], &[]));
    assert_eq!(cluster.machine.region_share(&key()), Share::WHOLE);
}

#[test]
fn fixed_shares_of_all_regions_stay_below_one_percent() {
    let mut cluster = home();
    cluster.ok(lend(&cluster, 0, 1_000_000));
    let together = cluster.machine.enforced_share(&key()).0 as usize * limits::REGIONS_MAX;
    assert!((1..10_000).contains(&together), "{together}");
}

#[test]
fn lending_more_than_the_capacity_is_refused() {
    let mut cluster = home();
    assert_eq!(cluster.reason(lend(&cluster, 300_001, 700_000)), "INVALID_ARGUMENT");
    assert_eq!(cluster.reason(lend(&cluster, u32::MAX, 1)), "INVALID_ARGUMENT");
    assert!(!has_rows(&cluster));
}

#[test]
fn outdated_shares_are_ignored() {
    let mut cluster = home();
    let of_earlier_revision = lend(&cluster, 1_000_000, 0);
    cluster.ok(lend(&cluster, 300_000, 700_000));
    cluster.ok(of_earlier_revision);
    let of_earlier_term = lend(&cluster, 1_000_000, 0);
    cluster.ok(promote());
    cluster.ok(of_earlier_term);
    let state = cluster.machine.divided_limit(&key()).expect("a divided limit");
    assert_eq!((state.held, state.capacity, state.loans.len()), (Share(300_000), Share(300_000), 0));
}

#[test]
fn shares_go_with_their_limit_and_a_new_limit_starts_whole() {
    for ending in [None, Some(QuotaScope::Region)] {
        let mut cluster = home();
        cluster.ok(lend(&cluster, 300_000, 700_000));
        cluster.ok(promote());
        cluster.ok(limit(ending));
        assert!(!has_rows(&cluster));
        cluster.ok(limit(Some(QuotaScope::Global)));
        assert_eq!(cluster.machine.region_share(&key()), Share::WHOLE);
    }
}
