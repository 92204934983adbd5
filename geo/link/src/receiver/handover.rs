//! Switches a log to a new upstream at the destination (step 2 of the route change in `geo/protocol`).
//!
//! A relay has only the messages whose region set names it, and messages published before the route change may omit it.
//! So the origin, which has all of them, sends those itself and then hands over. A change from a relay to the origin
//! does not have to wait.

use std::sync::Arc;

use meridian_api::{OriginRoute, Origins};
use meridian_geo_protocol::{Refused, RouteEpoch};
use meridian_model::{GroupId, Offset, Region};

use crate::Refusal;

/// When a log that has come from another upstream switches to its new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteHandover {
    /// If the origin is the current upstream, wait until it has handed over.
    AwaitOrigin,
    /// Switch now: the new upstream is the origin, or this region no longer has a link to the origin.
    Immediate,
    /// The origin is the current upstream, and hands over once the watermark reaches the barrier.
    AtBarrier {
        /// The next upstream.
        next: Region,
        /// The new route epoch.
        epoch: RouteEpoch,
        /// The next upstream may lack messages below this offset.
        barrier: Offset,
    },
}

/// Opens the log if necessary, and checks or switches its upstream and route epoch.
pub(super) async fn open_log(
    origins: &Arc<dyn Origins>,
    group: GroupId,
    opening: &OriginRoute,
    handover: &RouteHandover,
) -> Result<(), Refusal> {
    let known = origins.origin(group, opening.log).ok();
    let known = known.filter(|known| !known.coverage.closed && known.coverage.origin == opening.origin);
    let row = match (known, handover) {
        (Some(known), _) => known.coverage,
        // The log never came by the earlier route, so there is nothing to hand over.
        (None, RouteHandover::AtBarrier { next, epoch, .. }) => {
            return Err(Refused::WrongRoute { upstream: next.clone(), epoch: *epoch }.into());
        }
        (None, _) => origins.open(group, opening.clone()).await?.coverage,
    };
    let goes_on = match handover {
        RouteHandover::AtBarrier { .. } => false,
        RouteHandover::Immediate => true,
        // Only a switch away from the origin can lose messages.
        RouteHandover::AwaitOrigin => row.upstream == opening.upstream || row.upstream != opening.origin,
    };
    if goes_on && row.epoch < opening.epoch {
        origins.reroute(group, opening.log, opening.upstream.clone(), opening.epoch).await?;
    } else if (&row.upstream, row.epoch) != (&opening.upstream, opening.epoch) {
        return Err(Refused::WrongRoute { upstream: row.upstream, epoch: row.epoch }.into());
    }
    Ok(())
}

/// Hands the log over to the next upstream if the watermark has reached the barrier.
pub(super) async fn hand_over(
    origins: &Arc<dyn Origins>,
    group: GroupId,
    opening: &OriginRoute,
    handover: &RouteHandover,
    watermark: Offset,
) -> Result<(), Refusal> {
    match handover {
        RouteHandover::AtBarrier { next, epoch, barrier }
            if *next != opening.upstream && watermark >= *barrier =>
        {
            origins.reroute(group, opening.log, next.clone(), *epoch).await?;
            Err(Refused::WrongRoute { upstream: next.clone(), epoch: *epoch }.into())
        }
        _ => Ok(()),
    }
}
