//! Maps refusals to the protocol's error reasons.

use std::fmt::Display;

use meridian_api::{ActiveRegion, CursorError};
use meridian_consume_core::subscription::Refusal;
use meridian_model::{GroupId, SubscriptionId};
use meridian_proto::v1::{ErrorReason, Failure};

/// A failure whose message names the subscription and the partition's group.
pub(crate) fn failure_in(
    reason: ErrorReason,
    why: impl Display,
    id: SubscriptionId,
    group: GroupId,
) -> Failure {
    Failure::new(reason, format!("{why} ({id}, {group})"))
}

/// The failure that a consumer receives for a dispatcher's refusal.
pub(crate) fn of_refusal(refusal: &Refusal, id: SubscriptionId, group: GroupId) -> Failure {
    let reason = match refusal {
        Refusal::OtherKind { .. } => ErrorReason::OtherKind,
        Refusal::OwnerPresent | Refusal::NotOwner => ErrorReason::ConsumerPresent,
        Refusal::TooManyConsumers { .. } | Refusal::TooManyHeld { .. } | Refusal::TooManyAckRanges { .. } => {
            ErrorReason::Limit
        }
        Refusal::RangeTaken | Refusal::RangesMixed => ErrorReason::Conflict,
        Refusal::UnknownConsumer => ErrorReason::Unavailable,
        Refusal::CreditOverflow { .. } | Refusal::CumulativeShared => ErrorReason::InvalidArgument,
        Refusal::NotHeld { .. }
        | Refusal::Foreign { .. }
        | Refusal::UnknownEpoch { .. }
        | Refusal::NotDue { .. } => ErrorReason::NotHeld,
        Refusal::LeaseEnded { .. } => ErrorReason::LeaseEnded,
        Refusal::StaleOwner { .. } | Refusal::StaleSeek { .. } => ErrorReason::StaleDelivery,
        Refusal::SeekOutside { .. } => ErrorReason::OutOfRange,
        Refusal::Busy { .. } => ErrorReason::Throttled,
    };
    let failure = failure_in(reason, refusal, id, group);
    match refusal {
        Refusal::CreditOverflow { .. } => failure.with("field", "credit"),
        Refusal::CumulativeShared => failure.with("field", "cumulative"),
        Refusal::SeekOutside { start, end, .. } => failure.with("start", start).with("end", end),
        Refusal::StaleOwner { current, .. } | Refusal::StaleSeek { current, .. } => {
            failure.with("current", current)
        }
        _ => failure,
    }
}

/// The failure for a consumer that attaches outside the subscription's active region.
pub(crate) fn of_whereabouts(whereabouts: &ActiveRegion, id: SubscriptionId, group: GroupId) -> Failure {
    match whereabouts {
        ActiveRegion::Elsewhere(region) => {
            let why = format!(
                "the subscription is active in region {region}; consume there or take it over in this region"
            );
            failure_in(ErrorReason::ActiveElsewhere, why, id, group).with("region", region)
        }
        ActiveRegion::Here | ActiveRegion::Unknown => {
            let why = "the subscription's active region is not known here yet; try again";
            failure_in(ErrorReason::Unavailable, why, id, group)
        }
    }
}

/// The failure for a command that the partition refused.
pub(crate) fn of_cursor(error: &CursorError, id: SubscriptionId, group: GroupId) -> Failure {
    failure_in(ErrorReason::Unavailable, error, id, group)
}
