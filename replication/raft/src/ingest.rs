//! Proposes the frames that other regions send to a partition, in arrival order, pipelined, one entry each.
//!
//! A frame that does not continue the applied or in-flight frames is answered without being proposed. A whole window of
//! such frames can follow a lost one, and they must not fill the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use meridian_geo_protocol::{Frame, Refused, Verified};
use meridian_machine::Command;
use meridian_machine::command::{OriginCommand, PartitionCommand};
use meridian_machine::partition::{IngestOutcome, PartitionReply};
use meridian_model::{LogId, Offset, Region, UnixMs};
use tokio::sync::oneshot::error::RecvError as Closed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::ProposeError;
use crate::group::GroupParts;
use crate::liveness::quiesce::Lease;
use crate::peer_clocks::PeerClocks;
use crate::proposer::{self, Written, write_refusal};
use crate::types::{CommandBytes, Reply};
use crate::view::GroupView;

/// The maximum number of queued frames per partition.
const QUEUED_FRAMES: usize = 256;
/// The maximum bytes of queued and in-flight frames per partition. It must fit a semaphore's permit count.
const QUEUED_BYTES: usize = 16 * 1024 * 1024;
/// The maximum number of in-flight frames.
const PROPOSED_FRAMES: usize = 8;
/// No further frame is proposed while this many bytes are in flight, because local publishers wait behind them.
const PROPOSED_BYTES: usize = 4 * 1024 * 1024;
/// How long an entry waits for a quorum before its outcome is reported as unknown.
const ENTRY_MAX: Duration = Duration::from_secs(10);

type Outcome = Result<IngestOutcome, ProposeError>;

struct QueuedFrame {
    upstream: Region,
    frame: Verified,
    bytes: usize,
    capacity: OwnedSemaphorePermit,
    answer: oneshot::Sender<Outcome>,
}

/// One partition's queue of frames from other regions. Its task ends with the group.
pub struct FrameQueue {
    queue: mpsc::Sender<QueuedFrame>,
    capacity: Arc<Semaphore>,
}

impl FrameQueue {
    pub(crate) fn spawn(lease: Lease, view: Arc<GroupView>, parts: &GroupParts) -> Self {
        let clocks = Arc::clone(&parts.clocks);
        let (queue, waiting) = mpsc::channel(QUEUED_FRAMES);
        let entries =
            IngestTask { lease, view, clocks, last_stamp: UnixMs(0), proposed: InFlight::default() };
        parts.links.supervisor().spawn("geo ingest", entries.run(waiting));
        Self { queue, capacity: Arc::new(Semaphore::new(QUEUED_BYTES)) }
    }

    /// Queues a frame. Frames are proposed in the order in which they were queued. Waits while the queue is full;
    /// cancel safe until it returns.
    pub async fn push(
        &self,
        upstream: Region,
        frame: Verified,
    ) -> Result<oneshot::Receiver<Outcome>, ProposeError> {
        let stopped = || ProposeError::Unavailable("the group has stopped".into());
        let bytes = frame.frame().bytes().min(QUEUED_BYTES);
        let capacity =
            Arc::clone(&self.capacity).acquire_many_owned(bytes as u32).await.map_err(|_| stopped())?;
        let (answer, outcome) = oneshot::channel();
        let sent = self.queue.send(QueuedFrame { upstream, frame, bytes, capacity, answer }).await;
        sent.map_err(|_| stopped())?;
        Ok(outcome)
    }
}

/// The frames that are proposed and not yet answered.
#[derive(Default)]
struct InFlight {
    bytes: usize,
    /// For each log, the number of frames and the end of the last one.
    logs: BTreeMap<LogId, (usize, Offset)>,
}

impl InFlight {
    fn begun(&mut self, log: LogId, to: Offset, bytes: usize) {
        self.bytes += bytes;
        let (frames, end) = self.logs.entry(log).or_default();
        (*frames, *end) = (*frames + 1, to);
    }

    fn done(&mut self, log: LogId, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        if let Some((frames, _)) = self.logs.get_mut(&log) {
            *frames -= 1;
            if *frames == 0 {
                self.logs.remove(&log);
            }
        }
    }

    /// The outcome of a frame, if the applied and in-flight frames already decide it.
    fn judge(&self, view: &GroupView, frame: &Frame) -> Option<IngestOutcome> {
        let proposed = self.logs.get(&frame.log()).map(|(_, end)| *end);
        let judged = view.partition(|machine| {
            let row = machine.origin(frame.log())?.coverage;
            let (watermark, head) = (row.watermark, row.head);
            if row.closed || row.halted.is_some() {
                return None;
            }
            if frame.to() <= watermark {
                return Some(IngestOutcome::Known { watermark, head });
            }
            let gap = || IngestOutcome::Refused(Refused::Gap { watermark, head }.into());
            (frame.from() != proposed.unwrap_or(watermark).max(watermark)).then(gap)
        });
        judged.flatten()
    }
}

struct IngestTask {
    lease: Lease,
    view: Arc<GroupView>,
    clocks: Arc<PeerClocks>,
    last_stamp: UnixMs,
    proposed: InFlight,
}

impl IngestTask {
    async fn run(mut self, mut waiting: mpsc::Receiver<QueuedFrame>) {
        let mut entries = FuturesUnordered::new();
        loop {
            let capacity = entries.len() < PROPOSED_FRAMES && self.proposed.bytes < PROPOSED_BYTES;
            tokio::select! {
                biased;
                Some((log, bytes)) = entries.next(), if !entries.is_empty() => self.proposed.done(log, bytes),
                next = waiting.recv(), if capacity => {
                    let Some(next) = next else { break };
                    if let Some(entry) = self.propose(next).await {
                        entries.push(entry);
                    }
                }
            }
        }
        while entries.next().await.is_some() {}
    }

    /// Proposes a frame. The returned future answers the sender and yields the frame's log and size.
    async fn propose(
        &mut self,
        waiting: QueuedFrame,
    ) -> Option<impl Future<Output = (LogId, usize)> + use<>> {
        let QueuedFrame { upstream, frame, bytes, capacity, answer } = waiting;
        let (log, to) = (frame.frame().log(), frame.frame().to());
        let written = match self.write(upstream, frame).await {
            Ok(written) => written,
            Err(outcome) => {
                // The sender may have stopped waiting.
                let _ = answer.send(outcome);
                return None;
            }
        };
        self.proposed.begun(log, to, bytes);
        Some(async move {
            let outcome = match tokio::time::timeout(ENTRY_MAX, written).await {
                Ok(Ok(written)) => settle(written),
                Ok(Err(_)) => Err(ProposeError::Indeterminate("the group stopped".into())),
                Err(_) => Err(ProposeError::Indeterminate("no quorum answered in time".into())),
            };
            let _ = answer.send(outcome);
            drop(capacity);
            (log, bytes)
        })
    }

    /// Hands the entry to openraft. `Err` holds the outcome of a frame that was not proposed.
    async fn write(
        &mut self,
        upstream: Region,
        frame: Verified,
    ) -> Result<impl Future<Output = Result<Written, Closed>> + use<>, Outcome> {
        if let Some(outcome) = self.proposed.judge(&self.view, frame.frame()) {
            return Err(Ok(outcome));
        }
        let voters = proposer::voters_of_leader(&self.lease.instance).map_err(Err)?;
        let raft = self.lease.renew().await;
        let stamp = self.clocks.stamp(self.view.applied().stamp.max(self.last_stamp), &voters);
        self.last_stamp = stamp;
        // The entry holds the bytes from here on.
        let command = PartitionCommand::Origin(OriginCommand::Ingest { stamp, upstream, frame });
        let entry = CommandBytes(Command::Partition(command).encode());
        let (responder, written) = openraft::impls::OneshotResponder::new_pair();
        let sent = raft.write(entry).responder(responder).await;
        sent.map_err(|error| Err(ProposeError::Unavailable(error.to_string())))?;
        Ok(written)
    }
}

fn settle(written: Written) -> Outcome {
    match written.map_err(write_refusal)?.data {
        Reply::Partition(PartitionReply::Ingested(outcome)) => Ok(outcome),
        other => Err(ProposeError::Indeterminate(format!("unexpected reply to a frame: {other}"))),
    }
}
