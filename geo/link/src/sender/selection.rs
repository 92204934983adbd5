//! Selects the logs that this node sends to a region, from the partitions that it leads and the routes.

use std::collections::BTreeMap;

use meridian_api::Origins;
use meridian_geo_protocol::RouteEpoch;
use meridian_model::home::TopicClaim;
use meridian_model::{GroupId, LogId, Offset, Region};

use crate::{LedPartition, PartitionName, Regions};

/// A log to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SelectedLog {
    pub(super) place: PartitionName,
    pub(super) claim: Option<TopicClaim>,
    pub(super) group: GroupId,
    pub(super) log: LogId,
    pub(super) origin: Region,
    /// Whether the log belongs to another region.
    pub(super) relays: bool,
    /// The final end offset of a sealed log. The destination may have more: entries that were discarded here after they
    /// had been replicated.
    pub(super) sealed_at: Option<Offset>,
    pub(super) epoch: RouteEpoch,
    /// Whether the current routes use another upstream. Messages that it may lack are still sent directly.
    pub(super) leaves: bool,
}

/// The logs to send, by group and log id.
pub(super) type SelectedLogs = BTreeMap<(GroupId, LogId), SelectedLog>;

pub(super) fn select_logs(
    regions: &Regions,
    led: &[LedPartition],
    origins: &dyn Origins,
    there: &Region,
) -> SelectedLogs {
    let epoch = regions.epoch();
    let mut logs = SelectedLogs::new();
    for LedPartition { place, claim, group, log, sealed } in led {
        let mut want = |log: LogId, origin: &Region, relays: bool, sealed_at: Option<Offset>| {
            let leaves = !relays && regions.leaves(&place.topic, there);
            if leaves || regions.ships(&place.topic, origin, there) {
                let (place, claim, origin) = (place.clone(), claim.clone(), origin.clone());
                let selected = SelectedLog {
                    place,
                    claim,
                    group: *group,
                    log,
                    origin,
                    relays,
                    sealed_at,
                    epoch,
                    leaves,
                };
                logs.insert((*group, log), selected);
            }
        };
        want(*log, &regions.here, false, None);
        for (log, end) in sealed {
            want(*log, &regions.here, false, Some(*end));
        }
        // A full mesh has no relays.
        let others = regions.routes.as_ref().and_then(|_| origins.origins(*group).ok());
        for other in others.into_iter().flatten().filter(|other| !other.coverage.closed) {
            want(other.log, &other.coverage.origin, true, None);
        }
    }
    logs
}
