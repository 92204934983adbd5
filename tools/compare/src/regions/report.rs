//! The report of `make bench-geo`, as a table and as a JSON file.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::Value;

use crate::ratios::{Ratio, median};
use crate::report::{Machine, print_ratio};

/// The result of replicating one backlog.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct CatchUp {
    pub(super) messages: u64,
    pub(super) took_s: f64,
    /// Messages per second, excluding the start and end of the backlog.
    pub(super) per_s: f64,
    /// Replication rate of the messages published during catch-up.
    pub(super) fresh_per_s: f64,
    /// Bytes transferred between the regions, including responses.
    pub(super) carried_bytes: u64,
}

/// The p99 publish latency at a fixed rate, with the link paused and during catch-up.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct PublishDuringCatchUp {
    pub(super) published_per_s: f64,
    /// Replication rates of the backlog and of newly published messages, which share the link.
    pub(super) shipped_per_s: f64,
    pub(super) fresh_per_s: f64,
    pub(super) paused_us: f64,
    pub(super) shipping_us: f64,
}

/// All measurements. Latencies are in microseconds.
#[derive(Debug, Default, Serialize)]
pub(super) struct Figures {
    /// Publish rate with the link paused, in messages per second, for each run.
    pub(super) alone: Vec<f64>,
    pub(super) near: Vec<CatchUp>,
    pub(super) far: Vec<CatchUp>,
    /// Messages per second published in the source region and received in the destination.
    pub(super) linked_per_s: Option<f64>,
    /// The p99 latency to the ack and to receipt in the destination, at half of `linked_per_s`.
    pub(super) lag: Option<(f64, f64)>,
    pub(super) one_way_us: f64,
    pub(super) beside: Vec<PublishDuringCatchUp>,
    /// Number of audited messages, and the audit's duration in seconds.
    pub(super) audit: Option<(u64, f64)>,
    /// The reports of the loads.
    pub(super) loads: Vec<Value>,
}

impl Figures {
    /// The maximum publish rate with the link paused: the median over all runs.
    pub(super) fn highest(&self) -> f64 {
        median(self.alone.iter().copied())
    }

    fn ratios(&self) -> Vec<Ratio> {
        let mut ratios = Vec::new();
        let mut is = |name: &str, value: f64| ratios.push(Ratio::new(name, value));
        let rate = |shipped: &[CatchUp]| median(shipped.iter().map(|one| one.per_s));
        if !self.near.is_empty() {
            let name = "catch-up: replicated messages/s relative to publishing alone";
            is(name, rate(&self.near) / self.highest());
            let name = "catch-up with a 100 ms round trip: messages/s relative to no delay";
            is(name, rate(&self.far) / rate(&self.near));
        }
        if let Some((ack, receive)) = self.lag {
            let name = "half load: remote p99, less the one-way delay, relative to publish-to-ack p99";
            is(name, (receive - self.one_way_us) / ack);
        }
        if !self.beside.is_empty() {
            let of = |figure: fn(&PublishDuringCatchUp) -> f64| median(self.beside.iter().map(figure));
            let name = "catch-up while publishing at 20%: replicated relative to published messages/s";
            let shipped =
                |one: &PublishDuringCatchUp| (one.shipped_per_s + one.fresh_per_s) / one.published_per_s;
            is(name, of(shipped));
            let name = "catch-up while publishing at 20%: publish-to-ack p99 relative to a paused link";
            is(name, of(|one| one.shipping_us) / of(|one| one.paused_us));
        }
        if let Some((_, took_s)) = self.audit {
            is("audit: seconds to compare the hash chains of all messages", took_s);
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
        println!();
        self.ratios.iter().for_each(print_ratio);
        let (before, after) = (&self.machine_before.load_average, &self.machine_after.load_average);
        println!("\nload average {before} before, {after} after\nreport: {}", path.display());
    }
}
