//! Runs the consumer loads one after another, sampling the nodes' memory.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;

use crate::ProgressLog;
use crate::child::Memory;
use crate::cluster::{Cluster, Load};
use crate::ratios::median;

/// Maximum number of messages by which producers may lead the slowest subscription in end-to-end loads.
const AHEAD: &str = "50000";
/// Number of distinct keys in the key-shared load.
const KEYS: &str = "10000";
/// Number of consumers of a shared or key-shared subscription.
const CONSUMERS: &str = "8";
/// Receive queue of a raw-batch consumer, sized for several batches from each partition.
const BATCH_QUEUE: [&str; 4] = ["--queue", "4096", "--queue-bytes", "4MiB"];
/// Number of runs in which a load alternates with its baseline.
const ROUNDS: usize = 3;
/// Interval between samples of the nodes' memory during a load.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A load's result, with the peak and mean of the highest memory use among the nodes.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) name: &'static str,
    pub(super) load: Load,
    pub(super) memory_most: Memory,
    pub(super) anonymous_mean_kib: u64,
}

/// Runs loads and collects their results.
pub(super) struct Loads<'a> {
    progress: &'a ProgressLog,
    cluster: &'a Cluster,
    duration: String,
    measured: Vec<Measured>,
}

impl<'a> Loads<'a> {
    pub(super) fn new(progress: &'a ProgressLog, cluster: &'a Cluster, duration: Duration) -> Self {
        Self { progress, cluster, duration: format!("{}s", duration.as_secs()), measured: Vec::new() }
    }

    pub(super) fn into_measured(self) -> Vec<Measured> {
        self.measured
    }

    pub(super) async fn publish(&mut self) -> Result<()> {
        self.run("publish", "publish", &["--size", "1KiB"]).await
    }

    /// Alternates with publishing alone, so that both see the same conditions.
    pub(super) async fn shared(&mut self) -> Result<()> {
        let args = ["--kind", "shared", "--consumers", CONSUMERS, "--ahead", AHEAD];
        for _ in 0..ROUNDS {
            self.publish().await?;
            self.run("shared", "consume", &args).await?;
        }
        Ok(())
    }

    pub(super) async fn key_shared(&mut self) -> Result<()> {
        let args = ["--kind", "key-shared", "--keys", KEYS, "--consumers", CONSUMERS, "--ahead", AHEAD];
        for _ in 0..ROUNDS {
            self.publish().await?;
            self.run("key-shared", "consume", &args).await?;
        }
        Ok(())
    }

    pub(super) async fn fan_out(&mut self, subscriptions: u32) -> Result<()> {
        let raw = ["--kind", "exclusive", "--batches", "--ack", "cumulative", "--ahead", AHEAD];
        let raw = [&raw[..], &BATCH_QUEUE].concat();
        self.run("one in raw batches", "consume", &raw).await?;
        let subscriptions = subscriptions.to_string();
        let all = [&raw[..], &["--subscriptions", &subscriptions]].concat();
        self.run("many in raw batches", "consume", &all).await
    }

    /// Runs at half the end-to-end rate or, if that was not measured, at a quarter of the publish rate.
    pub(super) async fn half_load(&mut self) -> Result<()> {
        let mut rate = figure(&self.measured, "shared", "/settled_per_s");
        if rate.is_nan() {
            self.publish().await?;
            rate = figure(&self.measured, "publish", "/messages_per_s") / 2.0;
        }
        let rate = format!("{:.0}", (rate / 2.0).max(1.0));
        let args = ["--kind", "shared", "--consumers", CONSUMERS, "--rate", &rate];
        self.run("half load", "consume", &args).await
    }

    pub(super) async fn backlog(&mut self, messages: u64) -> Result<()> {
        let tail = ["--kind", "shared", "--consumers", CONSUMERS, "--ahead", AHEAD];
        let messages = messages.to_string();
        // Both variants publish the same number of messages first; only the subscription's backlog differs.
        let alone = [&tail[..], &["--before", &messages]].concat();
        let beside = [&tail[..], &["--backlog", &messages]].concat();
        for _ in 0..ROUNDS {
            self.run("tail", "consume", &alone).await?;
            self.run("tail beside a backlog", "consume", &beside).await?;
        }
        Ok(())
    }

    async fn run(&mut self, name: &'static str, what: &str, args: &[&str]) -> Result<()> {
        let args = [args, &["--duration", &self.duration]].concat();
        let mut memory_most = self.cluster.memory()?;
        let (mut samples, mut sum_kib) = (1, memory_most.anonymous_kib);
        let mut ticker = tokio::time::interval(POLL_INTERVAL);
        let mut running = std::pin::pin!(self.cluster.bench(what, &args));
        let load = loop {
            tokio::select! {
                load = &mut running => break load?,
                _ = ticker.tick() => {
                    let now = self.cluster.memory()?;
                    (samples, sum_kib) = (samples + 1, sum_kib + now.anonymous_kib);
                    if now.anonymous_kib > memory_most.anonymous_kib {
                        memory_most = now;
                    }
                }
            }
        };
        let measured = Measured { name, load, memory_most, anonymous_mean_kib: sum_kib / samples };
        self.progress.print(format!("{name}: {}", measured.summary()));
        self.measured.push(measured);
        Ok(())
    }
}

impl Measured {
    pub(super) fn published_per_s(&self) -> f64 {
        let published = self.load.figure("/published_per_s");
        if published.is_nan() { self.load.figure("/messages_per_s") } else { published }
    }

    /// Whether every message was published, received and settled.
    pub(super) fn is_sound(&self) -> bool {
        self.load.is_sound()
    }

    fn summary(&self) -> String {
        let sound = if self.is_sound() { "" } else { ", FAILED" };
        format!(
            "{:.0} messages/s published, {:.0} received{sound}",
            self.published_per_s(),
            self.load.figure("/received_per_s")
        )
    }
}

/// The median of the number at `pointer` over all loads called `name`.
pub(super) fn figure(measured: &[Measured], name: &str, pointer: &str) -> f64 {
    median(measured.iter().filter(|one| one.name == name).map(|one| one.load.figure(pointer)))
}
