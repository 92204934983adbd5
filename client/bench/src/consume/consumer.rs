//! One benchmark consumer, which receives, verifies and acks messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use meridian_sdk::consumer::{Delivery, Settling};
use meridian_sdk::{Consumer, Error};
use tokio::sync::watch;

use super::AckArg;
use super::seen::ReceivedSet;
use crate::latency::Latency;
use crate::stamps::Stamps;

/// Number of messages between polls for ack results, and between cumulative acks while more messages are ready.
const BLOCK: usize = 256;

/// The settings shared by all consumers, and the measurement window.
pub(super) struct ConsumerPlan {
    pub(super) stamps: Stamps,
    pub(super) ack: AckArg,
    pub(super) begin: Instant,
    pub(super) warm: Instant,
    pub(super) end: Instant,
}

/// The counters of one consumer.
#[derive(Default)]
pub(super) struct ConsumerStats {
    pub(super) seen: ReceivedSet,
    /// Time from a message's actual or scheduled send to its receipt.
    pub(super) latency: Latency,
    pub(super) received: u64,
    pub(super) settled: u64,
    pub(super) window_received: u64,
    pub(super) window_settled: u64,
    /// Messages whose body differs from what was sent.
    pub(super) wrong: u64,
    pub(super) errors: BTreeMap<&'static str, u64>,
}

/// Drives one consumer.
pub(super) struct ConsumerWorker {
    task: Arc<ConsumerPlan>,
    consumer: Consumer,
    /// Messages received by all consumers of this subscription.
    arrived: Arc<AtomicU64>,
    stats: ConsumerStats,
    /// Unconfirmed acks, each with the number of messages that it covers.
    settling: VecDeque<(Settling, u64)>,
    /// For cumulative acks: the last message of each partition and the number of unacked messages.
    last: BTreeMap<u32, (Delivery, u64)>,
    /// Messages received since `arrived` was last updated.
    fresh: u64,
}

impl ConsumerWorker {
    pub(super) fn new(task: Arc<ConsumerPlan>, consumer: Consumer, arrived: Arc<AtomicU64>) -> Self {
        let stats = ConsumerStats::default();
        let (settling, last) = (VecDeque::new(), BTreeMap::new());
        Self { task, consumer, arrived, stats, settling, last, fresh: 0 }
    }

    /// Consumes until `stop` is set, then waits for the outstanding acks.
    pub(super) async fn run(mut self, mut stop: watch::Receiver<bool>) -> ConsumerStats {
        let mut block = 0;
        while !*stop.borrow() {
            let ready = self.consumer.next().now_or_never();
            block += 1;
            if ready.is_none() || block == BLOCK {
                block = 0;
                self.poll_acks();
            }
            let next = match ready {
                Some(next) => next,
                None => tokio::select! {
                    next = self.consumer.next() => next,
                    _ = stop.changed() => continue,
                    (outcome, messages) = first(&mut self.settling), if !self.settling.is_empty() => {
                        self.settled(&outcome, messages);
                        continue;
                    }
                },
            };
            match next {
                Some(Ok(delivery)) => self.take(delivery),
                Some(Err(error)) => *self.stats.errors.entry(error.reason()).or_default() += 1,
                None => break,
            }
        }
        self.poll_acks();
        while !self.settling.is_empty() {
            let (outcome, messages) = first(&mut self.settling).await;
            self.settled(&outcome, messages);
        }
        self.consumer.close().await;
        self.stats
    }

    fn take(&mut self, delivery: Delivery) {
        let now = Instant::now();
        self.stats.received += 1;
        self.fresh += 1;
        self.stats.window_received += u64::from(self.counts(now));
        match self.task.stamps.read(&delivery.body) {
            Some(stamp) => {
                let since = self.task.begin + Duration::from_nanos(stamp.at_ns);
                if self.stats.seen.note(stamp.producer, stamp.counter) && self.counts(since) {
                    self.stats.latency.record(now.saturating_duration_since(since));
                }
            }
            None => self.stats.wrong += 1,
        }
        match self.task.ack {
            AckArg::Individual => self.settling.push_back((self.consumer.ack(&delivery), 1)),
            AckArg::Cumulative => {
                let count = self.last.get(&delivery.partition).map_or(0, |(_, count)| *count);
                self.last.insert(delivery.partition, (delivery, count + 1));
            }
        }
    }

    /// Sends the pending cumulative acks and collects the ack results that are ready.
    fn poll_acks(&mut self) {
        for (delivery, count) in std::mem::take(&mut self.last).into_values() {
            self.settling.push_back((self.consumer.ack_cumulative(&delivery), count));
        }
        self.arrived.fetch_add(std::mem::take(&mut self.fresh), Ordering::Relaxed);
        while let Some((outcome, messages)) = first(&mut self.settling).now_or_never() {
            self.settled(&outcome, messages);
        }
    }

    fn settled(&mut self, outcome: &Result<(), Error>, messages: u64) {
        match outcome {
            Ok(()) => {
                self.stats.settled += messages;
                self.stats.window_settled += messages * u64::from(self.counts(Instant::now()));
            }
            Err(error) => *self.stats.errors.entry(error.reason()).or_default() += messages,
        }
    }

    fn counts(&self, at: Instant) -> bool {
        (self.task.warm..self.task.end).contains(&at)
    }
}

/// Waits for the oldest ack. Never completes if there is none. Cancellation safe.
async fn first(settling: &mut VecDeque<(Settling, u64)>) -> (Result<(), Error>, u64) {
    let Some((settling_first, messages)) = settling.front_mut() else { return std::future::pending().await };
    let (outcome, messages) = (settling_first.await, *messages);
    settling.pop_front();
    (outcome, messages)
}
