//! Protobuf conversions for tenant metadata.
//!
//! Names are validated later, when the control group applies them.

use meridian_geo_link::MetadataMessage;
use meridian_model::home::{
    HomeVersion, NamespaceTold, TenantAsk, TenantDigest, TenantOffer, TenantTold, TopicTold,
};
use meridian_model::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use meridian_model::{Region, RegionSet, UnixMs, limits};
use meridian_proto::geo as pb;
use meridian_proto::geo::link_request::Said;

use super::access::{access, access_from};
use super::history::{self, birth_from};
use super::{optional, region_from};

pub(super) fn metadata(metadata: MetadataMessage) -> Said {
    match metadata {
        MetadataMessage::Digests(digests) => {
            let digest = |TenantDigest { tenant, at, changed_at }| pb::TenantDigest {
                tenant,
                at: Some(version(at)),
                changed_at_ms: changed_at.0,
            };
            Said::Digests(pb::TenantDigests { tenants: digests.into_iter().map(digest).collect() })
        }
        MetadataMessage::Tenant(told, known, granted) => {
            let TenantTold { tenant, at, base, heir, namespaces, elsewhere, asked } = *told;
            Said::Told(pb::TenantTold {
                tenant,
                at: Some(version(at)),
                base: base.map(version),
                heir: heir.map(String::from).unwrap_or_default(),
                namespaces: namespaces.into_iter().map(namespace).collect(),
                elsewhere,
                asked,
                history: known.map(|known| history::history(*known)),
                access: granted.map(|granted| access(*granted)),
            })
        }
        MetadataMessage::Offer(offer, revisions) => {
            let TenantOffer { tenant, at, namespaces } = *offer;
            let namespaces = namespaces.into_iter().map(namespace).collect();
            Said::Offered(pb::TenantOffer {
                tenant,
                at: Some(version(at)),
                namespaces,
                revisions: history::revisions(revisions),
            })
        }
    }
}

pub(super) fn digests_from(sent: pb::TenantDigests) -> Option<MetadataMessage> {
    let digest = |sent: pb::TenantDigest| {
        Some(TenantDigest {
            tenant: sent.tenant,
            at: version_from(sent.at?)?,
            changed_at: UnixMs(sent.changed_at_ms),
        })
    };
    sent.tenants.into_iter().map(digest).collect::<Option<_>>().map(MetadataMessage::Digests)
}

pub(super) fn told_from(sent: pb::TenantTold) -> Option<MetadataMessage> {
    let heir = match sent.heir.as_str() {
        "" => None,
        name => Some(region_from(name)?),
    };
    let base = optional(sent.base, version_from)?;
    let told = TenantTold {
        tenant: sent.tenant,
        at: version_from(sent.at?)?,
        base,
        heir,
        namespaces: namespaces_from(sent.namespaces)?,
        elsewhere: sent.elsewhere,
        asked: sent.asked,
    };
    Some(MetadataMessage::Tenant(
        Box::new(told),
        optional(sent.history, history::history_from)?.map(Box::new),
        optional(sent.access, access_from)?.map(Box::new),
    ))
}

pub(super) fn offer_from(sent: pb::TenantOffer) -> Option<MetadataMessage> {
    let (at, namespaces) = (version_from(sent.at?)?, namespaces_from(sent.namespaces)?);
    Some(MetadataMessage::Offer(
        Box::new(TenantOffer { tenant: sent.tenant, at, namespaces }),
        history::revisions_from(sent.revisions)?,
    ))
}

pub(super) fn asks(asks: Vec<TenantAsk>) -> pb::TenantAsks {
    let ask =
        |TenantAsk { tenant, shared, newer }| pb::TenantAsk { tenant, shared, newer: newer.map(version) };
    pb::TenantAsks { tenants: asks.into_iter().map(ask).collect() }
}

pub(super) fn asks_from(sent: pb::TenantAsks) -> Option<Vec<TenantAsk>> {
    let ask = |pb::TenantAsk { tenant, shared, newer }| {
        Some(TenantAsk { tenant, shared, newer: optional(newer, version_from)? })
    };
    sent.tenants.into_iter().map(ask).collect()
}

pub(super) fn version(HomeVersion { epoch, home, version }: HomeVersion) -> pb::HomeVersion {
    pb::HomeVersion { epoch, home: home.into(), version }
}

pub(super) fn version_from(pb::HomeVersion { epoch, home, version }: pb::HomeVersion) -> Option<HomeVersion> {
    Some(HomeVersion { epoch, home: region_from(&home)?, version })
}

fn set(set: RegionSet) -> pb::RegionSet {
    match set {
        RegionSet::Everywhere => pb::RegionSet { everywhere: true, regions: Vec::new() },
        RegionSet::Only(named) => {
            pb::RegionSet { everywhere: false, regions: named.into_iter().map(String::from).collect() }
        }
    }
}

fn set_from(sent: pb::RegionSet) -> Option<RegionSet> {
    if sent.everywhere {
        return Some(RegionSet::Everywhere);
    }
    let named = sent.regions.iter().take(limits::REGIONS_MAX + 1).map(|name| region_from(name));
    named.collect::<Option<std::collections::BTreeSet<Region>>>().map(RegionSet::Only)
}

fn namespace(told: NamespaceTold) -> pb::NamespaceTold {
    let NamespaceTold { namespace, regions, allowed, delivery, backlog, topics } = told;
    pb::NamespaceTold {
        namespace,
        regions: Some(set(regions)),
        allowed: Some(set(allowed)),
        topics: topics.into_iter().map(topic).collect(),
        delay_ms_max: delivery.delay_ms_max,
        ttl_ms: delivery.ttl_ms,
        drops_backlog: backlog == BacklogPolicy::Drop,
    }
}

fn namespaces_from(sent: Vec<pb::NamespaceTold>) -> Option<Vec<NamespaceTold>> {
    let namespace = |sent: pb::NamespaceTold| {
        Some(NamespaceTold {
            namespace: sent.namespace,
            regions: set_from(sent.regions?)?,
            allowed: set_from(sent.allowed?)?,
            delivery: DeliveryPolicy { delay_ms_max: sent.delay_ms_max, ttl_ms: sent.ttl_ms },
            backlog: if sent.drops_backlog { BacklogPolicy::Drop } else { BacklogPolicy::Hold },
            topics: sent.topics.into_iter().map(topic_from).collect::<Option<_>>()?,
        })
    };
    sent.into_iter().map(namespace).collect()
}

fn topic(told: TopicTold) -> pb::TopicTold {
    let TopicTold { topic, birth, partitions, retention, delivery } = told;
    pb::TopicTold {
        topic,
        birth: Some(history::birth(birth)),
        partitions,
        retention_age_ms: retention.age_ms,
        retention_bytes: retention.bytes,
        delay_ms_max: delivery.delay_ms_max,
        ttl_ms: delivery.ttl_ms,
    }
}

fn topic_from(sent: pb::TopicTold) -> Option<TopicTold> {
    Some(TopicTold {
        topic: sent.topic,
        birth: birth_from(sent.birth?)?,
        partitions: sent.partitions,
        retention: Retention { age_ms: sent.retention_age_ms, bytes: sent.retention_bytes },
        delivery: DeliveryPolicy { delay_ms_max: sent.delay_ms_max, ttl_ms: sent.ttl_ms },
    })
}
