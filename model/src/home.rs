//! A tenant's replicated metadata as regions exchange it, and the order of its versions.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::access::{ApiToken, Grant};
use crate::quota::{Quota, QuotaKey};
use crate::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use crate::{GroupId, Region, RegionSet, TopicId, UnixMs};

/// A version of a tenant's replicated metadata.
///
/// Any version of a higher epoch supersedes all versions of a lower one. If two regions independently become the home
/// in the same epoch, the one whose name sorts first wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeVersion {
    /// Rises with each change of home.
    pub epoch: u64,
    /// The home region that produced this version.
    pub home: Region,
    /// The home's control index of the last change. It can be higher after the home was restored.
    pub version: u64,
}

impl HomeVersion {
    /// Whether both versions have the same home and epoch, so that the later one includes the earlier one.
    pub fn is_of_one_reign(&self, other: &Self) -> bool {
        (self.epoch, &self.home) == (other.epoch, &other.home)
    }
}

impl PartialOrd for HomeVersion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for HomeVersion {
    fn cmp(&self, other: &Self) -> Ordering {
        // Reversed, because the region whose name sorts first wins.
        let by_home = || other.home.cmp(&self.home);
        self.epoch.cmp(&other.epoch).then_with(by_home).then(self.version.cmp(&other.version))
    }
}

/// Where a topic was created. It is the same in every region, and differs for a topic that is deleted and created
/// again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Birth {
    /// The region that created the topic.
    pub region: Region,
    /// The group of the topic's first partition in that region. Group ids are not reused.
    pub group: GroupId,
}

/// Distinguishes the incarnations of one topic name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicIdentity {
    /// Where the topic was created. This is unique only as long as that region is not restored or reinstalled.
    pub birth: Birth,
    /// `None` where the topic is known only from a region at feature level 1.
    pub id: Option<TopicId>,
}

impl TopicIdentity {
    /// Whether both name the same topic: by id, or by birth where either has no id.
    pub fn matches(&self, other: &Self) -> bool {
        match (self.id, other.id) {
            (Some(one), Some(other)) => one == other,
            _ => self.birth == other.birth,
        }
    }
}

/// The incarnation of a topic that one region refers to when it names the topic to another, and the home that decided
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicClaim {
    /// The topic's incarnation.
    pub identity: TopicIdentity,
    /// The home of the topic's tenant, as the sending region knows it.
    pub home: Region,
    /// The epoch of that home.
    pub epoch: u64,
}

impl TopicClaim {
    /// Whether the two claims refer to different topics. Two homes of one epoch have never been in contact and so
    /// cannot have agreed on an identity; their topics of the same name count as one topic.
    pub fn contradicts(&self, other: &Self) -> bool {
        let rivals = self.epoch == other.epoch && self.home != other.home;
        !rivals && !self.identity.matches(&other.identity)
    }
}

/// The id of a listed topic, and when its settings last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRevision {
    /// See [`TopicIdentity::id`].
    pub id: Option<TopicId>,
    /// When the topic's retention or delivery policy last changed. Zero if it never has.
    pub settings_at: UnixMs,
}

/// Supplements the [`NamespaceTold`] at the same index of its list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRevision {
    /// When the namespace's policy last changed. Zero if it never has.
    pub settings_at: UnixMs,
    /// One for each of [`NamespaceTold::topics`], in the same order.
    pub topics: Vec<TopicRevision>,
}

/// The record of a replicated topic or namespace that was deleted in the home region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The namespace, within the tenant.
    pub namespace: String,
    /// The topic's name within the namespace, and its identity. `None` deletes the namespace itself, once it is
    /// empty.
    pub topic: Option<(String, TopicIdentity)>,
}

/// The fields that a link at feature level 2 adds to a [`TenantTold`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantHistory {
    /// See [`TenantDigest::changed_at`].
    pub changed_at: UnixMs,
    /// The version that the home had when it learned that it had been rolled back. It is kept until the home or the
    /// epoch changes.
    pub restored_from: Option<HomeVersion>,
    /// One for each of [`TenantTold::namespaces`], in the same order. Empty where the home is at level 1.
    pub revisions: Vec<NamespaceRevision>,
    /// The latest deletions, oldest first.
    pub deletions: Vec<Deletion>,
}

/// All of a tenant's tokens, grants and quotas, which a link at feature level 2 adds to a [`TenantTold`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantAccess {
    /// The tokens of the tenant's principals.
    pub tokens: Vec<ApiToken>,
    /// The grants on the tenant and its resources.
    pub grants: Vec<Grant>,
    /// The quotas of the tenant and its resources.
    pub quotas: Vec<(QuotaKey, Quota)>,
}

/// The replicated metadata of a topic. Each region chooses the replication factor for itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicTold {
    /// The topic's name within the namespace.
    pub topic: String,
    /// Identifies the incarnation of that name.
    pub birth: Birth,
    /// The minimum number of partitions.
    pub partitions: u32,
    /// The retention limits.
    pub retention: Retention,
    /// The delivery settings that are set on the topic itself.
    pub delivery: DeliveryPolicy,
}

/// The replicated metadata of a namespace and its topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceTold {
    /// The namespace's name within the tenant.
    pub namespace: String,
    /// The regions that receive the namespace's messages.
    pub regions: RegionSet,
    /// The regions in which its messages may be stored.
    pub allowed: RegionSet,
    /// The delivery settings for topics that do not set their own.
    pub delivery: DeliveryPolicy,
    /// Whether retention waits for unsettled messages.
    pub backlog: BacklogPolicy,
    /// The topics, ordered by name.
    pub topics: Vec<TopicTold>,
}

/// Announces the version of a tenant's metadata that a region has, so that others can tell whether they are behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantDigest {
    /// The tenant's name.
    pub tenant: String,
    /// The version that the region has applied completely.
    pub at: HomeVersion,
    /// When the home produced that version. A restored home repeats version numbers, but not their times. Zero at
    /// feature level 1.
    pub changed_at: UnixMs,
}

/// A request for a tenant's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantAsk {
    /// The tenant's name.
    pub tenant: String,
    /// The namespaces that the requesting region replicates. The response says which of them no longer replicate to
    /// it.
    pub shared: Vec<String>,
    /// A version of the same home that is newer than the digest that prompted this request, which suggests that the
    /// home was rolled back.
    pub newer: Option<HomeVersion>,
}

/// A tenant's replicated metadata, limited to what the receiving region may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantTold {
    /// The tenant's name.
    pub tenant: String,
    /// The version of this metadata.
    pub at: HomeVersion,
    /// The previous home's version from which the current home started. Later changes in the previous home are not
    /// included.
    pub base: Option<HomeVersion>,
    /// The region that the home is being moved to. It becomes the home once it has applied this metadata completely.
    pub heir: Option<Region>,
    /// Every namespace that replicates to the receiving region, ordered by name.
    pub namespaces: Vec<NamespaceTold>,
    /// Those of the `asked` namespaces that exist but no longer replicate to the receiving region.
    pub elsewhere: Vec<String>,
    /// The namespaces of the request. Nothing is implied about a namespace that is neither here nor in `namespaces`,
    /// because it may have been created since.
    pub asked: Vec<String>,
}

/// Offers a tenant's home the namespaces and topics that another region has and the home does not list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantOffer {
    /// The tenant's name.
    pub tenant: String,
    /// The home's version as the offering region knows it. The offer is valid only while this is the newest version,
    /// so that it cannot recreate something that was deleted since.
    pub at: HomeVersion,
    /// The namespaces, each with only the topics that are offered.
    pub namespaces: Vec<NamespaceTold>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(epoch: u64, home: &str, version: u64) -> HomeVersion {
        HomeVersion { epoch, home: Region::parse(home).expect("a region"), version }
    }

    #[test]
    fn home_versions_order_by_epoch_then_home_then_version() {
        let ordered = [version(1, "us", 900), version(1, "eu", 1), version(1, "eu", 2), version(2, "us", 1)];
        assert!(ordered.is_sorted());
        assert!(ordered[1].is_of_one_reign(&ordered[2]) && !ordered[0].is_of_one_reign(&ordered[1]));
    }
}
