//! A snapshot of the control group's geo configuration: links, namespaces and routes.

use std::collections::BTreeMap;

use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_model::feature::FeatureLevel;
use meridian_model::link::{Link, NamespaceRegions};
use meridian_model::{ClusterId, GroupId, Region, TopicName};

/// The route epoch of the default full mesh, which applies when no route table is configured.
pub const MESH_EPOCH: RouteEpoch = RouteEpoch(1);

/// The geo configuration as one node sees it. Published on a watch channel and always replaced as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Regions {
    /// The local region.
    pub here: Region,
    /// The local cluster's id.
    pub cluster: ClusterId,
    /// The local cluster's feature level.
    pub level: FeatureLevel,
    /// The number of nodes that share a link's bandwidth cap: those that can have logs to send at once. At least 1.
    pub nodes: u32,
    /// The links, by remote region.
    pub links: BTreeMap<Region, Link>,
    /// The region sets, by tenant and namespace. A namespace without an entry is not replicated.
    pub namespaces: BTreeMap<(String, String), NamespaceRegions>,
    /// The group of the first partition of each topic in these namespaces. It changes when the topic is created again.
    pub topics: BTreeMap<TopicName, GroupId>,
    /// The route table and its epoch. `None` means a full mesh under [`MESH_EPOCH`].
    pub routes: Option<(RouteEpoch, Routes)>,
}

impl Regions {
    /// Returns the region sets of the topic's namespace.
    pub fn of(&self, topic: &TopicName) -> Option<&NamespaceRegions> {
        self.namespaces.get(&(topic.tenant().to_owned(), topic.namespace().to_owned()))
    }

    /// Returns the current route epoch.
    pub fn epoch(&self) -> RouteEpoch {
        self.routes.as_ref().map_or(MESH_EPOCH, |(epoch, _)| *epoch)
    }

    /// Returns the region that sends `origin`'s messages to `destination`, or `None` if there is no such route.
    pub fn upstream<'a>(&'a self, origin: &'a Region, destination: &'a Region) -> Option<&'a Region> {
        match &self.routes {
            Some((_, routes)) => routes.upstream(origin, destination),
            None => (origin != destination).then_some(origin),
        }
    }

    /// Whether the local region sends `origin`'s messages in `topic` to region `to`.
    pub fn ships(&self, topic: &TopicName, origin: &Region, to: &Region) -> bool {
        self.goes(topic, origin, to) && self.upstream(origin, to) == Some(&self.here)
    }

    /// Whether the local region's messages in `topic` reach `to` through a third region. An earlier route may have been
    /// direct.
    pub fn leaves(&self, topic: &TopicName, to: &Region) -> bool {
        let upstream = self.upstream(&self.here, to);
        upstream.is_some_and(|upstream| *upstream != self.here) && self.goes(topic, &self.here, to)
    }

    fn goes(&self, topic: &TopicName, origin: &Region, to: &Region) -> bool {
        let Some(sets) = self.of(topic) else { return false };
        let named = [&self.here, origin, to].into_iter().all(|region| sets.regions.contains(region));
        named && sets.allowed.contains(to)
    }
}
