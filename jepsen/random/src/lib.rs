//! Runs a pure state machine against a simple reference model on random inputs.
//!
//! A check proves nothing about a case that never occurred, so runs count the conditions they reach ([`met!`]) and
//! continue until each has occurred often enough ([`until_met`]). A check must also be able to fail, so it has to
//! detect every planted fault ([`all_seen`]).

mod counts;
mod faults;
mod runs;

pub use counts::Counts;
pub use faults::{Failure, all_seen, first_failure};
pub use runs::until_met;
