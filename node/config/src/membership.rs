//! The `[membership]` section, which controls how replicas and leaders move between nodes.

use serde::{Deserialize, Serialize};

/// The `[membership]` section.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MembershipConfig {
    /// Spreads partition leaders evenly over the nodes, and returns a partition to its preferred leader once that
    /// node has been up for 5 s.
    pub rebalance_leaders: bool,
    /// Maximum number of concurrent replica moves in the whole cluster. 0 disables moves.
    pub moves_max: usize,
    /// Maximum total rate at which a node sends log entries and snapshots to learners, in bytes per second. 0 means
    /// unlimited.
    pub move_bytes_per_second: u64,
    /// Time after which a silent node counts as dead, in milliseconds. Its replicas are then rebuilt on other nodes,
    /// if there are any to take them. 0 means never.
    pub dead_after_ms: u64,
}

impl Default for MembershipConfig {
    fn default() -> Self {
        Self {
            rebalance_leaders: true,
            moves_max: 4,
            move_bytes_per_second: 64 * 1024 * 1024,
            dead_after_ms: 600_000,
        }
    }
}
