//! Topic identities, revisions and deletion records on the wire.

use bytes::Bytes;
use meridian_model::home::{
    Birth, Deletion, NamespaceRevision, TenantHistory, TopicClaim, TopicIdentity, TopicRevision,
};
use meridian_model::{GroupId, TopicId, UnixMs, limits, name};
use meridian_proto::geo as pb;

use super::homes::{version, version_from};
use super::{optional, region_from};

pub(super) fn birth(Birth { region, group }: Birth) -> pb::Birth {
    pb::Birth { region: region.into(), group: group.0 }
}

pub(super) fn birth_from(sent: pb::Birth) -> Option<Birth> {
    Some(Birth { region: region_from(&sent.region)?, group: GroupId(sent.group) })
}

fn id(id: Option<TopicId>) -> Bytes {
    id.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default()
}

/// The outer `None`: the bytes are neither an id nor empty.
fn id_from(sent: &Bytes) -> Option<Option<TopicId>> {
    optional(Some(sent).filter(|sent| !sent.is_empty()), |sent| sent[..].try_into().ok().map(TopicId))
}

fn identity(identity: TopicIdentity) -> pb::TopicIdentity {
    pb::TopicIdentity { birth: Some(birth(identity.birth)), id: id(identity.id) }
}

fn identity_from(sent: pb::TopicIdentity) -> Option<TopicIdentity> {
    Some(TopicIdentity { birth: birth_from(sent.birth?)?, id: id_from(&sent.id)? })
}

pub(crate) fn claim(claim: TopicClaim) -> pb::TopicClaim {
    pb::TopicClaim { identity: Some(identity(claim.identity)), home: claim.home.into(), epoch: claim.epoch }
}

/// The outer `None`: a claim is present and malformed.
pub(crate) fn claim_from(sent: Option<pb::TopicClaim>) -> Option<Option<TopicClaim>> {
    optional(sent, |sent| {
        Some(TopicClaim {
            identity: identity_from(sent.identity?)?,
            home: region_from(&sent.home)?,
            epoch: sent.epoch,
        })
    })
}

pub(super) fn revisions(revisions: Vec<NamespaceRevision>) -> Vec<pb::NamespaceRevision> {
    let topic = |of: TopicRevision| pb::TopicRevision { id: id(of.id), settings_at_ms: of.settings_at.0 };
    let namespace = |of: NamespaceRevision| pb::NamespaceRevision {
        settings_at_ms: of.settings_at.0,
        topics: of.topics.into_iter().map(topic).collect(),
    };
    revisions.into_iter().map(namespace).collect()
}

pub(super) fn revisions_from(sent: Vec<pb::NamespaceRevision>) -> Option<Vec<NamespaceRevision>> {
    let topic = |sent: pb::TopicRevision| {
        Some(TopicRevision { id: id_from(&sent.id)?, settings_at: UnixMs(sent.settings_at_ms) })
    };
    let namespace = |sent: pb::NamespaceRevision| {
        let topics = sent.topics.into_iter().map(topic).collect::<Option<_>>()?;
        Some(NamespaceRevision { settings_at: UnixMs(sent.settings_at_ms), topics })
    };
    sent.into_iter().map(namespace).collect()
}

pub(super) fn history(history: TenantHistory) -> pb::TenantHistory {
    let deletion = |Deletion { namespace, topic }| {
        let (topic, deleted) = topic.unzip();
        pb::Deletion { namespace, topic: topic.unwrap_or_default(), identity: deleted.map(identity) }
    };
    pb::TenantHistory {
        changed_at_ms: history.changed_at.0,
        restored_from: history.restored_from.map(version),
        revisions: revisions(history.revisions),
        deletions: history.deletions.into_iter().map(deletion).collect(),
    }
}

pub(super) fn history_from(sent: pb::TenantHistory) -> Option<TenantHistory> {
    if sent.deletions.len() > limits::HOME_DELETIONS_MAX {
        return None;
    }
    Some(TenantHistory {
        changed_at: UnixMs(sent.changed_at_ms),
        restored_from: optional(sent.restored_from, version_from)?,
        revisions: revisions_from(sent.revisions)?,
        deletions: sent.deletions.into_iter().map(deletion_from).collect::<Option<_>>()?,
    })
}

/// Its names are stored as they are, so they are checked here.
fn deletion_from(pb::Deletion { namespace, topic, identity }: pb::Deletion) -> Option<Deletion> {
    name::check("namespace", &namespace).ok()?;
    if topic.is_empty() && identity.is_none() {
        return Some(Deletion { namespace, topic: None });
    }
    name::check("topic", &topic).ok()?;
    Some(Deletion { namespace, topic: Some((topic, identity_from(identity?)?)) })
}
