//! Routes between regions: the operator's route table or, without one, a full mesh.

use std::collections::BTreeSet;

use meridian_geo_protocol::{Leg, RouteEpoch, Routes};
use meridian_machine::{CorruptState, Effect, Table};
use meridian_model::link::NamespaceRegions;
use meridian_model::{Region, RegionSet, limits};
use serde::{Deserialize, Serialize};

use super::row::Stored;
use super::{ControlDone, ControlMachine, ControlRefusal, wording};

/// The epoch of the full mesh, where no table was set.
pub const MESH_EPOCH: RouteEpoch = RouteEpoch(1);

/// The row of the route table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RouteTable {
    pub(super) epoch: RouteEpoch,
    /// In order of origin and destination.
    pub(super) legs: Vec<Leg>,
}

impl Stored for RouteTable {
    const TABLE: Table = Table::Routes;

    fn key(&self) -> Vec<u8> {
        Vec::new()
    }
}

impl RouteTable {
    pub(super) fn into_routes(self) -> Result<(RouteEpoch, Routes), CorruptState> {
        let routes = Routes::new(self.legs)
            .map_err(|_| CorruptState::row(Self::TABLE, "the route table is invalid"))?;
        Ok((self.epoch, routes))
    }
}

/// Why a batch may not be published for the regions it names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegionsError {
    /// The namespace does not replicate there.
    #[error("the namespace does not replicate to {0:?}")]
    NotReplicated(String),
    /// A route passes through a region that the batch does not name.
    #[error(transparent)]
    OmitsHop(#[from] meridian_geo_protocol::OmitsHop),
}

impl ControlMachine {
    /// The current route epoch and table. Without a table the regions form a full mesh.
    pub fn routes(&self) -> (RouteEpoch, Option<&Routes>) {
        self.routes.as_ref().map_or((MESH_EPOCH, None), |(epoch, routes)| (*epoch, Some(routes)))
    }

    /// The region that sends the messages of `origin` to `destination`, or `None` if there is no route.
    pub fn upstream<'a>(&'a self, origin: &'a Region, destination: &'a Region) -> Option<&'a Region> {
        match &self.routes {
            Some((_, routes)) => routes.upstream(origin, destination),
            None => (origin != destination).then_some(origin),
        }
    }

    /// The other regions that receive a namespace's locally published messages, directly or through relays.
    pub fn destinations_of(&self, tenant: &str, namespace: &str) -> Vec<&Region> {
        let Some(here) = self.region() else { return Vec::new() };
        let named = self.named(tenant, namespace);
        named.filter(|other| self.upstream(here, other).is_some()).collect()
    }

    /// The regions to which this one sends a namespace's messages from `origin`, which may be the local region.
    pub fn downstreams_of(&self, origin: &Region, tenant: &str, namespace: &str) -> Vec<&Region> {
        let Some(here) = self.region() else { return Vec::new() };
        let named = self.named(tenant, namespace);
        named.filter(|other| *other != here && self.upstream(origin, other) == Some(here)).collect()
    }

    fn named(&self, tenant: &str, namespace: &str) -> impl Iterator<Item = &Region> {
        let settings = self.namespace_regions(tenant, namespace);
        let only = settings.and_then(|settings| match &settings.regions {
            RegionSet::Only(named) => Some(named),
            RegionSet::Everywhere => None,
        });
        only.into_iter().flatten()
    }

    /// Checks the regions that a batch names. An empty list means the namespace's regions.
    pub fn check_named(&self, tenant: &str, namespace: &str, named: &[String]) -> Result<(), RegionsError> {
        if named.is_empty() {
            return Ok(());
        }
        let here = self.region();
        let everywhere = self.namespace_regions(tenant, namespace).map(|settings| &settings.regions);
        let known = |region: &Region| everywhere.map_or(here == Some(region), |set| set.contains(region));
        let parse = |name: &String| {
            let region = Region::parse(name).filter(known);
            region.ok_or_else(|| RegionsError::NotReplicated(name.clone()))
        };
        let set = RegionSet::Only(named.iter().map(parse).collect::<Result<_, _>>()?);
        match (here, &self.routes) {
            (Some(here), Some((_, routes))) => Ok(routes.check_set(here, &set)?),
            _ => Ok(()),
        }
    }

    pub(super) fn set_routes(
        &mut self,
        epoch: RouteEpoch,
        legs: &[Leg],
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let here = self.here()?;
        let routes = check_table(here, legs)?;
        let (present, _) = self.routes();
        if epoch <= present && !planted!(RouteEpochStays) {
            let why = format!("route epoch {present} is in force: say a higher one, not {epoch}");
            return Err(ControlRefusal::conflict(why));
        }
        let reachability = Reachability { routes: Some(&routes), ..self.reachability(here) };
        if let Some((tenant, namespace, why)) =
            self.first_stranded(&reachability).filter(|_| !planted!(RoutesStrand))
        {
            let why = format!("{why}, by this table, for the namespace {tenant}/{namespace}");
            return Err(ControlRefusal::conflict(why));
        }
        effects.push(RouteTable { epoch, legs: routes.legs().collect() }.put());
        self.routes = Some((epoch, routes));
        Ok(ControlDone::Changed)
    }

    /// The current links and routes of this region.
    pub(super) fn reachability<'a>(&'a self, here: &'a Region) -> Reachability<'a> {
        Reachability { here, linked: self.links.keys().collect(), routes: self.routes().1 }
    }

    /// The first namespace that `ways` cannot replicate, with the reason.
    pub(super) fn first_stranded(&self, reachability: &Reachability<'_>) -> Option<(&str, &str, String)> {
        self.all_namespace_regions().find_map(|(tenant, namespace, NamespaceRegions { regions, .. })| {
            reachability.check_regions(regions).err().map(|why| (tenant, namespace, why))
        })
    }
}

/// The links and routes of a region, either current or as a change would leave them.
pub(super) struct Reachability<'a> {
    here: &'a Region,
    linked: BTreeSet<&'a Region>,
    routes: Option<&'a Routes>,
}

impl Reachability<'_> {
    pub(super) fn without(mut self, region: &Region) -> Self {
        self.linked.remove(region);
        self
    }

    /// Checks that each of a namespace's regions has a route to or from this one, with the links that it needs.
    pub(super) fn check_regions(&self, regions: &RegionSet) -> Result<(), String> {
        let RegionSet::Only(named) = regions else { return Ok(()) };
        for other in named.iter().filter(|other| *other != self.here) {
            let steps = self.steps(other);
            if steps.is_empty() && !planted!(RegionOutOfReach) {
                return Err(format!("there is no route to {other} or from it"));
            }
            if let Some(step) = steps.into_iter().find(|step| !self.linked.contains(step)) {
                return Err(match step == other {
                    true => format!("there is no link to {other}: add it first"),
                    false => {
                        format!("there is no link to {step}, which is on the way to {other}: add it first")
                    }
                });
            }
        }
        let routes = self.routes.filter(|_| !planted!(SetOmitsHop));
        routes
            .map_or(Ok(()), |routes| routes.check_set(self.here, regions))
            .map_err(|omits| wording::stored_omitted_hop(&omits))
    }

    /// The neighbouring regions on the routes to and from `other`.
    fn steps<'a>(&'a self, other: &'a Region) -> Vec<&'a Region> {
        let Some(routes) = self.routes else { return vec![other] };
        let there = routes.upstream(self.here, other);
        let there = there.map(|_| routes.hops(self.here, other).last().copied().unwrap_or(other));
        there.into_iter().chain(routes.upstream(other, self.here)).collect()
    }
}

/// Checks that the table delivers every message and includes this region.
fn check_table(here: &Region, legs: &[Leg]) -> Result<Routes, ControlRefusal> {
    let ends = legs.iter().flat_map(|leg| [&leg.origin, &leg.destination, &leg.upstream]);
    let regions: BTreeSet<&Region> = ends.collect();
    if regions.len() > limits::REGIONS_MAX {
        let why = format!("they name {} regions; the most is {}", regions.len(), limits::REGIONS_MAX);
        return Err(ControlRefusal::invalid("legs", why));
    }
    if !regions.contains(here) {
        return Err(ControlRefusal::invalid(
            "legs",
            format!("none of them is about {here}, which this region is"),
        ));
    }
    Routes::new(legs.iter().cloned())
        .map_err(|error| ControlRefusal::invalid("legs", wording::stored_route_error(&error)))
}
