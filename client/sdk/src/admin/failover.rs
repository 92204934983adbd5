//! Fails over from a lost region, and fails back when it returns.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::{Offset, Region};
use meridian_proto::admin as wire;

use super::{Admin, GeoStatus, HeardLog, HomeInfo, LinkInfo, TakenOver, TopicInfo};
use crate::Error;

/// The messages of one partition that a lost region had not replicated to the local one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostTail {
    /// The topic's resource name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The local region has the log below this offset.
    pub watermark: Offset,
    /// The log's last reported end. The offsets `watermark..end` are known to be missing.
    pub end: Offset,
    /// The approximate size of the missing messages in bytes.
    pub bytes: u64,
    /// The time that the missing messages span, in milliseconds of the lost region's clock.
    pub ms: u64,
    /// The time since the last report. Anything published since then is unknown until the region returns.
    pub silent: Duration,
}

impl LostTail {
    /// Returns the number of messages known to be missing.
    pub fn messages(&self) -> u64 {
        self.end.0.saturating_sub(self.watermark.0)
    }
}

/// The result of [`Admin::fail_over`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedOver {
    /// The unreplicated messages, by topic and partition. They are not discarded, and arrive if the region returns.
    pub tail: Vec<LostTail>,
    /// Replicated partitions, as topic and number, about which no local node has had a report since it started. What
    /// they lack is unknown until the region returns.
    pub unheard: Vec<(String, u32)>,
    /// The tenants whose home moved from the lost region to the local one.
    pub homes: Vec<HomeInfo>,
    /// The replicated subscriptions that were active in the lost region and are now active here, as topic, name and
    /// result.
    pub subscriptions: Vec<(String, String, TakenOver)>,
}

impl GeoStatus {
    /// Returns the messages that `region` had not replicated here at its last report, by topic and partition.
    pub fn tail_of(&self, region: &Region) -> Vec<LostTail> {
        let heard =
            self.nodes.values().flat_map(|node| &node.heard).filter(|log| log.origin == region.name());
        let mut tails: BTreeMap<(&str, u32), LostTail> = BTreeMap::new();
        for log in heard {
            let HeardLog { topic, partition, watermark, end, bytes, ms, silent, .. } = log.clone();
            let tail = LostTail { topic, partition, watermark, end, bytes, ms, silent };
            // A stream ends when its leader changes, and each node reports the streams that ended on it.
            match tails.entry((&log.topic, partition)) {
                std::collections::btree_map::Entry::Vacant(entry) => drop(entry.insert(tail)),
                std::collections::btree_map::Entry::Occupied(mut entry) => {
                    let known = entry.get_mut();
                    let watermark = known.watermark.max(watermark);
                    if tail.silent < known.silent {
                        *known = tail;
                    }
                    known.watermark = watermark;
                }
            }
        }
        tails.into_values().collect()
    }
}

impl Admin {
    /// Marks `region` as lost, so that nothing waits for it any more, and takes over its tenant homes and active
    /// replicated subscriptions.
    ///
    /// Call it in every surviving region. The first one gets the homes and subscriptions, and the others leave them
    /// there. The call can be repeated, also after an error. Nothing is truncated: the missing messages arrive if the
    /// region returns.
    ///
    /// # Errors
    ///
    /// `NOT_FOUND` if there is no link to `region`.
    pub async fn fail_over(&self, region: &Region) -> Result<FailedOver, Error> {
        let tail = self.geo_status().await?.tail_of(region);
        self.set_region_lost(region, true).await?;
        let mut homes = Vec::new();
        for home in self.list_homes().await?.homes {
            if home.home == *region {
                homes.push(self.promote_home(&home.tenant).await?);
            }
        }
        let (mut subscriptions, mut unheard) = (Vec::new(), Vec::new());
        for tenant in self.list_tenants().await? {
            for namespace in self.list_namespaces(&tenant).await? {
                let topics = self.list_topics(&tenant, &namespace).await?;
                if self.get_namespace_regions(&tenant, &namespace).await?.regions.contains(region) {
                    unheard.extend(topics.iter().flat_map(|topic| unheard_of(topic, &tail)));
                }
                self.take_over_from(region, &topics, &mut subscriptions).await?;
            }
        }
        Ok(FailedOver { tail, unheard, homes, subscriptions })
    }

    /// Clears the lost mark of `region`, so that it is waited for again. Homes and consumers stay until they are moved.
    pub async fn fail_back(&self, region: &Region) -> Result<Option<LinkInfo>, Error> {
        self.set_region_lost(region, false).await
    }

    async fn set_region_lost(&self, region: &Region, lost: bool) -> Result<Option<LinkInfo>, Error> {
        let what = format!("mark region {region} as {}", if lost { "lost" } else { "recovered" });
        let request = wire::SetRegionLostRequest { region: region.to_string(), lost };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.set_region_lost(request).await }.boxed()
        });
        LinkInfo::changed(response.await?.link)
    }

    async fn take_over_from(
        &self,
        region: &Region,
        topics: &[TopicInfo],
        taken: &mut Vec<(String, String, TakenOver)>,
    ) -> Result<(), Error> {
        for topic in topics {
            let name = topic.name.resource();
            for known in self.list_subscriptions(&name).await? {
                if !known.settings.replicated {
                    continue;
                }
                let described = self.get_subscription(&name, &known.name).await?;
                let active = |found: &super::StandingInfo| {
                    let status = found.standing.as_ref().ok()?.as_ref()?;
                    status.shared.as_ref()?.active_region.clone()
                };
                if described.partitions.iter().filter_map(active).any(|active| active == *region) {
                    let done = self.take_over_subscription(&name, &known.name).await?;
                    taken.push((name.clone(), known.name, done));
                }
            }
        }
        Ok(())
    }
}

/// The partitions of `topic` that have no entry in `tail`.
fn unheard_of(topic: &TopicInfo, tail: &[LostTail]) -> Vec<(String, u32)> {
    let name = topic.name.resource();
    let partitions = topic.partitions.iter().map(|partition| partition.partition);
    let unheard = partitions
        .filter(|partition| !tail.iter().any(|known| (&known.topic, known.partition) == (&name, *partition)));
    unheard.map(|partition| (name.clone(), partition)).collect()
}

#[cfg(test)]
mod tests {
    use meridian_model::NodeId;

    use super::*;
    use crate::admin::NodeLinks;

    fn heard(partition: u32, watermark: u64, end: u64, silent: u64) -> HeardLog {
        HeardLog {
            topic: "t".into(),
            partition,
            origin: "us".into(),
            watermark: Offset(watermark),
            end: Offset(end),
            silent: Duration::from_secs(silent),
            ..HeardLog::default()
        }
    }

    #[test]
    fn lost_tail_uses_latest_report() {
        let node = |heard| NodeLinks { heard, ..NodeLinks::default() };
        let elsewhere = HeardLog { origin: "ap".into(), ..heard(0, 0, 90, 1) };
        let nodes = [
            (NodeId(1), node(vec![heard(0, 8, 9, 30), heard(1, 5, 5, 30), elsewhere])),
            (NodeId(2), node(vec![heard(0, 7, 12, 3)])),
        ];
        let status = GeoStatus { nodes: nodes.into(), ..GeoStatus::default() };
        let tail = status.tail_of(&Region::parse("us").expect("a region"));
        let said: Vec<_> =
            tail.iter().map(|tail| (tail.partition, tail.messages(), tail.silent.as_secs())).collect();
        assert_eq!(said, [(0, 4, 3), (1, 0, 30)]);
    }
}
