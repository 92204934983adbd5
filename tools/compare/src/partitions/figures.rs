//! The report of `make bench-partitions`, as a table and as a JSON file.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;

use super::failover::Rounds;
use super::idle::IdleCost;
use super::region::CreationTimes;
use super::throughput::{Throughput, mean};
use crate::ratios::Ratio;
use crate::report::{Machine, print_ratio};

/// The report counts the rounds in which publishing resumed within this time.
const FAST_FAILOVER: Duration = Duration::from_secs(2);

/// All measurements. Parts that were not requested are absent.
#[derive(Debug, Serialize)]
pub(super) struct Figures {
    partitions: u32,
    every_ms: u64,
    created_answered_s: f64,
    created_led_s: f64,
    pub(super) rest: Option<IdleCost>,
    pub(super) rest_after_work: Option<IdleCost>,
    pub(super) kill: Option<Rounds>,
    pub(super) silence: Option<Rounds>,
    pub(super) throughput: Option<Throughput>,
}

impl Figures {
    pub(super) fn new(partitions: u32, every_ms: u64) -> Self {
        Self {
            partitions,
            every_ms,
            created_answered_s: f64::NAN,
            created_led_s: f64::NAN,
            rest: None,
            rest_after_work: None,
            kill: None,
            silence: None,
            throughput: None,
        }
    }

    pub(super) fn created(&mut self, created: CreationTimes) {
        self.created_answered_s = created.answered.as_secs_f64();
        self.created_led_s = created.led.as_secs_f64();
    }

    fn rests(&self) -> impl Iterator<Item = (&'static str, &IdleCost)> {
        let after_work = self.rest_after_work.iter().map(|rest| ("idle after load", rest));
        self.rest.iter().map(|rest| ("idle", rest)).chain(after_work)
    }

    fn ratios(&self) -> Vec<Ratio> {
        let mut ratios = Vec::new();
        for (when, rest) in self.rests() {
            let name = format!("{when}: CPU of all nodes, percent of one core");
            ratios.push(Ratio::new(name, rest.cpu_percent));
            let name = format!("{when}: resident KiB per replica, on the node that uses the most");
            ratios.push(Ratio::new(name, rest.kib_per_replica_max));
        }
        for rounds in [&self.kill, &self.silence].into_iter().flatten() {
            let part = rounds.within(FAST_FAILOVER) as f64 / rounds.rounds.len() as f64;
            let name = format!(
                "{:?}: fraction of rounds in which every partition recovered within 2 s",
                rounds.death
            );
            ratios.push(Ratio::new(name, part));
        }
        if let Some(throughput) = &self.throughput {
            let name =
                format!("keys over {} partitions: messages/s relative to 6 partitions", self.partitions);
            ratios.push(Ratio::new(name, throughput.ratio()));
        }
        ratios
    }
}

/// The complete report.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    machine_before: Machine,
    machine_after: Machine,
    figures: Figures,
    ratios: Vec<Ratio>,
}

impl Report {
    pub(super) fn new(machine_before: Machine, figures: Figures) -> Self {
        let ratios = figures.ratios();
        Self { machine_before, machine_after: Machine::snapshot(), figures, ratios }
    }

    pub(super) fn write(&self, path: &Path) -> Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        std::fs::write(path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("write {}", path.display()))
    }

    pub(super) fn print(&self, path: &Path) {
        let figures = &self.figures;
        println!(
            "\n{} partitions created in {:.2} s; all had leaders after {:.2} s",
            figures.partitions, figures.created_answered_s, figures.created_led_s
        );
        for (when, rest) in figures.rests() {
            for node in &rest.nodes {
                println!(
                    "node {} {when}: {:.2} % of one core; {:.0} KiB resident per replica, {:.0} KiB of it anonymous",
                    node.node, node.cpu_percent, node.rss_kib_per_replica, node.anonymous_kib_per_replica
                );
            }
        }
        for rounds in [&figures.kill, &figures.silence].into_iter().flatten() {
            println!(
                "{:?}: last partition recovered after p50 {:.0}, p90 {:.0}, p98 {:.0}, max {:.0} ms; \
                 {} of {} within 2 s; publishers saw {} errors; CPU {:.0} % busy before the fault",
                rounds.death,
                rounds.percentile(50),
                rounds.percentile(90),
                rounds.percentile(98),
                rounds.percentile(100),
                rounds.within(FAST_FAILOVER),
                rounds.rounds.len(),
                rounds.errors,
                rounds.busy_percent()
            );
        }
        if let Some(throughput) = &figures.throughput {
            println!(
                "messages/s of 1 KiB: {:.0} with 6 partitions, {:.0} with {}",
                mean(&throughput.few),
                mean(&throughput.many),
                figures.partitions
            );
        }
        println!();
        self.ratios.iter().for_each(print_ratio);
        let (before, after) = (&self.machine_before.load_average, &self.machine_after.load_average);
        println!("\nload average {before} before, {after} after\nreport: {}", path.display());
    }
}
