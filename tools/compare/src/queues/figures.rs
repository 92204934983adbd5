//! The report of `make bench-queues`, as a table and as a JSON file.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use super::loads::{Measured, figure};
use crate::ratios::{Ratio, median};
use crate::report::{Machine, print_ratio};

/// The complete report.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    machine_before: Machine,
    machine_after: Machine,
    loads: Vec<Measured>,
    ratios: Vec<Ratio>,
}

/// The ratios of the loads that ran.
fn ratios(loads: &[Measured]) -> Vec<Ratio> {
    let of = |name: &str, pointer: &str| figure(loads, name, pointer);
    let publish = of("publish", "/messages_per_s");
    let memory = |name: &str| {
        median(loads.iter().filter(|one| one.name == name).map(|one| one.anonymous_mean_kib as f64))
    };
    let ratios = [
        (
            "shared, 8 consumers, individual acks: settled messages/s relative to publishing",
            of("shared", "/settled_per_s") / publish,
        ),
        (
            "key-shared, 8 consumers, individual acks: settled messages/s relative to publishing",
            of("key-shared", "/settled_per_s") / publish,
        ),
        (
            "many subscriptions in raw batches: received messages/s relative to one subscription",
            of("many in raw batches", "/received_per_s") / of("one in raw batches", "/received_per_s"),
        ),
        (
            "half load: publish-to-receive p99 relative to publish-to-ack p99",
            of("half load", "/receive_latency/p99_us") / of("half load", "/publish_latency/p99_us"),
        ),
        (
            "beside a backlog: the tail's settled messages/s relative to no backlog",
            of("tail beside a backlog", "/settled_per_s") / of("tail", "/settled_per_s"),
        ),
        (
            "beside a backlog: mean anonymous memory of a node relative to no backlog",
            memory("tail beside a backlog") / memory("tail"),
        ),
    ];
    let measured = ratios.into_iter().filter(|(_, value)| !value.is_nan());
    measured.map(|(name, value)| Ratio::new(name, value)).collect()
}

impl Report {
    pub(super) fn new(machine_before: Machine, loads: Vec<Measured>) -> Self {
        let ratios = ratios(&loads);
        Self { machine_before, machine_after: Machine::snapshot(), loads, ratios }
    }

    /// Whether every load passed its data checks.
    pub(super) fn is_sound(&self) -> bool {
        self.loads.iter().all(Measured::is_sound)
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        std::fs::write(path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("write {}", path.display()))
    }

    pub(super) fn print(&self, path: &Path) {
        println!(
            "\n{:<24} {:>11} {:>11} {:>11} {:>15} {:>17} {:>13}  CPU ns/B",
            "load",
            "published/s",
            "received/s",
            "settled/s",
            "ack p50/p99",
            "receive p50/p99",
            "MiB mean/max"
        );
        for one in &self.loads {
            let figure = |pointer: &str| one.load.figure(pointer);
            let count = |value: f64| if value.is_nan() { String::new() } else { format!("{value:.0}") };
            let ms = |of: &str| {
                let (p50, p99) =
                    (figure(&format!("{of}/p50_us")) / 1e3, figure(&format!("{of}/p99_us")) / 1e3);
                if p50.is_nan() { String::new() } else { format!("{p50:.1}/{p99:.1}") }
            };
            let ack = if ms("/publish_latency").is_empty() { ms("/latency") } else { ms("/publish_latency") };
            println!(
                "{:<24} {:>11} {:>11} {:>11} {:>15} {:>17} {:>13}  {:.1} + {:.1}{}",
                one.name,
                count(one.published_per_s()),
                count(figure("/received_per_s")),
                count(figure("/settled_per_s")),
                ack,
                ms("/receive_latency"),
                format!("{}/{}", one.anonymous_mean_kib / 1024, one.memory_most.anonymous_kib / 1024),
                one.load.nodes_cpu_ns_per_byte,
                one.load.client_cpu_ns_per_byte,
                if one.is_sound() { "" } else { "  FAILED" }
            );
        }
        println!();
        self.ratios.iter().for_each(print_ratio);
        let (before, after) = (&self.machine_before.load_average, &self.machine_after.load_average);
        println!(
            "\nload average {before} before, {after} after; latencies in ms\nreport: {}",
            path.display()
        );
    }
}
