//! Frames of other regions on their way into one partition: proposed in the order in which they came, several at a time,
//! each as an entry of its own.
//!
//! A frame that cannot continue what is here, or is on its way here, is answered without being proposed: behind one that
//! was lost a whole window of them may arrive, and the log is no place for that.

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

use crate::clock_book::ClockBook;
use crate::group::GroupParts;
use crate::proposer::{self, ProposeError, Written};
use crate::quiet::Lease;
use crate::types::{CommandBytes, Reply};
use crate::view::GroupView;

/// Frames of one partition that are queued.
const QUEUED_FRAMES: usize = 256;
/// Bytes of frames of one partition that are queued or proposed. Less than a number of permits can be.
const QUEUED_BYTES: usize = 16 * 1024 * 1024;
/// Frames that are proposed and not answered.
const PROPOSED_FRAMES: usize = 8;
/// Their bytes, after which no further one is proposed: publishers of the partition wait behind them.
const PROPOSED_BYTES: usize = 4 * 1024 * 1024;
/// How long an entry may wait for a quorum's word. Then nobody knows; it may still be applied.
const ENTRY_MAX: Duration = Duration::from_secs(10);

type Outcome = Result<IngestOutcome, ProposeError>;

struct Waiting {
    upstream: Region,
    frame: Verified,
    bytes: usize,
    room: OwnedSemaphorePermit,
    answer: oneshot::Sender<Outcome>,
}

/// The queue of one partition. Ends with its group.
pub(crate) struct FrameQueue {
    queue: mpsc::Sender<Waiting>,
    room: Arc<Semaphore>,
}

impl FrameQueue {
    pub(crate) fn spawn(lease: Lease, view: Arc<GroupView>, parts: &GroupParts) -> Self {
        let clocks = Arc::clone(&parts.clocks);
        let (queue, waiting) = mpsc::channel(QUEUED_FRAMES);
        let entries = Entries { lease, view, clocks, last_stamp: UnixMs(0), proposed: Proposed::default() };
        parts.links.supervisor().spawn("geo ingest", entries.run(waiting));
        Self { queue, room: Arc::new(Semaphore::new(QUEUED_BYTES)) }
    }

    /// Queues a frame. Frames that were queued in order are proposed in order. Waits while there is no room; cancel safe
    /// until it returns.
    pub(crate) async fn push(
        &self,
        upstream: Region,
        frame: Verified,
    ) -> Result<oneshot::Receiver<Outcome>, ProposeError> {
        let stopped = || ProposeError::Unavailable("the group has stopped".into());
        let bytes = frame.frame().bytes().min(QUEUED_BYTES);
        let room = Arc::clone(&self.room).acquire_many_owned(bytes as u32).await.map_err(|_| stopped())?;
        let (answer, outcome) = oneshot::channel();
        let sent = self.queue.send(Waiting { upstream, frame, bytes, room, answer }).await;
        sent.map_err(|_| stopped())?;
        Ok(outcome)
    }
}

/// What is proposed and not answered.
#[derive(Default)]
struct Proposed {
    bytes: usize,
    /// Of each log: how many frames, and the end of the last one.
    logs: BTreeMap<LogId, (usize, Offset)>,
}

impl Proposed {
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

    /// What is certain of a frame before it is proposed: what is applied stays.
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

struct Entries {
    lease: Lease,
    view: Arc<GroupView>,
    clocks: Arc<ClockBook>,
    last_stamp: UnixMs,
    proposed: Proposed,
}

impl Entries {
    async fn run(mut self, mut waiting: mpsc::Receiver<Waiting>) {
        let mut entries = FuturesUnordered::new();
        loop {
            let room = entries.len() < PROPOSED_FRAMES && self.proposed.bytes < PROPOSED_BYTES;
            tokio::select! {
                biased;
                Some((log, bytes)) = entries.next(), if !entries.is_empty() => self.proposed.done(log, bytes),
                next = waiting.recv(), if room => {
                    let Some(next) = next else { break };
                    if let Some(entry) = self.propose(next).await {
                        entries.push(entry);
                    }
                }
            }
        }
        while entries.next().await.is_some() {}
    }

    /// Proposes a frame; the future answers, and returns what is on its way no longer.
    async fn propose(&mut self, waiting: Waiting) -> Option<impl Future<Output = (LogId, usize)> + use<>> {
        let Waiting { upstream, frame, bytes, room, answer } = waiting;
        let (log, to) = (frame.frame().log(), frame.frame().to());
        let written = match self.write(upstream, frame).await {
            Ok(written) => written,
            Err(outcome) => {
                // Whoever went away does not need the answer.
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
            drop(room);
            (log, bytes)
        })
    }

    /// Hands the entry to openraft. `Err`: what became of the frame without.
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
    match written.map_err(ProposeError::of_refusal)?.data {
        Reply::Partition(PartitionReply::Ingested(outcome)) => Ok(outcome),
        other => Err(ProposeError::Indeterminate(format!("a frame was answered with {other}"))),
    }
}
