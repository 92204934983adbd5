//! `meridian-compare queues`: the cost of consuming, relative to publishing alone in alternating runs.

mod figures;
mod loads;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::ProgressLog;
use crate::cluster::Cluster;
use crate::report::Machine;
use figures::Report;
use loads::Loads;

/// Options of `queues`.
#[derive(Args)]
pub(crate) struct QueuesArgs {
    /// The binary to measure [default: `meridian` in this program's directory]
    #[arg(long, value_name = "FILE")]
    meridian: Option<PathBuf>,
    /// Directory for the nodes' data; its disk affects the results
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    data: PathBuf,
    /// Path of the JSON report
    #[arg(long, value_name = "FILE", default_value = "target/bench/queues.json")]
    report: PathBuf,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Part::ALL)]
    only: Vec<Part>,
    /// Measured duration of each load, in seconds
    #[arg(long, default_value_t = 12)]
    seconds: u64,
    /// Number of messages in the backlog
    #[arg(long, default_value_t = 3_000_000)]
    backlog: u64,
    /// Number of subscriptions in the fan-out load
    #[arg(long, default_value_t = 100)]
    subscriptions: u32,
}

/// A part of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// A shared subscription with eight consumers and individual acks
    Shared,
    /// The same with a key-shared subscription
    KeyShared,
    /// Many subscriptions that receive raw batches, compared with one
    FanOut,
    /// Publish-to-receive latency at half load
    Latency,
    /// A caught-up subscription next to one with a large backlog
    Backlog,
}

impl Part {
    const ALL: [Self; 5] = [Self::Shared, Self::KeyShared, Self::FanOut, Self::Latency, Self::Backlog];
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// Runs the benchmark and writes its report. Fails if a load had errors or wrong data.
pub(crate) async fn run(args: QueuesArgs) -> Result<()> {
    let progress = ProgressLog(Instant::now());
    let meridian = match &args.meridian {
        Some(program) => program.clone(),
        None => std::env::current_exe()?.with_file_name("meridian"),
    };
    std::fs::create_dir_all(&args.data)?;
    crate::sweep(&args.data)?;
    // Deleted when dropped; `sweep` recognizes the directory of a killed run by its name.
    let prefix = format!("run-{}-", std::process::id());
    let directory = tempfile::Builder::new().prefix(&prefix).tempdir_in(&args.data)?;
    let machine = Machine::snapshot();
    progress.print(format!("{} cores, load average {}", machine.cores, machine.load_average));
    let cluster = Cluster::start(&meridian, &std::path::absolute(directory.path())?).await?;
    let mut loads = Loads::new(&progress, &cluster, Duration::from_secs(args.seconds));
    for part in Part::ALL.into_iter().filter(|part| args.only.contains(part)) {
        match part {
            Part::Shared => loads.shared().await?,
            Part::KeyShared => loads.key_shared().await?,
            Part::FanOut => loads.fan_out(args.subscriptions).await?,
            Part::Latency => loads.half_load().await?,
            Part::Backlog => loads.backlog(args.backlog).await?,
        }
    }
    let measured = loads.into_measured();
    cluster.stop().await?;
    let report = Report::new(machine, measured);
    report.write(&args.report)?;
    report.print(&args.report);
    ensure!(report.is_sound(), "{}", crate::UNSOUND);
    Ok(())
}
