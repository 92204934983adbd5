//! The gRPC handlers for administration, metadata, reads and other nodes.

mod admin;
mod errors;
mod metadata;
mod peer;
mod read;
mod regions;

pub(crate) use admin::{AccessAdmin, Admin, GeoAdmin, QuotaAdmin, Subscriptions};
pub(crate) use metadata::Metadata;
pub(crate) use peer::Peer;
pub(crate) use read::Read;
pub(crate) use regions::RegionsHandler;
