//! The `meridian` binary: server, client commands and offline tools.

mod allocator;
mod certificates;
mod dev;
mod floor;
mod output;
mod recover;
#[cfg(test)]
mod reference;
mod serve;
mod unsafe_recover;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use meridian_bench::BenchCommand;
use meridian_cli::{ClientCommand, GlobalArgs};

/// Meridian, a geo-aware message cluster. Each partition is a Raft group; an ack means a quorum has the data on disk.
#[derive(Parser)]
#[command(name = "meridian", version, propagate_version = true)]
struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    global: GlobalArgs,
}

#[derive(Subcommand)]
enum Command {
    /// Run one node of a cluster
    Serve {
        /// Configuration file (TOML)
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Run a local development cluster in one process, without configuration
    Dev(dev::DevArgs),
    /// List, restore or abandon the corrupt data that a stopped node has quarantined
    Recover(recover::RecoverArgs),
    /// Recover a cluster from its surviving nodes after a majority is permanently lost. Acknowledged messages may be
    /// lost
    UnsafeRecover(unsafe_recover::UnsafeRecoverArgs),
    /// Generate a CA and TLS certificates for nodes and clients
    Certificates(certificates::CertificatesArgs),
    /// Benchmark a cluster, or measure this machine's baseline
    ///
    /// `publish` and `consume` load a cluster and report throughput and latency. `floor` measures this machine's disk,
    /// loopback and storage engine without a cluster, for comparison.
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Print a completion script for a shell
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    #[command(flatten)]
    Client(ClientCommand),
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Command::Completions { shell } = args.command {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Args::command(), "meridian", &mut script);
        output::outln!("{}", String::from_utf8_lossy(&script).trim_end());
        return ExitCode::SUCCESS;
    }
    if let Command::Certificates(certificates) = &args.command {
        return certificates::run(certificates);
    }
    if let Command::Recover(recover) = &args.command {
        return recover::run(recover);
    }
    if let Command::UnsafeRecover(recover) = &args.command {
        return unsafe_recover::run(recover);
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("meridian: cannot start the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut cleanup = serve::Cleanup::default();
    let code = runtime.block_on(async {
        match args.command {
            Command::Serve { config } => serve::run(&config, &mut cleanup).await,
            Command::Dev(dev) => dev::run(dev, &mut cleanup).await,
            Command::Client(command) => meridian_cli::run(command, args.global).await,
            Command::Bench(command) => meridian_bench::run(command, args.global, floor::open_store).await,
            Command::Completions { .. }
            | Command::Certificates(_)
            | Command::Recover(_)
            | Command::UnsafeRecover(_) => ExitCode::SUCCESS,
        }
    });
    // Reads that are blocked on the disk must not keep the process alive.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    cleanup.finish();
    code
}
