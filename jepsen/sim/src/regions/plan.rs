//! The topology and faults that a seed chooses for a multi-region run.

use std::ops::Range;

use meridian_model::Region;
use meridian_workload::Chance;

use crate::node::Site;

const NAMES: [&str; 3] = ["ap", "eu", "us"];
/// Nodes of each region.
pub(super) const NODES: usize = 3;
/// The host that looks after the run.
pub(super) const BOSS: &str = "boss";

/// A fault. Regions are places in the list of their names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    /// Segments from the nodes of one region to those of another are lost, and those back as well, if so.
    Line { from: usize, to: usize, both_ways: bool },
    /// The node that leads most partitions of a region dies, or loses its power.
    Leader { region: usize, power: bool },
    /// So do all nodes of a region.
    Region { region: usize, power: bool },
}

impl Fault {
    /// The kind, as tables name it.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Line { both_ways: true, .. } => "line-cut",
            Self::Line { both_ways: false, .. } => "line-one-way",
            Self::Leader { power: false, .. } => "leader-kill",
            Self::Leader { power: true, .. } => "leader-power-loss",
            Self::Region { power: false, .. } => "region-kill",
            Self::Region { power: true, .. } => "region-power-loss",
        }
    }
}

/// A fault and when it is there, in milliseconds since the work began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Planned {
    pub(super) begin_ms: u64,
    pub(super) end_ms: u64,
    pub(super) fault: Fault,
}

/// What a seed decides. Hosts are numbered through: the nodes of the first region, those of the second one, and so on.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) regions: usize,
    pub(super) work_ms: u64,
    /// How long segments take within a region.
    pub(super) near_ms: (u64, u64),
    /// From one region to another.
    pub(super) far_ms: u64,
    /// How long each region's disks take for a write, in microseconds.
    disk_us: Vec<u64>,
    skew_ms: Vec<i64>,
    pub(super) random_order: bool,
    pub(super) partitions: u32,
    pub(super) pace_ms: u64,
    pub(super) faults: Vec<Planned>,
}

impl Plan {
    pub(super) fn of(seed: u64, regions: usize, work_ms: u64) -> Self {
        let whole = Chance::new(seed).fork("regions");
        let mut chance = whole.fork("plan");
        Self {
            seed,
            regions,
            work_ms,
            near_ms: (1, chance.pick(&[2, 5])),
            far_ms: chance.pick(&[5, 20, 80]),
            disk_us: (0..regions).map(|_| chance.pick(&[100, 500, 4_000])).collect(),
            skew_ms: (0..regions * NODES).map(|_| chance.between(0, 4_000) as i64 - 2_000).collect(),
            random_order: chance.percent(50),
            partitions: chance.between(1, 3) as u32,
            pace_ms: chance.pick(&[25, 60]),
            faults: schedule(&whole, regions, work_ms),
        }
    }

    /// The places of all nodes.
    pub(super) fn nodes(&self) -> Range<usize> {
        0..self.regions * NODES
    }

    /// The region of a node.
    pub(super) fn region_of(&self, place: usize) -> usize {
        place / NODES
    }

    pub(super) fn name(&self, region: usize) -> &'static str {
        NAMES[region]
    }

    /// The hosts of a region's nodes.
    pub(super) fn cluster(&self, region: usize) -> Vec<String> {
        (1..=NODES).map(|number| format!("{}-{number}", self.name(region))).collect()
    }

    /// Where the clients of a region are.
    pub(super) fn people(&self, region: usize) -> String {
        format!("{}-people", self.name(region))
    }

    /// All hosts: those of the nodes, in order of their places, and then the others.
    pub(super) fn hosts(&self) -> Vec<String> {
        let nodes = (0..self.regions).flat_map(|region| self.cluster(region));
        let people = (0..self.regions).map(|region| self.people(region));
        nodes.chain(people).chain([BOSS.to_owned()]).collect()
    }

    pub(super) fn region(&self, region: usize) -> Region {
        Region::parse(self.name(region)).unwrap_or_else(|| unreachable!("each of them is a name"))
    }

    /// The machine at a place.
    pub(super) fn site(&self, place: usize, lies: bool) -> Site {
        let region = self.region_of(place);
        Site {
            cluster: self.cluster(region),
            nth: place % NODES,
            region: Some(self.region(region)),
            disk_us: self.disk_us[region],
            disk_bytes_per_second: None,
            skew_ms: self.skew_ms[place],
            seed: format!("{}/{place}", self.seed),
            lies,
            renews_replicas: true,
            auth: None,
        }
    }
}

/// Two tracks side by side, the lines and the nodes. Within a track one fault follows the other.
fn schedule(chance: &Chance, regions: usize, work_ms: u64) -> Vec<Planned> {
    let mut faults = Vec::new();
    track(&mut faults, &mut chance.fork("lines"), work_ms, |chance| {
        let from = chance.between(0, regions as u64 - 1) as usize;
        let to = (from + chance.between(1, regions as u64 - 1) as usize) % regions;
        Fault::Line { from, to, both_ways: chance.percent(60) }
    });
    track(&mut faults, &mut chance.fork("nodes"), work_ms, |chance| {
        let (region, power) = (chance.between(0, regions as u64 - 1) as usize, chance.percent(50));
        if chance.percent(65) { Fault::Leader { region, power } } else { Fault::Region { region, power } }
    });
    faults.sort_by_key(|planned| planned.begin_ms);
    faults
}

fn track(
    faults: &mut Vec<Planned>,
    chance: &mut Chance,
    work_ms: u64,
    mut draw: impl FnMut(&mut Chance) -> Fault,
) {
    let mut at = chance.between(300, 1_500);
    while at < work_ms {
        let fault = draw(chance);
        let end_ms = (at + chance.between(100, 2_500)).min(work_ms);
        faults.push(Planned { begin_ms: at, end_ms, fault });
        at = end_ms + chance.between(200, 2_000);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_of_regions_ends_with_the_work_and_no_line_leads_back() {
        for seed in 0..500 {
            let plan = Plan::of(seed, 2 + seed as usize % 2, 8_000);
            assert_eq!(plan.hosts().len(), plan.regions * (NODES + 1) + 1);
            for planned in &plan.faults {
                assert!(planned.begin_ms <= planned.end_ms && planned.end_ms <= plan.work_ms);
                assert!(!matches!(planned.fault, Fault::Line { from, to, .. } if from == to));
            }
        }
    }
}
