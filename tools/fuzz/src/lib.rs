//! Fuzz targets for the decoders of bytes from clients, other nodes and the disk.
//!
//! They cover batches, requests, messages between nodes and regions, log entries, commands, keys and rows, checkpoints,
//! Raft metadata, the journal with its sync marker, and the configuration file. They do not cover the tables' summaries
//! of journal files, or what the server and the clients decode themselves, because this crate may not depend on them:
//! connection frames, the metadata files of a data directory, and responses to clients. The control group's reply
//! inside a response to a node is covered only where a checkpoint stores it.
//!
//! A target is a function that checks properties of its input and panics if one fails. Its seeds are made by Meridian's
//! encoders at the start of each run, so they always have the current format. `cargo xtask fuzz` runs every target for
//! a fixed number of inputs, or one target for a given time. This crate's tests give each a few thousand inputs without
//! coverage guidance.

mod checksums;
mod frames;
pub mod memory;
mod replay;
pub mod targets;

pub use targets::{TARGETS, Target, Verdict};
