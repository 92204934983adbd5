//! The `[geo]` section, which makes the cluster a region.

use std::collections::BTreeMap;
use std::path::PathBuf;

use meridian_model::Region;
use serde::{Deserialize, Serialize};

use super::{Config, ConfigError};

/// The `[geo]` section. Without it, the cluster has no region name and cannot be linked to other regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GeoConfig {
    /// Name of the region, identical on every node of the cluster. It cannot be changed later.
    pub region: Region,
    /// For each linked region, the path of a file with the token that this node presents to it, such as
    /// `{ us = "/etc/meridian/us.token" }`. It applies if the link stores no token, and is reloaded when it changes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub link_token_files: BTreeMap<Region, PathBuf>,
}

impl GeoConfig {
    /// The section with only the region's name.
    pub fn new(region: Region) -> Self {
        Self { region, link_token_files: BTreeMap::new() }
    }
}

/// Rejects `listen.geo` without a region name, and `listen.advertise_geo` without `listen.geo`.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let listen = &config.listen;
    let wrong = |field, why: &str| Err(ConfigError::Value { field, why: why.into() });
    match (&listen.geo, &listen.advertise_geo) {
        (Some(_), _) if config.geo.is_none() => {
            wrong("listen.geo", "requires a region name; set `region` under `[geo]`")
        }
        (None, Some(_)) => wrong("listen.advertise_geo", "requires a geo listener; set `listen.geo`"),
        _ => Ok(()),
    }
}
