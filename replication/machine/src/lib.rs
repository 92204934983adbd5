//! The replicated state machine of a partition, and the types that it shares with the control machine.
//!
//! It is pure and deterministic: `(state, command) -> (reply, effects)`. It uses no clock, randomness, disk or
//! network. Commands carry the leader's timestamp and any random values, and writes are returned as [`Effect`]s. Two
//! replicas that apply the same commands hold the same rows, byte for byte.
#![forbid(unsafe_code)]

#[macro_use]
mod planted;

pub mod acking;
pub mod command;
pub mod corrupt;
pub mod effect;
pub mod partition;
pub mod shipping;
mod wire;

pub use command::{Command, CommandError, ControlEntry};
pub use corrupt::CorruptState;
pub use effect::{Effect, EntryId, IndexRow, Provenance, Row, Table};
pub use partition::{PartitionMachine, PartitionReply};
#[cfg(any(test, debug_assertions))]
pub use planted::{Mutant, with_mutant};
