//! Raft: the one room that knows openraft.
//!
//! A [`Group`] is one replica of one Raft group, of the control group or of a partition: its log store and
//! machine store lie on the shared engine, its messages travel over the multiplexed [`network`]. The
//! [`Registry`] holds the groups of a node.

pub mod alone;
mod backlog;
pub mod clock_book;
mod cursors;
mod delayed_index;
pub mod digest;
mod gap;
pub mod group;
mod instance;
mod kept;
pub mod log_store;
pub mod machine_store;
mod members;
mod metronome;
pub mod network;
mod origins;
mod ports;
mod precedence;
pub mod proposer;
mod quiet;
mod read_index;
pub mod registry;
mod relocation;
mod renewal;
mod restart_votes;
pub mod rollback;
pub mod runtime;
mod sharing;
pub mod signs;
pub mod snapshot;
mod subscriptions;
mod succession;
mod supervisor;
mod tables;
pub mod timing;
pub mod types;
pub mod view;
mod vigil;
mod window;
pub mod wire;
mod written;

pub use backlog::BacklogBytes;
pub use clock_book::{ClockBook, DiskState};
pub use digest::StateDigest;
pub use gap::LostMessages;
pub use group::{Group, GroupIdentity, GroupParts};
pub use metronome::Metronome;
pub use precedence::Precedence;
pub use proposer::ProposeError;
pub use registry::Registry;
pub use relocation::RelocateError;
pub use renewal::Renewal;
pub use signs::Signs;
pub use supervisor::{Supervisor, TaskPanicked};
pub use timing::GroupConfig;
pub use types::{Reply, TypeConfig};
pub use view::{Applied, GroupView};
pub use vigil::Vigil;
