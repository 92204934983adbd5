//! openraft's network traits, implemented over the peer streams.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::stream::unfold;
use futures::{FutureExt, Stream, StreamExt, select_biased};
use meridian_model::{GroupId, NodeId};
use meridian_proto::internal as pb;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::WatchReceiverOf;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use prost::Message;
use tokio::sync::oneshot;

use super::commit_filter::CommitFilter;
use super::links::Links;
use super::peer_stream::{NoAnswer, PeerStream, StreamKind};
use super::snapshot_client;
use crate::liveness::quiesce::QuiesceFlag;
use crate::restart_votes::RestartVotes;
use crate::snapshot::SnapshotData;
use crate::types::{LogId, ReplicaNode, TypeConfig, term_of};
use crate::window::Window;
use crate::wire::{self, position_from_wire, position_to_wire, vote_from_wire, vote_to_wire};

/// The maximum number of unanswered appends of one group on a peer stream.
const WINDOW_CALLS: usize = 32;
/// How long an append may go unanswered.
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// How long appends wait for a disconnected node to return before they are sent anyway.
const RECONNECT_WAIT_MAX: Duration = Duration::from_secs(1);

type C = TypeConfig;

/// Makes the network clients of one group.
#[derive(Clone)]
pub struct GroupNetwork {
    links: Arc<Links>,
    group: GroupId,
    quiet: QuiesceFlag,
    metrics: MetricsSlot,
    restart_votes: Arc<RestartVotes>,
}

/// The group's metrics, which hold its voters. Set once its openraft instance runs.
pub(crate) type MetricsSlot = Arc<OnceLock<WatchReceiverOf<C, RaftMetrics<C>>>>;

impl GroupNetwork {
    /// The network of `group`.
    pub(crate) fn new(
        links: Arc<Links>,
        group: GroupId,
        quiet: QuiesceFlag,
        metrics: MetricsSlot,
        restart_votes: Arc<RestartVotes>,
    ) -> Self {
        Self { links, group, quiet, metrics, restart_votes }
    }

    fn client(&self, target: u64, node: &ReplicaNode, kind: StreamKind) -> PeerClient {
        let peer_stream = self.links.peer_stream(node.node, kind);
        let urgent = self.links.peer_stream(node.node, StreamKind::Urgent);
        PeerClient {
            links: Arc::clone(&self.links),
            group: self.group,
            quiet: self.quiet.clone(),
            metrics: Arc::clone(&self.metrics),
            restart_votes: Arc::clone(&self.restart_votes),
            target,
            node: node.node,
            peer_stream,
            urgent,
        }
    }
}

impl RaftNetworkFactory<C> for GroupNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &ReplicaNode) -> PeerClient {
        self.client(target, node, StreamKind::Bulk)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &ReplicaNode) -> PeerClient {
        self.client(target, node, StreamKind::Urgent)
    }
}

/// One group's client for one replica.
pub struct PeerClient {
    links: Arc<Links>,
    group: GroupId,
    quiet: QuiesceFlag,
    metrics: MetricsSlot,
    restart_votes: Arc<RestartVotes>,
    target: u64,
    node: NodeId,
    peer_stream: Arc<PeerStream>,
    urgent: Arc<PeerStream>,
}

impl PeerClient {
    fn call(&self, body: pb::call::Body) -> pb::Call {
        pb::Call { id: 0, group: self.group.0, to_replica: self.target, body: Some(body) }
    }

    fn append_call(&self, request: &AppendEntriesRequest<C>) -> pb::Call {
        let entries = request.entries.iter().map(wire::entry_to_wire);
        self.call(pb::call::Body::Append(pb::AppendCall {
            vote: Some(vote_to_wire(&request.vote)),
            prev: request.prev_log_id.as_ref().map(position_to_wire),
            commit: commit_of(request).as_ref().map(position_to_wire),
            quiet: self.quiet.is_set() && request.entries.is_empty(),
            entries: entries.collect(),
        }))
    }

    /// Builds the call. Entries for a learner first wait for the rate limiter.
    async fn paced_append(&self, request: &AppendEntriesRequest<C>) -> pb::Call {
        let call = self.append_call(request);
        if !request.entries.is_empty() && !self.target_votes() {
            self.links.rate_limiter().pass(call.encoded_len()).await;
        }
        call
    }

    fn target_votes(&self) -> bool {
        self.metrics.get().is_none_or(|metrics| {
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().voter_ids().any(|id| id == self.target)
        })
    }

    fn vote_call(rpc: &VoteRequest<C>) -> pb::VoteCall {
        pb::VoteCall {
            vote: Some(vote_to_wire(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(position_to_wire),
            leadership_transfer: rpc.leadership_transfer,
        }
    }

    async fn ask_vote(
        &self,
        rpc: VoteRequest<C>,
        body: fn(pb::VoteCall) -> pb::call::Body,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let members =
            self.metrics.get().map(|metrics| Arc::clone(&metrics.borrow_watched().membership_config));
        if !self.restart_votes.allows(&rpc, self.target, &members.unwrap_or_default()).await {
            let why =
                std::io::Error::other("this restarted replica defers to a voter that may have a longer log");
            return Err(RPCError::Unreachable(Unreachable::new(&why)));
        }
        let answer = self
            .urgent
            .call(self.call(body(Self::vote_call(&rpc))), option.hard_ttl())
            .await
            .map_err(unreachable)?;
        match answer.body {
            Some(pb::answer::Body::Vote(answer)) => Ok(VoteResponse {
                vote: vote_from_wire(answer.vote).map_err(broken)?,
                vote_granted: answer.granted,
                last_log_id: answer.last.map(position_from_wire),
            }),
            other => Err(unexpected(other)),
        }
    }
}

/// The commit position to send. openraft can pair a request of an earlier term with the commit of this replica's next
/// leadership, and the follower would then apply entries that have been overwritten since.
fn commit_of(request: &AppendEntriesRequest<C>) -> Option<LogId> {
    request.leader_commit.filter(|commit| term_of(commit) <= request.vote.leader_id().term)
}

fn unreachable(error: NoAnswer) -> RPCError<C> {
    RPCError::Unreachable(Unreachable::new(&error))
}

fn broken(error: wire::Malformed) -> RPCError<C> {
    RPCError::Network(NetworkError::new(&error))
}

fn unexpected(body: Option<pb::answer::Body>) -> RPCError<C> {
    let why = match body {
        Some(pb::answer::Body::Unavailable(answer)) => answer.why,
        _ => "the peer's answer does not match the call".to_string(),
    };
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other(why)))
}

type StreamResult = Result<StreamAppendResult<C>, RPCError<C>>;
/// The result of an append, and whether a reader on that replica waits for the next commit.
type AppendResult = (StreamResult, bool);
type Receiver = oneshot::Receiver<Result<pb::Answer, NoAnswer>>;

async fn await_append(receiver: Receiver, prev: Option<LogId>, last: Option<LogId>) -> AppendResult {
    use pb::append_answer::Result as Outcome;
    let answer = match tokio::time::timeout(APPEND_TIMEOUT, receiver).await {
        Ok(Ok(Ok(answer))) => answer,
        Ok(Ok(Err(error))) => return (Err(unreachable(error)), false),
        _ => {
            let error = std::io::Error::other("an append got no answer");
            return (Err(RPCError::Unreachable(Unreachable::new(&error))), false);
        }
    };
    let awaited = match &answer.body {
        Some(pb::answer::Body::Append(pb::AppendAnswer { result: Some(Outcome::Matched(matched)) })) => {
            !matched.unawaited
        }
        _ => false,
    };
    (appended(answer, prev, last), awaited)
}

fn appended(answer: pb::Answer, prev: Option<LogId>, last: Option<LogId>) -> StreamResult {
    use pb::append_answer::Result as Outcome;
    match answer.body {
        Some(pb::answer::Body::Append(answer)) => match answer.result {
            Some(Outcome::Matched(matched)) => Ok(Ok(matched.through.map(position_from_wire).or(last))),
            Some(Outcome::Conflict(conflict)) => {
                let at = conflict.at.map(position_from_wire).or(prev);
                at.map(|at| Err(StreamAppendError::Conflict(at))).ok_or_else(|| unexpected(None))
            }
            Some(Outcome::HigherVote(vote)) => {
                Ok(Err(StreamAppendError::HigherVote(vote_from_wire(Some(vote)).map_err(broken)?)))
            }
            None => Err(unexpected(None)),
        },
        other => Err(unexpected(other)),
    }
}

impl RaftNetworkV2<C> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        _option: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let (prev, last) =
            (rpc.prev_log_id, rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id));
        let receiver = self.peer_stream.start(self.paced_append(&rpc).await).await.map_err(unreachable)?;
        Ok(match await_append(receiver, prev, last).await.0? {
            Ok(through) if through == last => AppendEntriesResponse::Success,
            Ok(through) => AppendEntriesResponse::PartialSuccess(through),
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, StreamResult>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + openraft::OptionalSend + Unpin + 'static,
    {
        // Only a leader sends appends.
        self.restart_votes.note_caught_up();
        let (links, node) = (Arc::clone(&self.links), self.node);
        let window = Window::new();
        let state = Some((self, input.fuse(), window, CommitFilter::new()));
        let answers = unfold(state, |state| async move {
            let (client, mut input, mut window, mut commits) = state?;
            loop {
                // The input is always polled before anything can fail, or openraft would spin.
                let full = window.len() >= WINDOW_CALLS;
                if window.is_empty() && input.is_done() {
                    return None;
                }
                let step = match commits.due() {
                    Some(due) => Step::Send(due),
                    None => {
                        let request = next_unless(full, &mut input).fuse();
                        futures::pin_mut!(request);
                        select_biased! {
                            answer = window.select_next_some() => Step::Answer(answer),
                            request = request => match request.and_then(|request| commits.pass(request)) {
                                Some(request) => Step::Send(request),
                                None => continue,
                            },
                        }
                    }
                };
                match step {
                    Step::Answer((answer, awaited)) => {
                        commits.heard(awaited);
                        let last = !matches!(answer, Ok(Ok(_)));
                        return Some((answer, (!last).then_some((client, input, window, commits))));
                    }
                    Step::Send(request) => {
                        let prev = request.prev_log_id;
                        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
                        match client.peer_stream.start(client.paced_append(&request).await).await {
                            Ok(receiver) => window.push(await_append(receiver, prev, last)),
                            Err(error) => return Some((Err(unreachable(error)), None)),
                        }
                    }
                }
            }
        });
        let answers: BoxStream<'s, StreamResult> = Box::pin(answers);
        Box::pin(async move {
            // Futile retries by hundreds of groups would load the nodes that must carry on without this one.
            links.failure_detector().returned(node, RECONNECT_WAIT_MAX).await;
            Ok(answers)
        })
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        self.ask_vote(rpc, pb::call::Body::Vote, option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        self.ask_vote(rpc, pb::call::Body::PreVote, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let sending = snapshot_client::send(&self.links, self.group, self.target, self.node, vote, snapshot);
        tokio::select! {
            result = sending => result,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let call = self.call(pb::call::Body::Transfer(pb::TransferCall {
            from_leader: Some(vote_to_wire(rpc.from_leader())),
            to_replica: *rpc.to_node_id(),
            last: rpc.last_log_id().map(position_to_wire),
        }));
        let answer = self.urgent.call(call, option.hard_ttl()).await.map_err(unreachable)?;
        match answer.body {
            Some(pb::answer::Body::Transfer(answer)) if answer.refused.is_empty() => Ok(Ok(())),
            Some(pb::answer::Body::Transfer(_)) => Ok(Err(TransferLeaderError::LogNotFlushed {
                expected: rpc.last_log_id().copied(),
                actual: None,
            })),
            other => Err(unexpected(other)),
        }
    }
}

enum Step {
    Answer(AppendResult),
    Send(AppendEntriesRequest<C>),
}

async fn next_unless<S>(full: bool, input: &mut futures::stream::Fuse<S>) -> Option<AppendEntriesRequest<C>>
where
    S: Stream<Item = AppendEntriesRequest<C>> + Unpin,
{
    match full || input.is_done() {
        true => std::future::pending().await,
        false => input.next().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Vote, log_id};

    #[test]
    fn commit_of_a_later_term_is_not_sent() {
        let sent = |term| {
            let (vote, leader_commit) = (Vote::new_committed(5, 1), Some(log_id(term, 9)));
            commit_of(&AppendEntriesRequest { vote, prev_log_id: None, leader_commit, entries: Vec::new() })
        };
        assert_eq!([4, 5, 6].map(sent), [Some(log_id(4, 9)), Some(log_id(5, 9)), None]);
    }
}
