//! Implements the traits of `meridian-api` over the Raft groups of a node, without depending on openraft.
//!
//! [`Replicas`] wraps the node's [`Registry`] and implements the traits. [`Partition`] adds to one [`Group`] the
//! operations that a leader's background tasks need for subscriptions, retention and geo-replication.

#![forbid(unsafe_code)]

mod backlog;
mod cursors;
mod delayed_index;
mod kept;
mod log;
mod origins;
mod relocation;
mod sharing;
mod subscriptions;

use std::ops::Deref;
use std::sync::Arc;

use meridian_raft::{Group, Registry};

pub use backlog::BacklogBytes;
pub use relocation::RelocateError;
pub use sharing::RemoteAcks;

/// The replicas that run on this node, behind the traits of `meridian-api`. Dereferences to their [`Registry`].
#[derive(Default)]
pub struct Replicas(Arc<Registry>);

impl Replicas {
    /// The registry, for the tasks of `meridian-raft` that hold it.
    pub fn groups(&self) -> &Arc<Registry> {
        &self.0
    }
}

impl Deref for Replicas {
    type Target = Registry;

    fn deref(&self) -> &Registry {
        &self.0
    }
}

/// One replica of a partition. Dereferences to its [`Group`].
#[derive(Clone, Copy)]
pub struct Partition<'a>(&'a Group);

impl Deref for Partition<'_> {
    type Target = Group;

    fn deref(&self) -> &Group {
        self.0
    }
}

/// Gives a [`Group`] the operations of a [`Partition`].
pub trait AsPartition {
    /// This group as a partition. In the control group the operations fail or find nothing.
    fn partition(&self) -> Partition<'_>;
}

impl AsPartition for Group {
    fn partition(&self) -> Partition<'_> {
        Partition(self)
    }
}
