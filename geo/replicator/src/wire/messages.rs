//! Protobuf conversions for the messages of a link stream.

use bytes::Bytes;
use meridian_geo_link::{
    Hello, LogHeartbeat, PartitionName, ReceiverMessage, SenderMessage, WatermarkRequest, Welcome,
};
use meridian_geo_protocol::RouteEpoch;
use meridian_geo_protocol::link::Heartbeat;
use meridian_model::feature::FeatureLevel;
use meridian_model::{ClusterId, Offset, TopicName, UnixMs};
use meridian_proto::geo as pb;
use meridian_proto::geo::link_request::Said as Sent;
use meridian_proto::geo::link_response::Heard as Answered;

use super::acks::{acks, acks_from, answer, answer_from};
use super::homes;
use super::refusal::{dismissal, dismissal_from, refusal, refusal_from};
use super::{envelope, envelope_from, head, head_from, log_from, region_from};

fn cluster(cluster: ClusterId) -> Bytes {
    Bytes::copy_from_slice(&cluster.0)
}

fn cluster_from(bytes: &Bytes) -> Option<ClusterId> {
    bytes[..].try_into().ok().map(ClusterId)
}

/// A peer that predates feature levels sends zero.
fn level_from(level: u32) -> FeatureLevel {
    FeatureLevel(level).max(FeatureLevel::BASE)
}

pub(crate) fn said(said: SenderMessage) -> pb::LinkRequest {
    let sent = match said {
        SenderMessage::Hello(said) => Sent::Hello(hello(said)),
        SenderMessage::Ask(asked) => Sent::Ask(ask(asked)),
        SenderMessage::Frame { lane, session, frame } => {
            Sent::Frame(pb::ShippedFrame { lane, session, frame: Some(envelope(frame)) })
        }
        SenderMessage::Leave { lane } => Sent::Leave(pb::Leave { lane }),
        SenderMessage::Beats(beats) => {
            Sent::Beats(pb::Beats { beats: beats.into_iter().map(beat).collect() })
        }
        SenderMessage::Probe { probe } => Sent::Probe(pb::Probe { probe }),
        SenderMessage::Metadata(metadata) => homes::metadata(metadata),
        SenderMessage::Acks(told) => Sent::Acks(acks(*told)),
    };
    pb::LinkRequest { said: Some(sent) }
}

pub(crate) fn hello(Hello { version, from, to, cluster: id, token, level }: Hello) -> pb::Hello {
    pb::Hello {
        version,
        from_region: from.into(),
        to_region: to.into(),
        cluster_id: cluster(id),
        token,
        feature_level: level.0,
    }
}

pub(crate) fn hello_from(sent: pb::Hello) -> Option<Hello> {
    let pb::Hello { version, from_region, to_region, cluster_id, token, feature_level } = sent;
    let (from, to) = (region_from(&from_region)?, region_from(&to_region)?);
    Some(Hello {
        version,
        from,
        to,
        cluster: cluster_from(&cluster_id)?,
        token,
        level: level_from(feature_level),
    })
}

fn ask(
    WatermarkRequest { lane, session, place, claim, log, origin, epoch, leaving }: WatermarkRequest,
) -> pb::Ask {
    let PartitionName { topic, partition } = place;
    pb::Ask {
        lane,
        session,
        tenant: topic.tenant().to_owned(),
        namespace: topic.namespace().to_owned(),
        topic: topic.topic().to_owned(),
        partition,
        log: Bytes::copy_from_slice(&log.0),
        origin: origin.into(),
        route_epoch: epoch.0,
        claim: claim.map(super::claim),
        leaving_below: leaving.map(|barrier| barrier.0),
    }
}

fn beat(LogHeartbeat { lane, heartbeat }: LogHeartbeat) -> pb::Beat {
    pb::Beat { lane, at_ms: heartbeat.at.0, end: heartbeat.end.0 }
}

/// Returns `None` if the message is malformed or unknown.
pub(crate) fn said_from(sent: pb::LinkRequest) -> Option<SenderMessage> {
    Some(match sent.said? {
        Sent::Hello(sent) => SenderMessage::Hello(hello_from(sent)?),
        Sent::Ask(ask) => SenderMessage::Ask(ask_from(ask)?),
        Sent::Frame(pb::ShippedFrame { lane, session, frame }) => {
            SenderMessage::Frame { lane, session, frame: envelope_from(frame)? }
        }
        Sent::Leave(pb::Leave { lane }) => SenderMessage::Leave { lane },
        Sent::Beats(pb::Beats { beats }) => SenderMessage::Beats(beats.into_iter().map(beat_from).collect()),
        Sent::Probe(pb::Probe { probe }) => SenderMessage::Probe { probe },
        Sent::Digests(digests) => SenderMessage::Metadata(homes::digests_from(digests)?),
        Sent::Told(told) => SenderMessage::Metadata(homes::told_from(told)?),
        Sent::Offered(offer) => SenderMessage::Metadata(homes::offer_from(offer)?),
        Sent::Acks(told) => SenderMessage::Acks(Box::new(acks_from(told)?)),
    })
}

fn ask_from(sent: pb::Ask) -> Option<WatermarkRequest> {
    let topic = TopicName::new(&sent.tenant, &sent.namespace, &sent.topic).ok()?;
    Some(WatermarkRequest {
        lane: sent.lane,
        session: sent.session,
        place: PartitionName { topic, partition: sent.partition },
        claim: super::claim_from(sent.claim)?,
        log: log_from(&sent.log)?,
        origin: region_from(&sent.origin)?,
        epoch: RouteEpoch(sent.route_epoch),
        leaving: sent.leaving_below.map(Offset),
    })
}

fn beat_from(pb::Beat { lane, at_ms, end }: pb::Beat) -> LogHeartbeat {
    LogHeartbeat { lane, heartbeat: Heartbeat { at: UnixMs(at_ms), end: Offset(end), bytes: 0 } }
}

pub(crate) fn heard(heard: ReceiverMessage) -> pb::LinkResponse {
    let answered = match heard {
        ReceiverMessage::Welcome(Welcome { region, cluster: id, level }) => Answered::Welcome(pb::Welcome {
            region: region.into(),
            cluster_id: cluster(id),
            feature_level: level.0,
        }),
        ReceiverMessage::Watermark { lane, session, watermark, head: at } => {
            Answered::Watermark(pb::Watermark { lane, session, watermark: watermark.0, head: head(at) })
        }
        ReceiverMessage::Refused { lane, session, why } => {
            Answered::Refused(pb::Refused { lane, session, why: Some(refusal(why)) })
        }
        ReceiverMessage::Probed { probe } => Answered::Probed(pb::Probe { probe }),
        ReceiverMessage::Asks(asks) => Answered::Asks(homes::asks(asks)),
        ReceiverMessage::Acks(told) => Answered::Acks(answer(*told)),
        ReceiverMessage::Rejected(why) => Answered::Dismissed(dismissal(why)),
    };
    pb::LinkResponse { heard: Some(answered) }
}

/// Returns `None` if the message is malformed or unknown.
pub(crate) fn heard_from(sent: pb::LinkResponse) -> Option<ReceiverMessage> {
    Some(match sent.heard? {
        Answered::Welcome(pb::Welcome { region, cluster_id, feature_level }) => {
            let (region, cluster) = (region_from(&region)?, cluster_from(&cluster_id)?);
            ReceiverMessage::Welcome(Welcome { region, cluster, level: level_from(feature_level) })
        }
        Answered::Watermark(pb::Watermark { lane, session, watermark, head }) => ReceiverMessage::Watermark {
            lane,
            session,
            watermark: Offset(watermark),
            head: head_from(&head)?,
        },
        Answered::Refused(pb::Refused { lane, session, why }) => {
            ReceiverMessage::Refused { lane, session, why: refusal_from(why?)? }
        }
        Answered::Probed(pb::Probe { probe }) => ReceiverMessage::Probed { probe },
        Answered::Asks(asks) => ReceiverMessage::Asks(homes::asks_from(asks)?),
        Answered::Acks(told) => ReceiverMessage::Acks(Box::new(answer_from(told)?)),
        Answered::Dismissed(sent) => ReceiverMessage::Rejected(dismissal_from(sent)?),
    })
}
