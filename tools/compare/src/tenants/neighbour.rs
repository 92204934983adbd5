//! The flooding tenant, which runs in this process so that it covers a measured load from start to end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Admin, BatchItem, Client, Codec, Message, Producer, Retention, Start};
use serde::Serialize;
use tokio::task::JoinSet;

use super::deployment::NAMESPACE;

pub(super) const TENANT: &str = "neighbour";
const PARTITIONS: u32 = 6;
/// The retention of each partition of a flooded topic, so that a flood does not fill the disk.
const RETENTION_BYTES: u64 = 128 << 20;
const LARGE_MESSAGE_BYTES: usize = 1_000_000;
const LARGE_PRODUCERS: usize = 2;
const TINY_MESSAGE_BYTES: usize = 16;
const TINY_PRODUCERS: usize = 4;
/// The buffer of a producer of tiny messages. The default would take minutes to drain at one message per batch.
const TINY_BUFFER_BYTES: usize = 128 << 10;
const BACKLOG_MESSAGE_BYTES: usize = 1024;
const READERS: usize = 4;
/// The number of concurrent admin callers, and how many of them create topics instead of namespaces.
const ADMIN_CALLERS: usize = 32;
const TOPIC_CREATORS: usize = 4;

/// What the neighbour does, as fast as the cluster lets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flood {
    Large,
    Tiny,
    Reads,
    AdminCalls,
    /// Like `Large`. The caller sets the quota.
    LargeUnderQuota,
}

impl Flood {
    pub(super) const ALL: [Self; 5] =
        [Self::Large, Self::Tiny, Self::Reads, Self::AdminCalls, Self::LargeUnderQuota];

    /// The name of a load beside this flood.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Large => "beside large messages",
            Self::Tiny => "beside tiny messages",
            Self::Reads => "beside reads from far behind",
            Self::AdminCalls => "beside admin calls",
            Self::LargeUnderQuota => "beside large messages under a quota",
        }
    }
}

/// The mean rate of a flood.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct FloodRate {
    /// Messages or admin calls.
    operations_per_s: f64,
    mb_per_s: f64,
}

impl std::fmt::Display for FloodRate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.0} operations/s, {:.1} MB/s", self.operations_per_s, self.mb_per_s)
    }
}

/// What a task has completed.
#[derive(Default)]
struct Work {
    operations: u64,
    bytes: u64,
}

/// The flooding tenant's client.
pub(super) struct Neighbour {
    client: Client,
    backlog_messages: u64,
}

/// A flood in progress. Dropping it aborts its tasks.
pub(super) struct RunningFlood {
    client: Client,
    /// The topic to which it publishes, if any.
    topic: Option<String>,
    tasks: JoinSet<Result<Work>>,
    stopped: Arc<AtomicBool>,
    began: Instant,
}

fn backlog_topic() -> String {
    format!("{TENANT}/{NAMESPACE}/backlog")
}

impl Neighbour {
    pub(super) fn new(client: Client, backlog_messages: u64) -> Self {
        Self { client, backlog_messages }
    }

    /// Creates and fills the topic that [`Flood::Reads`] needs.
    pub(super) async fn publish_backlog(&self) -> Result<()> {
        self.client.admin().create_topic(NewTopic::new(backlog_topic(), PARTITIONS)).await?;
        let producer = self.client.producer(backlog_topic()).codec(Codec::None).build().await?;
        let messages = self.backlog_messages;
        publish(producer, BACKLOG_MESSAGE_BYTES, move |sent| sent < messages).await?;
        Ok(())
    }

    /// Starts a flood. `run` makes the names of what it creates unique.
    pub(super) async fn start(&self, flood: Flood, run: usize) -> Result<RunningFlood> {
        let (mut tasks, stopped) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        let mut topic = None;
        match flood {
            Flood::Large | Flood::LargeUnderQuota | Flood::Tiny => {
                let name = format!("{TENANT}/{NAMESPACE}/flood-{run}");
                let (message_bytes, producers) = Box::pin(self.producers(&name, flood)).await?;
                for producer in producers {
                    let stopped = Arc::clone(&stopped);
                    tasks.spawn(publish(producer, message_bytes, move |_| !stopped.load(Ordering::Relaxed)));
                }
                topic = Some(name);
            }
            Flood::Reads => {
                for _ in 0..READERS {
                    tasks.spawn(read(self.client.clone(), self.backlog_messages, Arc::clone(&stopped)));
                }
            }
            Flood::AdminCalls => {
                for caller in 0..ADMIN_CALLERS {
                    tasks.spawn(administer(self.client.admin(), run, caller, Arc::clone(&stopped)));
                }
            }
        }
        Ok(RunningFlood { client: self.client.clone(), topic, tasks, stopped, began: Instant::now() })
    }

    /// Creates the topic of a publishing flood. Returns the size of its messages and its producers.
    async fn producers(&self, topic: &str, flood: Flood) -> Result<(usize, Vec<Producer>)> {
        let retention = Retention { bytes: Some(RETENTION_BYTES), ..Retention::default() };
        self.client.admin().create_topic(NewTopic { retention, ..NewTopic::new(topic, PARTITIONS) }).await?;
        let is_tiny = flood == Flood::Tiny;
        let (message_bytes, count) = match is_tiny {
            true => (TINY_MESSAGE_BYTES, TINY_PRODUCERS),
            false => (LARGE_MESSAGE_BYTES, LARGE_PRODUCERS),
        };
        let mut producers = Vec::new();
        for _ in 0..count {
            let mut builder = self.client.producer(topic).codec(Codec::None);
            if is_tiny {
                builder = builder.batch_messages_max(1).buffer_bytes_max(TINY_BUFFER_BYTES);
            }
            producers.push(builder.build().await?);
        }
        Ok((message_bytes, producers))
    }
}

impl RunningFlood {
    /// Ends the flood and deletes its topic. Fails if an operation failed or the topic lacks an acked message.
    pub(super) async fn stop(mut self) -> Result<FloodRate> {
        self.stopped.store(true, Ordering::Relaxed);
        let mut total = Work::default();
        while let Some(ended) = self.tasks.join_next().await {
            let work = ended?.context("the neighbour failed")?;
            total.operations += work.operations;
            total.bytes += work.bytes;
        }
        let (seconds, operations) = (self.began.elapsed().as_secs_f64(), total.operations);
        ensure!(operations > 0, "the neighbour completed no operation");
        if let Some(topic) = &self.topic {
            let mut stored = 0;
            for partition in 0..PARTITIONS {
                stored += self.client.end_offset(topic, partition, true).await?.0;
            }
            ensure!(stored == operations, "{topic} stored {stored} messages, but {operations} were acked");
            self.client.admin().delete_topic(topic).await?;
        }
        Ok(FloodRate {
            operations_per_s: operations as f64 / seconds,
            mb_per_s: total.bytes as f64 / 1e6 / seconds,
        })
    }
}

/// Publishes for as long as `more` accepts the number of messages sent, and waits for the acks.
async fn publish(producer: Producer, message_bytes: usize, more: impl Fn(u64) -> bool) -> Result<Work> {
    let body = Bytes::from(vec![b'x'; message_bytes]);
    let mut sent = 0_u64;
    while more(sent) {
        // The key loads all partitions at once. `close` reports the failure of a dropped delivery.
        let message = Message::new(body.clone()).with_key(vec![sent as u8]);
        drop(producer.send(message).await?);
        sent += 1;
    }
    producer.close().await?;
    Ok(Work { operations: sent, bytes: sent * message_bytes as u64 })
}

/// Reads the backlog from its start, again and again. Fails unless each complete pass returns `messages` messages.
async fn read(client: Client, messages: u64, stopped: Arc<AtomicBool>) -> Result<Work> {
    let mut work = Work::default();
    loop {
        let before = work.operations;
        let mut reader = client.reader(backlog_topic()).start(Start::Earliest).open_batches().await?;
        while let Some(item) = reader.next().await {
            let BatchItem::Batch { batch, .. } = item? else { bail!("a part of the backlog was removed") };
            work.operations += u64::from(batch.header().count);
            work.bytes += batch.bytes().len() as u64;
            if stopped.load(Ordering::Relaxed) {
                return Ok(work);
            }
        }
        let found = work.operations - before;
        ensure!(found == messages, "the backlog has {messages} messages, but a reader got {found}");
    }
}

/// Repeats four admin calls: it creates a topic or a namespace, lists topics and quotas, and deletes what it created.
async fn administer(admin: Admin, run: usize, caller: usize, stopped: Arc<AtomicBool>) -> Result<Work> {
    let mut calls = 0_u64;
    while !stopped.load(Ordering::Relaxed) {
        let name = format!("churn-{run}-{caller}-{calls}");
        let topic = (caller < TOPIC_CREATORS).then(|| format!("{TENANT}/{NAMESPACE}/{name}"));
        if let Some(topic) = &topic {
            admin.create_topic(NewTopic::new(topic.as_str(), 1)).await?;
        } else {
            admin.create_namespace(TENANT, &name).await?;
        }
        admin.list_topics(TENANT, NAMESPACE).await?;
        admin.quotas(TENANT).await?;
        if let Some(topic) = &topic {
            admin.delete_topic(topic).await?;
        } else {
            admin.delete_namespace(TENANT, &name).await?;
        }
        calls += 4;
    }
    Ok(Work { operations: calls, bytes: 0 })
}
