//! `meridian-compare tenants`: isolation from a flooding neighbour, and the cost of authentication, quotas and tenants.

mod deployment;
mod figures;
mod loads;
mod memory;
mod neighbour;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::ProgressLog;
use crate::report::Machine;
use figures::Report;
use neighbour::Flood;

/// Options of `tenants`.
#[derive(Args)]
pub(crate) struct TenantsArgs {
    /// The binary to measure [default: `meridian` in this program's directory]
    #[arg(long, value_name = "FILE")]
    meridian: Option<PathBuf>,
    /// Directory for the nodes' data; its disk affects the results
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    data: PathBuf,
    /// Path of the JSON report
    #[arg(long, value_name = "FILE", default_value = "target/bench/tenants.json")]
    report: PathBuf,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Part::ALL)]
    only: Vec<Part>,
    /// Measured duration of each load, in seconds
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Number of runs of each variant; the variants alternate, and their medians are compared
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Number of 1 KiB messages that the neighbour reads from the start
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    backlog: u64,
}

/// A part of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// A tenant's latency beside a neighbour that publishes large messages
    Large,
    /// The same beside tiny messages, each in its own batch
    Tiny,
    /// The same beside reads from far behind
    Reads,
    /// The same beside admin calls
    Admin,
    /// The same beside large messages under a quota of half the capacity
    Quota,
    /// Throughput with authentication and generous quotas, compared with neither
    Overhead,
    /// A node's memory with 1,000 tenants, compared with none
    Memory,
}

impl Part {
    const ALL: [Self; 7] =
        [Self::Large, Self::Tiny, Self::Reads, Self::Admin, Self::Quota, Self::Overhead, Self::Memory];

    fn flood(self) -> Option<Flood> {
        match self {
            Self::Large => Some(Flood::Large),
            Self::Tiny => Some(Flood::Tiny),
            Self::Reads => Some(Flood::Reads),
            Self::Admin => Some(Flood::AdminCalls),
            Self::Quota => Some(Flood::LargeUnderQuota),
            Self::Overhead | Self::Memory => None,
        }
    }
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// The settings that all parts share.
struct Plan {
    progress: ProgressLog,
    meridian: PathBuf,
    /// The absolute path under which each cluster gets a directory.
    directory: PathBuf,
    seconds: u64,
    rounds: u32,
}

/// Runs the benchmark and writes its report. Fails if a load had errors or wrong data.
pub(crate) async fn run(args: TenantsArgs) -> Result<()> {
    let meridian = match &args.meridian {
        Some(program) => program.clone(),
        None => std::env::current_exe()?.with_file_name("meridian"),
    };
    std::fs::create_dir_all(&args.data)?;
    crate::sweep(&args.data)?;
    // Deleted when dropped; `sweep` recognizes the directory of a killed run by its name.
    let prefix = format!("run-{}-", std::process::id());
    let directory = tempfile::Builder::new().prefix(&prefix).tempdir_in(&args.data)?;
    let plan = Plan {
        progress: ProgressLog(Instant::now()),
        meridian,
        directory: std::path::absolute(directory.path())?,
        seconds: args.seconds,
        rounds: args.rounds,
    };
    let machine = Machine::snapshot();
    plan.progress.print(format!("{} cores, load average {}", machine.cores, machine.load_average));
    let floods: Vec<Flood> =
        Part::ALL.into_iter().filter(|part| args.only.contains(part)).filter_map(Part::flood).collect();
    let (mut measured, mut growth) = (Vec::new(), Vec::new());
    if !floods.is_empty() {
        measured.extend(Box::pin(loads::isolation(&plan, &floods, args.backlog)).await?);
    }
    if args.only.contains(&Part::Overhead) {
        measured.extend(Box::pin(loads::overhead(&plan)).await?);
    }
    if args.only.contains(&Part::Memory) {
        for _ in 0..plan.rounds {
            growth.push(Box::pin(memory::measure(&plan)).await?);
        }
    }
    let report = Report::new(machine, measured, growth);
    report.write(&args.report)?;
    report.print(&args.report);
    ensure!(report.is_sound(), "{}", crate::UNSOUND);
    Ok(())
}
