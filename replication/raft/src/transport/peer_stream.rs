//! One stream to one peer: calls are sent in order and coalesced into frames, and answers are matched by id.
//!
//! A bulk stream connects on demand. An urgent stream, once used, stays open and reconnects by itself, because its
//! keepalives tell the peer that this node is alive. When a stream ends, stalls or cannot be opened, all waiting calls
//! fail at once, and openraft decides when to retry.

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
use crate::peer_clocks::DiskState;
use crate::rollback::DiskMark;

/// The maximum number of queued calls.
const QUEUE_CALLS: usize = 4_096;
/// Frames between the coalescer and the wire.
const FRAMES: usize = 2;
/// How long a stream with unanswered calls may be silent.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// How often an idle urgent stream sends an empty frame. The peer then knows that this node is alive, however rare
/// its groups' heartbeats are.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(100);
/// How often an urgent stream tries to reconnect. It is well below the delay between failover candidates, so that all
/// survivors learn in time that a process is gone, even if its listener was still open at their first attempt.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a reconnect, in which an exiting process can close its sockets.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(5);
/// How long a stream may take to open.
const CONNECT_MAX: Duration = Duration::from_millis(1_000);

/// The traffic that a peer stream carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StreamKind {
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

/// The sending end of a peer stream.
pub(super) struct PeerStream {
    node: NodeId,
    ids: AtomicU64,
    queue: mpsc::Sender<Pending>,
    /// The stream has opened, or failed to, at least once.
    attempted: watch::Receiver<bool>,
}

impl PeerStream {
    pub(super) fn spawn(links: &Arc<Links>, node: NodeId, kind: StreamKind) -> Arc<PeerStream> {
        let (queue, calls) = mpsc::channel(QUEUE_CALLS);
        let (attempt, attempted) = watch::channel(false);
        links.supervisor().spawn("peer stream", run(Arc::downgrade(links), node, kind, calls, attempt));
        Arc::new(PeerStream { node, ids: AtomicU64::new(1), queue, attempted })
    }

    /// Waits until the stream has opened, or failed to, at least once.
    pub(super) async fn attempted(&self) {
        // A stream whose task has ended makes no further attempt.
        let _ = self.attempted.clone().wait_for(|attempted| *attempted).await;
    }

    /// Queues a call. The receiver gets its answer or a [`NoAnswer`]. Calls are sent in the order in which they were
    /// queued. Waits while the queue is full.
    pub(super) async fn start(
        &self,
        mut call: Call,
    ) -> Result<oneshot::Receiver<Result<Answer, NoAnswer>>, NoAnswer> {
        call.id = self.ids.fetch_add(1, Ordering::Relaxed);
        let (answer, receiver) = oneshot::channel();
        let sent = self.queue.send(Pending { call, answer }).await;
        sent.map_err(|_| NoAnswer { node: self.node, why: "the peer stream is closed".into() })?;
        Ok(receiver)
    }

    /// Sends a call and waits up to `timeout` for the answer.
    pub(super) async fn call(&self, call: Call, timeout: Duration) -> Result<Answer, NoAnswer> {
        let answer = async {
            let receiver = self.start(call).await?;
            receiver
                .await
                .unwrap_or_else(|_| Err(NoAnswer { node: self.node, why: "the stream ended".into() }))
        };
        match tokio::time::timeout(timeout, answer).await {
            Ok(result) => result,
            Err(_) => Err(NoAnswer { node: self.node, why: format!("timed out after {timeout:?}") }),
        }
    }
}

type Waiting = Arc<Mutex<BTreeMap<u64, oneshot::Sender<Result<Answer, NoAnswer>>>>>;

async fn run(
    links: Weak<Links>,
    node: NodeId,
    kind: StreamKind,
    mut calls: mpsc::Receiver<Pending>,
    attempted: watch::Sender<bool>,
) {
    let mut tried: Option<Instant> = None;
    loop {
        // A stream that had been open for a while reconnects at once, which shows whether its node is still there.
        let pause = tried.map_or(RECONNECT_DELAY_MIN, |at| {
            RECONNECT_INTERVAL.saturating_sub(at.elapsed()).max(RECONNECT_DELAY_MIN)
        });
        let first = match kind {
            StreamKind::Bulk => calls.recv().await.map(Some),
            StreamKind::Urgent => match tokio::time::timeout(pause, calls.recv()).await {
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
                tracing::debug!(%node, ?kind, "peer stream opened");
                let keepalive = (kind == StreamKind::Urgent).then_some(KEEPALIVE_INTERVAL);
                exchange(&links, node, first, &mut calls, stream, keepalive).await
            }
            Err(why) => {
                if let Some(first) = first {
                    refuse(first, node, &why);
                }
                why
            }
        };
        tracing::debug!(%node, ?kind, why, "peer stream closed");
        while let Ok(pending) = calls.try_recv() {
            refuse(pending, node, &why);
        }
    }
}

fn refuse(pending: Pending, node: NodeId, why: &str) {
    // The caller may have stopped waiting.
    let _ = pending.answer.send(Err(NoAnswer { node, why: why.to_string() }));
}

/// A stream that has opened.
struct OpenedStream {
    frames: mpsc::Sender<ExchangeRequest>,
    answers: Streaming<ExchangeResponse>,
    /// The state of the peer's disk in its greeting.
    disk: Option<DiskMark>,
}

async fn open(links: &Arc<Links>, node: NodeId) -> Result<OpenedStream, String> {
    let mut client = links.connect(node).map_err(|error| error.to_string())?;
    let (frames, outgoing) = mpsc::channel(FRAMES);
    let hello = ExchangeRequest { hello: Some(links.hello(node)), ..greeting(links) };
    frames.try_send(hello).map_err(|_| "the hello frame could not be queued".to_string())?;
    let opening = client.exchange(ReceiverStream::new(outgoing));
    match tokio::time::timeout(CONNECT_MAX, opening).await {
        Ok(Ok(response)) => {
            let header =
                response.metadata().get_bin(DISK_GREETING_HEADER).and_then(|value| value.to_bytes().ok());
            let greeted = header.and_then(|bytes| DiskGreeting::decode(bytes).ok());
            let disk = links.rollback().check(node, greeted).map_err(|found| found.to_string())?;
            links.failure_detector().heard(node);
            Ok(OpenedStream { frames, answers: response.into_inner(), disk })
        }
        Ok(Err(status)) => {
            if is_refused(&status) {
                links.failure_detector().refused(node);
            }
            Err(status.message().to_string())
        }
        Err(_) => Err(format!("no connection within {CONNECT_MAX:?}")),
    }
}

/// Whether the connection was refused: the host is up, but nothing listens on the port.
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

/// Runs an open stream until it fails, then fails the waiting calls and returns the reason.
async fn exchange(
    links: &Arc<Links>,
    node: NodeId,
    first: Option<Pending>,
    calls: &mut mpsc::Receiver<Pending>,
    OpenedStream { frames, answers, disk }: OpenedStream,
    keepalive: Option<Duration>,
) -> String {
    let waiting = Waiting::default();
    let why = tokio::select! {
        why = send(links, first, calls, frames, &waiting, keepalive) => why,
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
    keepalive: Option<Duration>,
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
        // A frame without calls is a keepalive.
        if frames.send(request).await.is_err() {
            return "the stream ended".into();
        }
        next = match tokio::time::timeout(keepalive.unwrap_or(Duration::MAX), calls.recv()).await {
            Ok(None) => return "this node is stopping".into(),
            Ok(next) => next,
            Err(_) => None,
        };
        intact = links.rollback().intact();
    }
}

/// A frame without calls that carries this node's clock and disk state.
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
