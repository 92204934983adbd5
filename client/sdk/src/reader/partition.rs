//! The task that reads one partition and resumes whenever its stream ends.

use std::sync::Arc;
use std::time::Duration;

use meridian_model::{Batch, LogId, NodeId, Offset, UnixMs, limits};
use meridian_proto::v1::read_request::Start as WireStart;
use meridian_proto::v1::read_service_client::ReadServiceClient;
use meridian_proto::v1::{
    ErrorReason, Failure, ReadFormat, ReadRequest, ReadResponse, StoredBatch as WireBatch, StoredMessage,
};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::Record;
use super::chunk::{Chunk, StoredBatch};
use crate::backoff::Backoff;
use crate::call::{is_transport, redirect};
use crate::channels::Channels;
use crate::client::Shared;
use crate::metadata::log_id;
use crate::{Client, Error};

/// State shared by all partitions of a reader.
pub(super) struct ReaderContext {
    pub(super) shared: Arc<Shared>,
    /// The reader's own connections.
    pub(super) channels: Channels,
    pub(super) topic: Arc<str>,
    pub(super) follow: bool,
    pub(super) replica: Option<NodeId>,
    /// The zone whose replicas are preferred.
    pub(super) zone: Option<String>,
    /// The maximum number of messages, or 0 for no limit.
    pub(super) limit: u64,
    pub(super) format: ReadFormat,
    pub(super) patience: Duration,
}

/// The position of the next read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Position {
    Earliest,
    Time(UnixMs),
    Offset { offset: Offset, clamp: bool },
}

/// Why a stream ended.
enum End {
    /// The end of the log was reached, or the reader was dropped.
    Done,
    /// The node ended a stream that follows the log.
    Closed,
    Failed(Error),
}

pub(super) struct PartitionTask {
    context: Arc<ReaderContext>,
    partition: u32,
    position: Position,
    /// The log id, once known.
    log: Option<LogId>,
    delivered: u64,
    out: mpsc::Sender<Result<Chunk, Error>>,
    backoff: Backoff,
    /// When the last response arrived.
    alive: Instant,
    leader: Option<String>,
    /// The replica that is read instead of the leader.
    replica: Option<NodeId>,
    /// Replicas whose log ends below this offset are not read.
    end_min: Offset,
}

impl PartitionTask {
    pub(super) fn new(
        context: Arc<ReaderContext>,
        partition: u32,
        (position, end_min): (Position, Offset),
        out: mpsc::Sender<Result<Chunk, Error>>,
    ) -> Self {
        let (log, backoff, alive) = (None, Backoff::default(), Instant::now());
        let (leader, replica) = (None, context.replica);
        Self {
            context,
            partition,
            position,
            log,
            delivered: 0,
            out,
            backoff,
            alive,
            leader,
            replica,
            end_min,
        }
    }

    /// Runs until the end of the log, a permanent error, or the reader is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let address = self.address().await;
            let token_version = self.context.channels.token_version();
            let error = match self.read_from(&address).await {
                End::Done => return,
                End::Closed => {
                    Failure::new(ErrorReason::Unavailable, format!("{address} closed the read stream")).into()
                }
                End::Failed(error) => self.context.channels.retry_if_rotated(error, token_version),
            };
            if !self.is_transient(&error) {
                let _ = self.out.send(Err(error)).await;
                return;
            }
            tracing::debug!(topic = %self.context.topic, partition = self.partition, %address, %error, "retrying read");
            if self.alive.elapsed() >= self.context.patience {
                let what = format!("read {} partition {}", self.context.topic, self.partition);
                let (after, last) = (self.context.patience, Some(Box::new(error)));
                let _ = self.out.send(Err(Error::Timeout { what, after, last })).await;
                return;
            }
            self.context.channels.rotate();
            let known = redirect(&error).filter(|_| self.backoff.attempts() == 0);
            let pause = self.backoff.next(Duration::ZERO, &self.context.shared.random);
            if known.is_none() {
                tokio::time::sleep(pause).await;
                // A failed lookup surfaces when the next address does not answer either.
                let _ = self.context.shared.lookup_again(&self.context.topic).await;
            }
            self.leader = known;
        }
    }

    /// Selects a replica in the preferred zone. If it fails, its node becomes suspect and the leader is read instead.
    async fn zone_replica(&mut self) -> Option<String> {
        let zone = self.context.zone.as_ref().filter(|_| self.context.replica.is_none())?;
        let route = self.context.shared.route(&self.context.topic).await.ok()?;
        let passes = |address: &str| !self.context.channels.is_suspect(address);
        let zone_replica =
            route.replica_in(zone, self.partition, passes).map(|(node, address)| (node, address.to_owned()));
        self.replica = None;
        let (node, address) = zone_replica?;
        if !self.has_enough(node).await {
            return None;
        }
        self.replica = Some(node);
        Some(address)
    }

    async fn has_enough(&self, node: NodeId) -> bool {
        let client = Client { shared: self.context.shared.clone() };
        let log = async { client.get_log_of_replica(&self.context.topic, self.partition, node).await };
        self.end_min == Offset(0) || log.await.is_ok_and(|log| log.end >= self.end_min)
    }

    /// Selects a replica in the zone, the leader, the requested replica's node, or else any node, which forwards.
    async fn address(&mut self) -> String {
        if let Some(zone_replica) = self.zone_replica().await {
            return zone_replica;
        }
        let wanted = match self.leader.take() {
            Some(leader) => Some(leader),
            None => self.context.shared.route(&self.context.topic).await.ok().and_then(|route| {
                match self.context.replica {
                    Some(node) => route.nodes.get(&node).cloned(),
                    None => route.leader_address(self.partition).map(String::from),
                }
            }),
        };
        let usable = wanted.filter(|address| !self.context.channels.is_suspect(address));
        usable.unwrap_or_else(|| self.context.channels.any_node())
    }

    /// Whether a retry can help. `OUT_OF_RANGE` is permanent at the start of a read. Once something has been read, it
    /// only means that a new leader or a replica is briefly lagging.
    fn is_transient(&self, error: &Error) -> bool {
        let Error::Refused(refused) = error else {
            return matches!(error, Error::Connect { .. } | Error::Timeout { .. });
        };
        let begun = self.log.is_some();
        refused.retryable
            || (begun && refused.reason == ErrorReason::OutOfRange)
            || (self.backoff.attempts() < 5 && refused.reason == ErrorReason::NotFound)
    }

    async fn read_from(&mut self, address: &str) -> End {
        let mut stream = match self.open(address).await {
            Ok(stream) => stream,
            Err(error) => return End::Failed(error),
        };
        loop {
            match stream.message().await {
                Ok(Some(response)) => {
                    self.alive = Instant::now();
                    self.backoff.reset();
                    match self.take(response).await {
                        Ok(true) => {}
                        Ok(false) => return End::Done,
                        Err(error) => return End::Failed(error),
                    }
                }
                Ok(None) if self.context.follow => return End::Closed,
                Ok(None) => return End::Done,
                Err(status) => return End::Failed(self.status(address, &status)),
            }
        }
    }

    async fn open(&self, address: &str) -> Result<Streaming<ReadResponse>, Error> {
        let (start, clamp) = match self.position {
            Position::Earliest => (WireStart::Earliest(true), true),
            Position::Time(time) => (WireStart::TimeMs(time.0), true),
            Position::Offset { offset, clamp } => (WireStart::Offset(offset.0), clamp),
        };
        let messages_max = match self.context.limit {
            0 => 0,
            limit => limit.saturating_sub(self.delivered).max(1),
        };
        let request = ReadRequest {
            topic: self.context.topic.to_string(),
            partition: self.partition,
            follow: self.context.follow,
            format: self.context.format as i32,
            replica_node: self.replica.map(|node| node.0),
            messages_max,
            clamp,
            start: Some(start),
        };
        let channel = self.context.channels.get(address).await?;
        let mut client = ReadServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX);
        let opening = client.read(request);
        match tokio::time::timeout(self.context.shared.config.attempt_timeout, opening).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.status(address, &status)),
            Err(_) => {
                self.context.channels.suspect(address);
                let why = format!("{address} did not open the read stream in time");
                Err(Failure::new(ErrorReason::Unavailable, why).into())
            }
        }
    }

    fn status(&self, address: &str, status: &Status) -> Error {
        if is_transport(status) {
            self.context.channels.suspect(address);
        }
        Failure::from_status(status).into()
    }

    /// Verifies a response and passes it on. Returns `false` if the reader was dropped or has reached its limit.
    async fn take(&mut self, response: ReadResponse) -> Result<bool, Error> {
        let log = self.same_log(&response.log_id)?;
        if let Some(range) = response.skipped
            && !self.skipped(Offset(range.from), Offset(range.to)).await
        {
            return Ok(false);
        }
        for batch in response.batches {
            if let Some(chunk) = self.batch(log, batch)?
                && self.out.send(Ok(chunk)).await.is_err()
            {
                return Ok(false);
            }
        }
        let records = self.records(log, response.messages)?;
        if !records.is_empty() && self.out.send(Ok(Chunk::Records(records))).await.is_err() {
            return Ok(false);
        }
        if let Position::Earliest | Position::Time(_) = self.position
            && response.next_offset > 0
        {
            self.position = Position::Offset { offset: Offset(response.next_offset), clamp: true };
        }
        Ok(self.context.limit == 0 || self.delivered < self.context.limit)
    }

    fn same_log(&mut self, bytes: &[u8]) -> Result<LogId, Error> {
        let now = log_id(bytes)?;
        let was = *self.log.get_or_insert(now);
        if was != now {
            let (topic, partition) = (self.context.topic.to_string(), self.partition);
            return Err(Error::LogChanged { topic, partition, was, now });
        }
        Ok(now)
    }

    async fn skipped(&mut self, from: Offset, to: Offset) -> bool {
        let from = match self.position {
            Position::Offset { offset, .. } => offset.max(from),
            _ => from,
        };
        if to <= from {
            return true;
        }
        self.position = Position::Offset { offset: to, clamp: true };
        self.out.send(Ok(Chunk::Skipped { partition: self.partition, from, to })).await.is_ok()
    }

    /// Advances the position past `base..base + count`. Returns the first new offset in that range, if there is one.
    fn advance(&mut self, base: Offset, count: u64) -> Result<Option<Offset>, Error> {
        let end = base.plus(count);
        let from = match self.position {
            Position::Offset { offset, .. } if base > offset => {
                let (topic, partition) = (self.context.topic.to_string(), self.partition);
                return Err(Error::Gap { topic, partition, expected: offset, got: base });
            }
            Position::Offset { offset, .. } if end <= offset => return Ok(None),
            Position::Offset { offset, .. } => offset,
            Position::Earliest | Position::Time(_) => base,
        };
        self.position = Position::Offset { offset: end, clamp: true };
        self.delivered += end.0 - from.0;
        Ok(Some(from))
    }

    fn batch(&mut self, log: LogId, stored: WireBatch) -> Result<Option<Chunk>, Error> {
        let base = Offset(stored.base_offset);
        let (topic, partition) = (self.context.topic.clone(), self.partition);
        let corrupt = |source| Error::Corrupt { topic: topic.to_string(), partition, offset: base, source };
        let batch = Batch::verify(stored.batch).map_err(corrupt)?;
        if batch.header().count != stored.count {
            let (expected, got) = (stored.count as usize, batch.header().count as usize);
            return Err(corrupt(meridian_model::BatchError::Length { expected, got }));
        }
        let appended_at = UnixMs(stored.appended_at_ms);
        let from = self.advance(base, u64::from(stored.count))?;
        Ok(from.map(|from| {
            Chunk::Batch(StoredBatch { topic: topic.clone(), partition, log, base, from, appended_at, batch })
        }))
    }

    fn records(&mut self, log: LogId, messages: Vec<StoredMessage>) -> Result<Vec<Record>, Error> {
        let mut records = Vec::with_capacity(messages.len());
        for message in messages {
            let offset = Offset(message.offset);
            if self.advance(offset, 1)?.is_none() {
                continue;
            }
            let mut properties: Vec<_> = message.properties.into_iter().collect();
            properties.sort_unstable();
            records.push(Record {
                topic: self.context.topic.clone(),
                partition: self.partition,
                log,
                offset,
                appended_at: UnixMs(message.appended_at_ms),
                producer: meridian_model::ProducerId(log_id(&message.producer_id).unwrap_or_default().0),
                epoch: message.producer_epoch,
                sequence: message.sequence,
                key: message.key,
                properties,
                body: message.body,
                deliver_at: UnixMs(message.deliver_at_ms),
                expire_at: UnixMs(message.expire_at_ms),
            });
        }
        Ok(records)
    }
}
