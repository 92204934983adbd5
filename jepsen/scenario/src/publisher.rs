//! Publishes numbered messages through the SDK and enters each ack into a ledger.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use meridian_sdk::{Client, Codec, Message, Producer};
use meridian_workload::wait;
use tokio::task::JoinHandle;

use crate::ledger::{Acked, Ledger, record};
use crate::retry::retry;

/// Longer than any fault: the SDK must hide them all.
const DELIVERY_MAX: Duration = Duration::from_secs(120);
/// Enough keys to reach every partition of a small topic.
const KEYS: u64 = 16;

/// How a publisher sends.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Messages in flight together.
    pub burst: u64,
    /// The pause after each burst is acked.
    pub pause: Duration,
    /// Bytes in each message after its id.
    pub filler_bytes: usize,
}

impl Load {
    /// Up to 50 small messages a second.
    pub const LIGHT: Self = Self { burst: 2, pause: Duration::from_millis(40), filler_bytes: 32 };
}

/// A producer and its place in the numbering.
pub(crate) struct Sender {
    ledger: Ledger,
    producer: Producer,
    name: String,
    origin: usize,
    sent: u64,
}

impl Sender {
    /// Opens a producer in region `origin`, which `client` talks to.
    pub(crate) async fn open(ledger: &Ledger, client: &Client, origin: usize) -> Result<Self> {
        let producer = retry(&format!("a producer on {}", ledger.topic()), async || {
            let builder = client.producer(ledger.topic()).codec(Codec::None);
            Ok(builder.delivery_timeout(DELIVERY_MAX).build().await?)
        })
        .await?;
        Ok(Self { ledger: ledger.clone(), producer, name: ledger.publisher_name(origin), origin, sent: 0 })
    }

    /// Sends `count` messages together and waits for their acks.
    pub(crate) async fn send(&mut self, count: u64, filler_bytes: usize) -> Result<()> {
        let mut in_flight = Vec::new();
        for number in self.sent..self.sent + count {
            let (id, key) = (format!("{}/{number}", self.name), format!("key-{}", number % KEYS));
            let mut body = format!("{id}\n").into_bytes();
            body.resize(body.len() + filler_bytes, b'.');
            let delivery = self.producer.send(Message::new(body).with_key(key.clone())).await?;
            in_flight.push((id, key, delivery));
        }
        self.sent += count;
        for (id, key, delivery) in in_flight {
            let receipt =
                delivery.await.with_context(|| format!("publishing {id} to {}", self.ledger.topic()))?;
            self.ledger.add(Acked {
                record: record(&id, &key, receipt.partition),
                origin: self.origin,
                partition: receipt.partition,
                offset: receipt.offset.0,
                excused_in: BTreeSet::new(),
            });
        }
        Ok(())
    }
}

/// A task that publishes until it is stopped or dropped.
#[derive(Debug)]
pub struct Publisher {
    stopping: Arc<AtomicBool>,
    acked: Arc<AtomicU64>,
    task: JoinHandle<Result<()>>,
}

impl Publisher {
    /// Starts publishing to the ledger's topic in region `origin`, which `client` talks to.
    ///
    /// # Errors
    /// If no producer can be opened within a minute.
    pub async fn start(ledger: &Ledger, client: &Client, origin: usize, load: Load) -> Result<Self> {
        let mut sender = Sender::open(ledger, client, origin).await?;
        let (stopping, acked) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (is_stopping, count) = (Arc::clone(&stopping), Arc::clone(&acked));
        let task = tokio::spawn(async move {
            while !is_stopping.load(Ordering::Relaxed) {
                sender.send(load.burst, load.filler_bytes).await?;
                count.fetch_add(load.burst, Ordering::Relaxed);
                tokio::time::sleep(load.pause).await;
            }
            Ok(sender.producer.close().await?)
        });
        Ok(Self { stopping, acked, task })
    }

    /// Waits until `more` further messages are acked.
    ///
    /// # Errors
    /// If the SDK reported an error, or the acks take more than two minutes.
    pub async fn await_acks(&mut self, more: u64) -> Result<()> {
        let goal = self.acked.load(Ordering::Relaxed) + more;
        let reached = || self.acked.load(Ordering::Relaxed) >= goal;
        let ended = async || (reached() || self.task.is_finished()).then_some(());
        wait::until(&format!("{more} more acks"), DELIVERY_MAX, ended).await?;
        if !reached() {
            (&mut self.task).await??;
        }
        ensure!(self.acked.load(Ordering::Relaxed) >= goal, "the publisher has ended");
        Ok(())
    }

    /// Stops once the messages in flight are acked.
    ///
    /// # Errors
    /// If the SDK reported an error at any time.
    pub async fn stop(mut self) -> Result<()> {
        self.stopping.store(true, Ordering::Relaxed);
        (&mut self.task).await?
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.task.abort();
    }
}
