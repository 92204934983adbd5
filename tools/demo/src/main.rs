//! The demo: publishes 20,000 flights under faults and verifies every replica.
//!
//! With three regions it isolates one and kills another. With one region it kills leaders. In both cases a second
//! tenant floods under a quota.

mod flights;
mod flood;
mod geo;
mod kills;
mod publishing;
mod readback;
mod report;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Parser;
use meridian_harness::cluster::{Cluster, Setup};
use meridian_harness::run::Run;
use meridian_sdk::admin::NewTopic;

use crate::flood::Flood;
use crate::report::Report;

/// Publish 20,000 flights in three regions, isolate one region and kill another, and check that every region
/// stores each flight exactly once. With --regions 1, kill leaders instead. Meanwhile a second tenant floods, and must
/// be held to its quota.
#[derive(Parser)]
struct Args {
    /// File of flights, one JSON object per line
    #[arg(long, default_value = "examples/data/flights-20k.ndjson")]
    flights: PathBuf,
    /// CSV file of airport locations, which decide the region where a flight is published
    #[arg(long, default_value = "examples/data/airports.csv")]
    airports: PathBuf,
    /// Number of regions: 1 or 3
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
    regions: u8,
    /// Path of the JSON report
    #[arg(long, default_value = "target/demo/report.json")]
    report: PathBuf,
    /// Flights per second, over all producers
    #[arg(long, default_value_t = 1_500)]
    rate: u64,
    /// Number of leaders to kill, with --regions 1
    #[arg(long, default_value_t = 4)]
    kills: u32,
}

const TOPIC: &str = "flights";
const PARTITIONS: u32 = 6;
const PRODUCERS: usize = 4;

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();
    let outcome = match args.regions {
        1 => Box::pin(run(args)).await,
        _ => Box::pin(geo::run(args)).await,
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("the demo failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints progress lines, with the seconds since the start.
pub(crate) struct Console(Instant);

impl Console {
    pub(crate) fn begin() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn print(&self, line: impl AsRef<str>) {
        println!("{:6.1} s  {}", self.0.elapsed().as_secs_f64(), line.as_ref());
    }
}

async fn run(args: Args) -> Result<bool> {
    let console = Arc::new(Console::begin());
    let flights = flights::load(&args.flights)?;
    let keys = flights::keys(&flights);
    let all: Vec<&flights::Flight> = flights.iter().collect();
    console.print(format!("{} flights from {} airports", flights.len(), keys));
    let run = Arc::new(Run::begin("demo")?);
    console.print("starting three nodes, each in its own process");
    let cluster = Cluster::start(Arc::clone(&run), Setup::default()).await?;
    for id in cluster.ids() {
        console.print(format!("  node {id} listens at {}", cluster.address(id)));
    }
    let admin = cluster.client(1)?.admin();
    let (created, flood) = tokio::join!(
        admin.create_topic(NewTopic::new(TOPIC, PARTITIONS)),
        Box::pin(Flood::prepare(&cluster))
    );
    created.context("create the topic")?;
    console.print(format!("topic {TOPIC:?}: {PARTITIONS} partitions, three replicas each"));
    let flood = flood.context("create the flooding tenant")?.start(&console);
    let progress = Arc::new(publishing::Progress::new(flights.len() as u64));
    let began = Instant::now();
    let (published, killed) = tokio::join!(
        publishing::publish(&cluster, &all, args.rate, Arc::clone(&progress)),
        kills::kill_leaders(&cluster, &console, args.kills, Arc::clone(&progress)),
    );
    progress.finish();
    flood.stop();
    let published = published?;
    let killed = killed?;
    let publishing_s = began.elapsed().as_secs_f64();
    console.print(format!(
        "all {} flights are acknowledged; {} leaders were killed with -9, the producers saw {} errors",
        published.acked,
        killed.len(),
        published.errors
    ));
    let replicas = readback::read_all(&cluster, &console, TOPIC, PARTITIONS).await?;
    let check = meridian_checker::check_delivery(&flights::records(&flights), &replicas.records);
    let report = Report::new(flights.len(), keys, publishing_s, &published, killed, &replicas, check);
    let report = report.with_flood(flood.finish().await?);
    report.write(&args.report)?;
    report.print(&args.report);
    drop(cluster);
    tokio::time::timeout(Duration::from_secs(5), async { drop(run) }).await?;
    Ok(report.passed)
}
