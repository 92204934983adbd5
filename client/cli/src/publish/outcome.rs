//! Collects publish acks and summarizes them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_sdk::{Delivery, Error, Receipt};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::units;

/// Waits for deliveries while more are sent.
pub(super) struct Collector {
    deliveries: mpsc::UnboundedSender<(Delivery, u64)>,
    failed: Arc<AtomicBool>,
    task: JoinHandle<Delivered>,
}

/// Totals over all deliveries.
#[derive(Debug, Default)]
pub(super) struct Delivered {
    messages: u64,
    bytes: u64,
    duplicates: u64,
    failed: u64,
    /// The last message of each partition.
    pub(super) last: BTreeMap<u32, Receipt>,
    pub(super) first_error: Option<Error>,
}

impl Collector {
    pub(super) fn start() -> Self {
        let (deliveries, mut queue) = mpsc::unbounded_channel::<(Delivery, u64)>();
        let failed = Arc::new(AtomicBool::new(false));
        let flag = failed.clone();
        let task = tokio::spawn(async move {
            let mut sum = Delivered::default();
            while let Some((delivery, bytes)) = queue.recv().await {
                match delivery.await {
                    Ok(receipt) => {
                        sum.messages += 1;
                        sum.bytes += bytes;
                        sum.duplicates += u64::from(receipt.duplicate);
                        let newer = |last: &Receipt| last.offset >= receipt.offset;
                        if !sum.last.get(&receipt.partition).is_some_and(newer) {
                            sum.last.insert(receipt.partition, receipt);
                        }
                    }
                    Err(error) => {
                        flag.store(true, Ordering::Relaxed);
                        sum.failed += 1;
                        sum.first_error.get_or_insert(error);
                    }
                }
            }
            sum
        });
        Self { deliveries, failed, task }
    }

    pub(super) fn add(&self, delivery: Delivery, bytes: u64) {
        // The receiving task runs until this sender is dropped.
        let _ = self.deliveries.send((delivery, bytes));
    }

    /// Whether a delivery has failed, after which the command stops sending.
    pub(super) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Waits for the outstanding deliveries.
    pub(super) async fn finish(self) -> Delivered {
        drop(self.deliveries);
        self.task.await.unwrap_or_default()
    }
}

impl Delivered {
    /// The command's result, as text and as JSON. Byte counts cover message bodies only.
    pub(super) fn summary(&self, topic: &str, elapsed: Duration) -> (String, Value) {
        let seconds = elapsed.as_secs_f64().max(0.001);
        let rate = (self.messages as f64 / seconds).round();
        let failed = match self.failed {
            0 => String::new(),
            failed => format!(", {failed} failed"),
        };
        let human = format!(
            "published {} messages ({}) to {topic} in {seconds:.1} s: {rate} messages/s, \
             {} duplicates discarded{failed}",
            self.messages,
            units::human_bytes(self.bytes),
            self.duplicates,
        );
        let json = json!({
            "topic": topic,
            "messages": self.messages,
            "bytes": self.bytes,
            "duplicates": self.duplicates,
            "failed": self.failed,
            "seconds": seconds,
            "messages_per_second": rate,
        });
        (human, json)
    }
}
