//! A node's logs and metrics.

mod access;
mod links;
pub mod logs;
pub mod metrics;
mod quotas;
