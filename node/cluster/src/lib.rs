//! Cluster participation of a node: bootstrap, the control group client, routing and the reconcilers.

pub mod bootstrap;
pub mod comparison;
pub mod control_plane;
pub mod data_dir;
pub mod destinations;
pub mod failures;
pub mod forward;
pub mod probe;
pub mod reconcile;
pub mod resource;
pub mod routing;
pub mod storage_format;
