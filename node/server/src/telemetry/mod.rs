//! A node's logs and metrics.

mod links;
pub mod logs;
pub mod metrics;
