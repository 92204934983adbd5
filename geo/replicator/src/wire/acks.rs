//! Protobuf conversions for the acks of replicated subscriptions.

use meridian_geo_link::{
    AckMessage, AckPayload, AckReply, AckReplyKind, LogCoverage, PartitionName, SharedSubscriptionKey,
};
use meridian_geo_protocol::AckUpdate;
use meridian_geo_protocol::audit::HeadAt;
use meridian_model::subscription::Birth;
use meridian_model::{Offset, TopicName, UnixMs, name};
use meridian_proto::geo as pb;
use meridian_proto::geo::acks::About as Sent;

use super::{head_from, log_from, region_from};

fn shared(of: SharedSubscriptionKey) -> pb::SharedPartition {
    let SharedSubscriptionKey { place: PartitionName { topic, partition }, subscription, birth } = of;
    pb::SharedPartition {
        tenant: topic.tenant().to_owned(),
        namespace: topic.namespace().to_owned(),
        topic: topic.topic().to_owned(),
        partition,
        subscription,
        born_in: birth.region.into(),
        born_at_ms: birth.at.0,
        born_index: birth.index,
    }
}

fn shared_from(sent: Option<pb::SharedPartition>) -> Option<SharedSubscriptionKey> {
    let sent = sent?;
    let topic = TopicName::new(&sent.tenant, &sent.namespace, &sent.topic).ok()?;
    name::check("subscription", &sent.subscription).ok()?;
    let (at, region) = (UnixMs(sent.born_at_ms), region_from(&sent.born_in)?);
    Some(SharedSubscriptionKey {
        place: PartitionName { topic, partition: sent.partition },
        subscription: sent.subscription,
        birth: Birth { at, region, index: sent.born_index },
    })
}

/// Encodes a log's coverage, for messages between regions or between nodes.
pub fn covered(covered: &LogCoverage) -> pb::Covered {
    let HeadAt { offset, head } = covered.to;
    pb::Covered { log: covered.log.0.to_vec().into(), watermark: offset.0, head: super::head(head) }
}

/// Decodes a log's coverage. Returns `None` if it is malformed.
pub fn covered_from(sent: &pb::Covered) -> Option<LogCoverage> {
    let to = HeadAt { offset: Offset(sent.watermark), head: head_from(&sent.head)? };
    Some(LogCoverage { log: log_from(&sent.log)?, to })
}

pub(super) fn acks(AckMessage { of, claim, about, covered: known, settings }: AckMessage) -> pb::Acks {
    let about = match about {
        AckPayload::Digest(digest) => Sent::Digest(digest.to_vec().into()),
        AckPayload::Update(told) => {
            let mut bytes = Vec::new();
            told.encode(&mut bytes);
            Sent::Told(bytes.into())
        }
    };
    let covered = known.iter().map(covered).collect();
    pb::Acks { of: Some(shared(of)), claim: claim.map(super::claim), about: Some(about), covered, settings }
}

pub(super) fn acks_from(sent: pb::Acks) -> Option<AckMessage> {
    let about = match sent.about? {
        Sent::Digest(digest) => AckPayload::Digest(digest[..].try_into().ok()?),
        Sent::Told(told) => AckPayload::Update(AckUpdate::decode(&told).ok()?),
    };
    let covered = sent.covered.iter().map(covered_from).collect::<Option<_>>()?;
    Some(AckMessage {
        of: shared_from(sent.of)?,
        claim: super::claim_from(sent.claim)?,
        about,
        covered,
        settings: sent.settings,
    })
}

pub(super) fn answer(AckReply { of, wanted }: AckReply) -> pb::AcksAnswer {
    let wanted = match wanted {
        AckReplyKind::NeedFullState => pb::AcksWanted::Whole,
        AckReplyKind::Deleted => pb::AcksWanted::Ended,
    };
    pb::AcksAnswer { of: Some(shared(of)), wanted: wanted as i32 }
}

pub(super) fn answer_from(sent: pb::AcksAnswer) -> Option<AckReply> {
    let wanted = match sent.wanted() {
        pb::AcksWanted::Whole => AckReplyKind::NeedFullState,
        pb::AcksWanted::Ended => AckReplyKind::Deleted,
        pb::AcksWanted::Unspecified => return None,
    };
    Some(AckReply { of: shared_from(sent.of)?, wanted })
}
