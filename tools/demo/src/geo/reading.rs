//! Runs a consumer in each region during the demo, and reads every replica of every region at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use meridian_checker::Record;
use meridian_harness::regions::Regions;
use meridian_sdk::admin::ComparedLog;
use meridian_sdk::{Offset, Region, Start};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::{Console, PARTITIONS, TOPIC, readback};

/// How long everything may take to arrive everywhere once it was acknowledged.
const ARRIVE_MAX: Duration = Duration::from_secs(90);

/// The flights that a consumer received.
#[derive(Debug, Default)]
struct Received {
    lines: BTreeSet<String>,
    again: u64,
}

struct RunningConsumer {
    distinct: Arc<AtomicU64>,
    task: JoinHandle<Result<Received>>,
}

/// One consumer in each region.
pub(crate) struct Consumers {
    by_region: BTreeMap<String, RunningConsumer>,
    enough: watch::Sender<bool>,
}

/// The results of all consumers, by region.
pub(crate) struct Consumed {
    /// Different flights.
    pub(crate) flights: BTreeMap<String, u64>,
    /// Flights that came more than once, as happens where a region dies before it has heard an ack.
    pub(crate) again: u64,
}

impl Consumers {
    /// Subscribes in each region, from the beginning.
    pub(crate) async fn open(regions: &Arc<Regions>) -> Result<Self> {
        let (mut by_region, enough) = (BTreeMap::new(), watch::Sender::new(false));
        for region in regions.names() {
            let client = regions.cluster(region)?.client(11)?;
            let consumer = client.consumer([TOPIC]).subscription("board").create(true).start(Start::Earliest);
            let mut consumer = consumer.open().await.context("subscribe")?;
            let (distinct, mut enough) = (Arc::new(AtomicU64::new(0)), enough.subscribe());
            let counted = Arc::clone(&distinct);
            let task = tokio::spawn(async move {
                let mut got = Received::default();
                loop {
                    let next = tokio::select! {
                        next = consumer.next() => next,
                        _ = enough.wait_for(|enough| *enough) => break,
                    };
                    let Some(delivery) = next else { break };
                    let delivery = delivery?;
                    let line = delivery.properties.iter().find(|(name, _)| name == "line");
                    let (_, line) = line.context("a message has no `line` property")?;
                    if !got.lines.insert(String::from_utf8_lossy(line).into_owned()) {
                        got.again += 1;
                    }
                    counted.store(got.lines.len() as u64, Ordering::Relaxed);
                    // What becomes of it shows in what comes again.
                    drop(consumer.ack(&delivery));
                }
                consumer.close().await;
                Ok(got)
            });
            by_region.insert(region.to_owned(), RunningConsumer { distinct, task });
        }
        Ok(Self { by_region, enough })
    }

    /// Of the one that has got the fewest, how many different flights.
    pub(crate) fn fewest(&self) -> u64 {
        let counts = self.by_region.values().map(|consuming| consuming.distinct.load(Ordering::Relaxed));
        counts.min().unwrap_or(0)
    }

    /// Waits until each has got every flight, and ends them.
    pub(crate) async fn close(self, flights: usize, console: &Console) -> Result<Consumed> {
        let begun = Instant::now();
        while self.fewest() < flights as u64 && begun.elapsed() < ARRIVE_MAX {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.enough.send_replace(true);
        let mut consumed = Consumed { flights: BTreeMap::new(), again: 0 };
        for (region, consuming) in self.by_region {
            let got = consuming.task.await??;
            console.print(format!(
                "  consumer in {region}: {} flights, {} redelivered",
                got.lines.len(),
                got.again
            ));
            consumed.flights.insert(region, got.lines.len() as u64);
            consumed.again += got.again;
        }
        Ok(consumed)
    }
}

/// Waits until every region has so many flights. Returns the seconds it took.
pub(crate) async fn await_all(regions: &Arc<Regions>, console: &Console, flights: u64) -> Result<f64> {
    let begun = Instant::now();
    loop {
        let mut missing = Vec::new();
        for region in regions.names() {
            let mut there = 0;
            for partition in 0..PARTITIONS {
                there +=
                    regions.cluster(region)?.any_log(TOPIC, partition).await.map_or(0, |log| log.log_end);
            }
            if there != flights {
                missing.push(format!("{region} has {there}"));
            }
        }
        let took = begun.elapsed();
        if missing.is_empty() {
            console.print(format!("every region has every flight {:.1} s later", took.as_secs_f64()));
            return Ok(took.as_secs_f64());
        }
        if took > ARRIVE_MAX {
            bail!("not every flight has arrived after {} s: {}", took.as_secs(), missing.join(", "));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Every replica of every region.
pub(crate) struct AllReplicas {
    /// By region and node, in the order of their offsets.
    pub(crate) records: BTreeMap<String, Vec<Record>>,
    /// Whether the chains of each region's replicas end alike, and those of any two regions do not part.
    pub(crate) chains_agree: bool,
    /// Logs of which two regions compared what they have.
    pub(crate) compared: usize,
}

/// Reads all of them.
pub(crate) async fn read_all(regions: &Arc<Regions>, console: &Console) -> Result<AllReplicas> {
    let (mut records, mut agree) = (BTreeMap::new(), true);
    for region in regions.names() {
        let cluster = regions.cluster(region)?;
        for partition in 0..PARTITIONS {
            cluster.await_converged(TOPIC, partition, Duration::from_secs(30)).await?;
        }
        agree &= readback::chains_agree(cluster, TOPIC, PARTITIONS).await?;
        for (node, read) in readback::read_replicas(cluster, TOPIC, PARTITIONS).await? {
            console.print(format!("  {region}, {node}: {} flights", read.len()));
            records.insert(format!("{region}, {node}"), read);
        }
    }
    let compared = compare(regions).await?;
    let parted = compared.iter().filter(|log| !is_one_history(log)).count();
    console.print(format!("  {} logs compared between regions: {parted} differ", compared.len()));
    Ok(AllReplicas { records, chains_agree: agree && parted == 0, compared: compared.len() })
}

/// What each region has of each log, beside what each other one has.
async fn compare(regions: &Arc<Regions>) -> Result<Vec<ComparedLog>> {
    let mut compared = Vec::new();
    for region in regions.names() {
        let client = regions.cluster(region)?.client(13)?;
        for other in regions.names().filter(|other| *other != region) {
            let other = Region::parse(other).context("invalid region name")?;
            for partition in 0..PARTITIONS {
                compared.extend(client.admin().compare_logs(TOPIC, partition, &other).await?);
            }
        }
    }
    Ok(compared)
}

/// Whether both have the same as far as both have anything.
fn is_one_history(log: &ComparedLog) -> bool {
    log.differs_at.is_none() && (log.same_to.is_some() || log.end_here == Offset(0))
}

#[cfg(test)]
mod tests {
    use meridian_sdk::LogId;

    use super::*;

    #[test]
    fn regions_that_differ_in_one_log_do_not_agree() {
        let same = ComparedLog {
            log: LogId::from_u128(1),
            origin: "east".into(),
            end_here: Offset(9),
            end_there: Some(Offset(9)),
            same_to: Some(Offset(9)),
            differs_at: None,
            unverified: 0,
        };
        assert!(is_one_history(&same));
        let parted = ComparedLog { same_to: Some(Offset(4)), differs_at: Some(Offset(5)), ..same.clone() };
        let absent = ComparedLog { end_there: None, same_to: None, ..same };
        assert!(!is_one_history(&parted) && !is_one_history(&absent));
    }
}
