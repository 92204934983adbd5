//! The limits that a node derives from the control state.

use meridian_control::{ControlChange, ControlCommand, ControlMachine};
use meridian_model::feature::FeatureLevel;
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::quota::QuotaKind::{DeliverBytes, PublishBytes};
use meridian_model::quota::QuotaScope;
use meridian_model::topology::{NodeAddresses, NodeRecord};
use meridian_model::{ClusterId, Incarnation, NodeId, Region, RegionSet, ReplicaId, UnixMs};

use super::key;
use crate::limits::Limits;

fn apply(machine: &mut ControlMachine, change: ControlChange) {
    let mut at = machine.last_applied();
    at.index += 1;
    let command = ControlCommand { stamp: UnixMs(at.index), change };
    machine.apply(at, &command, &mut Vec::new()).result.expect("accepted");
}

/// The region `own`, which has one node and a link to `other`.
fn linked(own: &Region, other: &Region) -> ControlMachine {
    let node = NodeRecord {
        node: NodeId(1),
        incarnation: Incarnation::from_u128(1),
        addresses: NodeAddresses { client: "n1:1".into(), raft: "n1:2".into() },
        zone: "zone-1".into(),
        control_replica: ReplicaId(1),
    };
    let link = Box::new(Link {
        region: other.clone(),
        endpoints: vec!["other.example:7175".into()],
        tokens: LinkTokens { shown: "secret".into(), believed: vec![[7; 32]] },
        bytes_per_second: None,
        paused: false,
        ship_from: ShipFrom::Retained,
        version: 0,
    });
    let (cluster, level) = (ClusterId::from_u128(1), FeatureLevel::LATEST);
    let mut machine = ControlMachine::new();
    apply(
        &mut machine,
        ControlChange::FormAtLevel { cluster, name: "north".into(), nodes: vec![node], level },
    );
    apply(&mut machine, ControlChange::NameRegion { region: own.clone() });
    apply(&mut machine, ControlChange::PutLink { link, expected_version: None, request_id: String::new() });
    machine
}

#[test]
fn fixed_share_of_a_global_limit_is_divided_once_its_tenant_replicates() {
    let regions = ["eu", "us"].map(|name| Region::parse(name).unwrap());
    let mut machine = linked(&regions[0], &regions[1]);
    let resource = "default".parse().unwrap();
    let changes = vec![
        (PublishBytes, Some((1_000, QuotaScope::Global))),
        (DeliverBytes, Some((1_000, QuotaScope::Region))),
    ];
    apply(&mut machine, ControlChange::SetQuotas { resource, changes, request_id: String::new() });
    let fixed_shares = |machine: &ControlMachine| {
        let limits = Limits::of(machine, false);
        [PublishBytes, DeliverBytes].map(|kind| limits.get(&key("default", kind)).unwrap().fallback)
    };
    assert_eq!(fixed_shares(&machine), [0.04, 0.04]);

    let replicate = ControlChange::SetNamespaceRegions {
        tenant: "default".into(),
        namespace: "default".into(),
        regions: RegionSet::only(&regions),
        allowed: RegionSet::Everywhere,
        expected_version: None,
        request_id: String::new(),
    };
    apply(&mut machine, replicate);
    assert_eq!(fixed_shares(&machine), [0.04 / 16.0, 0.04]);
}
