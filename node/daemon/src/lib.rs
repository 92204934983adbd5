//! The daemon: one node, wired from its rooms.

mod advertised;
mod arrival;
pub mod authentication;
mod cluster_check;
pub mod comparison;
pub mod control_plane;
pub mod descriptors;
pub mod destinations;
mod entrance;
pub mod folder;
mod formation;
mod geo;
mod intake;
mod keeper;
mod letterbox;
pub mod listen;
pub mod node;
#[cfg(feature = "rocks")]
mod on_disk;
mod probe;
mod rollback;
mod rooms;
mod routes;
mod server;
mod services;
mod storage_format;
pub mod telemetry;
mod timed;
pub mod tls;
mod writer_thread;

pub use node::{Node, NodeError, NodeParts};
