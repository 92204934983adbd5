//! Tests of the client commands, from the command line to the printed output.

mod commands;
#[path = "../../../sdk/tests/sdk/fake_cluster/mod.rs"]
mod fake_cluster;
mod geo;
mod nodes;
mod runner;
