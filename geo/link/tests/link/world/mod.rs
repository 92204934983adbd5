//! Several regions in one process, with paused time.
#![allow(dead_code, reason = "each test binary uses a part")]

pub(crate) mod dice;
pub(crate) mod region;
pub(crate) mod subscriptions;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_api::{Origins, ReadCommitted};
use meridian_geo_link::{PartitionName, Regions};
use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_model::feature::FeatureLevel;
use meridian_model::link::{Link, LinkTokens, NamespaceRegions, ShipFrom};
use meridian_model::{ClusterId, Region, RegionSet};

use self::region::TestRegion;
use self::wire::Wire;

pub(crate) fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

pub(crate) struct World {
    pub(crate) regions: BTreeMap<String, TestRegion>,
    pub(crate) wire: Arc<Wire>,
    pub(crate) names: Vec<Region>,
    /// The routes that the regions switch to during the schedule.
    pub(crate) next_routes: Option<(RouteEpoch, Routes)>,
}

pub(crate) fn link(to: &Region, nodes: usize) -> Link {
    let believed = vec![*blake3_of("secret")];
    Link {
        region: to.clone(),
        endpoints: (0..nodes).map(|node| node.to_string()).collect(),
        tokens: LinkTokens { shown: "secret".into(), believed },
        bytes_per_second: None,
        paused: false,
        ship_from: ShipFrom::Retained,
        version: 1,
    }
}

fn blake3_of(text: &str) -> Box<[u8; 32]> {
    Box::new(*blake3::hash(text.as_bytes()).as_bytes())
}

impl World {
    /// Creates fully linked regions of `nodes` nodes each, with namespace `n` replicated to all of them.
    pub(crate) fn new(seed: u64, names: &[&str], nodes: usize, routes: Option<Routes>) -> Self {
        let wire = Wire::new(seed);
        let names: Vec<Region> = names.iter().map(|name| region(name)).collect();
        let everywhere = RegionSet::only(&names);
        let said = NamespaceRegions { regions: everywhere.clone(), allowed: everywhere, version: 1 };
        let mut regions = BTreeMap::new();
        for (number, here) in names.iter().enumerate() {
            let others = names.iter().filter(|other| *other != here);
            let told = Regions {
                here: here.clone(),
                cluster: ClusterId::from_u128(number as u128 + 1),
                level: FeatureLevel::LATEST,
                nodes: nodes as u32,
                links: others.map(|other| (other.clone(), link(other, nodes))).collect(),
                namespaces: BTreeMap::from([(("default".to_owned(), "n".to_owned()), said.clone())]),
                topics: BTreeMap::new(),
                routes: routes.clone().map(|routes| (RouteEpoch(2), routes)),
            };
            let region = TestRegion::new(told, nodes, &wire, number as u64 + 1);
            regions.insert(here.name().to_owned(), region);
        }
        Self { regions, wire, names, next_routes: None }
    }

    pub(crate) fn at(&mut self, name: &str) -> &mut TestRegion {
        self.regions.get_mut(name).expect("a region")
    }

    pub(crate) fn everywhere(&self) -> RegionSet {
        RegionSet::only(&self.names)
    }

    /// The same partition in every region.
    pub(crate) fn create(&mut self, place: &PartitionName) {
        let everywhere = self.everywhere();
        for region in self.regions.values_mut() {
            region.create(place, &everywhere);
        }
    }

    /// Returns the watermark in region `here` of the partition's log in region `of`.
    pub(crate) fn covered(&self, here: &str, of: &str, place: &PartitionName) -> u64 {
        let (here, of) = (&self.regions[here], &self.regions[of]);
        let log = of.shared.log.bounds(of.group(place)).expect("here").log;
        here.shared.log.origin(here.group(place), log).map_or(0, |origin| origin.coverage.watermark.0)
    }

    pub(crate) fn end(&self, of: &str, place: &PartitionName) -> u64 {
        let of = &self.regions[of];
        of.shared.log.bounds(of.group(place)).expect("here").end.0
    }

    /// Whether every region has caught up with all of its origins.
    pub(crate) fn is_even(&self, places: &[PartitionName]) -> bool {
        let names: Vec<&String> = self.regions.keys().collect();
        names.iter().all(|here| {
            let others = names.iter().filter(|of| self.regions[*here].gets(&region(of)));
            let mut each = others.flat_map(|of| places.iter().map(move |place| (of, place)));
            each.all(|(of, place)| self.covered(here, of, place) == self.end(of, place))
        })
    }
}

/// Waits for a condition, for up to five minutes of simulated time.
pub(crate) async fn until(what: &str, mut met: impl FnMut() -> bool) {
    for _ in 0..30_000 {
        if met() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it never came to this: {what}");
}
