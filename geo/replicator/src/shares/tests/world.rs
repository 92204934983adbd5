//! Three regions with real control state machines and planners, on a network that delays, drops and repeats messages.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_control::{
    ControlChange, ControlCommand, ControlDone, ControlMachine, ControlRefusal, HomeAction, ReceivedMetadata,
};
use meridian_machine::EntryId;
use meridian_model::feature::FeatureLevel;
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::quota::{QuotaKey, QuotaKind, QuotaScope, Share};
use meridian_model::topology::{NodeAddresses, NodeRecord};
use meridian_model::{ClusterId, Incarnation, NodeId, Region, RegionSet, ReplicaId, UnixMs};
use tokio::time::Instant;

use super::super::planner::{ENTRY_INTERVAL, Planner};
use super::super::{Lease, Report};

pub(super) const EU: usize = 0;
pub(super) const US: usize = 1;
pub(super) const AP: usize = 2;
const TENANT: &str = "default";
const STEPS_PER_SECOND: u32 = 4;

pub(super) fn region(index: usize) -> Region {
    Region::parse(["eu", "us", "ap"][index]).expect("a region")
}

pub(super) fn key() -> QuotaKey {
    QuotaKey { resource: TENANT.parse().expect("a resource"), kind: QuotaKind::PublishBytes }
}

pub(super) fn set_limit(value: Option<(u64, QuotaScope)>) -> ControlChange {
    let QuotaKey { resource, kind } = key();
    ControlChange::SetQuotas { resource, changes: vec![(kind, value)], request_id: String::new() }
}

pub(super) fn replicate(regions: &[usize]) -> ControlChange {
    ControlChange::SetNamespaceRegions {
        tenant: TENANT.into(),
        namespace: "default".into(),
        regions: RegionSet::Only(regions.iter().copied().map(region).collect()),
        allowed: RegionSet::Everywhere,
        expected_version: None,
        request_id: String::new(),
    }
}

pub(super) fn act_on_home(act: HomeAction) -> ControlChange {
    ControlChange::ActOnHome { tenant: TENANT.into(), act, request_id: String::new() }
}

fn formation(index: usize) -> Vec<ControlChange> {
    let node = NodeRecord {
        node: NodeId(1),
        incarnation: Incarnation::from_u128(1),
        addresses: NodeAddresses { client: "node:1".into(), raft: "node:2".into() },
        zone: "zone".into(),
        control_replica: ReplicaId(1),
    };
    let (cluster, level) = (ClusterId::from_u128(index as u128 + 1), FeatureLevel::LATEST);
    let form = ControlChange::FormAtLevel { cluster, name: "test".into(), nodes: vec![node], level };
    let link = |other: usize| {
        let link = Link {
            region: region(other),
            endpoints: vec!["other.example:7175".into()],
            tokens: LinkTokens::default(),
            bytes_per_second: None,
            paused: false,
            ship_from: ShipFrom::Retained,
            version: 0,
        };
        ControlChange::PutLink { link: Box::new(link), expected_version: None, request_id: String::new() }
    };
    let links = (0..3).filter(|other| *other != index).map(link);
    [form, ControlChange::NameRegion { region: region(index) }].into_iter().chain(links).collect()
}

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) machine: ControlMachine,
    pub(super) planner: Planner,
    pub(super) demand: Share,
    pub(super) is_cut_off: bool,
    raft_term: u64,
    /// Earlier shares, each with the time until which nodes may use it.
    node_leases: Vec<(Instant, Share)>,
    proposed_at: Option<Instant>,
}

#[derive(Clone)]
enum Message {
    Reports { from: usize, home: usize, reports: Vec<Report> },
    Leases { home: usize, to: usize, leases: Vec<Lease> },
    Entry { at: usize, change: Box<ControlChange> },
}

pub(super) struct World {
    pub(super) clusters: [Cluster; 3],
    pub(super) now: Instant,
    /// The state of a random generator. Without it, messages take one step and none is lost.
    pub(super) faults: Option<u64>,
    /// How long nodes go on using a share that their region no longer holds.
    pub(super) node_lease: Duration,
    /// The most that all regions together could use at any moment.
    pub(super) peak: u32,
    pub(super) entries: u32,
    in_flight: Vec<(Instant, Message)>,
}

impl World {
    /// Linked regions that share nothing.
    pub(super) fn linked() -> Self {
        let mut world = Self {
            clusters: Default::default(),
            now: Instant::now(),
            faults: None,
            node_lease: Duration::from_secs(3),
            peak: 0,
            entries: 0,
            in_flight: Vec::new(),
        };
        for at in 0..3 {
            formation(at).into_iter().for_each(|change| world.ok(at, change));
        }
        world
    }

    /// All regions know a global limit whose home is `EU`, and none has a lease.
    pub(super) fn new() -> Self {
        let mut world = Self::linked();
        world.ok(EU, replicate(&[EU, US, AP]));
        world.ok(EU, set_limit(Some((1_000, QuotaScope::Global))));
        world.send_metadata(EU, US);
        world.send_metadata(EU, AP);
        world.clusters.iter_mut().for_each(|cluster| cluster.node_leases.clear());
        world
    }

    pub(super) fn apply(&mut self, at: usize, change: ControlChange) -> Result<ControlDone, ControlRefusal> {
        let cluster = &mut self.clusters[at];
        cluster.node_leases.push((self.now + self.node_lease, cluster.machine.region_share(&key())));
        let entry = EntryId { term: cluster.raft_term, index: cluster.machine.last_applied().index + 1 };
        let command = ControlCommand { stamp: UnixMs(1_000 + entry.index), change };
        cluster.machine.apply(entry, &command, &mut Vec::new()).result
    }

    pub(super) fn ok(&mut self, at: usize, change: ControlChange) {
        self.apply(at, change).expect("accepted");
    }

    pub(super) fn change_leader(&mut self, at: usize) {
        let cluster = &mut self.clusters[at];
        (cluster.planner, cluster.raft_term) = (Planner::default(), cluster.raft_term + 1);
        let entry = EntryId { term: cluster.raft_term, index: cluster.machine.last_applied().index + 1 };
        cluster.machine.skip(entry, &mut Vec::new());
    }

    pub(super) fn shares(&self) -> [u32; 3] {
        self.clusters.each_ref().map(|cluster| cluster.machine.region_share(&key()).0)
    }

    pub(super) fn set_demands(&mut self, demands: [u32; 3]) {
        self.clusters.iter_mut().zip(demands).for_each(|(cluster, demand)| cluster.demand = Share(demand));
    }

    pub(super) fn run(&mut self, seconds: u32) {
        for step in 0..seconds * STEPS_PER_SECOND {
            self.now += Duration::from_secs(1) / STEPS_PER_SECOND;
            let (now, in_flight) = (self.now, std::mem::take(&mut self.in_flight));
            let (due, later): (Vec<_>, Vec<_>) = in_flight.into_iter().partition(|(at, _)| *at <= now);
            self.in_flight = later;
            due.into_iter().for_each(|(_, message)| self.deliver(message));
            let at = (step % STEPS_PER_SECOND) as usize;
            if at < 3 {
                self.round(at);
                let to = (at + 1 + (step / STEPS_PER_SECOND) as usize % 2) % 3;
                if self.draw(3) == 0 {
                    self.send_metadata(at, to);
                }
            }
            let in_use = |cluster: &mut Cluster| {
                cluster.node_leases.retain(|(until, _)| now < *until);
                let earlier = cluster.node_leases.iter().map(|(_, share)| *share);
                earlier.fold(cluster.machine.region_share(&key()), Share::max).0
            };
            self.peak = self.peak.max(self.clusters.iter_mut().map(in_use).sum());
        }
    }

    fn round(&mut self, at: usize) {
        let (cluster, now) = (&mut self.clusters[at], self.now);
        let plan = cluster.planner.plan(&cluster.machine, &BTreeMap::from([(key(), cluster.demand)]), now);
        if let Some(change) = plan.change {
            assert!(cluster.proposed_at.replace(now).is_none_or(|last| now - last >= ENTRY_INTERVAL));
            self.entries += 1;
            self.send(Message::Entry { at, change: Box::new(change) });
        }
        for (home, reports) in plan.reports {
            let home = (0..3).find(|index| region(*index) == home).expect("one of the regions");
            self.send(Message::Reports { from: at, home, reports });
        }
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::Entry { at, change } => self.ok(at, *change),
            Message::Reports { from, home, reports } if self.are_connected(from, home) => {
                let Cluster { machine, planner, .. } = &mut self.clusters[home];
                let leases = planner.respond(machine, &region(from), reports, self.now);
                self.send(Message::Leases { home, to: from, leases });
            }
            Message::Leases { home, to, leases } if self.are_connected(home, to) => {
                self.clusters[to].planner.receive(&region(home), leases);
            }
            Message::Reports { .. } | Message::Leases { .. } => {}
        }
    }

    fn send(&mut self, message: Message) {
        let copies = [1, 1, 1, 1, 0, 2][self.draw(6)];
        for _ in 0..copies {
            let delay_ms = [0, 0, 0, 500, 1_500, 4_000, 9_000, 20_000][self.draw(8)];
            self.in_flight.push((self.now + Duration::from_millis(delay_ms), message.clone()));
        }
    }

    /// A number below `bound`; 0 without faults.
    fn draw(&mut self, bound: usize) -> usize {
        let Some(state) = &mut self.faults else { return 0 };
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (*state >> 33) as usize % bound
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        !self.clusters[one].is_cut_off && !self.clusters[other].is_cut_off
    }

    fn send_metadata(&mut self, from: usize, to: usize) {
        if !self.are_connected(from, to) {
            return;
        }
        let (source, target, level) =
            (&self.clusters[from].machine, &self.clusters[to].machine, FeatureLevel::LATEST);
        let asks = target.asks(&region(from), &source.digests(&region(to), level), level);
        let Some((told, history)) = asks.first().and_then(|ask| source.tell(&region(to), ask, level)) else {
            return;
        };
        let access = source.access_for(&told, level);
        let received = ReceivedMetadata { from: region(from), told, history, access, seen_behind: false };
        let change = target.follow_command(received, 1, 0);
        // Refused if the target already has this version.
        drop(self.apply(to, change));
    }
}
