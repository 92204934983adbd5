//! Decides from the local configuration alone whether a region may send a log.

use meridian_api::OriginRoute;
use meridian_geo_protocol::Refused;
use meridian_model::{Offset, Region};

use super::RouteHandover;
use crate::{Regions, WatermarkRequest};

/// Checks a watermark request from `peer` against namespace, residency and routes, and returns how to open the log.
pub(super) fn admit(
    regions: &Regions,
    peer: &Region,
    ask: &WatermarkRequest,
) -> Result<(OriginRoute, RouteHandover), Refused> {
    let sets = regions.of(&ask.place.topic).ok_or(Refused::ForeignOrigin)?;
    if !sets.allowed.contains(&regions.here) {
        return Err(Refused::Residency { at: Offset(0) });
    }
    let named = [&regions.here, &ask.origin, peer].into_iter().all(|region| sets.regions.contains(region));
    if !named || ask.origin == regions.here {
        return Err(Refused::ForeignOrigin);
    }
    let upstream = regions.upstream(&ask.origin, &regions.here).ok_or(Refused::ForeignOrigin)?;
    let epoch = regions.epoch();
    let opening =
        |epoch| OriginRoute { log: ask.log, origin: ask.origin.clone(), upstream: peer.clone(), epoch };
    if let Some(barrier) = ask.leaving.filter(|_| ask.origin == *peer) {
        let handover = RouteHandover::AtBarrier { next: upstream.clone(), epoch, barrier };
        return Ok((opening(ask.epoch), handover));
    }
    if upstream != peer || ask.epoch != epoch {
        return Err(Refused::WrongRoute { upstream: upstream.clone(), epoch });
    }
    let at_once = ask.origin == *peer || !regions.links.contains_key(&ask.origin);
    Ok((opening(epoch), if at_once { RouteHandover::Immediate } else { RouteHandover::AwaitOrigin }))
}
