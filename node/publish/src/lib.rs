//! The publish path: route, admit, then append here or forward to the leader.
//!
//! The caller has already authenticated the publisher.
#![forbid(unsafe_code)]

mod admission;
mod failures;
mod forwarded_stream;
pub mod pinned_log;
pub mod producers;
mod publisher;
mod relay;
pub mod service;

pub use admission::{Admission, Admitted, Health, Refused};
pub use publisher::{Outcome, PublishError, Published, Publisher};
