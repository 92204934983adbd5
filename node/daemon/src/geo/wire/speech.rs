//! What regions say to each other, on the wire.

use bytes::Bytes;
use meridian_geo_link::{Ask, Beat, Heard, Hello, Place, Said, Welcome};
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

pub(in crate::geo) fn said(said: Said) -> pb::LinkRequest {
    let sent = match said {
        Said::Hello(said) => Sent::Hello(hello(said)),
        Said::Ask(asked) => Sent::Ask(ask(asked)),
        Said::Frame { lane, session, frame } => {
            Sent::Frame(pb::ShippedFrame { lane, session, frame: Some(envelope(frame)) })
        }
        Said::Leave { lane } => Sent::Leave(pb::Leave { lane }),
        Said::Beats(beats) => Sent::Beats(pb::Beats { beats: beats.into_iter().map(beat).collect() }),
        Said::Probe { probe } => Sent::Probe(pb::Probe { probe }),
        Said::Tidings(tidings) => homes::tidings(tidings),
        Said::Acks(told) => Sent::Acks(acks(*told)),
    };
    pb::LinkRequest { said: Some(sent) }
}

pub(in crate::geo) fn hello(Hello { version, from, to, cluster: id, token, level }: Hello) -> pb::Hello {
    pb::Hello {
        version,
        from_region: from.into(),
        to_region: to.into(),
        cluster_id: cluster(id),
        token,
        feature_level: level.0,
    }
}

pub(in crate::geo) fn hello_from(sent: pb::Hello) -> Option<Hello> {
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

fn ask(Ask { lane, session, place, claim, log, origin, epoch, leaving }: Ask) -> pb::Ask {
    let Place { topic, partition } = place;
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

fn beat(Beat { lane, heartbeat }: Beat) -> pb::Beat {
    pb::Beat { lane, at_ms: heartbeat.at.0, end: heartbeat.end.0 }
}

/// `None`: no build says this.
pub(in crate::geo) fn said_from(sent: pb::LinkRequest) -> Option<Said> {
    Some(match sent.said? {
        Sent::Hello(sent) => Said::Hello(hello_from(sent)?),
        Sent::Ask(ask) => Said::Ask(ask_from(ask)?),
        Sent::Frame(pb::ShippedFrame { lane, session, frame }) => {
            Said::Frame { lane, session, frame: envelope_from(frame)? }
        }
        Sent::Leave(pb::Leave { lane }) => Said::Leave { lane },
        Sent::Beats(pb::Beats { beats }) => Said::Beats(beats.into_iter().map(beat_from).collect()),
        Sent::Probe(pb::Probe { probe }) => Said::Probe { probe },
        Sent::Digests(digests) => Said::Tidings(homes::digests_from(digests)?),
        Sent::Told(told) => Said::Tidings(homes::told_from(told)?),
        Sent::Offered(offer) => Said::Tidings(homes::offer_from(offer)?),
        Sent::Acks(told) => Said::Acks(Box::new(acks_from(told)?)),
    })
}

fn ask_from(sent: pb::Ask) -> Option<Ask> {
    let topic = TopicName::new(&sent.tenant, &sent.namespace, &sent.topic).ok()?;
    Some(Ask {
        lane: sent.lane,
        session: sent.session,
        place: Place { topic, partition: sent.partition },
        claim: super::claim_from(sent.claim)?,
        log: log_from(&sent.log)?,
        origin: region_from(&sent.origin)?,
        epoch: RouteEpoch(sent.route_epoch),
        leaving: sent.leaving_below.map(Offset),
    })
}

fn beat_from(pb::Beat { lane, at_ms, end }: pb::Beat) -> Beat {
    Beat { lane, heartbeat: Heartbeat { at: UnixMs(at_ms), end: Offset(end), bytes: 0 } }
}

pub(in crate::geo) fn heard(heard: Heard) -> pb::LinkResponse {
    let answered = match heard {
        Heard::Welcome(Welcome { region, cluster: id, level }) => Answered::Welcome(pb::Welcome {
            region: region.into(),
            cluster_id: cluster(id),
            feature_level: level.0,
        }),
        Heard::Watermark { lane, session, watermark, head: at } => {
            Answered::Watermark(pb::Watermark { lane, session, watermark: watermark.0, head: head(at) })
        }
        Heard::Refused { lane, session, why } => {
            Answered::Refused(pb::Refused { lane, session, why: Some(refusal(why)) })
        }
        Heard::Probed { probe } => Answered::Probed(pb::Probe { probe }),
        Heard::Asks(asks) => Answered::Asks(homes::asks(asks)),
        Heard::Acks(told) => Answered::Acks(answer(*told)),
        Heard::Dismissed(why) => Answered::Dismissed(dismissal(why)),
    };
    pb::LinkResponse { heard: Some(answered) }
}

/// `None`: no build says this.
pub(in crate::geo) fn heard_from(sent: pb::LinkResponse) -> Option<Heard> {
    Some(match sent.heard? {
        Answered::Welcome(pb::Welcome { region, cluster_id, feature_level }) => {
            let (region, cluster) = (region_from(&region)?, cluster_from(&cluster_id)?);
            Heard::Welcome(Welcome { region, cluster, level: level_from(feature_level) })
        }
        Answered::Watermark(pb::Watermark { lane, session, watermark, head }) => {
            Heard::Watermark { lane, session, watermark: Offset(watermark), head: head_from(&head)? }
        }
        Answered::Refused(pb::Refused { lane, session, why }) => {
            Heard::Refused { lane, session, why: refusal_from(why?)? }
        }
        Answered::Probed(pb::Probe { probe }) => Heard::Probed { probe },
        Answered::Asks(asks) => Heard::Asks(homes::asks_from(asks)?),
        Answered::Acks(told) => Heard::Acks(Box::new(answer_from(told)?)),
        Answered::Dismissed(sent) => Heard::Dismissed(dismissal_from(sent)?),
    })
}
