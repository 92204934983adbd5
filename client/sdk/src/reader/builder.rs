//! The reader builder.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::SelectAll;
use meridian_model::{NodeId, Offset};
use meridian_proto::v1::{GetLogRequest, ReadFormat};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

use super::partition::{PartitionTask, Position, ReaderContext};
use super::{BatchReader, Reader, Source, Start};
use crate::client::Shared;
use crate::{CausalToken, Client, Error};

/// Maximum chunks prefetched per partition. A chunk is one batch.
const CHUNKS_AHEAD_MAX: usize = 8;

/// Configures and opens a [`Reader`] or [`BatchReader`]. Created by [`Client::reader`].
#[must_use = "a reader is opened by `open` or `open_batches`"]
pub struct ReaderBuilder {
    shared: Arc<Shared>,
    topic: String,
    partition: Option<u32>,
    start: Start,
    follow: bool,
    replica: Option<NodeId>,
    zone: Option<String>,
    after: Option<CausalToken>,
    limit: u64,
    clamp: bool,
    format: ReadFormat,
    patience: Duration,
}

impl ReaderBuilder {
    pub(crate) fn new(shared: Arc<Shared>, topic: String) -> Self {
        Self {
            shared,
            topic,
            partition: None,
            start: Start::Earliest,
            follow: false,
            replica: None,
            zone: None,
            after: None,
            limit: u64::MAX,
            clamp: true,
            format: ReadFormat::Batches,
            patience: Duration::from_secs(120),
        }
    }

    /// Reads only this partition. Default: all partitions that exist at opening, with no order between them.
    pub fn partition(mut self, partition: u32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the start position. Default: [`Start::Earliest`].
    pub fn start(mut self, start: Start) -> Self {
        self.start = start;
        self
    }

    /// Waits for new messages at the end of the log instead of ending. Default: `false`.
    pub fn follow(mut self, follow: bool) -> Self {
        self.follow = follow;
        self
    }

    /// Reads what the replica on `node` has applied instead of reading from the leader. Intended for verification.
    pub fn replica(mut self, node: NodeId) -> Self {
        self.replica = Some(node);
        self
    }

    /// Prefers reachable replicas in `zone`, which can be nearer and cheaper than a leader in another zone. A partition
    /// without one is read from its leader.
    ///
    /// A follower lags slightly behind its leader, by up to a second if it has not been read recently.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into()).filter(|zone| !zone.is_empty());
        self
    }

    /// Guarantees that the reader sees every message that `token` covers. Opening waits until this region has them all,
    /// for at most [`ReaderBuilder::patience`], and replicas that lack some are not read.
    pub fn after(mut self, token: CausalToken) -> Self {
        self.after = Some(token);
        self
    }

    /// Ends after this many records across all partitions. Does not apply to [`ReaderBuilder::open_batches`].
    pub fn limit(mut self, records: u64) -> Self {
        self.limit = records;
        self
    }

    /// Sets what happens if a [`Start::Offset`] is below the log start. With `true`, the default, the reader starts at
    /// the log start and reports the skipped range. With `false` it fails with `OUT_OF_RANGE`.
    pub fn clamp(mut self, clamp: bool) -> Self {
        self.clamp = clamp;
        self
    }

    /// Has the node decode batches. By default the client decodes them, which verifies their checksums end to end.
    pub fn unpack_on_node(mut self, unpack: bool) -> Self {
        self.format = if unpack { ReadFormat::Messages } else { ReadFormat::Batches };
        self
    }

    /// Sets how long a partition may be unreachable before reading it fails. Default: 2 minutes.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Opens a reader of messages. Cancellation safe.
    ///
    /// # Errors
    ///
    /// `NOT_FOUND` for an unknown topic, [`Error::Invalid`] for an unknown partition, and [`Error::Connect`] or
    /// [`Error::Timeout`] if the cluster is unreachable.
    pub async fn open(self) -> Result<Reader, Error> {
        let limit = self.limit;
        Ok(Reader::new(self.source().await?, limit))
    }

    /// Opens a reader of whole batches; [`ReaderBuilder::limit`] does not apply.
    pub async fn open_batches(mut self) -> Result<BatchReader, Error> {
        self.format = ReadFormat::Batches;
        self.limit = u64::MAX;
        Ok(BatchReader::new(self.source().await?))
    }

    async fn source(self) -> Result<Source, Error> {
        let route = self.shared.lookup(&self.topic).await?;
        let count = route.partition_count();
        let wanted = match self.partition {
            Some(partition) if partition >= count => {
                let message =
                    format!("{partition} is out of range: {} has partitions 0 to {}", self.topic, count - 1);
                return Err(Error::invalid("partition", message));
            }
            Some(partition) => partition..partition + 1,
            None => 0..count,
        };
        let context = Arc::new(ReaderContext {
            channels: self.shared.channels.separate(),
            topic: self.topic.as_str().into(),
            follow: self.follow,
            replica: self.replica,
            zone: self.zone.clone(),
            // The node can apply the limit only if a single partition is read.
            limit: if wanted.len() == 1 && self.limit < u64::MAX { self.limit } else { 0 },
            format: self.format,
            patience: self.patience,
            shared: self.shared.clone(),
        });
        self.await_token().await?;
        let mut chunks = SelectAll::new();
        let mut tasks = JoinSet::new();
        for partition in wanted {
            let (end_min, position) = (self.end_min(partition).await?, self.position(partition).await?);
            let (out, ready) = mpsc::channel(CHUNKS_AHEAD_MAX);
            tasks.spawn(PartitionTask::new(context.clone(), partition, (position, end_min), out).run());
            chunks.push(ReceiverStream::new(ready));
        }
        Ok(Source { chunks, _tasks: tasks })
    }

    /// Waits until this region has reached the causal token, if there is one.
    async fn await_token(&self) -> Result<(), Error> {
        let Some(token) = &self.after else { return Ok(()) };
        let client = Client { shared: self.shared.clone() };
        match client.await_causal_token(&self.topic, token, self.patience).await? {
            true => Ok(()),
            false => {
                let what = format!("wait for a causal token of {}", self.topic);
                Err(Error::Timeout { what, after: self.patience, last: None })
            }
        }
    }

    /// The end offset that a replica must have reached to be read instead of the leader.
    async fn end_min(&self, partition: u32) -> Result<Offset, Error> {
        match (&self.after, &self.zone) {
            (Some(_), Some(_)) => {
                Client { shared: self.shared.clone() }.end_offset(&self.topic, partition, true).await
            }
            _ => Ok(Offset(0)),
        }
    }

    /// Resolves `Latest` to an offset now, so that losing the connection before the first message skips nothing.
    async fn position(&self, partition: u32) -> Result<Position, Error> {
        Ok(match self.start {
            Start::Earliest => Position::Earliest,
            Start::Offset(offset) => Position::Offset { offset, clamp: self.clamp },
            Start::Time(time) => Position::Time(time),
            Start::Latest => {
                let replica_node = self.replica.map(|node| node.0);
                let request = GetLogRequest {
                    topic: self.topic.clone(),
                    partition,
                    linearizable: replica_node.is_none(),
                    replica_node,
                };
                let log = Client { shared: self.shared.clone() }.log_of(request).await?;
                Position::Offset { offset: log.end, clamp: true }
            }
        })
    }
}
