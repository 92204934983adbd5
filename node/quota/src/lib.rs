//! Enforces cluster-wide quotas on each node, with shares that a coordinator on the control leader leases out.
//!
//! A node keeps a ledger per tenant, which a [`Meter`] charges. The reporter sends the ledgers' claims to the
//! coordinator and applies its grants. Ledgers and coordinator do no I/O and take the time as an argument.
//! docs/design/quotas.md has the protocol and its bounds.

#![forbid(unsafe_code)]

mod allocation;
mod bucket;
mod cluster;
mod coordinator;
mod ledger;
mod limits;
mod measurement;
mod meter;
mod protocol;
mod quotas;
mod replay;
mod reporter;
mod status;
#[cfg(test)]
mod tests;

pub use allocation::allocate;
pub use cluster::QuotaPeer;
pub use ledger::Counters;
pub use meter::{Cost, Direction, Meter, Slot, Throttle};
pub use quotas::Quotas;
pub use replay::Replay;
pub use status::Reading;
