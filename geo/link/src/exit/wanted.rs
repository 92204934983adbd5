//! Which logs this node ships to a region: those of the partitions that it leads, as the routes say.

use std::collections::BTreeMap;

use meridian_commitlog::Origins;
use meridian_geo_protocol::RouteEpoch;
use meridian_model::home::TopicClaim;
use meridian_model::{GroupId, LogId, Offset, Region};

use crate::{LedPartition, Place, Regions};

/// A log to be shipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) place: Place,
    pub(super) claim: Option<TopicClaim>,
    pub(super) group: GroupId,
    pub(super) log: LogId,
    pub(super) origin: Region,
    /// It is another region's.
    pub(super) relays: bool,
    /// It ends here for ever. The destination may have more of it: what was given up here after it had arrived there.
    pub(super) sealed_at: Option<Offset>,
    pub(super) epoch: RouteEpoch,
    /// Another region ships it by the present routes. What that one may lack still goes by the earlier ones.
    pub(super) leaves: bool,
}

/// By group and log.
pub(super) type WantedLogs = BTreeMap<(GroupId, LogId), Wanted>;

pub(super) fn wanted(
    regions: &Regions,
    led: &[LedPartition],
    origins: &dyn Origins,
    there: &Region,
) -> WantedLogs {
    let epoch = regions.epoch();
    let mut logs = WantedLogs::new();
    for LedPartition { place, claim, group, log, sealed } in led {
        let mut want = |log: LogId, origin: &Region, relays: bool, sealed_at: Option<Offset>| {
            let leaves = !relays && regions.leaves(&place.topic, there);
            if leaves || regions.ships(&place.topic, origin, there) {
                let (place, claim, origin) = (place.clone(), claim.clone(), origin.clone());
                let wanted =
                    Wanted { place, claim, group: *group, log, origin, relays, sealed_at, epoch, leaves };
                logs.insert((*group, log), wanted);
            }
        };
        want(*log, &regions.here, false, None);
        for (log, end) in sealed {
            want(*log, &regions.here, false, Some(*end));
        }
        // In a full mesh nobody relays.
        let others = regions.routes.as_ref().and_then(|_| origins.origins(*group).ok());
        for other in others.into_iter().flatten().filter(|other| !other.coverage.closed) {
            want(other.log, &other.coverage.origin, true, None);
        }
    }
    logs
}
