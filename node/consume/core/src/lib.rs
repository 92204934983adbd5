//! Pure logic that delivers a partition's committed log to readers and consumers.
//!
//! A [`ReadSession`] reads a log forward from a start position. A [`subscription::Dispatcher`] assigns the messages
//! of one subscription to its consumers.
#![forbid(unsafe_code)]

#[macro_use]
mod planted;

mod session;
pub mod subscription;

#[cfg(any(test, debug_assertions))]
pub use planted::{Mutant, with_mutant};
pub use session::{Page, ReadSession};
