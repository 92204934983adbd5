//! From producer batches to Raft entries: what arrives while rounds are in flight goes into the next one.
//!
//! Throughput is limited by commit rounds, not by bytes, so batches of all producers of a partition share entries.
//! Nobody waits for a timer: a batch that finds no round in flight leaves at once, except while elections go first
//! (`precedence.rs`). One that finds a round waits for its end, or until enough has gathered to be worth a second
//! round beside it: as Nagle's algorithm does with segments (RFC 896), since a small round costs the nodes as much
//! as a large one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use meridian_commitlog::Share;
use meridian_machine::Command;
use meridian_machine::command::{AppendItem, PartitionCommand};
use meridian_machine::partition::PartitionReply;
use meridian_model::limits::{ENTRY_BATCHES_MAX, ENTRY_BYTES_MAX};
use meridian_model::refusal::AppendOutcome;
use meridian_model::{NodeId, UnixMs};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::clock_book::ClockBook;
use crate::group::GroupParts;
use crate::instance::Instance;
use crate::precedence::Precedence;
use crate::quiet::Lease;
use crate::types::{CommandBytes, Reply, TypeConfig};
use crate::view::GroupView;
use crate::window::Window;

/// Rounds of one group that may be in flight.
const ROUNDS_MAX: usize = 2;
/// Bytes that are worth a round while another is in flight.
const SECOND_ROUND_BYTES: usize = 64 * 1024;
/// Rounds of a new leader that wait for no turn: of what was left unanswered, and of what has gathered since.
const FIRST_ROUNDS: u32 = 2;
/// How long a round may wait for a quorum's word. Then its publishers are told that nobody knows; it may still
/// be applied.
const ROUND_MAX: Duration = Duration::from_secs(10);
/// Batches that may wait for a round.
const QUEUE_BATCHES: usize = 4_096;
/// Bytes that one entry collects while others wait behind it.
const ROUND_BYTES: usize = 1024 * 1024;

/// Why a proposal did not get a result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not proposed: another replica leads.
    #[error("this replica does not lead the partition")]
    NotLeader {
        /// The node that leads, if known.
        leader: Option<NodeId>,
    },
    /// Not proposed: no quorum, or the group is not ready.
    #[error("the partition is not available: {0}")]
    Unavailable(String),
    /// Proposed, and nobody knows whether it will be applied.
    #[error("the outcome is unknown: {0}")]
    Indeterminate(String),
}

impl ProposeError {
    pub(crate) fn of_write(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Self {
        match error {
            RaftError::APIError(error) => Self::of_refusal(error),
            RaftError::Fatal(error) => ProposeError::Indeterminate(error.to_string()),
        }
    }

    /// Of a replica that led when it was asked, and then asked its quorum.
    pub(crate) fn of_confirmation(error: &RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> Self {
        match error.forward_to_leader() {
            Some(forward) => {
                ProposeError::NotLeader { leader: forward.leader_node.as_ref().map(|node| node.node) }
            }
            None => ProposeError::Unavailable(error.to_string()),
        }
    }

    pub(crate) fn of_refusal(error: ClientWriteError<TypeConfig>) -> Self {
        match error {
            // Said before the entry was appended, so nothing happened.
            ClientWriteError::ForwardToLeader(forward) => {
                ProposeError::NotLeader { leader: forward.leader_node.map(|node| node.node) }
            }
            other => ProposeError::Indeterminate(other.to_string()),
        }
    }
}

struct Waiting {
    /// Empty once it is in an entry.
    batch: Bytes,
    opened_at: UnixMs,
    _share: Share,
    answer: oneshot::Sender<Result<AppendOutcome, ProposeError>>,
}

/// The end that publishers hold. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
}

impl Proposer {
    pub(crate) fn spawn(lease: Lease, view: Arc<GroupView>, parts: &GroupParts) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE_BATCHES);
        let (clocks, precedence) = (Arc::clone(&parts.clocks), Arc::clone(&parts.precedence));
        let rounds = Rounds { lease, view, clocks, precedence, last_stamp: UnixMs(0), begun: (0, 0) };
        parts.links.supervisor().spawn("proposer", rounds.run(waiting));
        Self { queue }
    }

    /// Queues one verified batch. The outcome arrives on the receiver once its entry is applied on a quorum's
    /// word. Batches queued in order are proposed in order. Waits while the queue is full.
    ///
    /// Cancel safe until it returns; afterwards the batch is proposed whether or not anyone listens, and its
    /// share is held until it is answered.
    pub async fn append(
        &self,
        batch: Bytes,
        opened_at: UnixMs,
        share: Share,
    ) -> Result<oneshot::Receiver<Result<AppendOutcome, ProposeError>>, ProposeError> {
        let (answer, outcome) = oneshot::channel();
        let sent = self.queue.send(Waiting { batch, opened_at, _share: share, answer }).await;
        sent.map_err(|_| ProposeError::Unavailable("the group has stopped".into()))?;
        Ok(outcome)
    }
}

struct Rounds {
    lease: Lease,
    view: Arc<GroupView>,
    clocks: Arc<ClockBook>,
    precedence: Arc<Precedence>,
    last_stamp: UnixMs,
    /// A term, and how many rounds were begun in it.
    begun: (u64, u32),
}

/// What openraft says of an entry.
pub(crate) type Written = Result<ClientWriteResponse<TypeConfig>, ClientWriteError<TypeConfig>>;

/// The nodes that vote, where this replica leads as far as openraft knows.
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

impl Rounds {
    async fn run(mut self, mut waiting: mpsc::Receiver<Waiting>) {
        let mut rounds = Window::new();
        let mut next = Gathered::default();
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
                let turn = self.turn(&next).await;
                next.gather(None, &mut waiting);
                if let Some(round) = self.propose(next.take(), turn).await {
                    rounds.push(round);
                }
            }
        }
        // Whoever queued them has gone; they are proposed all the same.
        if !next.batches.is_empty()
            && let Some(round) = self.propose(next.take(), None).await
        {
            rounds.push(round);
        }
        while rounds.next().await.is_some() {}
    }

    /// Waits while elections go first, where the round is small and its publishers have not just waited for one.
    async fn turn(&mut self, next: &Gathered) -> Option<OwnedSemaphorePermit> {
        let term = self.lease.instance.metrics().borrow_watched().current_term;
        let before = if self.begun.0 == term { self.begun.1 } else { 0 };
        self.begun = (term, before.saturating_add(1));
        match before >= FIRST_ROUNDS && next.bytes < SECOND_ROUND_BYTES {
            true => self.precedence.turn().await,
            false => None,
        }
    }

    /// Starts one round; the future answers everybody in it, and keeps the turn until then.
    async fn propose(
        &mut self,
        mut batch: Vec<Waiting>,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Option<impl Future<Output = ()> + use<>> {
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
        // The entry holds the bytes from here on; whoever waits only waits.
        let item =
            |waiting: &mut Waiting| AppendItem::new(std::mem::take(&mut waiting.batch), waiting.opened_at);
        let items = batch.iter_mut().map(item).collect();
        let entry = CommandBytes(Command::Partition(PartitionCommand::Append { stamp, items }).encode());
        let (responder, written) = openraft::impls::OneshotResponder::new_pair();
        let sent = raft.write(entry).responder(responder).await;
        if let Err(error) = sent {
            answer_all(batch, |_| Err(ProposeError::Unavailable(error.to_string())));
            return None;
        }
        Some(async move {
            let _turn = turn;
            let why = match tokio::time::timeout(ROUND_MAX, written).await {
                Ok(Ok(written)) => return settle(batch, written),
                Ok(Err(_)) => "the group stopped",
                Err(_) => "no quorum answered in time",
            };
            answer_all(batch, |_| Err(ProposeError::Indeterminate(why.into())));
        })
    }
}

/// What the next round will carry.
#[derive(Default)]
struct Gathered {
    batches: Vec<Waiting>,
    bytes: usize,
}

impl Gathered {
    fn has_room(&self) -> bool {
        const _: () = assert!(ROUND_BYTES + meridian_model::limits::BATCH_BYTES_MAX <= ENTRY_BYTES_MAX);
        self.bytes < ROUND_BYTES && self.batches.len() < ENTRY_BATCHES_MAX
    }

    /// The first one, and whatever waits behind it.
    fn gather(&mut self, mut first: Option<Waiting>, waiting: &mut mpsc::Receiver<Waiting>) {
        while let Some(one) = first.take().or_else(|| self.has_room().then(|| waiting.try_recv().ok())?) {
            self.bytes += one.batch.len();
            self.batches.push(one);
        }
    }

    /// Whether it should leave beside so many rounds.
    fn is_due(&self, rounds: usize) -> bool {
        match rounds {
            0 => !self.batches.is_empty(),
            _ => rounds < ROUNDS_MAX && self.bytes >= SECOND_ROUND_BYTES,
        }
    }

    fn take(&mut self) -> Vec<Waiting> {
        std::mem::take(self).batches
    }
}

fn answer_all(batch: Vec<Waiting>, result: impl Fn(usize) -> Result<AppendOutcome, ProposeError>) {
    for (number, waiting) in batch.into_iter().enumerate() {
        // A publisher that went away does not need the answer.
        let _ = waiting.answer.send(result(number));
    }
}

fn settle(batch: Vec<Waiting>, written: Written) {
    match written {
        Ok(response) => match response.data {
            Reply::Partition(PartitionReply::Appended(outcomes)) if outcomes.len() == batch.len() => {
                answer_all(batch, |number| Ok(outcomes[number].clone()));
            }
            other => {
                let why = format!("an append was answered with {other}");
                answer_all(batch, |_| Err(ProposeError::Indeterminate(why.clone())));
            }
        },
        Err(error) => {
            let error = ProposeError::of_refusal(error);
            answer_all(batch, |_| Err(error.clone()));
        }
    }
}
