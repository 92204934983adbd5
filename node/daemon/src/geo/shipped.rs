//! What other regions have of the partitions led here, as retention wants to know it.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_geo_link::LinkStatus;
use meridian_machine::PartitionMachine;
use meridian_machine::control::ControlMachine;
use meridian_machine::partition::OwnLog;
use meridian_model::{GroupId, LogId, Offset, Region};
use meridian_raft::Registry;
use tokio::sync::watch;

use super::AtWork;
use crate::control_plane::ControlPlane;
use crate::destinations::Destinations;

/// By what links have heard: of what is published here, and of what this region passes on.
pub(crate) struct Shipped {
    control: Arc<ControlPlane>,
    registry: Arc<Registry>,
    at_work: watch::Receiver<Option<AtWork>>,
}

/// A log of another region, as far as it is here.
struct Foreign {
    log: LogId,
    origin: Region,
    watermark: Offset,
}

/// What a partition has.
struct Held {
    own: Vec<OwnLog>,
    foreign: Vec<Foreign>,
}

impl Held {
    fn of(machine: &PartitionMachine) -> Self {
        let foreign = machine.origins().filter(|known| !known.coverage.closed);
        let foreign = foreign.map(|known| Foreign {
            log: known.log,
            origin: known.coverage.origin.clone(),
            watermark: known.coverage.watermark,
        });
        Self { own: machine.own_logs().collect(), foreign: foreign.collect() }
    }
}

/// By origin, the regions that this one ships its messages to and waits for.
type Waited = BTreeMap<Region, Vec<Region>>;

type LinksTo = BTreeMap<Region, Arc<LinkStatus>>;

fn waited(machine: &ControlMachine, group: GroupId, held: &Held) -> Option<Waited> {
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

/// Below which offset a region has everything that was published here.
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

impl Shipped {
    pub(crate) fn new(
        control: &Arc<ControlPlane>,
        registry: &Arc<Registry>,
        at_work: watch::Receiver<Option<AtWork>>,
    ) -> Self {
        Self { control: Arc::clone(control), registry: Arc::clone(registry), at_work }
    }

    fn links(&self) -> LinksTo {
        let links = self.at_work.borrow().as_ref().map(|work| work.exits.status()).unwrap_or_default();
        links.into_iter().map(|link| (link.region.clone(), link)).collect()
    }
}

/// Logs of other regions that some region gets from here and lacks a part of, and how much of each it has.
fn lacking(held: &Held, waited: &Waited, links: &LinksTo) -> Vec<(LogId, Offset)> {
    let mut lacking = Vec::new();
    for foreign in &held.foreign {
        for region in waited.get(&foreign.origin).into_iter().flatten() {
            // What is not known yet is waited for.
            let known = links.get(region).and_then(|link| watermark(link, foreign.log)).unwrap_or_default();
            if known < foreign.watermark {
                lacking.push((foreign.log, known));
            }
        }
    }
    lacking
}

#[async_trait]
impl Destinations for Shipped {
    async fn covered(&self, group: GroupId) -> Option<Offset> {
        let replica = self.registry.get(group)?;
        let (held, end) = replica.view().partition(|machine| (Held::of(machine), machine.end()))?;
        let waited = self.control.look(|machine| waited(machine, group, &held)).flatten()?;
        if waited.is_empty() {
            return None;
        }
        let (here, links) = (self.control.look(|machine| machine.region().cloned()).flatten()?, self.links());
        let own = waited.get(&here).into_iter().flatten().map(|region| {
            // What is not known yet is waited for.
            links.get(region).and_then(|link| covered(&held.own, link)).unwrap_or_default()
        });
        let mut least = own.min().unwrap_or(end);
        for (log, known) in lacking(&held, &waited, &links) {
            let first = replica.first_beyond(log, known).await.unwrap_or(Some(Offset(0)));
            least = least.min(first.unwrap_or(end));
        }
        Some(least)
    }
}

#[cfg(test)]
mod tests {
    use meridian_geo_link::{LogStatus, Place};
    use meridian_geo_protocol::link::LinkState;
    use meridian_model::TopicName;

    use super::*;

    fn region(name: &str) -> Region {
        Region::parse(name).expect("a name")
    }

    fn link(to: &str, logs: &[(LogId, u64)]) -> (Region, Arc<LinkStatus>) {
        let log = |(log, watermark): &(LogId, u64)| LogStatus {
            place: Place { topic: TopicName::new("t", "n", "t").expect("a name"), partition: 0 },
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

    /// GEO-2: in the middle of a chain a message is kept for the next region, whoever published it.
    #[test]
    fn what_is_passed_on_is_waited_for_as_what_was_published_here() {
        let log = LogId::from_u128(7);
        let held = Held {
            own: Vec::new(),
            foreign: vec![Foreign { log, origin: region("a"), watermark: Offset(10) }],
        };
        let waited = Waited::from([(region("a"), vec![region("c"), region("d")])]);
        let lacks = |links: &[_]| lacking(&held, &waited, &links.iter().cloned().collect());
        assert_eq!(lacks(&[link("c", &[(log, 4)]), link("d", &[(log, 10)])]), [(log, Offset(4))]);
        assert_eq!(lacks(&[link("c", &[(log, 10)]), link("d", &[(log, 12)])]), []);
        let unknown = lacks(&[link("c", &[(log, 10)]), link("d", &[])]);
        assert_eq!(unknown, [(log, Offset(0))], "a new leader has not heard of it yet");
        let nobody = lacking(&held, &Waited::new(), &LinksTo::new());
        assert_eq!(nobody, [], "it goes nowhere from here");
    }
}
