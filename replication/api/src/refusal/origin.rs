//! Why a partition refuses a geo-replication command or frame.

use meridian_geo_protocol::coverage::CoverageError;
use meridian_geo_protocol::{Refused, RouteEpoch};
use meridian_model::Offset;
use serde::{Deserialize, Serialize};

/// A definite refusal, the same on every replica: nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OriginRefusal {
    /// The topic is being deleted in this region.
    #[error("the topic is being deleted")]
    Sealed,
    /// The partition has newer region settings.
    #[error("newer region settings apply (control index {current})")]
    StaleControl {
        /// The current control index.
        current: u64,
    },
    /// The partition is in another region. Regions cannot be renamed.
    #[error("the partition belongs to a different region")]
    OtherRegion,
    /// A region set exceeds its limit.
    #[error("the region set exceeds the limit on regions")]
    TooManyRegions,
    /// The retained batches have the maximum number of distinct region sets. Retention frees some.
    #[error("the partition has too many distinct region sets")]
    TooManyStamps,
    /// The partition's region is not set, so it accepts nothing from other regions.
    #[error("the partition has no region")]
    NoRegion,
    /// The log, or its region, is the partition's own. Messages never return to their origin.
    #[error("the origin is the partition's own log or region")]
    Own,
    /// The partition has the maximum number of origin logs.
    #[error("the partition has too many origin logs")]
    TooManyOrigins,
    /// The log belongs to another region.
    #[error("the origin log belongs to a different region")]
    OtherOrigin,
    /// The log is not open in this partition.
    #[error("the origin log is not open in this partition")]
    Unknown,
    /// The log has a newer route.
    #[error("the route epoch is stale: the current epoch is {current}")]
    StaleEpoch {
        /// The current route epoch.
        current: RouteEpoch,
    },
    /// Frames only: the heads in the frame do not match its batches.
    #[error("the batch at offset {at} does not match its sender's hash chain")]
    Chain {
        /// The first offset of the batch.
        at: Offset,
    },
    /// Frames only: the geo-replication protocol refuses the frame.
    #[error(transparent)]
    Frame(#[from] Refused),
}

impl From<CoverageError> for OriginRefusal {
    fn from(error: CoverageError) -> Self {
        match error {
            CoverageError::TooMany => OriginRefusal::TooManyOrigins,
            CoverageError::OtherOrigin => OriginRefusal::OtherOrigin,
            CoverageError::Unknown => OriginRefusal::Unknown,
            CoverageError::StaleEpoch(current) => OriginRefusal::StaleEpoch { current },
        }
    }
}
