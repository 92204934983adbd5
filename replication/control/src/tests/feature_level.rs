//! The feature level is set at formation and rises only over the nodes that were checked.

use meridian_model::feature::FeatureLevel;
use meridian_model::{Incarnation, NodeId, UnixMs};

use super::{Cluster, form, node};
use crate::tests::decode_entry;
use crate::{ControlChange, ControlCommand};

fn form_at(level: FeatureLevel) -> ControlChange {
    let ControlChange::Form { cluster, name, nodes } = form(1) else { panic!("a form") };
    ControlChange::FormAtLevel { cluster, name, nodes, level }
}

fn members(cluster: &Cluster) -> Vec<(NodeId, Incarnation)> {
    cluster.machine.nodes().map(|record| (record.node, record.incarnation)).collect()
}

#[test]
fn formation_sets_the_level_once() {
    let mut latest = Cluster::new();
    latest.ok(form_at(FeatureLevel::LATEST));
    assert_eq!(latest.machine.feature_level(), FeatureLevel::LATEST);

    let mut base = Cluster::formed();
    base.ok(form_at(FeatureLevel::LATEST));
    assert_eq!(base.machine.feature_level(), FeatureLevel::BASE);
}

#[test]
fn level_rises_and_never_falls() {
    let mut cluster = Cluster::formed();
    cluster.ok(ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked: members(&cluster) });
    cluster.ok(ControlChange::RaiseFeatureLevel { level: FeatureLevel::BASE, checked: members(&cluster) });
    assert_eq!(cluster.restored().feature_level(), FeatureLevel::LATEST);
}

#[test]
fn raise_is_refused_after_an_unchecked_node_or_disk_joined() {
    for joined in [node(4, 104), node(1, 999)] {
        let mut cluster = Cluster::formed();
        let checked = members(&cluster);
        cluster.ok(ControlChange::RegisterNode { record: joined });
        let raise = ControlChange::RaiseFeatureLevel { level: FeatureLevel::LATEST, checked };
        assert_eq!(cluster.reason(raise), "CONFLICT");
        assert_eq!(cluster.machine.feature_level(), FeatureLevel::BASE);
    }
}

#[test]
fn level_above_this_build_does_not_decode() {
    let level = FeatureLevel(FeatureLevel::LATEST.0 + 1);
    for change in [form_at(level), ControlChange::RaiseFeatureLevel { level, checked: Vec::new() }] {
        let entry = ControlCommand { stamp: UnixMs(1), change }.encode();
        assert!(decode_entry(entry).is_err());
    }
}
