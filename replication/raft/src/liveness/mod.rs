//! Keeps every group led: failure detection, heartbeats, fast failover, and the quiescing of idle groups.

mod failover;
mod failure_detector;
mod heartbeat;
pub(crate) mod quiesce;

pub use failover::FastFailover;
pub use failure_detector::FailureDetector;
pub use heartbeat::HeartbeatTicker;
