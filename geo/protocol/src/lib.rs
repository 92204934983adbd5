//! The geo-replication protocol as pure state machines: frames, coverage, residency, routes, acks and links.
//!
//! The state machines take events and return actions. They use no runtime, clock, disk or network: time and jitter are
//! arguments, and reads and sends are actions. `docs/design/geo-replication.md` explains the design, and `geo/model`
//! checks the same rules exhaustively on a few messages.
#![forbid(unsafe_code)]

#[macro_use]
mod planted;

pub mod acks;
pub mod audit;
pub mod coverage;
pub mod frame;
pub mod link;
pub mod residency;
pub mod route;
pub mod shipper;
mod wire;

#[cfg(test)]
mod tests;

pub use acks::{AckEpoch, AckSet, AckState, AckUpdate, Joined};
pub use coverage::{Coverage, CoverageRow, Decision, Refused};
pub use frame::{Frame, FrameError, Item, Skip, SkipReason, Verified};
pub use link::{Link, StallReason};
#[cfg(any(test, debug_assertions))]
pub use planted::{Mutant, with_mutant};
pub use residency::OmitsHop;
pub use route::{Leg, RouteEpoch, Routes};
pub use shipper::Shipper;
