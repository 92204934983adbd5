//! A consumer of a subscription that all regions share, which fails over when its region dies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use meridian_harness::regions::Regions;
use meridian_sdk::regional::{Failover, RegionalClient};
use meridian_sdk::{Region, Start};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::JoinHandle;

use crate::TOPIC;

/// The consumer's regions, in order of preference.
pub(super) const HOMES: [&str; 3] = ["central", "east", "west"];
/// A region is lost after so long without an answer.
const LOST_AFTER: Duration = Duration::from_secs(1);
/// What was acked longer than this before the consumer had its last flight in a region is known to the others.
const REPLICATED_WITHIN: Duration = Duration::from_secs(1);
/// How long it may take to get what is left.
const REST_MAX: Duration = Duration::from_secs(60);

/// A flight that the consumer received.
#[derive(Default)]
struct ReceivedFlight {
    /// When its ack was confirmed.
    acked: Option<Instant>,
}

#[derive(Default)]
struct DeliveryLog {
    flights: BTreeMap<String, ReceivedFlight>,
    /// Where flights came from, and when the first one did from there.
    moves: Vec<(Region, Instant)>,
    /// The last flight.
    last: Option<Instant>,
    /// When the last one came where the consumer was before.
    left: Option<Instant>,
    /// Flights that came again: whether the other regions must have known their acks.
    again: Vec<bool>,
}

/// The running consumer.
pub(crate) struct FailoverConsumer {
    deliveries: Arc<Mutex<DeliveryLog>>,
    task: JoinHandle<Result<()>>,
}

/// The consumer's results.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct FailoverResult {
    /// Different flights.
    pub(crate) flights: u64,
    /// Where the consumer went, region by region.
    pub(crate) regions: Vec<String>,
    /// From the death of its region until the first flight elsewhere, in milliseconds.
    pub(crate) moved_ms: u64,
    /// Flights that came again although they were acked: their acks were on their way when the consumer moved.
    pub(crate) in_flight: u64,
    /// Flights that came again although the other regions must have known their acks.
    pub(crate) forgotten: u64,
}

impl FailoverConsumer {
    /// Opens the consumer in its preferred region.
    pub(crate) async fn open(regions: &Arc<Regions>) -> Result<Self> {
        let region = |name: &str| {
            let config = regions.cluster(name)?.client(12)?.config().clone();
            let config = config.with_operation_timeout(Duration::from_secs(5));
            Ok((Region::parse(name).context("invalid region name")?, config))
        };
        let all = HOMES.into_iter().map(region).collect::<Result<Vec<_>>>()?;
        let client = RegionalClient::connect(all, Failover::Automatic { after: LOST_AFTER }).await?;
        let consumer = client.consumer([TOPIC], "desk");
        let mut consumer = consumer.set_up(|builder| builder.create(true).start(Start::Earliest));
        let deliveries = Arc::new(Mutex::new(DeliveryLog::default()));
        let written = Arc::clone(&deliveries);
        let task = tokio::spawn(async move {
            while let Some(delivery) = consumer.next().await {
                let delivery = delivery?;
                let line = delivery.message.properties.iter().find(|(name, _)| name == "line");
                let (_, line) = line.context("a message has no `line` property")?;
                let line = String::from_utf8_lossy(line).into_owned();
                written.lock().take(Instant::now(), &line, &delivery.region);
                let (acking, written) = (delivery.ack(), Arc::clone(&written));
                tokio::spawn(async move {
                    if acking.await.is_ok()
                        && let Some(seen) = written.lock().flights.get_mut(&line)
                    {
                        seen.acked = Some(Instant::now());
                    }
                });
            }
            Ok(())
        });
        Ok(Self { deliveries, task })
    }

    /// Waits until it has had every flight. `died`: when the region was killed in which it was.
    pub(crate) async fn close(self, flights: usize, died: Instant) -> Result<FailoverResult> {
        let begun = Instant::now();
        while self.deliveries.lock().flights.len() < flights && begun.elapsed() < REST_MAX {
            if self.task.is_finished() {
                self.task.await??;
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(self.deliveries.lock().sum(died))
    }
}

impl DeliveryLog {
    fn take(&mut self, at: Instant, line: &str, region: &Region) {
        if self.moves.last().is_none_or(|(now, _)| now != region) {
            self.moves.push((region.clone(), at));
            self.left = self.last;
        }
        self.last = Some(at);
        match self.flights.get_mut(line) {
            Some(seen) => {
                let known = |acked: Instant| self.left.is_some_and(|left| acked + REPLICATED_WITHIN < left);
                self.again.extend(seen.acked.map(known));
            }
            None => drop(self.flights.insert(line.to_owned(), ReceivedFlight::default())),
        }
    }

    fn sum(&self, died: Instant) -> FailoverResult {
        let forgotten = self.again.iter().filter(|known| **known).count() as u64;
        let moved = self.moves.iter().find(|(_, at)| *at > died);
        FailoverResult {
            flights: self.flights.len() as u64,
            regions: self.moves.iter().map(|(region, _)| region.to_string()).collect(),
            moved_ms: moved.map_or(0, |(_, at)| at.duration_since(died).as_millis() as u64),
            in_flight: self.again.len() as u64 - forgotten,
            forgotten,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redeliveries_are_classified_by_the_age_of_their_ack() {
        let (begun, mut deliveries) = (Instant::now(), DeliveryLog::default());
        let region = |name: &str| Region::parse(name).expect("invalid region name");
        let died = begun + Duration::from_secs(10);
        for line in ["1", "2", "3"] {
            deliveries.take(begun, line, &region("central"));
        }
        deliveries.take(died, "4", &region("central"));
        let ack = |deliveries: &mut DeliveryLog, line: &str, at: u64| {
            deliveries.flights.get_mut(line).expect("seen").acked = Some(begun + Duration::from_millis(at));
        };
        ack(&mut deliveries, "1", 2_000);
        ack(&mut deliveries, "2", 9_500);
        for line in ["1", "2", "3"] {
            deliveries.take(died + Duration::from_secs(1), line, &region("east"));
        }
        let failover_result = deliveries.sum(died);
        assert_eq!(
            (failover_result.flights, failover_result.forgotten, failover_result.in_flight),
            (4, 1, 1)
        );
        assert_eq!(failover_result.regions, ["central", "east"]);
    }
}
