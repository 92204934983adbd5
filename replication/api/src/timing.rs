//! The Raft timing that a node's configuration sets and its groups use.

use std::time::Duration;

/// The heartbeat and election timing of a Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// The leader's heartbeat interval, in milliseconds.
    pub heartbeat_ms: u64,
    /// The shortest election timeout, in milliseconds. It counts from the end of the leader's lease.
    pub election_ms_min: u64,
    /// The longest election timeout, and the leader's lease, in milliseconds. A node counts as lost after half of it.
    pub election_ms_max: u64,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self { heartbeat_ms: 320, election_ms_min: 720, election_ms_max: 800 }
    }
}

impl GroupConfig {
    /// How long a node may be silent before it counts as lost. It is well below the lease, so that its groups can
    /// hold elections as soon as the lease ends.
    pub fn silence_max(&self) -> Duration {
        Duration::from_millis(self.election_ms_max / 2)
    }

    /// The leader's lease.
    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }
}
