//! The protocol between regions, pure: what is shipped, what is believed, and what a link is doing.
//!
//! Events come in, actions come out. It knows no runtime, no clock, no disk and no network: time and jitter are
//! arguments, reading and sending are actions. `docs/design/geo-replication.md` explains the design, and
//! `geo/model` explores the same rules exhaustively on a few messages.
#![forbid(unsafe_code)]

#[macro_use]
mod planted;

pub mod acks;
pub mod audit;
pub mod coverage;
pub mod frame;
pub mod link;
pub mod route;
pub mod shipper;
mod wire;

#[cfg(test)]
mod tests;

pub use acks::{AckEpoch, AckSet, AckState, Joined, Told};
pub use coverage::{Coverage, CoverageRow, Decision, Refused};
pub use frame::{Frame, FrameError, Item, Skip, SkipReason, Verified};
pub use link::{Link, StallReason};
#[cfg(any(test, debug_assertions))]
pub use planted::{Mutant, with_mutant};
pub use route::{Leg, OmitsHop, RouteEpoch, Routes};
pub use shipper::Shipper;
