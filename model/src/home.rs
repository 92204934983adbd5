//! Metadata with a home: what one region tells another of a tenant, and how its versions are ordered.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::topology::{BacklogPolicy, DeliveryPolicy, Retention};
use crate::{GroupId, Region, RegionSet, TopicId, UnixMs};

/// A version of a tenant's metadata. A higher epoch wins over any version of a lower one. Where two regions made
/// themselves home under one epoch, without knowing of each other, the one whose name comes first in order wins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeVersion {
    /// Counts the homes that the tenant had.
    pub epoch: u64,
    /// The region whose version it is.
    pub home: Region,
    /// The home's control index of the last change.
    pub version: u64,
}

impl HomeVersion {
    /// Whether both are versions of one home in one reign, of which the later one contains the earlier one.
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
        // Of two regions the one whose name comes first is the higher one.
        let of_homes = || other.home.cmp(&self.home);
        self.epoch.cmp(&other.epoch).then_with(of_homes).then(self.version.cmp(&other.version))
    }
}

/// Where a topic was created, and as what: the same in every region. One that was deleted and created again has another
/// birth.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Birth {
    /// The region that created it.
    pub region: Region,
    /// The group of its first partition there: never given again.
    pub group: GroupId,
}

/// Tells the incarnations of one topic name apart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicIdentity {
    /// Unique only as long as the region that created the topic is not restored or reinstalled.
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

/// Which incarnation of a topic a region means when it names the topic to another one, and by whose word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicClaim {
    /// The incarnation.
    pub identity: TopicIdentity,
    /// The home of the topic's tenant, as the region knows it.
    pub home: Region,
    /// The epoch of that home.
    pub epoch: u64,
}

impl TopicClaim {
    /// Whether the two regions mean different topics. Two homes of one epoch never heard of each other, so they could
    /// not agree on an identity, and their topics of one name count as one.
    pub fn contradicts(&self, other: &Self) -> bool {
        let rivals = self.epoch == other.epoch && self.home != other.home;
        !rivals && !self.identity.matches(&other.identity)
    }
}

/// The id of a listed topic, and the age of its settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRevision {
    /// See [`TopicIdentity::id`].
    pub id: Option<TopicId>,
    /// When its retention or delivery policy was last changed. Zero: never.
    pub settings_at: UnixMs,
}

/// Completes the [`NamespaceTold`] at the same position of its list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceRevision {
    /// When the namespace's policy was last changed. Zero: never.
    pub settings_at: UnixMs,
    /// One for each of [`NamespaceTold::topics`], in the same order.
    pub topics: Vec<TopicRevision>,
}

/// The record of a shared topic or namespace that was deleted at the home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The namespace, within the tenant.
    pub namespace: String,
    /// The topic's name within the namespace, and its identity. `None`: the namespace itself, once it is empty.
    pub topic: Option<(String, TopicIdentity)>,
}

/// What a link at feature level 2 adds to a [`TenantTold`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantHistory {
    /// See [`TenantDigest::changed_at`].
    pub changed_at: UnixMs,
    /// The version that the home had when it learned that it had been rolled back, until another reign begins.
    pub restored_from: Option<HomeVersion>,
    /// One for each of [`TenantTold::namespaces`], in the same order. Empty where the home is at level 1.
    pub revisions: Vec<NamespaceRevision>,
    /// The latest deletions, oldest first.
    pub deletions: Vec<Deletion>,
}

/// A topic as its home says it should be. How many copies it has is each region's own affair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicTold {
    /// Its name within the namespace.
    pub topic: String,
    /// Which topic of that name.
    pub birth: Birth,
    /// At least so many.
    pub partitions: u32,
    /// What is kept.
    pub retention: Retention,
    /// When its messages are delivered, as the topic itself says.
    pub delivery: DeliveryPolicy,
}

/// A namespace that replicates, with all of its topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceTold {
    /// Its name within the tenant.
    pub namespace: String,
    /// Who gets its messages.
    pub regions: RegionSet,
    /// Where they may be at all.
    pub allowed: RegionSet,
    /// When messages are delivered in topics that say nothing themselves.
    pub delivery: DeliveryPolicy,
    /// What becomes of messages that a subscription waits for when retention is to remove them.
    pub backlog: BacklogPolicy,
    /// In order of their names.
    pub topics: Vec<TopicTold>,
}

/// How far a region knows a tenant: enough to see whether another one knows more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantDigest {
    /// Its name.
    pub tenant: String,
    /// What the region has, whole.
    pub at: HomeVersion,
    /// When the home made that change. A restored home repeats version numbers, but not their times. Zero at feature
    /// level 1.
    pub changed_at: UnixMs,
}

/// What a region wants to be told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantAsk {
    /// Of this tenant.
    pub tenant: String,
    /// The namespaces that it shares as far as it knows: it is told which of them stay elsewhere now.
    pub shared: Vec<String>,
    /// A version of the same home that is newer than the digest which this answers: the home may have been rolled back.
    pub newer: Option<HomeVersion>,
}

/// Everything that a region may know of a tenant whose home is elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantTold {
    /// Its name.
    pub tenant: String,
    /// As of this version.
    pub at: HomeVersion,
    /// The version of the home before this one that this one began with. What that one did later is not in it.
    pub base: Option<HomeVersion>,
    /// The region that the home hands over to: it becomes the home once it has all of this.
    pub heir: Option<Region>,
    /// Every namespace that the told region shares, in order of their names.
    pub namespaces: Vec<NamespaceTold>,
    /// Of the namespaces that were asked about: those that are there, and no longer shared with the told region.
    pub elsewhere: Vec<String>,
    /// The namespaces that were asked about. Of others that are not listed nothing is said: they may have come since.
    pub asked: Vec<String>,
}

/// What a region has of a tenant that its home does not know, for the home to take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantOffer {
    /// Its name.
    pub tenant: String,
    /// What the region knows of the home. The offer holds while that is the newest: so what was deleted since does not
    /// come back.
    pub at: HomeVersion,
    /// With the topics that are offered alone.
    pub namespaces: Vec<NamespaceTold>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(epoch: u64, home: &str, version: u64) -> HomeVersion {
        HomeVersion { epoch, home: Region::parse(home).expect("a region"), version }
    }

    #[test]
    fn an_epoch_wins_over_any_version_and_one_of_two_homes_over_the_other() {
        let ordered = [version(1, "us", 900), version(1, "eu", 1), version(1, "eu", 2), version(2, "us", 1)];
        assert!(ordered.is_sorted());
        assert!(ordered[1].is_of_one_reign(&ordered[2]) && !ordered[0].is_of_one_reign(&ordered[1]));
    }
}
