//! Regions that are marked as lost.

use super::Cluster;
use super::linking::{link, name_region, put, region};
use crate::ControlChange;

fn lost(name: &str, lost: bool) -> ControlChange {
    ControlChange::SetRegionLost { region: region(name), lost }
}

#[test]
fn a_region_is_given_up_until_it_is_back_or_its_link_goes() {
    let mut cluster = Cluster::formed();
    cluster.ok(name_region("eu"));
    assert_eq!(cluster.reason(lost("us", true)), "NOT_FOUND", "there is no link to it");
    cluster.ok(put(link("us"), None));
    cluster.ok(lost("us", true));
    let since = cluster.machine.lost_since(&region("us"));
    assert!(since.is_some());
    cluster.ok(lost("us", true));
    assert_eq!(cluster.machine.lost_since(&region("us")), since, "the first time stays");
    assert_eq!(cluster.restored(), cluster.machine);
    cluster.ok(lost("us", false));
    cluster.ok(lost("us", false));
    assert_eq!(cluster.machine.lost_since(&region("us")), None);
    cluster.ok(lost("us", true));
    cluster.ok(ControlChange::RemoveLink {
        region: region("us"),
        expected_version: None,
        request_id: String::new(),
    });
    cluster.ok(put(link("us"), None));
    assert_eq!(cluster.machine.lost_since(&region("us")), None, "a new link is waited for");
}
