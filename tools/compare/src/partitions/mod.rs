//! `meridian-compare partitions`: the idle cost, failover time and throughput of many partitions.
//!
//! Failover is measured by killing the node with the most leaders, and by dropping all its packets.

mod ack_tracker;
mod failover;
mod figures;
mod idle;
mod publishing;
mod region;
mod throughput;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::ProgressLog;
use crate::report::Machine;
use failover::FailureKind;
use figures::{Figures, Report};
use region::Region;

/// Options of `partitions`.
#[derive(Args)]
pub(crate) struct PartitionsArgs {
    /// Number of partitions, with three replicas each
    #[arg(long, default_value_t = 500)]
    partitions: u32,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Part::ALL)]
    only: Vec<Part>,
    /// Number of failover rounds that kill a node with SIGKILL
    #[arg(long, default_value_t = 50)]
    kills: u32,
    /// Number of failover rounds that silently drop a node's packets
    #[arg(long, default_value_t = 50)]
    silences: u32,
    /// Milliseconds between messages to each partition during failover rounds
    #[arg(long, default_value_t = 200)]
    every_ms: u64,
    /// Duration of each idle measurement, in seconds
    #[arg(long, default_value_t = 60)]
    rest_seconds: u64,
    /// Seconds of load on all partitions before the second idle measurement
    #[arg(long, default_value_t = 180)]
    work_seconds: u64,
    /// Measured duration of each load, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Number of alternating runs of each load
    #[arg(long, default_value_t = 3)]
    turns: u32,
    /// Path of the JSON report
    #[arg(long, value_name = "FILE", default_value = "target/bench/partitions.json")]
    report: PathBuf,
}

/// A part of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Idle CPU and memory, before and after load
    Rest,
    /// Failover after SIGKILL
    Kill,
    /// Failover after silent packet loss
    Silence,
    /// Keyed throughput over all partitions and over six
    Throughput,
}

impl Part {
    const ALL: [Self; 4] = [Self::Rest, Self::Kill, Self::Silence, Self::Throughput];
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }
}

/// Runs the benchmark and writes its report.
pub(crate) async fn run(args: PartitionsArgs) -> Result<()> {
    let progress = ProgressLog(Instant::now());
    ensure!(args.partitions >= 6, "--partitions must be at least 6, the baseline of the comparison");
    let machine = Machine::snapshot();
    progress.print(format!("{} cores, load average {}", machine.cores, machine.load_average));
    let wants = |part| args.only.contains(&part);
    let mut figures = Figures::new(args.partitions, args.every_ms);
    let region = Region::start(args.partitions).await?;
    progress.print("started three empty nodes, each in its own network namespace");
    let empty = idle::memory(&region)?;
    let created = region.create().await?;
    progress.print(format!(
        "{} partitions with three replicas each: created in {:.2} s, all had leaders after {:.2} s",
        args.partitions,
        created.answered.as_secs_f64(),
        created.led.as_secs_f64()
    ));
    figures.created(created);
    if wants(Part::Rest) {
        region.settle(&progress).await?;
        progress.print(format!("idle for {} s", args.rest_seconds));
        let rest = idle::measure(&region, &empty, Duration::from_secs(args.rest_seconds)).await?;
        progress.print(rest.summary());
        figures.rest = Some(rest);
        let worked = idle::after_work(
            &region,
            &progress,
            &empty,
            Duration::from_secs(args.work_seconds),
            Duration::from_secs(args.rest_seconds),
        );
        figures.rest_after_work = Some(worked.await?);
    }
    if wants(Part::Kill) {
        let rounds = failover::run(&region, &progress, FailureKind::Kill, args.kills, args.every_ms).await?;
        figures.kill = Some(rounds);
    }
    if wants(Part::Silence) {
        let rounds =
            failover::run(&region, &progress, FailureKind::Silence, args.silences, args.every_ms).await?;
        figures.silence = Some(rounds);
    }
    if wants(Part::Throughput) {
        region.delete().await?;
        figures.throughput =
            Some(throughput::measure(&region, &progress, args.partitions, args.seconds, args.turns).await?);
    }
    drop(region);
    let report = Report::new(machine, figures);
    report.write(&args.report)?;
    report.print(&args.report);
    Ok(())
}
