//! `meridian-compare regions`: geo-replication throughput, lag, and the effect on publishing.
//!
//! Two regions of three nodes run on this machine. All traffic between them passes through proxies with a configurable
//! delay, so links with and without delay are measured over the same path.

mod replication;
mod report;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use meridian_harness::cluster::{Setup, Timing, binary};
use meridian_harness::disk::DiskKind;
use meridian_harness::regions::{Condition, Regions};
use meridian_sdk::admin::LinkChange;
use meridian_sdk::{Client, Region};
use serde_json::Value;

use crate::report::Machine;
use crate::{ProgressLog, child};
use report::{Figures, Report};

/// The source and destination regions.
const HERE: &str = "here";
const THERE: &str = "there";
/// One-way delay between distant regions.
const FAR: Duration = Duration::from_millis(50);
/// Timeout for all messages to be replicated.
const ARRIVE_MAX: Duration = Duration::from_secs(300);

/// Options of `regions`.
#[derive(Args)]
pub(crate) struct RegionsArgs {
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Part::ALL)]
    only: Vec<Part>,
    /// Measured duration of each load, in seconds
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Keep the data in memory if there is enough, so that a shared disk does not affect the results
    #[arg(long)]
    memory: bool,
    /// Number of messages whose hash chains the audit compares
    #[arg(long, default_value_t = 10_000_000)]
    audited: u64,
    /// Path of the JSON report
    #[arg(long, value_name = "FILE", default_value = "target/bench/regions.json")]
    report: PathBuf,
}

/// A part of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Catch-up rate after the link was paused, with and without delay
    Backlog,
    /// Replication lag at half the maximum rate
    Lag,
    /// Publish latency during catch-up
    Beside,
    /// Time to compare the hash chains of many messages
    Audit,
}

impl Part {
    const ALL: [Self; 4] = [Self::Backlog, Self::Lag, Self::Beside, Self::Audit];
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// Two linked regions.
pub(super) struct RegionPair {
    regions: Regions,
    /// The one client for all requests to the source region: new clients with the same seed would repeat requests.
    here: Client,
    program: PathBuf,
    /// Measured duration of each load.
    seconds: u64,
}

impl RegionPair {
    async fn start(seconds: u64, disk: DiskKind) -> Result<Self> {
        let setup = Setup { timing: Timing::Usual, disk, ..Setup::default() };
        let regions = Regions::start("bench-regions", &[HERE, THERE], setup).await?.without_evidence();
        regions.link().await?;
        let client = |region| regions.cluster(region).and_then(|cluster| cluster.client(1));
        let here = client(HERE)?;
        Ok(Self { regions, here, program: binary()?, seconds })
    }

    fn servers(&self, region: &str) -> Result<String> {
        let cluster = self.regions.cluster(region)?;
        Ok(cluster.ids().into_iter().map(|id| cluster.address(id)).collect::<Vec<_>>().join(","))
    }

    fn distance(&self, one_way: Duration) {
        self.regions.set_all(Condition { delay: one_way, ..Condition::default() });
    }

    /// Pauses or resumes the link.
    async fn pause(&self, paused: bool) -> Result<()> {
        let there = Region::parse(THERE).context("invalid region name")?;
        let change = LinkChange { paused: Some(paused), ..LinkChange::default() };
        self.here.admin().update_link(&there, change).await?;
        Ok(())
    }

    /// Waits for the background writes of an earlier load to finish.
    async fn await_idle(&self) {
        let clusters = [HERE, THERE].map(|region| self.regions.cluster(region));
        let pids = || {
            let nodes = clusters
                .iter()
                .flatten()
                .flat_map(|cluster| cluster.ids().into_iter().filter_map(|id| cluster.node(id).ok()?.pid()));
            nodes.collect()
        };
        child::await_idle(pids).await;
    }

    /// Runs a `meridian bench` load on the source region.
    async fn load(&self, what: &str, args: &[&str]) -> Result<Value> {
        self.load_for(self.seconds, what, args).await
    }

    async fn load_for(&self, seconds: u64, what: &str, args: &[&str]) -> Result<Value> {
        let (servers, duration) = (self.servers(HERE)?, format!("{seconds}s"));
        let fixed = ["bench", what, "--output", "json", "--server", &servers, "--duration", &duration];
        child::json(&self.program, &[&fixed[..], args].concat()).await
    }
}

/// Runs the benchmark and writes its report. Fails if a load had errors or wrong data.
pub(crate) async fn run(args: RegionsArgs) -> Result<()> {
    let progress = ProgressLog(Instant::now());
    let machine = Machine::snapshot();
    progress.print(format!("{} cores, load average {}", machine.cores, machine.load_average));
    let disk = if args.memory { DiskKind::Memory } else { DiskKind::Folder };
    let pair = RegionPair::start(args.seconds, disk).await?;
    progress.print("started and linked two regions of three nodes");
    let mut figures = Figures::default();
    let wants = |part| args.only.contains(&part);
    if wants(Part::Backlog) {
        replication::backlog(&pair, &progress, &mut figures).await?;
    }
    if wants(Part::Lag) {
        replication::lag(&pair, &progress, &mut figures).await?;
    }
    if wants(Part::Beside) {
        replication::beside(&pair, &progress, &mut figures).await?;
    }
    if wants(Part::Audit) {
        replication::audit(&pair, &progress, args.audited, &mut figures).await?;
    }
    drop(pair);
    let report = Report::new(machine, figures);
    report.write(&args.report)?;
    report.print(&args.report);
    Ok(())
}
