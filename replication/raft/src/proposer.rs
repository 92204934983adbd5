//! Combines producer batches into Raft entries: batches that arrive during a round share the next one.
//!
//! Throughput is limited by commit rounds, not by bytes, so all producers of a partition share entries. There is no
//! linger timer: a batch is proposed at once if no round is in flight. Otherwise it waits until that round ends or
//! enough bytes have collected for a second one. This is Nagle's algorithm (RFC 896), and it pays because a small round
//! costs the nodes as much as a large one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use meridian_api::{AppendPermit, ProposeError};
use meridian_machine::Command;
use meridian_machine::command::{AppendItem, PartitionCommand};
use meridian_machine::partition::PartitionReply;
use meridian_model::limits::{ENTRY_BATCHES_MAX, ENTRY_BYTES_MAX};
use meridian_model::refusal::AppendOutcome;
use meridian_model::{NodeId, UnixMs};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::{mpsc, oneshot};

use crate::group::GroupParts;
use crate::instance::Instance;
use crate::liveness::quiesce::Lease;
use crate::peer_clocks::PeerClocks;
use crate::types::{CommandBytes, Reply, TypeConfig};
use crate::view::GroupView;
use crate::window::Window;

/// Rounds of one group that may be in flight.
const ROUNDS_MAX: usize = 2;
/// The bytes needed to start a round while another is in flight.
const SECOND_ROUND_BYTES: usize = 64 * 1024;
/// How long a round waits for a quorum before its publishers are told that the outcome is unknown.
const ROUND_MAX: Duration = Duration::from_secs(10);
/// Batches that may wait for a round.
const QUEUE_BATCHES: usize = 4_096;
/// An entry stops collecting batches at this size in bytes.
const ROUND_BYTES: usize = 1024 * 1024;

/// Converts the error of an openraft write.
pub(crate) fn write_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    match error {
        RaftError::APIError(error) => write_refusal(error),
        RaftError::Fatal(error) => ProposeError::Indeterminate(error.to_string()),
    }
}

/// Converts the error of a leader that could not confirm its leadership with a quorum.
pub(crate) fn confirmation_error(
    error: &RaftError<TypeConfig, LinearizableReadError<TypeConfig>>,
) -> ProposeError {
    match error.forward_to_leader() {
        Some(forward) => {
            ProposeError::NotLeader { leader: forward.leader_node.as_ref().map(|node| node.node) }
        }
        None => ProposeError::Unavailable(error.to_string()),
    }
}

/// Converts a non-fatal error of an openraft write.
pub(crate) fn write_refusal(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        // openraft returns this before it appends the entry, so nothing changed.
        ClientWriteError::ForwardToLeader(forward) => {
            ProposeError::NotLeader { leader: forward.leader_node.map(|node| node.node) }
        }
        other => ProposeError::Indeterminate(other.to_string()),
    }
}

struct QueuedBatch {
    /// Empty once it is in an entry.
    batch: Bytes,
    opened_at: UnixMs,
    _permit: AppendPermit,
    answer: oneshot::Sender<Result<AppendOutcome, ProposeError>>,
}

/// The handle through which publishers queue batches. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<QueuedBatch>,
}

impl Proposer {
    pub(crate) fn spawn(lease: Lease, view: Arc<GroupView>, parts: &GroupParts) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_BATCHES);
        let clocks = Arc::clone(&parts.clocks);
        let rounds = ProposerTask { lease, view, clocks, last_stamp: UnixMs(0) };
        parts.links.supervisor().spawn("proposer", rounds.run(waiting));
        Self { queue }
    }

    /// Queues one verified batch. The receiver gets the outcome once its entry is committed and applied. Batches are
    /// proposed in the order in which they were queued. Waits while the queue is full.
    ///
    /// Cancel safe until it returns. After that the batch is proposed even if the receiver is dropped, and `permit`
    /// is held until the outcome is known.
    pub async fn append(
        &self,
        batch: Bytes,
        opened_at: UnixMs,
        permit: AppendPermit,
    ) -> Result<oneshot::Receiver<Result<AppendOutcome, ProposeError>>, ProposeError> {
        let (answer, outcome) = oneshot::channel();
        let sent = self.queue.send(QueuedBatch { batch, opened_at, _permit: permit, answer }).await;
        sent.map_err(|_| ProposeError::Unavailable("the group has stopped".into()))?;
        Ok(outcome)
    }
}

struct ProposerTask {
    lease: Lease,
    view: Arc<GroupView>,
    clocks: Arc<PeerClocks>,
    last_stamp: UnixMs,
}

/// openraft's result for an entry.
pub(crate) type Written = Result<ClientWriteResponse<TypeConfig>, ClientWriteError<TypeConfig>>;

/// The nodes of the voters. Fails unless openraft considers this replica the leader.
pub(crate) fn voters_of_leader(instance: &Instance) -> Result<Vec<NodeId>, ProposeError> {
    let metrics = instance.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let node_of = |id: u64| membership.get_node(&id).map(|node| node.node);
    match metrics.current_leader == Some(metrics.id) {
        true => Ok(membership.voter_ids().filter_map(node_of).collect()),
        false => Err(ProposeError::NotLeader { leader: metrics.current_leader.and_then(node_of) }),
    }
}

impl ProposerTask {
    async fn run(mut self, mut waiting: mpsc::Receiver<QueuedBatch>) {
        let mut rounds = Window::new();
        let mut next = NextEntry::default();
        loop {
            tokio::select! {
                biased;
                Some(()) = rounds.next(), if !rounds.is_empty() => {}
                first = waiting.recv(), if next.has_room() => match first {
                    Some(first) => next.gather(Some(first), &mut waiting),
                    None => break,
                },
            }
            if next.is_due(rounds.len()) {
                next.gather(None, &mut waiting);
                if let Some(round) = self.propose(next.take()).await {
                    rounds.push(round);
                }
            }
        }
        // The senders are gone, but their queued batches are still proposed.
        if !next.batches.is_empty()
            && let Some(round) = self.propose(next.take()).await
        {
            rounds.push(round);
        }
        while rounds.next().await.is_some() {}
    }

    /// Starts one round. The returned future answers its publishers.
    async fn propose(&mut self, mut batch: Vec<QueuedBatch>) -> Option<impl Future<Output = ()> + use<>> {
        let voters = match voters_of_leader(&self.lease.instance) {
            Ok(voters) => voters,
            Err(error) => {
                answer_all(batch, |_| Err(error.clone()));
                return None;
            }
        };
        let raft = self.lease.renew().await;
        let stamp = self.clocks.stamp(self.view.applied().stamp.max(self.last_stamp), &voters);
        self.last_stamp = stamp;
        // The bytes move into the entry, so that a waiting batch does not hold them too.
        let item = |waiting: &mut QueuedBatch| {
            AppendItem::new(std::mem::take(&mut waiting.batch), waiting.opened_at)
        };
        let items = batch.iter_mut().map(item).collect();
        let entry = CommandBytes(Command::Partition(PartitionCommand::Append { stamp, items }).encode());
        let (responder, written) = openraft::impls::OneshotResponder::new_pair();
        let sent = raft.write(entry).responder(responder).await;
        if let Err(error) = sent {
            answer_all(batch, |_| Err(ProposeError::Unavailable(error.to_string())));
            return None;
        }
        Some(async move {
            let why = match tokio::time::timeout(ROUND_MAX, written).await {
                Ok(Ok(written)) => return settle(batch, written),
                Ok(Err(_)) => "the group stopped",
                Err(_) => "no quorum answered in time",
            };
            answer_all(batch, |_| Err(ProposeError::Indeterminate(why.into())));
        })
    }
}

/// The batches of the next round.
#[derive(Default)]
struct NextEntry {
    batches: Vec<QueuedBatch>,
    bytes: usize,
}

impl NextEntry {
    fn has_room(&self) -> bool {
        const _: () = assert!(ROUND_BYTES + meridian_model::limits::BATCH_BYTES_MAX <= ENTRY_BYTES_MAX);
        self.bytes < ROUND_BYTES && self.batches.len() < ENTRY_BATCHES_MAX
    }

    /// Adds `first` and the batches queued behind it, while there is capacity.
    fn gather(&mut self, mut first: Option<QueuedBatch>, waiting: &mut mpsc::Receiver<QueuedBatch>) {
        while let Some(one) = first.take().or_else(|| self.has_room().then(|| waiting.try_recv().ok())?) {
            self.bytes += one.batch.len();
            self.batches.push(one);
        }
    }

    /// Whether to propose now, with `rounds` rounds in flight.
    fn is_due(&self, rounds: usize) -> bool {
        match rounds {
            0 => !self.batches.is_empty(),
            _ => rounds < ROUNDS_MAX && self.bytes >= SECOND_ROUND_BYTES,
        }
    }

    fn take(&mut self) -> Vec<QueuedBatch> {
        std::mem::take(self).batches
    }
}

fn answer_all(batch: Vec<QueuedBatch>, result: impl Fn(usize) -> Result<AppendOutcome, ProposeError>) {
    for (number, waiting) in batch.into_iter().enumerate() {
        // A publisher that went away does not need the answer.
        let _ = waiting.answer.send(result(number));
    }
}

fn settle(batch: Vec<QueuedBatch>, written: Written) {
    match written {
        Ok(response) => match response.data {
            Reply::Partition(PartitionReply::Appended(outcomes)) if outcomes.len() == batch.len() => {
                answer_all(batch, |number| Ok(outcomes[number].clone()));
            }
            other => {
                let why = format!("unexpected reply to an append: {other}");
                answer_all(batch, |_| Err(ProposeError::Indeterminate(why.clone())));
            }
        },
        Err(error) => {
            let error = write_refusal(error);
            answer_all(batch, |_| Err(error.clone()));
        }
    }
}
