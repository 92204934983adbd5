//! `meridian bench`: measures a cluster's throughput and latency, and the limits of its hardware.
//!
//! `publish` loads a cluster and optionally verifies every message afterwards. `consume` publishes and consumes at the
//! same time, and verifies that every message was received and settled. `floor` measures the components of a publish
//! ack (disk, loopback, storage engine) without a cluster, as a baseline on the same disk at the same time.
//!
//! Exit codes: 0 success, 1 failure or a missing or wrong message, 2 invalid usage, 3 the cluster is unavailable.
#![forbid(unsafe_code)]

mod consume;
mod failure;
mod floor;
mod latency;
mod publish;
mod random;
mod stamps;
mod table;
mod units;

use std::process::ExitCode;

use clap::Subcommand;
use meridian_cli::{Console, GlobalArgs};

pub use failure::BenchError;
pub use floor::store::{OpenStore, Store};

/// The subcommands of `meridian bench`.
#[derive(Clone, Debug, Subcommand)]
pub enum BenchCommand {
    /// Publish at a fixed or the maximum rate, and report throughput and latency
    #[command(after_help = publish::EXAMPLES)]
    Publish(publish::PublishArgs),
    /// Publish and consume, and report throughput and end-to-end latency
    #[command(after_help = consume::EXAMPLES)]
    Consume(consume::ConsumeArgs),
    /// Measure this machine's baseline: disk syncs, loopback gRPC and synced writes of the storage engine
    #[command(after_help = floor::EXAMPLES)]
    Floor(floor::FloorArgs),
}

/// Runs a command on the standard streams. `open_store` opens the engine that `floor` measures.
pub async fn run(command: BenchCommand, global: GlobalArgs, open_store: OpenStore) -> ExitCode {
    if !matches!(command, BenchCommand::Floor(_)) {
        global.warn_if_token_is_exposed(&mut Console::standard());
    }
    let outcome = match command {
        BenchCommand::Publish(args) => Box::pin(publish::run(args, &global)).await,
        BenchCommand::Consume(args) => Box::pin(consume::run(args, &global)).await,
        BenchCommand::Floor(args) => Box::pin(floor::run(args, &global, open_store)).await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.print(global.output);
            ExitCode::from(error.exit_code())
        }
    }
}
