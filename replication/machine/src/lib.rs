//! The replicated state machines of partitions and of the control group.
//!
//! They are pure and deterministic: `(state, command) -> (reply, effects)`. They use no clock, randomness, disk or
//! network. Commands carry the leader's timestamp and any random values, and writes are returned as [`Effect`]s. Two
//! replicas that apply the same commands hold the same rows, byte for byte.
#![forbid(unsafe_code)]

#[macro_use]
mod planted;

pub mod acking;
pub mod command;
pub mod control;
pub mod corrupt;
pub mod effect;
pub mod partition;
pub mod shipping;
mod wire;

pub use command::{Command, CommandError};
pub use control::{ControlMachine, ControlReply};
pub use corrupt::CorruptState;
pub use effect::{Effect, EntryId, IndexRow, Provenance, Row, Table};
pub use partition::{PartitionMachine, PartitionReply};
#[cfg(any(test, debug_assertions))]
pub use planted::{Mutant, with_mutant};
