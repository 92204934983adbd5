//! Protobuf conversions for ingest requests that are forwarded between the nodes of a region.

use bytes::Bytes;
use meridian_api::OriginRoute;
use meridian_geo_link::{IngestRequest, IngestResponse, RouteHandover};
use meridian_geo_protocol::RouteEpoch;
use meridian_model::{GroupId, NodeId, Offset, Region};
use meridian_proto::internal as pb;
use meridian_proto::internal::bring_ask::Succession as SentSuccession;
use meridian_proto::internal::bring_request::Brought;
use meridian_proto::internal::bring_response::Answer as Sent;

use super::refusal::{refusal, refusal_from};
use super::{envelope, envelope_from, head, head_from, log_from, region_from};

pub(crate) fn open(id: u32, from: NodeId, group: GroupId, upstream: &Region) -> pb::BringRequest {
    let upstream = upstream.name().to_owned();
    let open = pb::BringOpen { from_node: from.0, group: group.0, upstream };
    pb::BringRequest { door: id, brought: Some(Brought::Open(open)) }
}

/// Decodes the group and upstream region for which a handle is opened.
pub(crate) fn opened(open: &pb::BringOpen) -> Option<(GroupId, Region)> {
    Some((GroupId(open.group), region_from(&open.upstream)?))
}

pub(crate) fn brought(id: u32, request: IngestRequest) -> pb::BringRequest {
    let brought = match request {
        IngestRequest::Ask { session, opening, handover: succession } => Brought::Ask(pb::BringAsk {
            session,
            log: Bytes::copy_from_slice(&opening.log.0),
            origin: opening.origin.into(),
            route_epoch: opening.epoch.0,
            succession: sent_handover(succession),
        }),
        IngestRequest::Frame { session, frame } => {
            Brought::Frame(pb::BringFrame { session, frame: Some(envelope(frame)) })
        }
    };
    pb::BringRequest { door: id, brought: Some(brought) }
}

/// Decodes a request on a handle opened for `upstream`. Returns `None` if it is malformed or not an ingest request.
pub(crate) fn request_from(brought: Brought, upstream: &Region) -> Option<IngestRequest> {
    match brought {
        Brought::Ask(pb::BringAsk { session, log, origin, route_epoch, succession }) => {
            let (log, origin) = (log_from(&log)?, region_from(&origin)?);
            let opening =
                OriginRoute { log, origin, upstream: upstream.clone(), epoch: RouteEpoch(route_epoch) };
            Some(IngestRequest::Ask { session, opening, handover: handover_from(succession)? })
        }
        Brought::Frame(pb::BringFrame { session, frame }) => {
            Some(IngestRequest::Frame { session, frame: envelope_from(frame)? })
        }
        Brought::Open(_) | Brought::Close(_) => None,
    }
}

fn sent_handover(succession: RouteHandover) -> Option<SentSuccession> {
    match succession {
        RouteHandover::AwaitOrigin => None,
        RouteHandover::Immediate => Some(SentSuccession::AtOnce(pb::BringAtOnce {})),
        RouteHandover::AtBarrier { next, epoch, barrier } => {
            let (next, route_epoch, barrier) = (next.into(), epoch.0, barrier.0);
            Some(SentSuccession::HandsOver(pb::BringHandsOver { next, route_epoch, barrier }))
        }
    }
}

fn handover_from(sent: Option<SentSuccession>) -> Option<RouteHandover> {
    Some(match sent {
        None => RouteHandover::AwaitOrigin,
        Some(SentSuccession::AtOnce(_)) => RouteHandover::Immediate,
        Some(SentSuccession::HandsOver(pb::BringHandsOver { next, route_epoch, barrier })) => {
            let (epoch, barrier) = (RouteEpoch(route_epoch), Offset(barrier));
            RouteHandover::AtBarrier { next: region_from(&next)?, epoch, barrier }
        }
    })
}

pub(crate) fn answer(id: u32, IngestResponse { session, result }: IngestResponse) -> pb::BringResponse {
    let answer = match result {
        Ok((watermark, at)) => {
            Sent::Watermark(pb::BringWatermark { session, watermark: watermark.0, head: head(at) })
        }
        Err(why) => Sent::Refused(pb::BringRefused { session, why: Some(refusal(why)) }),
    };
    pb::BringResponse { door: id, answer: Some(answer) }
}

/// Returns `None` if the message is malformed or not an ingest response.
pub(crate) fn answer_from(sent: Sent) -> Option<IngestResponse> {
    match sent {
        Sent::Watermark(pb::BringWatermark { session, watermark, head }) => {
            Some(IngestResponse { session, result: Ok((Offset(watermark), head_from(&head)?)) })
        }
        Sent::Refused(pb::BringRefused { session, why }) => {
            Some(IngestResponse { session, result: Err(refusal_from(why?)?) })
        }
        Sent::Closed(_) => None,
    }
}
