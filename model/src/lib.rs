//! The types that Meridian's server and clients share: ids, names, messages, the batch format and limits.
//!
//! This crate has no async runtime and does no I/O. A type belongs here only if independent parts of the workspace
//! need it.
#![forbid(unsafe_code)]

pub mod access;
pub mod batch;
pub mod chain;
pub mod clock;
pub mod feature;
pub mod hash;
pub mod home;
pub mod id;
pub mod letter;
pub mod limits;
pub mod link;
pub mod message;
pub mod name;
pub mod quota;
pub mod ranges;
pub mod refusal;
pub mod region;
pub mod start;
pub mod subscription;
pub mod topology;

pub use batch::{Batch, BatchBuilder, BatchError, BatchHeader, Codec};
pub use chain::{Head, Leaf};
pub use clock::{Clock, UnixMs};
pub use id::{
    ClusterId, ConsumerId, GroupId, Incarnation, LogId, MessageId, NodeId, Offset, ProducerId, ReplicaId,
    TopicId,
};
pub use message::{Message, Times, When};
pub use name::{NameError, TopicName};
pub use ranges::{OffsetRange, OffsetRanges};
pub use refusal::Refusal;
pub use region::{Region, RegionSet, Stamp};
pub use start::Start;
pub use subscription::{Place, SubscriptionId};
