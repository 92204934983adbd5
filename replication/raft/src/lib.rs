//! Raft replication of the control group and the partitions, and the only crate that uses openraft.
//!
//! A [`Group`] is one replica of one Raft group. Its log and state machine are stored in the node's shared engine, and
//! its messages travel over the multiplexed [`transport`]. The [`Registry`] holds the groups of a node.
//! `meridian-replica` implements the traits of `meridian-api` on top.

pub mod digest;
pub mod entries;
mod gap;
pub mod group;
mod ingest;
mod instance;
mod liveness;
pub mod log_store;
pub mod machine_store;
mod membership;
pub mod peer_clocks;
pub mod proposer;
mod read_index;
pub mod registry;
mod renewal;
mod restart_votes;
pub mod rollback;
pub mod runtime;
pub mod snapshot;
mod supervisor;
mod tables;
mod timing;
pub mod transport;
pub mod types;
pub mod unsafe_recovery;
pub mod view;
mod window;
pub mod wire;
mod written;

pub use digest::StateDigest;
pub use gap::LostMessages;
pub use group::{Group, GroupIdentity, GroupParts};
pub use ingest::FrameQueue;
pub use liveness::{FailureDetector, FastFailover, HeartbeatTicker};
pub use meridian_api::{GroupConfig, ProposeError};
pub use peer_clocks::{DiskState, PeerClocks};
pub use registry::Registry;
pub use renewal::Renewal;
pub use supervisor::{Supervisor, TaskPanicked};
pub use types::{Reply, TypeConfig};
pub use view::{Applied, GroupView};
