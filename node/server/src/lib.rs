//! One node: the gRPC handlers, the wiring of its components, and telemetry.

mod advertised;
mod audit_topic;
mod introspection;
pub mod node;
#[cfg(feature = "rocks")]
mod on_disk;
mod publish_latency;
mod rollback;
mod services;
pub mod telemetry;
mod wiring;
mod writer_thread;

pub use node::{Node, NodeError, NodeParts};
