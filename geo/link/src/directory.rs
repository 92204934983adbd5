//! What the control group says of regions, as of one moment.

use std::collections::BTreeMap;

use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_model::feature::FeatureLevel;
use meridian_model::link::{Link, NamespaceRegions};
use meridian_model::{ClusterId, GroupId, Region, TopicName};

/// The epoch of the full mesh, which holds where no table of routes was given.
pub const MESH_EPOCH: RouteEpoch = RouteEpoch(1);

/// What a node knows of its own region and of others. Watched: a new value replaces the old one as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions {
    /// This one.
    pub here: Region,
    /// The cluster that it is.
    pub cluster: ClusterId,
    /// The feature level of that cluster.
    pub level: FeatureLevel,
    /// Among so many nodes the cap of a link is divided, at least one: as many as can have something to ship at once.
    pub nodes: u32,
    /// Links to others.
    pub links: BTreeMap<Region, Link>,
    /// Where messages go, by tenant and namespace. A namespace that is not there goes nowhere.
    pub namespaces: BTreeMap<(String, String), NamespaceRegions>,
    /// The group of the first partition of each topic in these namespaces. It changes when the topic is created again.
    pub topics: BTreeMap<TopicName, GroupId>,
    /// `None`: each region ships to each other one, under [`MESH_EPOCH`].
    pub routes: Option<(RouteEpoch, Routes)>,
}

impl Regions {
    /// Where the messages of a topic go.
    pub fn of(&self, topic: &TopicName) -> Option<&NamespaceRegions> {
        self.namespaces.get(&(topic.tenant().to_owned(), topic.namespace().to_owned()))
    }

    /// The epoch of the routes in force.
    pub fn epoch(&self) -> RouteEpoch {
        self.routes.as_ref().map_or(MESH_EPOCH, |(epoch, _)| *epoch)
    }

    /// Who ships the messages of an origin to a destination. `None`: they do not go there.
    pub fn upstream<'a>(&'a self, origin: &'a Region, destination: &'a Region) -> Option<&'a Region> {
        match &self.routes {
            Some((_, routes)) => routes.upstream(origin, destination),
            None => (origin != destination).then_some(origin),
        }
    }

    /// Whether this region ships the messages of an origin, in a topic, to another region.
    pub fn ships(&self, topic: &TopicName, origin: &Region, to: &Region) -> bool {
        self.goes(topic, origin, to) && self.upstream(origin, to) == Some(&self.here)
    }

    /// Whether the messages of this region, in a topic, get to another one by a third. They may have gone straight
    /// before.
    pub fn leaves(&self, topic: &TopicName, to: &Region) -> bool {
        let upstream = self.upstream(&self.here, to);
        upstream.is_some_and(|upstream| *upstream != self.here) && self.goes(topic, &self.here, to)
    }

    fn goes(&self, topic: &TopicName, origin: &Region, to: &Region) -> bool {
        let Some(said) = self.of(topic) else { return false };
        let named = [&self.here, origin, to].into_iter().all(|region| said.regions.contains(region));
        named && said.allowed.contains(to)
    }
}
