//! The model of regions, links and routes.

use std::collections::{BTreeMap, BTreeSet};

use meridian_geo_protocol::Leg;
use meridian_model::link::{Link, NamespaceRegions};
use meridian_model::{Region, RegionSet};

use super::{Model, Refused, Verdict, refuse};
use crate::ControlDone;
use crate::tests::coverage::{Coverage, Met};

/// Who ships to whom, by (origin, destination).
pub(in crate::tests) type Table = BTreeMap<(Region, Region), Region>;

/// The regions from an origin to a destination, that one first and without the origin. Where it never gets to the
/// origin, or goes round: nothing.
fn path(table: &Table, origin: &Region, destination: &Region) -> Option<Vec<Region>> {
    let mut path = vec![destination.clone()];
    loop {
        let up = table.get(&(origin.clone(), path.last()?.clone()))?;
        match up == origin {
            true => return Some(path),
            false if path.contains(up) => return None,
            false => path.push(up.clone()),
        }
    }
}

/// The table of these lines. `None`: messages would arrive twice, or never.
fn table_of(legs: &[Leg]) -> Option<Table> {
    let mut table = Table::new();
    for Leg { origin, destination, upstream } in legs {
        let twice = table.insert((origin.clone(), destination.clone()), upstream.clone()).is_some();
        if twice || destination == origin || destination == upstream {
            return None;
        }
    }
    table.keys().all(|(origin, destination)| path(&table, origin, destination).is_some()).then_some(table)
}

/// Why the messages of a namespace with these regions do not get where they should.
fn stranded(
    here: &Region,
    linked: &BTreeSet<&Region>,
    table: Option<&Table>,
    named: &BTreeSet<Region>,
) -> Option<Met> {
    for other in named.iter().filter(|other| *other != here) {
        let Some(table) = table else {
            if !linked.contains(other) {
                return Some(Met::RegionsWithoutLink);
            }
            continue;
        };
        let there = path(table, here, other).and_then(|path| path.last().cloned());
        let back = table.get(&(other.clone(), here.clone())).cloned();
        if there.is_none() && back.is_none() {
            return Some(Met::RegionsWithoutRoute);
        }
        if let Some(step) = there.into_iter().chain(back).find(|step| !linked.contains(step)) {
            return Some(if step == *other {
                Met::RegionsWithoutLink
            } else {
                Met::RegionsWithoutLinkBetween
            });
        }
    }
    let all = |path: Vec<Region>| path.iter().all(|hop| named.contains(hop));
    let whole = |other: &Region| table.and_then(|table| path(table, here, other)).is_none_or(all);
    (!named.iter().all(whole)).then_some(Met::RegionsOmitHop)
}

fn is_endpoint(text: &str) -> bool {
    matches!(text, "us-1:7175" | "[::1]:65535" | "10.0.0.1:1")
}

/// What is wrong with a link, whatever else there is.
fn fault(here: &Region, link: &Link) -> Option<(Met, &'static str)> {
    let Link { endpoints, tokens, .. } = link;
    match () {
        () if link.region == *here => Some((Met::LinkToItself, "region")),
        () if endpoints.is_empty() => Some((Met::LinkNoEndpoints, "endpoints")),
        () if endpoints.len() > 16 => Some((Met::LinkTooManyEndpoints, "endpoints")),
        () if !endpoints.iter().all(|endpoint| is_endpoint(endpoint)) => {
            Some((Met::LinkBadEndpoint, "endpoints"))
        }
        () if tokens.shown.len() > 256 => Some((Met::LinkLongToken, "token")),
        () if tokens.shown.contains(' ') => Some((Met::LinkTokenWithSpace, "token")),
        () if tokens.believed.len() > 2 => Some((Met::LinkTooManyTokens, "accepted_tokens")),
        () if link.bytes_per_second == Some(0) => Some((Met::LinkNoBytes, "bytes_per_second")),
        () => None,
    }
}

impl Model {
    pub(super) fn name_region(&mut self, region: &Region, met: &mut Coverage) -> Verdict {
        match &self.region {
            Some(named) if named == region => met.met(Met::RegionNamedAgain),
            Some(_) => return refuse(met, Met::RegionNamedOtherwise, Refused::Conflict),
            None => met.met(Met::RegionNamed),
        }
        self.region = Some(region.clone());
        Ok(ControlDone::Changed)
    }

    fn here(&self, met: &mut Coverage) -> Result<Region, Refused> {
        if self.region.is_none() {
            met.met(Met::InNoRegion);
        }
        self.region.clone().ok_or(Refused::Conflict)
    }

    pub(super) fn put_link(&mut self, link: &Link, expected: Option<u64>, met: &mut Coverage) -> Verdict {
        let here = self.here(met)?;
        if let Some((what, field)) = fault(&here, link) {
            return refuse(met, what, Refused::Invalid(field));
        }
        let resource = format!("links/{}", link.region);
        match self.links.get(&link.region) {
            Some(_) if expected == Some(0) => {
                return refuse(met, Met::LinkAddedTwice, Refused::Exists(resource));
            }
            Some(known) if expected.is_some_and(|expected| expected != known.version) => {
                return refuse(met, Met::LinkOtherVersion, Refused::Conflict);
            }
            Some(known) if known.ship_from != link.ship_from => {
                return refuse(met, Met::LinkShipsFromElsewhere, Refused::Conflict);
            }
            Some(_) => {
                met.met(if expected.is_some() { Met::LinkChangedAsExpected } else { Met::LinkChanged })
            }
            None if expected.is_some_and(|expected| expected > 0) => {
                return refuse(met, Met::LinkChangeUnknown, Refused::NotFound(resource));
            }
            None if self.links.len() == self.bounds.links_max => {
                let refused = Refused::Limit("links", self.bounds.links_max as u64);
                return refuse(met, Met::LinksAtLimit, refused);
            }
            None => met.met(if expected.is_some() { Met::LinkAddedAsNew } else { Met::LinkAdded }),
        }
        let link = Link { version: self.at.index, ..link.clone() };
        self.links.insert(link.region.clone(), link);
        Ok(ControlDone::Changed)
    }

    pub(super) fn remove_link(
        &mut self,
        region: &Region,
        expected: Option<u64>,
        met: &mut Coverage,
    ) -> Verdict {
        let Some(known) = self.links.get(region) else {
            return refuse(met, Met::LinkRemoveUnknown, Refused::NotFound(format!("links/{region}")));
        };
        if expected.is_some_and(|expected| expected != known.version) {
            return refuse(met, Met::LinkRemoveOtherVersion, Refused::Conflict);
        }
        let here = self.here(met)?;
        let linked: BTreeSet<_> = self.links.keys().filter(|other| *other != region).collect();
        let table = self.routes.as_ref().map(|(_, table)| table);
        if self
            .region_settings
            .values()
            .any(|settings| stranded(&here, &linked, table, named(settings)).is_some())
        {
            return refuse(met, Met::LinkNeeded, Refused::Conflict);
        }
        met.met(Met::LinkRemoved);
        self.links.remove(region);
        Ok(ControlDone::Changed)
    }

    pub(super) fn set_regions(
        &mut self,
        (tenant, namespace): (&str, &str),
        (regions, allowed): (&RegionSet, &RegionSet),
        expected: Option<u64>,
        met: &mut Coverage,
    ) -> Verdict {
        let here = self.here(met)?;
        let count = |set: &RegionSet| if let RegionSet::Only(named) = set { named.len() } else { 0 };
        for (what, field, set) in
            [(Met::RegionsTooMany, "regions", regions), (Met::AllowedTooMany, "allowed", allowed)]
        {
            if count(set) > 16 {
                return refuse(met, what, Refused::Invalid(field));
            }
        }
        let RegionSet::Only(named) = regions else {
            return refuse(met, Met::RegionsEverywhere, Refused::Invalid("regions"));
        };
        if !named.contains(&here) {
            return refuse(met, Met::RegionsWithoutOwn, Refused::Invalid("regions"));
        }
        if let RegionSet::Only(allowed) = allowed
            && !named.is_subset(allowed)
        {
            return refuse(met, Met::RegionsForbidden, Refused::Invalid("regions"));
        }
        let key = (tenant.to_owned(), namespace.to_owned());
        if !self.namespaces.contains_key(&key) {
            let refused = Refused::NotFound(format!("tenants/{tenant}/namespaces/{namespace}"));
            return refuse(met, Met::RegionsOfUnknownNamespace, refused);
        }
        let known = self.region_settings.get(&key).map_or(0, |settings| settings.version);
        if expected.is_some_and(|expected| expected != known) {
            return refuse(met, Met::RegionsOtherVersion, Refused::Conflict);
        }
        let linked: BTreeSet<_> = self.links.keys().collect();
        let table = self.routes.as_ref().map(|(_, table)| table);
        if let Some(what) = stranded(&here, &linked, table, named) {
            return refuse(met, what, Refused::Conflict);
        }
        met.met(match known {
            0 if expected.is_some() => Met::RegionsSaidAsFirst,
            0 => Met::RegionsSaid,
            _ if expected.is_some() => Met::RegionsChangedAsExpected,
            _ => Met::RegionsChanged,
        });
        let version = self.at.index;
        self.region_settings
            .insert(key, NamespaceRegions { regions: regions.clone(), allowed: allowed.clone(), version });
        Ok(ControlDone::Changed)
    }

    pub(super) fn set_routes(&mut self, epoch: u64, legs: &[Leg], met: &mut Coverage) -> Verdict {
        let here = self.here(met)?;
        let ends = legs.iter().flat_map(|leg| [&leg.origin, &leg.destination, &leg.upstream]);
        let ends: BTreeSet<_> = ends.collect();
        if ends.len() > 16 {
            return refuse(met, Met::RoutesTooManyRegions, Refused::Invalid("legs"));
        }
        if !ends.contains(&here) {
            return refuse(met, Met::RoutesOfOthers, Refused::Invalid("legs"));
        }
        let Some(table) = table_of(legs) else {
            return refuse(met, Met::RoutesUnsound, Refused::Invalid("legs"));
        };
        if epoch <= self.routes.as_ref().map_or(1, |(epoch, _)| *epoch) {
            return refuse(met, Met::RoutesOldEpoch, Refused::Conflict);
        }
        let linked: BTreeSet<_> = self.links.keys().collect();
        if self
            .region_settings
            .values()
            .any(|settings| stranded(&here, &linked, Some(&table), named(settings)).is_some())
        {
            return refuse(met, Met::RoutesStrandNamespace, Refused::Conflict);
        }
        met.met(if self.routes.is_some() { Met::RoutesChanged } else { Met::RoutesSet });
        self.routes = Some((epoch, table));
        Ok(ControlDone::Changed)
    }

    /// The namespace is gone.
    pub(super) fn end_regions_of(&mut self, key: &(String, String), met: &mut Coverage) {
        if self.region_settings.remove(key).is_some() {
            met.met(Met::NamespaceDeletedWithRegions);
        }
    }

    /// To whom the messages of an origin go from here in a namespace, by a plain look at each region there may be.
    pub(in crate::tests) fn shipped_on(&self, origin: &Region, key: &(String, String)) -> Vec<Region> {
        let (Some(here), Some(settings)) = (&self.region, self.region_settings.get(key)) else {
            return Vec::new();
        };
        let from_here = |other: &&Region| match &self.routes {
            None => origin == here && *other != here,
            Some((_, table)) => table.get(&(origin.clone(), (*other).clone())) == Some(here),
        };
        named(settings).iter().filter(from_here).cloned().collect()
    }
}

impl Model {
    /// A region to which messages pass another one, which is linked, or which is not.
    pub(in crate::tests) fn behind_a_hop(&self, linked: bool) -> Option<Region> {
        let ((_, table), here) = (self.routes.as_ref()?, self.region.as_ref()?);
        let far = |other: &Region| {
            let way = path(table, here, other)?;
            (way.len() > 1 && self.links.contains_key(way.last()?) == linked).then(|| other.clone())
        };
        table.keys().filter(|(origin, _)| origin == here).find_map(|(_, other)| far(other))
    }
}

fn named(settings: &NamespaceRegions) -> &BTreeSet<Region> {
    match &settings.regions {
        RegionSet::Only(named) => named,
        RegionSet::Everywhere => panic!("a namespace that names no regions"),
    }
}
