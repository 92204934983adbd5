//! The three-region demo: each flight is published in the region of its origin airport and read in all regions.

mod airports;
mod failover;
mod faults;
mod reading;
mod report;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use meridian_harness::cluster::Setup;
use meridian_harness::regions::{Condition, Regions};
use meridian_sdk::admin::NewTopic;

use self::airports::{Airports, REGIONS};
use self::report::Report;
use crate::flights::{self, Flight};
use crate::flood::Flood;
use crate::{Args, Console, PARTITIONS, TOPIC, publishing};

/// How long a byte takes from region to region, one way.
const DELAY: Duration = Duration::from_millis(20);
/// The region of the flooding tenant. It is neither isolated nor killed, so only the quota slows the flood.
const FLOODED_REGION: &str = "east";

/// Starts and links the regions, and creates the flights' topic and the flooding tenant.
async fn start(console: &Console) -> Result<(Arc<Regions>, Flood)> {
    console.print("starting three regions of three nodes, each node in its own process");
    let regions = Arc::new(Regions::start("demo", &REGIONS, Setup::default()).await?);
    regions.set_all(Condition { delay: DELAY, ..Condition::default() });
    regions.link().await?;
    let preparing = Box::pin(Flood::prepare(regions.cluster(FLOODED_REGION)?));
    let (created, flood) = tokio::join!(regions.create_topic(NewTopic::new(TOPIC, PARTITIONS)), preparing);
    created?;
    let delay_ms = DELAY.as_millis();
    console.print(format!(
        "all regions linked with {delay_ms} ms of delay; topic {TOPIC:?} has {PARTITIONS} partitions in each"
    ));
    Ok((regions, flood.context("create the flooding tenant")?))
}

/// Runs the demonstration. `true`: everything was as promised.
pub(crate) async fn run(args: Args) -> Result<bool> {
    let console = Arc::new(Console::begin());
    let flights = flights::load(&args.flights)?;
    let airports = Airports::load(&args.airports)?;
    let mut by_region: BTreeMap<&str, Vec<&Flight>> = BTreeMap::new();
    for flight in &flights {
        by_region.entry(airports.region(&flight.origin)?).or_default().push(flight);
    }
    let spread = by_region.iter().map(|(region, flights)| format!("{} {region}", flights.len()));
    console.print(format!("{} flights: {}", flights.len(), spread.collect::<Vec<_>>().join(", ")));
    let (regions, flood) = Box::pin(start(&console)).await?;
    let consumers = reading::Consumers::open(&regions).await?;
    let failover_consumer = failover::FailoverConsumer::open(&regions).await?;
    console.print(format!(
        "one consumer per region, and a failover consumer of a replicated subscription, starting in {}",
        failover::HOMES[0]
    ));
    let flood = flood.start(&console);
    let progress = Arc::new(publishing::Progress::new(flights.len() as u64));
    let began = Instant::now();
    let publishing = by_region.iter().map(async |(region, part)| {
        let rate = args.rate * part.len() as u64 / flights.len() as u64;
        publishing::publish(regions.cluster(region)?, part, rate, Arc::clone(&progress)).await
    });
    let (published, happened) = tokio::join!(
        futures::future::try_join_all(publishing),
        faults::inject(&regions, &console, &consumers, Arc::clone(&progress)),
    );
    progress.finish();
    flood.stop();
    let (published, happened) = (published?, happened?);
    let publishing_s = began.elapsed().as_secs_f64();
    let published = publishing::Published::sum(&published);
    console.print(format!(
        "all {} flights are acknowledged, each by its own region; producers saw {} errors",
        published.acked, published.errors
    ));
    let arrived = reading::await_all(&regions, &console, flights.len() as u64).await?;
    let consumed = consumers.close(flights.len(), &console).await?;
    let failover_result = failover_consumer.close(flights.len(), happened.killed_at).await?;
    console.print(format!(
        "  failover consumer: {} flights, in {}",
        failover_result.flights,
        failover_result.regions.join(", then ")
    ));
    let replicas = reading::read_all(&regions, &console).await?;
    let check = meridian_checker::check_delivery(&flights::records(&flights), &replicas.records);
    let report = Report::new(
        &flights,
        publishing_s,
        published,
        happened,
        arrived,
        (consumed, failover_result),
        &replicas,
        check,
    );
    let report = report.with_flood(flood.finish().await?);
    report.write(&args.report)?;
    report.print(&args.report);
    // Dropped otherwise, they keep their logs and data as evidence of a failure.
    if let Some(regions) = Arc::into_inner(regions).filter(|_| report.passed) {
        regions.finish();
    }
    Ok(report.passed)
}
