//! The publish path: route, admit, apply quotas, then append here or forward to the leader.
//!
//! The caller has already authenticated the publisher.
#![forbid(unsafe_code)]

mod admission;
mod connection;
mod enforcement;
mod failures;
mod fair_queue;
mod forwarded_stream;
pub mod pinned_log;
pub mod producers;
mod publisher;
mod relay;
mod scheduler;
pub mod service;
mod stream;
mod system;
mod tenant_budget;
mod unary;
mod wait_queue;

pub use admission::{Admission, Admitted, Health, Refused};
pub use connection::ClientConnection;
pub use enforcement::Enforcement;
pub use publisher::{Outcome, PublishError, Published, Publisher};
pub use scheduler::Scheduler;
pub use system::SystemPublisher;
pub use tenant_budget::{TenantBudget, TenantPermit};
