//! The runtime that drives subscription dispatchers on a partition's leader.
//!
//! A [`Dispatcher`](meridian_consume_core::subscription::Dispatcher) is a pure state machine. This crate reads the log
//! for it, commits its settlements, and exchanges requests and responses with consumers, on whichever node their
//! streams end. One task serves each partition, so a batch is read and decoded once for all subscriptions.
#![forbid(unsafe_code)]

mod attached;
mod batch_cache;
mod failures;
mod frames;
mod lease_clock;
mod local_replica;
mod operations;
mod partition;
mod presence;
mod requests;
mod runtime;
mod subscription;

pub use attached::{Attach, Attached, RequestSender};
pub use batch_cache::BatchCacheBudget;
pub use local_replica::LocalReplica;
pub use presence::ConsumerPresence;
pub use runtime::{DeadLetterResolver, DispatchRuntime};
