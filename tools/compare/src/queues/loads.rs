//! Runs the consumer loads one after another, sampling the nodes' memory.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;

use crate::ProgressLog;
use crate::child::Memory;
use crate::cluster::{Cluster, Load};
use crate::ratios::median;

/// How far producers may be ahead of the slowest subscription where what is measured goes all the way.
const AHEAD: &str = "50000";
/// Keys where they matter.
const KEYS: &str = "10000";
/// Consumers of one subscription where there are many.
const CONSUMERS: &str = "8";
/// Room of a consumer of raw batches: some of them from each partition.
const BATCH_QUEUE: [&str; 4] = ["--queue", "4096", "--queue-bytes", "4MiB"];
/// How often what is compared with plain publishing runs in turn with it.
const ROUNDS: usize = 3;
/// How often the memory of nodes is looked at while a load runs.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A load, and the memory of the node that had most, at its height and in the mean.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) name: &'static str,
    pub(super) load: Load,
    pub(super) memory_most: Memory,
    pub(super) anonymous_mean_kib: u64,
}

/// Runs loads, and keeps what they came to.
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

    /// In turn with publishing alone, so that both meet the same minutes.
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

    /// At half of what went all the way, or where that was not measured, a quarter of what is published.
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
        // As much was published before in both, and nodes differ in nothing but what a subscription waits for.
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
        let (mut looks, mut sum_kib) = (1, memory_most.anonymous_kib);
        let mut look = tokio::time::interval(LOOK_EVERY);
        let mut running = std::pin::pin!(self.cluster.bench(what, &args));
        let load = loop {
            tokio::select! {
                load = &mut running => break load?,
                _ = look.tick() => {
                    let now = self.cluster.memory()?;
                    (looks, sum_kib) = (looks + 1, sum_kib + now.anonymous_kib);
                    if now.anonymous_kib > memory_most.anonymous_kib {
                        memory_most = now;
                    }
                }
            }
        };
        let measured = Measured { name, load, memory_most, anonymous_mean_kib: sum_kib / looks };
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

    /// Whether everything was acknowledged, came, and is settled.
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

/// A figure of the loads of a name: the median, where there were several.
pub(super) fn figure(measured: &[Measured], name: &str, pointer: &str) -> f64 {
    median(measured.iter().filter(|one| one.name == name).map(|one| one.load.figure(pointer)))
}
