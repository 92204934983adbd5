//! The report of `make bench-tenants`, as a table and as a JSON file.

use std::path::Path;

use anyhow::{Context, Result};
use meridian_model::limits::TENANTS_MAX;
use serde::Serialize;

use super::loads::{ALONE, Measured, WITH_TENANCY, WITHOUT_TENANCY};
use super::memory::Growth;
use super::neighbour::Flood;
use crate::ratios::{Ratio, median};
use crate::report::{Machine, print_ratio};

/// The complete report.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    machine_before: Machine,
    machine_after: Machine,
    loads: Vec<Measured>,
    memory: Vec<Growth>,
    ratios: Vec<Ratio>,
}

/// The ratios of the parts that ran.
fn ratios(loads: &[Measured], memory: &[Growth]) -> Vec<Ratio> {
    let of = |name: &str, pointer: &str| {
        median(loads.iter().filter(|one| one.name == name).map(|one| one.load.figure(pointer)))
    };
    let cpu = |name: &str| {
        median(loads.iter().filter(|one| one.name == name).map(|one| one.load.nodes_cpu_ns_per_byte))
    };
    let beside = Flood::ALL.map(|flood| {
        let value = of(flood.name(), "/latency/p99_us") / of(ALONE, "/latency/p99_us");
        Ratio::new(format!("a tenth of capacity {}: p99 relative to alone", flood.name()), value)
    });
    let costs = [
        Ratio::new(
            "authentication and quotas: messages/s relative to neither",
            of(WITH_TENANCY, "/messages_per_s") / of(WITHOUT_TENANCY, "/messages_per_s"),
        ),
        Ratio::new(
            "authentication and quotas: the nodes' CPU time per byte relative to neither",
            cpu(WITH_TENANCY) / cpu(WITHOUT_TENANCY),
        ),
        Ratio::new(
            format!("{TENANTS_MAX} tenants: resident memory of a node relative to none"),
            median(memory.iter().map(|node| node.after.rss_kib as f64 / node.before.rss_kib as f64)),
        ),
        Ratio::new(
            format!("{TENANTS_MAX} tenants: resident memory added to a node, in MB"),
            median(memory.iter().map(Growth::added_mb)),
        ),
    ];
    beside.into_iter().chain(costs).filter(|ratio| !ratio.value.is_nan()).collect()
}

impl Report {
    pub(super) fn new(machine_before: Machine, loads: Vec<Measured>, memory: Vec<Growth>) -> Self {
        let ratios = ratios(&loads, &memory);
        Self { machine_before, machine_after: Machine::snapshot(), loads, memory, ratios }
    }

    /// Whether every load passed its data checks.
    pub(super) fn is_sound(&self) -> bool {
        self.loads.iter().all(|one| one.load.is_sound())
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        std::fs::write(path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("write {}", path.display()))
    }

    pub(super) fn print(&self, path: &Path) {
        if !self.loads.is_empty() {
            println!("\n{:<36} {:>11} {:>9} {:>9}  neighbour", "load", "messages/s", "p50 ms", "p99 ms");
        }
        for one in &self.loads {
            println!(
                "{:<36} {:>11.0} {:>9.1} {:>9.1}  {}{}",
                one.name,
                one.load.figure("/messages_per_s"),
                one.load.figure("/latency/p50_us") / 1e3,
                one.load.figure("/latency/p99_us") / 1e3,
                one.neighbour.map(|rate| rate.to_string()).unwrap_or_default(),
                if one.load.is_sound() { "" } else { "  FAILED" }
            );
        }
        for growth in &self.memory {
            println!("{}", growth.summary());
        }
        println!();
        self.ratios.iter().for_each(print_ratio);
        let (before, after) = (&self.machine_before.load_average, &self.machine_after.load_average);
        println!("\nload average {before} before, {after} after\nreport: {}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::child::Memory;
    use crate::cluster::Load;

    fn run(name: &'static str, messages_per_s: u64, p99_us: u64) -> Measured {
        let load = Load {
            command: String::new(),
            report: json!({ "errors": {}, "messages_per_s": messages_per_s, "latency": { "p99_us": p99_us } }),
            nodes_cpu_ns_per_byte: 8.0,
            client_cpu_ns_per_byte: 2.0,
        };
        Measured { name, load, neighbour: None }
    }

    fn values(loads: &[Measured], memory: &[Growth]) -> Vec<f64> {
        ratios(loads, memory).iter().map(|ratio| ratio.value).collect()
    }

    #[test]
    fn isolation_compares_medians_of_the_floods_that_ran() {
        let alone = [10, 900, 20].map(|p99_us| run(ALONE, 1, p99_us));
        let beside = [60, 50, 5].map(|p99_us| run(Flood::Tiny.name(), 1, p99_us));
        let loads: Vec<Measured> = alone.into_iter().chain(beside).collect();
        assert_eq!(values(&loads, &[]), [2.5]);
    }

    #[test]
    fn costs_are_relative_to_a_cluster_without_tenancy() {
        let loads = [run(WITHOUT_TENANCY, 400, 1), run(WITH_TENANCY, 300, 1)];
        let memory = |rss_kib| Memory { rss_kib, anonymous_kib: 0 };
        let growth = Growth { before: memory(62_500), after: memory(125_000) };
        assert_eq!(values(&loads, &[growth]), [0.75, 1.0, 2.0, 64.0]);
    }

    #[test]
    fn report_fails_on_wrong_data_but_not_on_latency() {
        let slow = || vec![run(ALONE, 1, 1), run(Flood::Large.name(), 1, 1_000)];
        assert!(Report::new(Machine::snapshot(), slow(), Vec::new()).is_sound());
        let mut wrong = slow();
        wrong[1].load.report["verified"] = json!({ "passed": false });
        assert!(!Report::new(Machine::snapshot(), wrong, Vec::new()).is_sound());
    }
}
