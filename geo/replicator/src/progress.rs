//! Tells retention how far other regions have replicated the partitions that this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_cluster::control_plane::ControlPlane;
use meridian_cluster::destinations::Destinations;
use meridian_control::ControlMachine;
use meridian_geo_link::LinkStatus;
use meridian_machine::PartitionMachine;
use meridian_machine::partition::OwnLog;
use meridian_model::{GroupId, LogId, Offset, Region};
use meridian_replica::{AsPartition, Replicas};
use tokio::sync::watch;

use crate::ActiveLinks;

/// Replication progress as reported by the links, for both locally published and relayed messages.
pub struct ReplicationProgress {
    control: Arc<ControlPlane>,
    registry: Arc<Replicas>,
    active_links: watch::Receiver<Option<ActiveLinks>>,
}

/// A log from another region, with its watermark in this partition.
struct ForeignLog {
    log: LogId,
    origin: Region,
    watermark: Offset,
}

/// The logs that a partition holds.
struct PartitionLogs {
    own: Vec<OwnLog>,
    foreign: Vec<ForeignLog>,
}

impl PartitionLogs {
    fn of(machine: &PartitionMachine) -> Self {
        let foreign = machine.origins().filter(|known| !known.coverage.closed);
        let foreign = foreign.map(|known| ForeignLog {
            log: known.log,
            origin: known.coverage.origin.clone(),
            watermark: known.coverage.watermark,
        });
        Self { own: machine.own_logs().collect(), foreign: foreign.collect() }
    }
}

/// For each origin, the downstream regions that retention waits for.
type RetentionHold = BTreeMap<Region, Vec<Region>>;

type LinksTo = BTreeMap<Region, Arc<LinkStatus>>;

fn waited(machine: &ControlMachine, group: GroupId, held: &PartitionLogs) -> Option<RetentionHold> {
    let here = machine.region()?;
    let (topic, _) = machine.group(group)?;
    let to = |origin: &Region| {
        let regions = machine.downstreams_of(origin, topic.name.tenant(), topic.name.namespace());
        let waited_for = regions.into_iter().filter(|region| machine.lost_since(region).is_none());
        waited_for.cloned().collect::<Vec<_>>()
    };
    let origins = held.foreign.iter().map(|foreign| &foreign.origin).chain([here]);
    let all = origins.map(|origin| (origin.clone(), to(origin)));
    Some(all.filter(|(_, regions)| !regions.is_empty()).collect())
}

/// The offset below which a region has every message that was published here.
fn covered(logs: &[OwnLog], link: &LinkStatus) -> Option<Offset> {
    for own in logs {
        let known = watermark(link, own.log)?;
        if !own.sealed || known < own.end {
            return Some(known.max(own.base));
        }
    }
    None
}

fn watermark(link: &LinkStatus, log: LogId) -> Option<Offset> {
    link.logs.iter().find(|known| known.log == log).map(|known| known.watermark)
}

impl ReplicationProgress {
    /// Creates the view. `active_links` holds `None` while the links are not running.
    pub fn new(
        control: &Arc<ControlPlane>,
        registry: &Arc<Replicas>,
        active_links: watch::Receiver<Option<ActiveLinks>>,
    ) -> Self {
        Self { control: Arc::clone(control), registry: Arc::clone(registry), active_links }
    }

    fn links(&self) -> LinksTo {
        let links = self.active_links.borrow().as_ref().map(|work| work.senders.status()).unwrap_or_default();
        links.into_iter().map(|link| (link.region.clone(), link)).collect()
    }
}

/// The relayed logs that a downstream region has not fully received, each with that region's watermark.
fn lacking(held: &PartitionLogs, waited: &RetentionHold, links: &LinksTo) -> Vec<(LogId, Offset)> {
    let mut lacking = Vec::new();
    for foreign in &held.foreign {
        for region in waited.get(&foreign.origin).into_iter().flatten() {
            // An unknown watermark counts as zero, so retention waits.
            let known = links.get(region).and_then(|link| watermark(link, foreign.log)).unwrap_or_default();
            if known < foreign.watermark {
                lacking.push((foreign.log, known));
            }
        }
    }
    lacking
}

#[async_trait]
impl Destinations for ReplicationProgress {
    async fn covered(&self, group: GroupId) -> Option<Offset> {
        let replica = self.registry.get(group)?;
        let (held, end) = replica.view().partition(|machine| (PartitionLogs::of(machine), machine.end()))?;
        let waited = self.control.with_state(|machine| waited(machine, group, &held)).flatten()?;
        if waited.is_empty() {
            return None;
        }
        let (here, links) =
            (self.control.with_state(|machine| machine.region().cloned()).flatten()?, self.links());
        let own = waited.get(&here).into_iter().flatten().map(|region| {
            // An unknown watermark counts as zero, so retention waits.
            links.get(region).and_then(|link| covered(&held.own, link)).unwrap_or_default()
        });
        let mut least = own.min().unwrap_or(end);
        for (log, known) in lacking(&held, &waited, &links) {
            let first = replica.partition().first_beyond(log, known).await.unwrap_or(Some(Offset(0)));
            least = least.min(first.unwrap_or(end));
        }
        Some(least)
    }
}

#[cfg(test)]
mod tests {
    use meridian_geo_link::{LogStatus, PartitionName};
    use meridian_geo_protocol::link::LinkState;
    use meridian_model::TopicName;

    use super::*;

    fn region(name: &str) -> Region {
        Region::parse(name).expect("a name")
    }

    fn link(to: &str, logs: &[(LogId, u64)]) -> (Region, Arc<LinkStatus>) {
        let log = |(log, watermark): &(LogId, u64)| LogStatus {
            place: PartitionName { topic: TopicName::new("t", "n", "t").expect("a name"), partition: 0 },
            log: *log,
            origin: region("a"),
            watermark: Offset(*watermark),
            end: Offset(10),
            lag: Default::default(),
            stalled: None,
            detail: None,
            diverged: false,
            shipped_bytes: 0,
        };
        let status = LinkStatus {
            region: region(to),
            state: LinkState::Shipping,
            healthy: true,
            throttled: false,
            stalled: None,
            detail: None,
            endpoint: None,
            level: None,
            shipped_bytes: 0,
            bytes_per_second: 0,
            logs: logs.iter().map(log).collect(),
        };
        (region(to), Arc::new(status))
    }

    /// GEO-2: a region in the middle of a chain retains a message for the next region, whatever its origin.
    #[test]
    fn retention_waits_for_relayed_messages() {
        let log = LogId::from_u128(7);
        let held = PartitionLogs {
            own: Vec::new(),
            foreign: vec![ForeignLog { log, origin: region("a"), watermark: Offset(10) }],
        };
        let waited = RetentionHold::from([(region("a"), vec![region("c"), region("d")])]);
        let lacks = |links: &[_]| lacking(&held, &waited, &links.iter().cloned().collect());
        assert_eq!(lacks(&[link("c", &[(log, 4)]), link("d", &[(log, 10)])]), [(log, Offset(4))]);
        assert_eq!(lacks(&[link("c", &[(log, 10)]), link("d", &[(log, 12)])]), []);
        let unknown = lacks(&[link("c", &[(log, 10)]), link("d", &[])]);
        assert_eq!(unknown, [(log, Offset(0))], "a new leader does not know the watermark yet");
        let nobody = lacking(&held, &RetentionHold::new(), &LinksTo::new());
        assert_eq!(nobody, [], "there is no downstream region");
    }
}
