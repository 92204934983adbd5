//! The cluster's region, and the regions that its namespaces replicate to.

use meridian_machine::{Effect, Table};
use meridian_model::link::NamespaceRegions;
use meridian_model::{Region, RegionSet, limits};
use serde::{Deserialize, Serialize};

use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal};

/// The row of the cluster's region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NamedRegion {
    pub(super) region: Region,
}

impl Stored for NamedRegion {
    const TABLE: Table = Table::NamedRegion;

    fn key(&self) -> Vec<u8> {
        Vec::new()
    }
}

/// The row of one namespace. A namespace without this setting has no row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RegionsOfNamespace {
    pub(super) tenant: String,
    pub(super) namespace: String,
    pub(super) regions: NamespaceRegions,
}

impl Stored for RegionsOfNamespace {
    const TABLE: Table = Table::NamespaceRegions;

    fn key(&self) -> Vec<u8> {
        join_key(&[&self.tenant, &self.namespace])
    }
}

/// The resource name of a namespace's region settings.
pub(super) fn resource(tenant: &str, namespace: &str) -> String {
    format!("{}/regions", super::tenant::namespace_resource(tenant, namespace))
}

impl ControlMachine {
    /// The cluster's region, once it has been set.
    pub fn region(&self) -> Option<&Region> {
        self.region.as_ref()
    }

    /// A namespace's region settings, or `None` if it has none and is not replicated.
    pub fn namespace_regions(&self, tenant: &str, namespace: &str) -> Option<&NamespaceRegions> {
        self.namespace_regions.get(&(tenant.to_owned(), namespace.to_owned()))
    }

    /// All region settings, each with its tenant and namespace.
    pub fn all_namespace_regions(&self) -> impl Iterator<Item = (&str, &str, &NamespaceRegions)> {
        let all = self.namespace_regions.iter();
        all.map(|((tenant, namespace), regions)| (tenant.as_str(), namespace.as_str(), regions))
    }

    pub(super) fn name_region(
        &mut self,
        region: &Region,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        match &self.region {
            Some(named) if named != region && !planted!(RegionRenamed) => {
                let why = format!("this cluster is the region {named}, and a region cannot be renamed");
                Err(ControlRefusal::conflict(why))
            }
            Some(named) if named == region => Ok(ControlDone::Changed),
            _ => {
                effects.push(NamedRegion { region: region.clone() }.put());
                self.region = Some(region.clone());
                Ok(ControlDone::Changed)
            }
        }
    }

    /// The local region. Refuses if there is none, because all other geo settings depend on it.
    pub(super) fn here(&self) -> Result<&Region, ControlRefusal> {
        let why = "this cluster has no region: name it, with `region` under `[geo]` on each node";
        self.region.as_ref().ok_or_else(|| ControlRefusal::conflict(why))
    }

    pub(super) fn set_namespace_regions(
        &mut self,
        (tenant, namespace): (&str, &str),
        (regions, allowed): (&RegionSet, &RegionSet),
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let here = self.here()?;
        check_sets(here, regions, allowed)?;
        self.require_namespace(tenant, namespace)?;
        let present = self.namespace_regions(tenant, namespace).map_or(0, |known| known.version);
        if expected_version.is_some_and(|expected| expected != present) && !planted!(RegionsVersionIgnored) {
            let why =
                format!("what the namespace says of regions has version {present}, expected was another");
            return Err(ControlRefusal::conflict(why));
        }
        self.reachability(here).check_regions(regions).map_err(ControlRefusal::conflict)?;
        let version = self.core.applied_index;
        let settings = NamespaceRegions { regions: regions.clone(), allowed: allowed.clone(), version };
        let row =
            RegionsOfNamespace { tenant: tenant.into(), namespace: namespace.into(), regions: settings };
        effects.push(row.put());
        self.namespace_regions.insert((row.tenant, row.namespace), row.regions);
        Ok(ControlDone::Changed)
    }

    /// Removes the region settings of a deleted namespace.
    pub(super) fn forget_regions_of(&mut self, tenant: &str, namespace: &str, effects: &mut Vec<Effect>) {
        let key = (tenant.to_owned(), namespace.to_owned());
        let known = self.namespace_regions.remove(&key).filter(|_| !planted!(KeepsRegionsOfDeleted));
        if let Some(regions) = known {
            effects.push(RegionsOfNamespace { tenant: key.0, namespace: key.1, regions }.delete());
        }
    }
}

/// Checks that `regions` lists regions by name, includes the local one, and has only allowed ones.
fn check_sets(here: &Region, regions: &RegionSet, allowed: &RegionSet) -> Result<(), ControlRefusal> {
    let most = limits::REGIONS_MAX;
    for (field, set) in [("regions", regions), ("allowed", allowed)] {
        if !set.fits() {
            return Err(ControlRefusal::invalid(field, format!("name at most {most} regions")));
        }
    }
    let RegionSet::Only(named) = regions else {
        return Err(ControlRefusal::invalid("regions", "name each region"));
    };
    if !named.contains(here) {
        let why = format!("{here} is not among them, where the namespace is: name it too");
        return Err(ControlRefusal::invalid("regions", why));
    }
    match named.iter().find(|region| !allowed.contains(region)) {
        Some(region) if !planted!(ReplicatesForbidden) => {
            let why = format!("{region} is not among the allowed regions: allow it too, or leave it out");
            Err(ControlRefusal::invalid("regions", why))
        }
        _ => Ok(()),
    }
}
