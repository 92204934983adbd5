//! The report of `bench consume`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::Serialize;

use super::ConsumeArgs;
use super::args::{AckArg, KindArg};
use super::consumer::ConsumerStats;
use super::seen::ReceivedSet;
use crate::BenchError;
use crate::latency::{Latency, Percentiles};
use crate::publish::load::Tally;
use crate::table::Table;
use crate::units::Rate;

/// The combined counters of a subscription's consumers.
#[derive(Default)]
pub(super) struct Subscription {
    seen: ReceivedSet,
    latency: Latency,
    received: u64,
    settled: u64,
    window_received: u64,
    window_settled: u64,
    wrong: u64,
    errors: BTreeMap<&'static str, u64>,
}

impl Subscription {
    pub(super) fn add(&mut self, stats: &ConsumerStats) {
        self.seen.merge(&stats.seen);
        self.latency.merge(&stats.latency);
        self.received += stats.received;
        self.settled += stats.settled;
        self.window_received += stats.window_received;
        self.window_settled += stats.window_settled;
        self.wrong += stats.wrong;
        for (reason, count) in &stats.errors {
            *self.errors.entry(reason).or_default() += count;
        }
    }
}

/// The backlog of the stalled subscription, before and after the run.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct StalledBacklog {
    pub(super) at_first: u64,
    pub(super) at_last: u64,
}

/// Whether every acknowledged message was received and settled.
#[derive(Debug, Serialize)]
struct Verified {
    /// Acknowledged messages that were not received, summed over all subscriptions.
    lost: u64,
    /// Messages whose body differs from what was sent.
    wrong: u64,
    /// Redeliveries, which are allowed.
    duplicates: u64,
    /// The remaining backlog of all subscriptions.
    unsettled: u64,
    passed: bool,
}

/// The report of one run. Rates cover the measurement window.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    topic: String,
    size: usize,
    partitions: u32,
    subscriptions: u32,
    consumers: u32,
    kind: KindArg,
    ack: AckArg,
    batches: bool,
    queue: Option<u64>,
    producers: u32,
    keys: Option<u32>,
    /// Target messages per second. `None` means the maximum rate.
    rate: Option<f64>,
    ahead: Option<u64>,
    warm_up_s: f64,
    duration_s: f64,
    published_per_s: f64,
    published_mb_per_s: f64,
    /// Over all subscriptions.
    received_per_s: f64,
    received_mb_per_s: f64,
    /// Acks that were confirmed, over all subscriptions.
    settled_per_s: f64,
    /// `intended`: from a message's scheduled send time. `service`: from the send call.
    latency_from: &'static str,
    /// Latency until the publish ack.
    publish_latency: Percentiles,
    /// Latency until receipt, over all subscriptions.
    receive_latency: Percentiles,
    sent: u64,
    acked: u64,
    received: u64,
    settled: u64,
    behind: Option<StalledBacklog>,
    /// Failed publishes and acks, by reason.
    errors: BTreeMap<&'static str, u64>,
    /// Seconds from the end of the run until everything was settled.
    settled_after_s: f64,
    verified: Verified,
}

impl Report {
    pub(super) fn new(
        args: &ConsumeArgs,
        topic: &str,
        tally: &Tally,
        found: &[Subscription],
        left: &[u64],
        (settled_after, behind): (Duration, Option<StalledBacklog>),
    ) -> Self {
        let ledger = tally.ledger.lock();
        let per_second = |count: u64| count as f64 / args.duration.as_secs_f64().max(f64::MIN_POSITIVE);
        let sum = |of: fn(&Subscription) -> u64| found.iter().map(of).sum::<u64>();
        let (mut latency, mut errors) = (Latency::new(), ledger.errors.clone());
        for subscription in found {
            latency.merge(&subscription.latency);
            for (reason, count) in &subscription.errors {
                *errors.entry(reason).or_default() += count;
            }
        }
        let lost = found.iter().map(|subscription| subscription.seen.missing(ledger.runs())).sum();
        let (wrong, duplicates) = (sum(|one| one.wrong), sum(|one| one.seen.duplicates));
        let unsettled = left.iter().sum();
        let passed = lost == 0 && wrong == 0 && unsettled == 0;
        let received = sum(|one| one.window_received);
        let (rate, latency_from) = match args.rate {
            Rate::Max => (None, "service"),
            Rate::PerSecond(rate) => (Some(rate), "intended"),
        };
        Self {
            topic: topic.into(),
            size: args.size,
            partitions: args.partitions,
            subscriptions: args.subscriptions,
            consumers: args.consumers,
            kind: args.kind,
            ack: args.ack,
            batches: args.batches,
            queue: args.queue,
            producers: args.producers,
            keys: args.keys,
            rate,
            ahead: args.ahead,
            warm_up_s: args.warm_up.as_secs_f64(),
            duration_s: args.duration.as_secs_f64(),
            published_per_s: per_second(tally.window_messages.load(Ordering::Relaxed)),
            published_mb_per_s: per_second(tally.window_bytes.load(Ordering::Relaxed)) / 1e6,
            received_per_s: per_second(received),
            received_mb_per_s: per_second(received * args.size as u64) / 1e6,
            settled_per_s: per_second(sum(|one| one.window_settled)),
            latency_from,
            publish_latency: tally.latency.lock().percentiles(),
            receive_latency: latency.percentiles(),
            sent: tally.sent.load(Ordering::Relaxed),
            acked: ledger.acked,
            received: sum(|one| one.received),
            settled: sum(|one| one.settled),
            behind,
            errors,
            settled_after_s: settled_after.as_secs_f64(),
            verified: Verified { lost, wrong, duplicates, unsettled, passed },
        }
    }

    pub(super) fn table(&self) -> Table {
        let mut table = Table::default();
        let (kind, ack) =
            (format!("{:?}", self.kind).to_lowercase(), format!("{:?}", self.ack).to_lowercase());
        let form = if self.batches { "raw batches" } else { "single messages" };
        table.row(
            "subscriptions",
            format!("{} {kind}, {} consumers each, {form}, {ack} acks", self.subscriptions, self.consumers),
        );
        let rate = self.rate.map_or("max".to_string(), |rate| format!("{rate:.0} messages/s"));
        table.row(
            "published",
            format!(
                "{:.0} messages/s, {:.2} MB/s, over {:.0} s; target {rate}",
                self.published_per_s, self.published_mb_per_s, self.duration_s
            ),
        );
        table.row(
            "received",
            format!("{:.0} messages/s, {:.2} MB/s", self.received_per_s, self.received_mb_per_s),
        );
        table.row("settled", format!("{:.0} messages/s", self.settled_per_s));
        table.row(format!("publish to ack ({})", self.latency_from), self.publish_latency.summary());
        table.row(format!("publish to receive ({})", self.latency_from), self.receive_latency.summary());
        if let Some(StalledBacklog { at_first, at_last }) = self.behind {
            table.row("stalled backlog", format!("{at_first} messages before, {at_last} after"));
        }
        for (reason, count) in &self.errors {
            table.row(format!("failed with {reason}"), count.to_string());
        }
        let found = &self.verified;
        let verdict = if found.passed { "PASSED" } else { "FAILED" };
        table.row(
            "verified",
            format!(
                "{verdict}: {} acknowledged, {} received; lost {}, wrong {}, redelivered {}, \
                 unsettled {} after {:.1} s",
                self.acked,
                self.received,
                found.lost,
                found.wrong,
                found.duplicates,
                found.unsettled,
                self.settled_after_s
            ),
        );
        table
    }

    /// Fails unless every message was acknowledged, received and settled.
    pub(super) fn check_passed(&self) -> Result<(), BenchError> {
        match (self.verified.passed, self.acked == self.sent) {
            (true, true) => Ok(()),
            (false, _) => Err(BenchError::Unsound(format!(
                "not all acknowledged messages of topic {} were received and settled",
                self.topic
            ))),
            (_, false) => Err(BenchError::Unsound(format!(
                "{} messages to topic {} were not acknowledged",
                self.sent.saturating_sub(self.acked),
                self.topic
            ))),
        }
    }
}
