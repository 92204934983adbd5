//! Error text that several handlers share.

use meridian_cluster::routing::Routing;
use meridian_model::GroupId;
use meridian_proto::v1::{ErrorReason, Failure};

/// Names a group's partition and topic, or only the group if the control state does not have it.
pub(super) fn partition_name(routing: &Routing, group: GroupId) -> String {
    let name = routing.control.with_state(|machine| {
        machine
            .group(group)
            .map(|(topic, partition)| format!("partition {partition} of topic {}", topic.name))
    });
    name.flatten().unwrap_or_else(|| format!("the partition of group {}", group.0))
}

/// The error for a partition whose replica or leadership has left this node.
pub(super) fn partition_moved(routing: &Routing, group: GroupId) -> Failure {
    let why =
        format!("{} is no longer served by node {}; retry", partition_name(routing, group), routing.own.0);
    Failure::new(ErrorReason::Unavailable, why)
}
