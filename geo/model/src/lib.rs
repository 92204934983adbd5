//! Exhaustively checked models of the geo protocol, covering every schedule of a few messages.
//!
//! Each model has the fewest offsets, frames and regions that expose its faults. Each has planted faults, some of them
//! the behaviour of other systems, and exploration must find every one: a model that cannot fail proves nothing. What
//! the models leave out (encoding, limits, time, several origins) is tested on the code itself, in `geo/protocol`.
#![forbid(unsafe_code)]

pub mod acks;
pub mod exploration;
pub mod history;
pub mod ingest;
pub mod route;
