//! The benchmarks behind the `make bench*` targets.
//!
//! - `make bench`: publishing on three nodes, against the machine's own limits and NATS JetStream.
//! - `make bench-queues`: the cost of consuming.
//! - `make bench-geo`: geo-replication throughput and lag.
//! - `make bench-partitions`: the cost of many partitions, and their failover time.
//! - `make bench-tenants`: isolation between tenants, and the cost of authentication, quotas and many tenants.
//!
//! Each reports ratios, and fails only on wrong data or a run that could not be completed.

mod child;
mod cluster;
mod cores;
mod nats;
mod partitions;
mod queues;
mod ratios;
mod regions;
mod report;
mod tenants;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use serde_json::Value;

use crate::cluster::{Cluster, Load};
use crate::nats::{Bodies, Nats, Outcome, Shape, Variant};
use crate::report::{Compared, Report};

/// Benchmark three Meridian nodes, this machine's limits, and NATS JetStream with three replicas, in turn.
#[derive(Parser)]
#[command(args_conflicts_with_subcommands = true)]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// The binary to measure [default: `meridian` in this program's directory]
    #[arg(long, value_name = "FILE")]
    meridian: Option<PathBuf>,
    /// Directory for the servers' data; its disk affects the results
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    data: PathBuf,
    /// Path of the JSON report
    #[arg(long, value_name = "FILE", default_value = "target/bench/report.json")]
    report: PathBuf,
    /// File whose lines are published in the flights load
    #[arg(long, value_name = "FILE", default_value = "examples/data/flights-20k.ndjson")]
    flights: PathBuf,
    /// Measured duration of each load, in seconds
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    /// Duration of the load at half the maximum rate, in seconds
    #[arg(long, default_value_t = 300)]
    half_seconds: u64,
    /// A nats-server to measure; repeatable [default: every version found in PATH and ~/go/bin]
    #[arg(long, value_name = "FILE")]
    nats_server: Vec<PathBuf>,
    /// Skip NATS
    #[arg(long)]
    no_nats: bool,
    /// Maximum in-flight messages for each of the two NATS publishers
    #[arg(long, default_value_t = 4096)]
    nats_window: usize,
}

#[derive(Subcommand)]
enum Command {
    /// Measure many partitions: idle cost, failover time and throughput (needs root)
    Partitions(partitions::PartitionsArgs),
    /// Measure subscriptions: throughput relative to publishing alone, latency, and the cost of a backlog
    Queues(queues::QueuesArgs),
    /// Measure two regions: catch-up rate, replication lag, and the effect on publishing
    Regions(regions::RegionsArgs),
    /// Measure tenants: latency beside a flooding neighbour, the cost of authentication and quotas, and memory
    Tenants(tenants::TenantsArgs),
}

/// Above this many bytes, the half-rate load runs with retention instead of verification.
const KEPT_BYTES_MAX: f64 = 4e9;

/// Printed before and after the measurement, so that a partial comparison is not mistaken for a complete one.
const NO_NATS: &str = "NATS IS MISSING FROM THIS COMPARISON: no nats-server was found. Install one, such as Debian's \
                       package, or name it with --nats-server; --no-nats skips it without this warning";

/// The error for a report that has a load with errors or wrong data.
const UNSOUND: &str = "a load had errors or wrong data; the table marks it FAILED";

#[tokio::main]
async fn main() -> ExitCode {
    let mut args = Args::parse();
    let measuring = async {
        match args.command.take() {
            Some(Command::Partitions(args)) => Box::pin(partitions::run(args)).await,
            Some(Command::Queues(args)) => Box::pin(queues::run(args)).await,
            Some(Command::Regions(args)) => Box::pin(regions::run(args)).await,
            Some(Command::Tenants(args)) => Box::pin(tenants::run(args)).await,
            None => Box::pin(run(args)).await,
        }
    };
    let outcome = tokio::select! {
        outcome = measuring => outcome,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the benchmark failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints progress lines, with the seconds since the start.
struct ProgressLog(Instant);

impl ProgressLog {
    fn print(&self, line: impl AsRef<str>) {
        println!("{:6.1} s  {}", self.0.elapsed().as_secs_f64(), line.as_ref());
    }
}

async fn run(args: Args) -> Result<()> {
    let progress = ProgressLog(Instant::now());
    let meridian = match &args.meridian {
        Some(program) => program.clone(),
        None => std::env::current_exe()?.with_file_name("meridian"),
    };
    std::fs::create_dir_all(&args.data)?;
    sweep(&args.data)?;
    // Deleted when dropped; `sweep` recognizes the directory of a killed run by its name.
    let prefix = format!("run-{}-", std::process::id());
    let directory = tempfile::Builder::new().prefix(&prefix).tempdir_in(&args.data)?;
    let directory_path = std::path::absolute(directory.path())?;
    let began = report::Machine::snapshot();
    progress.print(format!("{} cores, load average {}", began.cores, began.load_average));
    let variants = if args.no_nats { Vec::new() } else { Variant::found(&args.nats_server) };
    let lacks_nats = variants.is_empty() && !args.no_nats;
    if lacks_nats {
        progress.print(NO_NATS);
    }
    progress.print("measuring this machine's limits, before the loads");
    let floor_before = floor(&meridian, &directory_path, None).await?;
    let loads = meridian_loads(&args, &progress, &meridian, &directory_path).await?;
    let half = loads.last().map_or(0.0, |(_, load)| load.figure("/rate") * 1024.0);
    progress.print("measuring this machine's limits, after the loads");
    // Run as long as the half-rate load, so that both are equally exposed to occasional disk stalls.
    let paced = Paced { bytes_per_s: half as u64, seconds: args.half_seconds };
    let floor_after = floor(&meridian, &directory_path, Some(paced)).await?;
    let mut compared = Vec::new();
    for variant in variants {
        progress.print(format!("three servers of {}", variant.name()));
        compared.push(nats_loads(&args, &progress, variant, &directory_path).await?);
    }
    let report = Report::new(began, floor_before, floor_after, loads, compared);
    report.write(&args.report)?;
    report.print(&args.report);
    if lacks_nats {
        eprintln!("\n{NO_NATS}");
    }
    ensure!(report.is_sound(), "{UNSOUND}");
    Ok(())
}

/// Deletes the directories of killed runs.
fn sweep(data: &Path) -> Result<()> {
    for entry in std::fs::read_dir(data)?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((pid, _)) = name.strip_prefix("run-").and_then(|rest| rest.split_once('-')) else {
            continue;
        };
        if pid.parse::<u32>().is_ok() && !Path::new("/proc").join(pid).exists() {
            std::fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Synced writes on a schedule.
struct Paced {
    bytes_per_s: u64,
    seconds: u64,
}

async fn floor(meridian: &Path, directory: &Path, paced: Option<Paced>) -> Result<Value> {
    let data = directory.to_str().context("the path is not UTF-8")?;
    let paced = paced.map(|paced| (paced.bytes_per_s.max(1).to_string(), format!("{}s", paced.seconds)));
    let mut args = vec!["bench", "floor", "--output", "json", "--data", data];
    if let Some((rate, takes)) = &paced {
        args.extend(["--paced", rate, "--paced-duration", takes]);
    }
    child::json(meridian, &args).await
}

/// Every load on Meridian, by name. The last is the one at half rate.
async fn meridian_loads(
    args: &Args,
    progress: &ProgressLog,
    meridian: &Path,
    directory: &Path,
) -> Result<Vec<(&'static str, Load)>> {
    let cluster = Cluster::start(meridian, directory).await?;
    let flights = args.flights.to_str().context("the path is not UTF-8")?;
    let seconds = format!("{}s", args.seconds);
    let counted = ["--duration", &seconds, "--verify"];
    let shapes: [(&'static str, &[&str]); 4] = [
        ("1 KiB", &["--size", "1KiB"]),
        ("128 B", &["--size", "128"]),
        ("flights", &["--file", flights]),
        ("one at a time", &["--size", "1KiB", "--producers", "1", "--in-flight", "1"]),
    ];
    let mut loads = Vec::new();
    for (name, shape) in shapes {
        if name == "one at a time" {
            cluster.await_idle().await;
        }
        progress.print(format!("Meridian: {name}"));
        loads.push((name, cluster.load(&[shape, &counted].concat()).await?));
    }
    cluster.await_idle().await;
    progress.print(format!("Meridian: half the maximum rate for {} s", args.half_seconds));
    let rate = (loads[0].1.figure("/messages_per_s") / 2.0).max(1.0);
    let (rate_text, seconds) = (format!("{rate:.0}"), format!("{}s", args.half_seconds));
    let mut half = vec!["--size", "1KiB", "--rate", &rate_text, "--duration", &seconds];
    match rate * 1024.0 * args.half_seconds as f64 > KEPT_BYTES_MAX {
        true => half.extend(["--retention", "256MiB"]),
        false => half.push("--verify"),
    }
    loads.push(("half rate", cluster.load(&half).await?));
    cluster.stop().await?;
    for node in std::fs::read_dir(directory)?.flatten() {
        std::fs::remove_dir_all(node.path())?;
    }
    Ok(loads)
}

/// The same messages on NATS, each on one stream and on as many as Meridian has partitions.
async fn nats_loads(
    args: &Args,
    progress: &ProgressLog,
    variant: Variant,
    directory: &Path,
) -> Result<Compared> {
    let nats = Nats::start(&variant, directory).await?;
    let duration = Duration::from_secs(args.seconds);
    let shape = |bodies: &Arc<Bodies>, streams, publishers, window| Shape {
        bodies: bodies.clone(),
        streams,
        publishers,
        window,
        warm_up: Duration::from_secs(3),
        duration,
    };
    let bodies = [
        ("1 KiB", Arc::new(Bodies::random(1024))),
        ("128 B", Arc::new(Bodies::random(128))),
        ("flights", Arc::new(Bodies::lines(&args.flights)?)),
    ];
    let mut outcomes: Vec<(&'static str, Outcome)> = Vec::new();
    for (name, bodies) in &bodies {
        for streams in [1, 6] {
            let outcome = nats.load(&shape(bodies, streams, 2, args.nats_window)).await?;
            progress.print(format!(
                "  {name}, {streams} streams: {:.0} messages/s, {:.2} MB/s, {} errors",
                outcome.messages_per_s, outcome.mb_per_s, outcome.errors
            ));
            outcomes.push((name, outcome));
        }
    }
    let outcome = nats.load(&shape(&bodies[0].1, 1, 1, 1)).await?;
    progress.print(format!("  one at a time: p50 {:.0} us", outcome.p50_us));
    outcomes.push(("one at a time", outcome));
    nats.stop().await?;
    for server in std::fs::read_dir(directory)?.flatten() {
        std::fs::remove_dir_all(server.path())?;
    }
    Ok(Compared { variant, outcomes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweep_removes_only_directories_of_dead_runs() {
        let data = tempfile::tempdir().unwrap();
        let living = format!("run-{}-x", std::process::id());
        for name in [living.as_str(), "run-4194999-x", "run-mine", "report.json"] {
            std::fs::create_dir(data.path().join(name)).unwrap();
        }
        sweep(data.path()).unwrap();
        let left = std::fs::read_dir(data.path()).unwrap().flatten();
        let mut left: Vec<_> = left.map(|entry| entry.file_name().into_string().unwrap()).collect();
        left.sort();
        assert_eq!(left, ["report.json", living.as_str(), "run-mine"]);
    }
}
