//! The format number of a data directory, which follows the cluster's feature level.

use std::path::Path;
use std::{fs, io};

use meridian_model::feature::FeatureLevel;

use super::{IDENTITY, Identity, write};

/// The highest format that this build reads.
pub const FORMAT: u32 = format_of(FeatureLevel::LATEST);
/// The format of a new directory, and of one that is migrated from format 1, which has no journal.
pub(super) const BASE_FORMAT: u32 = format_of(FeatureLevel::BASE);

const fn format_of(level: FeatureLevel) -> u32 {
    level.0 + 1
}

fn identity(directory: &Path) -> io::Result<Option<Identity>> {
    match fs::read(directory.join(IDENTITY)) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The feature level whose formats the directory may hold.
pub(crate) fn format_level(directory: &Path) -> io::Result<FeatureLevel> {
    let format = identity(directory)?.map_or(BASE_FORMAT, |identity| identity.format);
    Ok(FeatureLevel(format.max(BASE_FORMAT) - 1))
}

/// Durably marks the directory as holding the formats of `level`. Binaries below that level refuse it from then on.
pub(crate) fn raise_format(directory: &Path, level: FeatureLevel) -> io::Result<()> {
    match identity(directory)? {
        Some(identity) if identity.format < format_of(level) => {
            write(directory, &Identity { format: format_of(level), ..identity })
        }
        _ => Ok(()),
    }
}
