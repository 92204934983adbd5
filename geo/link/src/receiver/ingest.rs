//! The ingest task, which runs on a partition's leader and stores one log that one region sends.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use meridian_api::{IngestTicket, Origin, OriginRoute, Origins};
use meridian_geo_protocol::{Frame, Refused, Verified};
use meridian_model::{GroupId, Head, LogId, Offset, Region};
use tokio::sync::mpsc;

use super::handover::{RouteHandover, hand_over, open_log};
use super::lane::REQUESTS_MAX;
use crate::Refusal;
use crate::blocking::run_blocking;
use crate::envelope::{Envelope, EnvelopeError};

/// Frames larger than this many bytes are hashed on the blocking pool.
const BLOCKING_HASH_BYTES: usize = 64 * 1024;

/// A request to a partition's leader. Each request gets one response, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IngestRequest {
    /// Opens a log and requests its watermark.
    Ask {
        /// The shipper's session, which the response echoes.
        session: u64,
        /// The log, its origin and its route.
        opening: OriginRoute,
        /// How to proceed if the log has so far come from another upstream.
        handover: RouteHandover,
    },
    /// A frame of the opened log.
    Frame {
        /// The shipper's session, which the response echoes.
        session: u64,
        /// The frame.
        frame: Envelope,
    },
}

/// The response to an [`IngestRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngestResponse {
    /// The request's session.
    pub session: u64,
    /// The watermark and the chain head at that offset, or the refusal.
    pub result: Result<(Offset, Head), Refusal>,
}

/// The channels to and from a partition's leader. The response channel closes when the leadership is lost.
#[derive(Debug)]
pub struct IngestHandle {
    /// The requests. Its capacity is a lane's limit of unanswered requests.
    pub requests: mpsc::Sender<IngestRequest>,
    /// The responses, with the same capacity.
    pub responses: mpsc::Receiver<IngestResponse>,
}

/// The dependencies of an ingest task.
#[derive(Clone)]
pub struct IngestContext {
    /// Access to the partition's origin logs.
    pub origins: Arc<dyn Origins>,
    /// The partition's Raft group.
    pub group: GroupId,
    /// The sending region.
    pub upstream: Region,
    /// Returns whether a disk of the partition has reached its usage watermark.
    pub full: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Spawns an ingest task on the partition's leader. The task ends when the request channel closes.
pub fn open_ingest(parts: IngestContext) -> IngestHandle {
    let (requests, incoming) = mpsc::channel(REQUESTS_MAX);
    let (answered, responses) = mpsc::channel(REQUESTS_MAX);
    let task = IngestTask { parts, log: None, tickets: FuturesOrdered::new() };
    tokio::spawn(task.run(incoming, answered));
    IngestHandle { requests, responses }
}

struct IngestTask {
    parts: IngestContext,
    /// The opened log.
    log: Option<LogId>,
    tickets: FuturesOrdered<BoxFuture<'static, IngestResponse>>,
}

impl IngestTask {
    async fn run(
        mut self,
        mut incoming: mpsc::Receiver<IngestRequest>,
        answered: mpsc::Sender<IngestResponse>,
    ) {
        loop {
            tokio::select! {
                biased;
                Some(answer) = self.tickets.next(), if !self.tickets.is_empty() => {
                    if answered.send(answer).await.is_err() {
                        return;
                    }
                }
                request = incoming.recv() => match request {
                    Some(request) => self.take(request).await,
                    None => return,
                },
            }
        }
    }

    async fn take(&mut self, request: IngestRequest) {
        let (session, taken) = match request {
            IngestRequest::Ask { session, opening, handover } => {
                let log = opening.log;
                let asked = self.ask(opening, handover).await;
                let asked = asked.map(|origin| (origin.coverage.watermark, origin.coverage.head));
                self.log = asked.is_ok().then_some(log).or(self.log);
                (session, Err(asked))
            }
            IngestRequest::Frame { session, frame } => (session, self.frame(frame).await.map_err(Err)),
        };
        let answer = match taken {
            Ok(ticket) => ticket
                .map(move |done| IngestResponse {
                    session,
                    result: done.map(|done| (done.watermark, done.head)).map_err(Refusal::from),
                })
                .boxed(),
            Err(result) => futures::future::ready(IngestResponse { session, result }).boxed(),
        };
        self.tickets.push_back(answer);
    }

    /// Opens the log if necessary, and reads its watermark through a quorum.
    async fn ask(&mut self, opening: OriginRoute, handover: RouteHandover) -> Result<Origin, Refusal> {
        let IngestContext { origins, group, .. } = self.parts.clone();
        open_log(&origins, group, &opening, &handover).await?;
        let origin = origins.watermark(group, opening.log).await?;
        if let Some(divergence) = origin.coverage.halted {
            return Err(Refused::Diverged(divergence).into());
        }
        hand_over(&origins, group, &opening, &handover, origin.coverage.watermark).await?;
        Ok(origin)
    }

    async fn frame(&mut self, frame: Envelope) -> Result<IngestTicket, Refusal> {
        let log = self.log.ok_or(Refusal::NoLeader)?;
        if (self.parts.full)() {
            return Err(Refusal::Full);
        }
        let verified = match frame.bytes.len() > BLOCKING_HASH_BYTES || frame.raw_bytes.is_some() {
            true => run_blocking(move || verify(frame)).await.unwrap_or(Err(Refusal::NoLeader))?,
            false => verify(frame)?,
        };
        if verified.frame().log() != log {
            return Err(Refused::ForeignOrigin.into());
        }
        Ok(self.parts.origins.ingest(self.parts.group, self.parts.upstream.clone(), verified).await?)
    }
}

fn verify(frame: Envelope) -> Result<Verified, Refusal> {
    let bytes: Bytes = frame.open().map_err(|error| match error {
        EnvelopeError::Oversized(_) => {
            Refusal::from(Refused::Oversized { bytes_max: meridian_model::limits::GEO_FRAME_BYTES_MAX })
        }
        EnvelopeError::Damaged => Refusal::Damaged(error.to_string()),
    })?;
    let frame = Frame::decode(&bytes).map_err(|error| Refusal::Damaged(error.to_string()))?;
    frame.verify().map_err(|error| Refusal::Damaged(error.to_string()))
}
