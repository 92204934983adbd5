//! The three-region report, as a table and as a JSON file.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use meridian_checker::DeliveryReport;
use serde::Serialize;

use super::failover::FailoverResult;
use super::faults::InjectedFaults;
use super::reading::{AllReplicas, Consumed};
use crate::flights::{self, Flight};
use crate::flood::FloodResult;
use crate::publishing::Published;

/// The closing report.
#[derive(Serialize)]
pub(crate) struct Report {
    /// Whether every check passed.
    pub(crate) passed: bool,
    flights: usize,
    airports: usize,
    acked: u64,
    errors_seen_by_producers: u64,
    /// Batches that were sent when their region died, and that it had stored when it was back.
    in_doubt_resolved: u64,
    publishing_s: f64,
    happened: InjectedFaults,
    arrived_everywhere_s: f64,
    consumed: BTreeMap<String, u64>,
    delivered_again: u64,
    shared_subscription: FailoverResult,
    replicas_read: usize,
    chains_agree: bool,
    /// Logs of which two regions compared their chains.
    logs_compared: usize,
    faults: Vec<String>,
    flood: Option<FloodResult>,
}

impl Report {
    #[expect(clippy::too_many_arguments, reason = "one for each phase of the demo")]
    pub(crate) fn new(
        flights: &[Flight],
        publishing_s: f64,
        published: Published,
        happened: InjectedFaults,
        arrived_everywhere_s: f64,
        (consumed, failover_result): (Consumed, FailoverResult),
        everywhere: &AllReplicas,
        check: DeliveryReport,
    ) -> Self {
        let count = flights.len() as u64;
        let all_acked = published.acked == count && published.errors == 0;
        let all_consumed = consumed.flights.values().all(|got| *got == count) && !consumed.flights.is_empty();
        let moved = failover_result.flights == count
            && failover_result.forgotten == 0
            && failover_result.regions.len() > 1;
        Self {
            passed: check.is_pass() && all_acked && all_consumed && moved && everywhere.chains_agree,
            flights: flights.len(),
            airports: flights::keys(flights),
            acked: published.acked,
            errors_seen_by_producers: published.errors,
            in_doubt_resolved: published.duplicates,
            publishing_s,
            happened,
            arrived_everywhere_s,
            consumed: consumed.flights,
            delivered_again: consumed.again,
            shared_subscription: failover_result,
            replicas_read: everywhere.records.len(),
            chains_agree: everywhere.chains_agree,
            logs_compared: everywhere.compared,
            faults: check.faults.iter().map(ToString::to_string).collect(),
            flood: None,
        }
    }

    /// Adds the flooding tenant's result, whose faults fail the run.
    pub(crate) fn with_flood(self, flood: FloodResult) -> Self {
        Self { passed: self.passed && flood.faults().is_empty(), flood: Some(flood), ..self }
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        std::fs::write(path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("write {}", path.display()))
    }

    pub(crate) fn print(&self, path: &Path) {
        println!();
        let row = |what: &str, value: String| println!("  {what:<46} {value}");
        row("flights published and acknowledged", format!("{} of {}", self.acked, self.flights));
        row("airports (ordering keys)", self.airports.to_string());
        row(
            "region isolated",
            format!("{}, lag {} flights", self.happened.cut, self.happened.behind_flights),
        );
        row(
            "region killed with -9",
            format!("{}, restarted in {} ms", self.happened.killed, self.happened.restart_ms),
        );
        row("producer errors", self.errors_seen_by_producers.to_string());
        row("duplicates discarded", self.in_doubt_resolved.to_string());
        row("time from last ack to full replication", format!("{:.1} s", self.arrived_everywhere_s));
        for (region, got) in &self.consumed {
            row(&format!("consumed in {region}"), format!("{got} of {}", self.flights));
        }
        row("redelivered", self.delivered_again.to_string());
        let failover_consumer = &self.shared_subscription;
        row(
            "consumed by the failover consumer",
            format!("{} of {}", failover_consumer.flights, self.flights),
        );
        row(
            "  regions used",
            format!(
                "{}, failover in {} ms",
                failover_consumer.regions.join(" -> "),
                failover_consumer.moved_ms
            ),
        );
        row("  redelivered, ack not yet replicated", failover_consumer.in_flight.to_string());
        row("  redelivered despite a replicated ack", failover_consumer.forgotten.to_string());
        row("replicas read back", self.replicas_read.to_string());
        row("flights lost, duplicated or out of order", self.faults.len().to_string());
        row("logs compared between regions", self.logs_compared.to_string());
        row("hash chains", if self.chains_agree { "agree".into() } else { "DIFFER".into() });
        if let Some(flood) = &self.flood {
            flood.print(row);
        }
        println!();
        for fault in self.faults.iter().take(10) {
            println!("  {fault}");
        }
        for fault in self.flood.iter().flat_map(FloodResult::faults) {
            println!("  {fault}");
        }
        println!("  {}", if self.passed { "PASSED" } else { "FAILED" });
        println!("  report: {}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use meridian_checker::{Record, check_delivery};

    use super::*;

    fn flights() -> Vec<Flight> {
        let flight = |number: usize| Flight {
            number,
            origin: ["SFO", "ORD", "JFK"][number % 3].into(),
            line: String::new(),
        };
        (1..=30).map(flight).collect()
    }

    /// The report of a run in which one replica of one region read back `read`, and its consumer got `got`.
    fn judged(read: Vec<Record>, got: u64) -> Report {
        let regions = vec!["central".into(), "east".into()];
        judged_with(read, got, FailoverResult { flights: 30, regions, ..FailoverResult::default() })
    }

    fn judged_with(read: Vec<Record>, got: u64, failover_result: FailoverResult) -> Report {
        let flights = flights();
        let expected = crate::flights::records(&flights);
        let records =
            BTreeMap::from([("east, node 1".into(), expected.clone()), ("west, node 1".into(), read)]);
        let check = check_delivery(&expected, &records);
        let published = Published { acked: 30, duplicates: 0, errors: 0 };
        let killed_at = std::time::Instant::now();
        let happened =
            InjectedFaults { cut: "west", behind_flights: 5, killed: "east", restart_ms: 100, killed_at };
        let consumed =
            Consumed { flights: BTreeMap::from([("east".into(), 30), ("west".into(), got)]), again: 2 };
        let everywhere = AllReplicas { records, chains_agree: true, compared: 18 };
        Report::new(&flights, 1.0, published, happened, 0.5, (consumed, failover_result), &everywhere, check)
    }

    #[test]
    fn a_consumer_that_lost_a_flight_forgot_an_ack_or_stayed_fails() {
        let regions = || vec!["central".into(), "east".into()];
        let moved = FailoverResult { flights: 30, regions: regions(), ..FailoverResult::default() };
        let lost = FailoverResult { flights: 29, ..moved.clone() };
        let forgot = FailoverResult { forgotten: 1, ..moved.clone() };
        let stayed = FailoverResult { regions: vec!["central".into()], ..moved };
        for failover_result in [lost, forgot, stayed] {
            assert!(!judged_with(crate::flights::records(&flights()), 30, failover_result).passed);
        }
    }

    #[test]
    fn flood_fault_fails_an_otherwise_faultless_run() {
        let passes = |flood| judged(crate::flights::records(&flights()), 30).with_flood(flood).passed;
        assert!(passes(FloodResult::within_quota()));
        assert!(!passes(FloodResult::never_throttled()));
    }

    #[test]
    fn a_faultless_run_passes() {
        assert!(judged(crate::flights::records(&flights()), 30).passed);
    }

    #[test]
    fn one_flight_lost_doubled_or_out_of_order_in_one_region_fails() {
        let whole = crate::flights::records(&flights());
        let (mut lost, mut doubled, mut swapped) = (whole.clone(), whole.clone(), whole);
        lost.remove(11);
        doubled.insert(20, doubled[5].clone());
        swapped.swap(3, 6);
        for read in [lost, doubled, swapped] {
            let report = judged(read, 30);
            assert!(
                !report.passed && report.faults.iter().all(|fault| fault.contains("west")),
                "{:?}",
                report.faults
            );
        }
    }

    #[test]
    fn one_flight_that_no_consumer_of_a_region_got_fails() {
        assert!(!judged(crate::flights::records(&flights()), 29).passed);
    }
}
