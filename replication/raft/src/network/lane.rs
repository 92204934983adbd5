//! One lane to one node: calls go out in order, coalesced into frames; answers come back by id.
//!
//! A lane for entries connects when it has something to say; one for heartbeats, once it was needed, stays open and
//! comes back by itself, because its pulses are how the peer knows that this node lives. When the stream ends, stalls or cannot be made, every call
//! that waits fails at once, and openraft decides when to try again.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_model::NodeId;
use meridian_model::limits::FRAME_BYTES_MAX;
use meridian_proto::internal::{Answer, Call, DiskGreeting, ExchangeRequest, ExchangeResponse};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::DISK_GREETING_HEADER;
use super::links::Links;
use crate::clock_book::DiskState;
use crate::rollback::DiskMark;

/// Calls that may wait for their turn.
const QUEUE_CALLS: usize = 4_096;
/// Frames between the coalescer and the wire.
const FRAMES: usize = 2;
/// How long a stream with unanswered calls may be silent.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// A lane for heartbeats that has nothing to say says so as often as this: the peer then knows that this node
/// lives, however rare the heartbeats of its groups are.
const PULSE_EVERY: Duration = Duration::from_millis(100);
/// How often a lane for heartbeats tries to come back. Well below the turn that candidates leave each other: all who are
/// left learn in time that a process is gone, though it had not closed everything when they first looked.
const RETURN_EVERY: Duration = Duration::from_millis(100);
/// How long a process that ends may take to close everything.
const END_MAX: Duration = Duration::from_millis(5);
/// How long a stream may take to open.
const CONNECT_MAX: Duration = Duration::from_millis(1_000);

/// What a lane is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LaneKind {
    /// Entries.
    Bulk,
    /// Heartbeats, votes, leadership transfer.
    Urgent,
}

/// The call got no answer, and may or may not have arrived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no answer from {node}: {why}")]
pub(super) struct NoAnswer {
    pub(super) node: NodeId,
    pub(super) why: String,
}

struct Pending {
    call: Call,
    answer: oneshot::Sender<Result<Answer, NoAnswer>>,
}

/// The sending end of a lane.
pub(super) struct Lane {
    node: NodeId,
    ids: AtomicU64,
    queue: mpsc::Sender<Pending>,
    /// The stream has opened, or failed to, at least once.
    attempted: watch::Receiver<bool>,
}

impl Lane {
    pub(super) fn spawn(links: &Arc<Links>, node: NodeId, kind: LaneKind) -> Arc<Lane> {
        let (queue, calls) = mpsc::channel(QUEUE_CALLS);
        let (attempt, attempted) = watch::channel(false);
        links.supervisor().spawn("peer stream", run(Arc::downgrade(links), node, kind, calls, attempt));
        Arc::new(Lane { node, ids: AtomicU64::new(1), queue, attempted })
    }

    /// Waits until the stream has opened, or failed to, at least once.
    pub(super) async fn attempted(&self) {
        // A lane that has ended makes no further attempt.
        let _ = self.attempted.clone().wait_for(|attempted| *attempted).await;
    }

    /// Queues a call. Its answer, or the news that none will come, arrives on the receiver; calls queued in
    /// order are sent in order. Waits while the queue is full.
    pub(super) async fn start(
        &self,
        mut call: Call,
    ) -> Result<oneshot::Receiver<Result<Answer, NoAnswer>>, NoAnswer> {
        call.id = self.ids.fetch_add(1, Ordering::Relaxed);
        let (answer, receiver) = oneshot::channel();
        let sent = self.queue.send(Pending { call, answer }).await;
        sent.map_err(|_| NoAnswer { node: self.node, why: "the lane is closed".into() })?;
        Ok(receiver)
    }

    /// Calls and waits for the answer, at most so long.
    pub(super) async fn call(&self, call: Call, patience: Duration) -> Result<Answer, NoAnswer> {
        let answer = async {
            let receiver = self.start(call).await?;
            receiver
                .await
                .unwrap_or_else(|_| Err(NoAnswer { node: self.node, why: "the stream ended".into() }))
        };
        match tokio::time::timeout(patience, answer).await {
            Ok(result) => result,
            Err(_) => Err(NoAnswer { node: self.node, why: format!("timed out after {patience:?}") }),
        }
    }
}

type Waiting = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Result<Answer, NoAnswer>>>>>;

async fn run(
    links: Weak<Links>,
    node: NodeId,
    kind: LaneKind,
    mut calls: mpsc::Receiver<Pending>,
    attempted: watch::Sender<bool>,
) {
    let mut tried: Option<Instant> = None;
    loop {
        // One that had lasted is missed at once, and tells whether its node is still there.
        let pause = tried.map_or(END_MAX, |at| RETURN_EVERY.saturating_sub(at.elapsed()).max(END_MAX));
        let first = match kind {
            LaneKind::Bulk => calls.recv().await.map(Some),
            LaneKind::Urgent => match tokio::time::timeout(pause, calls.recv()).await {
                Ok(first) => first.map(Some),
                Err(_) => Some(None),
            },
        };
        let Some(first) = first else { return };
        let Some(links) = links.upgrade() else { return };
        tried = Some(Instant::now());
        let opened = open(&links, node).await;
        attempted.send_replace(true);
        let why = match opened {
            Ok(stream) => {
                tracing::debug!(%node, ?kind, "lane open");
                let pulse = (kind == LaneKind::Urgent).then_some(PULSE_EVERY);
                exchange(&links, node, first, &mut calls, stream, pulse).await
            }
            Err(why) => {
                if let Some(first) = first {
                    refuse(first, node, &why);
                }
                why
            }
        };
        tracing::debug!(%node, ?kind, why, "lane closed");
        while let Ok(pending) = calls.try_recv() {
            refuse(pending, node, &why);
        }
    }
}

fn refuse(pending: Pending, node: NodeId, why: &str) {
    // The caller may have gone: nobody is left to be told then.
    let _ = pending.answer.send(Err(NoAnswer { node, why: why.to_string() }));
}

/// A stream that has opened.
struct Open {
    frames: mpsc::Sender<ExchangeRequest>,
    answers: Streaming<ExchangeResponse>,
    /// The peer's disk, as it greeted.
    disk: Option<DiskMark>,
}

async fn open(links: &Arc<Links>, node: NodeId) -> Result<Open, String> {
    let mut client = links.connect(node).map_err(|error| error.to_string())?;
    let (frames, outgoing) = mpsc::channel(FRAMES);
    let hello = ExchangeRequest { hello: Some(links.hello(node)), ..greeting(links) };
    frames.try_send(hello).map_err(|_| "the first frame does not fit".to_string())?;
    let opening = client.exchange(ReceiverStream::new(outgoing));
    match tokio::time::timeout(CONNECT_MAX, opening).await {
        Ok(Ok(response)) => {
            let header =
                response.metadata().get_bin(DISK_GREETING_HEADER).and_then(|value| value.to_bytes().ok());
            let greeted = header.and_then(|bytes| DiskGreeting::decode(bytes).ok());
            let disk = links.rollback().check(node, greeted).map_err(|found| found.to_string())?;
            links.signs().heard(node);
            Ok(Open { frames, answers: response.into_inner(), disk })
        }
        Ok(Err(status)) => {
            if is_refused(&status) {
                links.signs().refused(node);
            }
            Err(status.message().to_string())
        }
        Err(_) => Err(format!("no connection within {CONNECT_MAX:?}")),
    }
}

/// Whether the host is there, and nobody listens at the port.
fn is_refused(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        match error.downcast_ref::<io::Error>() {
            Some(error) if error.kind() == io::ErrorKind::ConnectionRefused => return true,
            _ => cause = error.source(),
        }
    }
    false
}

/// Runs an open stream until it fails; answers what waits, and says why it ended.
async fn exchange(
    links: &Arc<Links>,
    node: NodeId,
    first: Option<Pending>,
    calls: &mut mpsc::Receiver<Pending>,
    Open { frames, answers, disk }: Open,
    pulse: Option<Duration>,
) -> String {
    let waiting = Waiting::default();
    let why = tokio::select! {
        why = send(links, first, calls, frames, &waiting, pulse) => why,
        why = receive(links, node, disk, answers, &waiting) => why,
    };
    for (_, answer) in std::mem::take(&mut *waiting.lock()) {
        let _ = answer.send(Err(NoAnswer { node, why: why.clone() }));
    }
    why
}

async fn send(
    links: &Arc<Links>,
    first: Option<Pending>,
    calls: &mut mpsc::Receiver<Pending>,
    frames: mpsc::Sender<ExchangeRequest>,
    waiting: &Waiting,
    pulse: Option<Duration>,
) -> String {
    let mut next = first;
    let mut intact = links.rollback().cleared().await;
    loop {
        if let Err(found) = intact {
            return found.to_string();
        }
        let mut request = greeting(links);
        let mut bytes = next.take().map_or(0, |pending| add(&mut request, pending, waiting));
        while bytes < FRAME_BYTES_MAX {
            let Ok(more) = calls.try_recv() else { break };
            bytes += add(&mut request, more, waiting);
        }
        // Without a call it is a pulse.
        if frames.send(request).await.is_err() {
            return "the stream ended".into();
        }
        next = match tokio::time::timeout(pulse.unwrap_or(Duration::MAX), calls.recv()).await {
            Ok(None) => return "this node is stopping".into(),
            Ok(next) => next,
            Err(_) => None,
        };
        intact = links.rollback().intact();
    }
}

/// An empty frame that says how this node is.
fn greeting(links: &Links) -> ExchangeRequest {
    let (clock_ms, disk) = (links.clocks().now().0, links.clocks().own_disk());
    let (disk_full, disk_stalled) = (disk.full, disk.stalled);
    let disk_writes = links.rollback().writes();
    ExchangeRequest { clock_ms, disk_full, disk_stalled, disk_writes, ..ExchangeRequest::default() }
}

fn add(request: &mut ExchangeRequest, pending: Pending, waiting: &Waiting) -> usize {
    let bytes = pending.call.encoded_len();
    waiting.lock().insert(pending.call.id, pending.answer);
    request.calls.push(pending.call);
    bytes
}

async fn receive(
    links: &Arc<Links>,
    node: NodeId,
    greeted: Option<DiskMark>,
    mut answers: Streaming<ExchangeResponse>,
    waiting: &Waiting,
) -> String {
    loop {
        let response = match tokio::time::timeout(SILENCE_MAX, answers.message()).await {
            Ok(Ok(Some(response))) => response,
            Ok(Ok(None)) => return "the peer closed the stream".into(),
            Ok(Err(status)) => return status.message().to_string(),
            Err(_) if waiting.lock().is_empty() => continue,
            Err(_) => return format!("silent for {SILENCE_MAX:?}"),
        };
        let disk = DiskState { full: response.disk_full, stalled: response.disk_stalled };
        links.heard(node, response.clock_ms, disk);
        links.rollback().observe(node, greeted, response.disk_writes);
        for answer in response.answers {
            if let Some(waiter) = waiting.lock().remove(&answer.id) {
                let _ = waiter.send(Ok(answer));
            }
        }
    }
}
