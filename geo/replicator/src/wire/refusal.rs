//! Protobuf conversions for refusals and stream rejections.

use meridian_geo_link::{Refusal, StreamRejection};
use meridian_geo_protocol::coverage::Divergence;
use meridian_geo_protocol::{Refused, RouteEpoch};
use meridian_model::Offset;
use meridian_proto::geo as pb;
use meridian_proto::geo::{DismissalReason, RefusalReason};

use super::{head, head_from, region_from};

pub(super) fn refusal(refusal: Refusal) -> pb::Refusal {
    let of = |reason: RefusalReason| pb::Refusal { reason: reason as i32, ..pb::Refusal::default() };
    match refusal {
        Refusal::Protocol(refused) => protocol(refused),
        Refusal::NoLeader => of(RefusalReason::NoLeader),
        Refusal::Full => of(RefusalReason::Full),
        Refusal::PartitionMissing => of(RefusalReason::PartitionMissing),
        Refusal::TopicMissing => of(RefusalReason::TopicMissing),
        Refusal::OtherTopic => of(RefusalReason::OtherTopic),
        Refusal::Damaged(detail) => pb::Refusal { detail, ..of(RefusalReason::Damaged) },
    }
}

fn protocol(refused: Refused) -> pb::Refusal {
    let of = |reason: RefusalReason| pb::Refusal { reason: reason as i32, ..pb::Refusal::default() };
    match refused {
        Refused::Gap { watermark, head: at } => {
            pb::Refusal { at: watermark.0, head: head(at), ..of(RefusalReason::Gap) }
        }
        Refused::Diverged(Divergence { at, ours, theirs }) => pb::Refusal {
            at: at.0,
            head: head(ours),
            other_head: head(theirs),
            ..of(RefusalReason::Diverged)
        },
        Refused::WrongRoute { upstream, epoch } => {
            pb::Refusal { region: upstream.into(), epoch: epoch.0, ..of(RefusalReason::WrongRoute) }
        }
        Refused::ForeignOrigin => of(RefusalReason::ForeignOrigin),
        Refused::Residency { at } => pb::Refusal { at: at.0, ..of(RefusalReason::Residency) },
        Refused::Oversized { bytes_max } => {
            pb::Refusal { bytes_max: bytes_max as u64, ..of(RefusalReason::Oversized) }
        }
    }
}

pub(super) fn refusal_from(sent: pb::Refusal) -> Option<Refusal> {
    let at = Offset(sent.at);
    Some(match RefusalReason::try_from(sent.reason).ok()? {
        RefusalReason::Unspecified => return None,
        RefusalReason::Gap => Refused::Gap { watermark: at, head: head_from(&sent.head)? }.into(),
        RefusalReason::Diverged => {
            let (ours, theirs) = (head_from(&sent.head)?, head_from(&sent.other_head)?);
            Refused::Diverged(Divergence { at, ours, theirs }).into()
        }
        RefusalReason::WrongRoute => {
            let (upstream, epoch) = (region_from(&sent.region)?, RouteEpoch(sent.epoch));
            Refused::WrongRoute { upstream, epoch }.into()
        }
        RefusalReason::ForeignOrigin => Refused::ForeignOrigin.into(),
        RefusalReason::Residency => Refused::Residency { at }.into(),
        RefusalReason::Oversized => {
            Refused::Oversized { bytes_max: usize::try_from(sent.bytes_max).ok()? }.into()
        }
        RefusalReason::NoLeader => Refusal::NoLeader,
        RefusalReason::Full => Refusal::Full,
        RefusalReason::PartitionMissing => Refusal::PartitionMissing,
        RefusalReason::TopicMissing => Refusal::TopicMissing,
        RefusalReason::OtherTopic => Refusal::OtherTopic,
        RefusalReason::Damaged => Refusal::Damaged(sent.detail),
    })
}

const DISMISSALS: [(StreamRejection, DismissalReason); 8] = [
    (StreamRejection::NoHello, DismissalReason::NoHello),
    (StreamRejection::Version, DismissalReason::Version),
    (StreamRejection::UnknownRegion, DismissalReason::UnknownRegion),
    (StreamRejection::WrongDestination, DismissalReason::WrongDestination),
    (StreamRejection::Itself, DismissalReason::Itself),
    (StreamRejection::Unauthenticated, DismissalReason::NotBelieved),
    (StreamRejection::NotAsked, DismissalReason::NotAsked),
    (StreamRejection::TooMany, DismissalReason::TooMany),
];

pub(super) fn dismissal(dismissal: StreamRejection) -> pb::Dismissed {
    let known = DISMISSALS.iter().find(|(known, _)| *known == dismissal);
    pb::Dismissed { reason: known.map_or(DismissalReason::Unspecified, |(_, reason)| *reason) as i32 }
}

pub(super) fn dismissal_from(sent: pb::Dismissed) -> Option<StreamRejection> {
    let reason = DismissalReason::try_from(sent.reason).ok()?;
    DISMISSALS.iter().find(|(_, known)| *known == reason).map(|(dismissal, _)| *dismissal)
}
