//! What regions tell each other of shared subscriptions, on the wire.

use meridian_geo_link::{About, Acks, AcksAnswer, Covered, Place, SharedIn, Wanted};
use meridian_geo_protocol::Told;
use meridian_geo_protocol::audit::HeadAt;
use meridian_model::subscription::Birth;
use meridian_model::{Offset, TopicName, UnixMs, name};
use meridian_proto::geo as pb;
use meridian_proto::geo::acks::About as Sent;

use super::{head_from, log_from, region_from};

fn shared(of: SharedIn) -> pb::SharedPartition {
    let SharedIn { place: Place { topic, partition }, subscription, birth } = of;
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

fn shared_from(sent: Option<pb::SharedPartition>) -> Option<SharedIn> {
    let sent = sent?;
    let topic = TopicName::new(&sent.tenant, &sent.namespace, &sent.topic).ok()?;
    name::check("subscription", &sent.subscription).ok()?;
    let (at, region) = (UnixMs(sent.born_at_ms), region_from(&sent.born_in)?);
    Some(SharedIn {
        place: Place { topic, partition: sent.partition },
        subscription: sent.subscription,
        birth: Birth { at, region, index: sent.born_index },
    })
}

/// As it is said between regions, and between nodes.
pub(crate) fn covered(covered: &Covered) -> pb::Covered {
    let HeadAt { offset, head } = covered.to;
    pb::Covered { log: covered.log.0.to_vec().into(), watermark: offset.0, head: super::head(head) }
}

/// `None`: no build says this.
pub(crate) fn covered_from(sent: &pb::Covered) -> Option<Covered> {
    let to = HeadAt { offset: Offset(sent.watermark), head: head_from(&sent.head)? };
    Some(Covered { log: log_from(&sent.log)?, to })
}

pub(super) fn acks(Acks { of, claim, about, covered: known, settings }: Acks) -> pb::Acks {
    let about = match about {
        About::Digest(digest) => Sent::Digest(digest.to_vec().into()),
        About::Told(told) => {
            let mut bytes = Vec::new();
            told.encode(&mut bytes);
            Sent::Told(bytes.into())
        }
    };
    let covered = known.iter().map(covered).collect();
    pb::Acks { of: Some(shared(of)), claim: claim.map(super::claim), about: Some(about), covered, settings }
}

pub(super) fn acks_from(sent: pb::Acks) -> Option<Acks> {
    let about = match sent.about? {
        Sent::Digest(digest) => About::Digest(digest[..].try_into().ok()?),
        Sent::Told(told) => About::Told(Told::decode(&told).ok()?),
    };
    let covered = sent.covered.iter().map(covered_from).collect::<Option<_>>()?;
    Some(Acks {
        of: shared_from(sent.of)?,
        claim: super::claim_from(sent.claim)?,
        about,
        covered,
        settings: sent.settings,
    })
}

pub(super) fn answer(AcksAnswer { of, wanted }: AcksAnswer) -> pb::AcksAnswer {
    let wanted = match wanted {
        Wanted::Whole => pb::AcksWanted::Whole,
        Wanted::Ended => pb::AcksWanted::Ended,
    };
    pb::AcksAnswer { of: Some(shared(of)), wanted: wanted as i32 }
}

pub(super) fn answer_from(sent: pb::AcksAnswer) -> Option<AcksAnswer> {
    let wanted = match sent.wanted() {
        pb::AcksWanted::Whole => Wanted::Whole,
        pb::AcksWanted::Ended => Wanted::Ended,
        pb::AcksWanted::Unspecified => return None,
    };
    Some(AcksAnswer { of: shared_from(sent.of)?, wanted })
}
