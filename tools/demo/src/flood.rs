//! A second tenant that floods under a publish-bytes quota while the flights are published.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use meridian_harness::cluster::Cluster;
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, Codec, Message, Producer, QuotaChanges, QuotaKind};
use serde::Serialize;
use tokio::task::JoinHandle;

use crate::Console;

const TENANT: &str = "noisy";
const NAMESPACE: &str = "logs";
const TOPIC: &str = "noisy/logs/debug";
const PARTITIONS: u32 = 3;
/// The tenant's publish-bytes quota.
const LIMIT_BYTES_PER_S: u64 = 500_000;
/// The rate at which the tenant tries to publish.
const OFFERED_BYTES_PER_S: u64 = 10 * LIMIT_BYTES_PER_S;
const MESSAGE_BYTES: u64 = 1_000;
const BATCH_MESSAGES: u32 = 32;
/// The stored size of a full batch, rounded up to cover its header and framing.
const BATCH_BYTES_MAX: u64 = 33 * 1024;
/// The producer's buffer holds a second of the quota, so that it drains while the flights are verified.
const BUFFER_BYTES: usize = LIMIT_BYTES_PER_S as usize;
/// The factor by which the admitted rate may exceed a limit (TEN-1).
const RATE_TOLERANCE: f64 = 1.05;
const TICK: Duration = Duration::from_millis(10);

/// The tenant with its quota, topic and producer, ready to flood.
pub(crate) struct Flood {
    client: Client,
    producer: Producer,
    nodes: u64,
}

/// A flood in progress.
pub(crate) struct RunningFlood {
    stopped: Arc<AtomicBool>,
    task: JoinHandle<Result<FloodResult>>,
}

/// What the tenant tried, and what the cluster admitted.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FloodResult {
    limit_bytes_per_s: u64,
    /// From the first message to the last ack.
    seconds: f64,
    /// The bodies that were offered to the producer, including those for which its buffer had no room.
    tried_bytes: u64,
    /// The size of the stored batches, which is what the quota counts.
    admitted_bytes: u64,
    /// The most that the quota may admit in `seconds`.
    allowed_bytes: u64,
    /// The quota that the cluster named to the producer. `None` if it never reported throttling.
    throttled_by: Option<String>,
    /// Messages that the producer's buffer accepted.
    accepted_messages: u64,
    failed_messages: u64,
    stored_messages: u64,
}

/// The bound of TEN-1: the limit with its tolerance, and a burst of one second of the limit and one batch per node.
fn allowed_bytes(seconds: f64, nodes: u64) -> u64 {
    (RATE_TOLERANCE * LIMIT_BYTES_PER_S as f64 * seconds) as u64 + LIMIT_BYTES_PER_S + nodes * BATCH_BYTES_MAX
}

fn mb(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

impl Flood {
    /// Creates the tenant in one region.
    pub(crate) async fn prepare(cluster: &Cluster) -> Result<Self> {
        let client = cluster.client(20)?;
        let admin = client.admin();
        admin.create_tenant(TENANT).await?;
        admin.set_quotas(TENANT, QuotaChanges::new().set(QuotaKind::PublishBytes, LIMIT_BYTES_PER_S)).await?;
        admin.create_namespace(TENANT, NAMESPACE).await?;
        admin.create_topic(NewTopic::new(TOPIC, PARTITIONS)).await?;
        let builder = client.producer(TOPIC).codec(Codec::None).batch_messages_max(BATCH_MESSAGES);
        let producer = builder.buffer_bytes_max(BUFFER_BYTES).build().await?;
        Ok(Self { client, producer, nodes: cluster.ids().len() as u64 })
    }

    /// Floods in the background until [`RunningFlood::stop`].
    pub(crate) fn start(self, console: &Console) -> RunningFlood {
        console.print(format!(
            "a second tenant, {TENANT:?}, floods at {:.1} MB/s under a publish-bytes quota of {:.1} MB/s",
            mb(OFFERED_BYTES_PER_S),
            mb(LIMIT_BYTES_PER_S)
        ));
        let stopped = Arc::new(AtomicBool::new(false));
        RunningFlood { task: tokio::spawn(self.run(Arc::clone(&stopped))), stopped }
    }

    async fn run(self, stopped: Arc<AtomicBool>) -> Result<FloodResult> {
        let Self { client, producer, nodes } = self;
        let body = Bytes::from(vec![b'x'; MESSAGE_BYTES as usize]);
        let (began, mut tried_bytes, mut throttled) = (Instant::now(), 0, None);
        while !stopped.load(Ordering::Relaxed) {
            let due_bytes = (OFFERED_BYTES_PER_S as f64 * began.elapsed().as_secs_f64()) as u64;
            while tried_bytes < due_bytes {
                // `send` would wait for room in the buffer, and so hide how much the tenant wants to publish.
                producer.send_one_way(Message::new(body.clone()))?;
                tried_bytes += MESSAGE_BYTES;
            }
            throttled = throttled.or_else(|| producer.throttled());
            tokio::time::sleep(TICK).await;
        }
        if let Err(error) = producer.flush().await {
            eprintln!("the flooding producer saw an error: {error}");
        }
        let (seconds, counts) = (began.elapsed().as_secs_f64(), producer.one_way());
        let (mut admitted_bytes, mut stored_messages) = (0, 0);
        for partition in 0..PARTITIONS {
            let log = client.get_log(TOPIC, partition, true).await?;
            admitted_bytes += log.bytes;
            stored_messages += log.end.0;
        }
        Ok(FloodResult {
            limit_bytes_per_s: LIMIT_BYTES_PER_S,
            seconds,
            tried_bytes,
            admitted_bytes,
            allowed_bytes: allowed_bytes(seconds, nodes),
            throttled_by: throttled.map(|throttled| throttled.to_string()),
            accepted_messages: counts.taken,
            failed_messages: counts.failed,
            stored_messages,
        })
    }
}

impl RunningFlood {
    /// Stops offering messages. The producer's buffer drains in the background.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Stops the flood and waits for its result.
    pub(crate) async fn finish(self) -> Result<FloodResult> {
        self.stop();
        self.task.await?.context("the flooding tenant")
    }
}

impl FloodResult {
    /// Describes each promise that the cluster broke.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        if self.admitted_bytes > self.allowed_bytes {
            faults.push(format!(
                "tenant {TENANT} published {} bytes in {:.1} s; its quota allows {}",
                self.admitted_bytes, self.seconds, self.allowed_bytes
            ));
        }
        if self.throttled_by.is_none() {
            faults.push(format!("tenant {TENANT} was never told that it was throttled"));
        }
        if self.failed_messages > 0 || self.stored_messages != self.accepted_messages {
            faults.push(format!(
                "tenant {TENANT} sent {} messages, of which {} failed and {} are stored",
                self.accepted_messages, self.failed_messages, self.stored_messages
            ));
        }
        faults
    }

    /// Prints the flood's rows of a report with `row`.
    pub(crate) fn print(&self, row: impl Fn(&str, String)) {
        let (limit, seconds) = (mb(self.limit_bytes_per_s), self.seconds);
        let (admitted, allowed) = (mb(self.admitted_bytes), mb(self.allowed_bytes));
        row("quota of the flooding tenant", format!("{limit:.2} MB/s"));
        row("  tried to publish", format!("{:.1} MB", mb(self.tried_bytes)));
        row("  admitted", format!("{admitted:.1} MB in {seconds:.1} s, {:.2} MB/s", admitted / seconds));
        row("  allowed by the quota, with its burst", format!("{allowed:.1} MB"));
        row("  told that it was throttled by", self.throttled_by.clone().unwrap_or_else(|| "NOTHING".into()));
    }

    /// A flood of ten seconds that was held to its quota.
    #[cfg(test)]
    pub(crate) fn within_quota() -> Self {
        Self {
            limit_bytes_per_s: LIMIT_BYTES_PER_S,
            seconds: 10.0,
            tried_bytes: 10 * OFFERED_BYTES_PER_S,
            admitted_bytes: 10 * LIMIT_BYTES_PER_S,
            allowed_bytes: allowed_bytes(10.0, 3),
            throttled_by: Some("the publish-bytes quota".into()),
            accepted_messages: 4_900,
            failed_messages: 0,
            stored_messages: 4_900,
        }
    }

    /// The same flood without a report of throttling.
    #[cfg(test)]
    pub(crate) fn never_throttled() -> Self {
        Self { throttled_by: None, ..Self::within_quota() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_may_exceed_its_limit_only_by_the_tolerance_and_the_burst() {
        let admitted =
            |admitted_bytes| FloodResult { admitted_bytes, ..FloodResult::within_quota() }.faults();
        assert!(admitted(5_850_000).is_empty());
        assert!(admitted(5_860_000)[0].contains("its quota allows"));
    }

    #[test]
    fn flood_that_was_never_throttled_is_a_fault() {
        assert!(FloodResult::never_throttled().faults()[0].contains("never told"));
    }

    #[test]
    fn failed_lost_or_duplicated_flood_message_is_a_fault() {
        for (failed_messages, stored_messages) in [(1, 4_900), (0, 4_899), (0, 4_901)] {
            let flood = FloodResult { failed_messages, stored_messages, ..FloodResult::within_quota() };
            assert!(flood.faults()[0].contains("are stored"), "{flood:?}");
        }
    }
}
