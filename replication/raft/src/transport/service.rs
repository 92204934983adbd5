//! The receiving end of the peer streams, which routes each call to its group and answers it.
//!
//! The appends of one group keep their order within a stream. Other calls are answered as they complete.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use meridian_model::feature::LevelRange;
use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_proto::internal as pb;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse};
use pb::{answer, append_answer, call};
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status, Streaming};

use super::address_book::AddressSource;
use super::links::Links;
use super::{DISK_GREETING_HEADER, PROTOCOL_VERSION, snapshot_service};
use crate::group::Group;
use crate::peer_clocks::DiskState;
use crate::registry::Registry;
use crate::rollback::DiskMark;
use crate::types::{AppendRequest, LogId, TypeConfig, Vote, term_of};
use crate::window::Window;
use crate::wire::{append_from_wire, position_from_wire, position_to_wire, vote_from_wire, vote_to_wire};

/// The maximum number of in-flight appends of one group on one stream.
const GROUP_CALLS: usize = 64;
/// Answers that may wait to be sent.
const ANSWERS: usize = 1_024;

/// Answers the calls of peers. The server mounts it on the raft listener.
#[derive(Clone)]
pub struct RaftService {
    own: NodeId,
    registry: Arc<Registry>,
    links: Arc<Links>,
    backlog_bytes_max: u64,
}

/// The nodes that the other end of a connection may claim to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerIdentity {
    /// Any node, because no certificate is required.
    Unauthenticated,
    /// The nodes that its certificate names.
    Certified(Vec<NodeId>),
}

impl PeerIdentity {
    /// Refuses a peer that claims to be a node that its certificate does not name.
    pub fn check(&self, claimed: u64) -> Result<(), Status> {
        match self {
            PeerIdentity::Certified(nodes) if !nodes.contains(&NodeId(claimed)) => {
                let named: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                let why = format!(
                    "the caller claims to be node-{claimed}, but its certificate says {}",
                    named.join(", ")
                );
                tracing::warn!(
                    claimed,
                    certificate = named.join(", "),
                    "refused a peer whose certificate names another node"
                );
                Err(Status::permission_denied(why))
            }
            _ => Ok(()),
        }
    }
}

/// The answers of an exchange.
pub type ExchangeStream = Pin<Box<dyn Stream<Item = Result<pb::ExchangeResponse, Status>> + Send>>;

impl RaftService {
    /// The service of node `own`. Appends wait while the writer's backlog exceeds `backlog_bytes_max`.
    pub fn new(own: NodeId, registry: Arc<Registry>, links: Arc<Links>, backlog_bytes_max: u64) -> Self {
        Self { own, registry, links, backlog_bytes_max }
    }

    fn greet(&self, from_node: u64, to_node: u64, cluster_id: &[u8], version: u32) -> Result<(), Status> {
        if self.links.addresses().is_fenced(NodeId(from_node)) {
            let why =
                "this node was given up by an unsafe recovery: give it an empty data directory to rejoin";
            return Err(Status::permission_denied(why));
        }
        if to_node != self.own.0 {
            return Err(Status::failed_precondition(format!("this is {}, not node-{to_node}", self.own)));
        }
        if self.links.addresses().is_other_cluster(cluster_id) {
            return Err(Status::failed_precondition("this node belongs to another cluster"));
        }
        match version == PROTOCOL_VERSION {
            true => Ok(()),
            false => Err(Status::failed_precondition(format!(
                "peer protocol version {version} is not supported: this node uses version {PROTOCOL_VERSION}"
            ))),
        }
    }

    /// Runs one multiplexed stream.
    pub fn exchange<'a>(
        &'a self,
        identity: &'a PeerIdentity,
        mut requests: Streaming<pb::ExchangeRequest>,
    ) -> BoxFuture<'a, Result<Response<ExchangeStream>, Status>> {
        Box::pin(async move {
            let first = requests
                .message()
                .await?
                .ok_or_else(|| Status::cancelled("the stream ended before its hello"))?;
            let (clock_ms, disk) = (first.clock_ms, disk_of(&first));
            let hello = first
                .hello
                .ok_or_else(|| Status::invalid_argument("a peer stream must begin with a hello"))?;
            identity.check(hello.from_node)?;
            self.greet(hello.from_node, hello.to_node, &hello.cluster_id, hello.protocol_version)?;
            self.links.admit_levels(LevelRange::from_wire(hello.level_min, hello.level_max))?;
            let from = NodeId(hello.from_node);
            self.links.addresses().offer(from, AddressSource::Announced, &hello.raft_address);
            let checked = self.links.rollback().check(from, hello.disk);
            let greeted = checked.map_err(|found| Status::failed_precondition(found.to_string()))?;
            self.links.heard(from, clock_ms, disk);
            let (answers, outgoing) = mpsc::channel(ANSWERS);
            let exchange = Exchange {
                service: self.clone(),
                from,
                answers,
                heartbeats: Vec::new(),
                groups: BTreeMap::new(),
            };
            tokio::spawn(exchange.run(requests, hello.cluster_id, greeted));
            let links = Arc::clone(&self.links);
            let frames = ReceiverStream::new(outgoing).ready_chunks(256).map(move |answers| {
                let (clock_ms, disk) = (links.clocks().now().0, links.clocks().own_disk());
                let (disk_full, disk_stalled) = (disk.full, disk.stalled);
                let disk_writes = links.rollback().writes();
                Ok(pb::ExchangeResponse { answers, clock_ms, disk_full, disk_stalled, disk_writes })
            });
            let mut response = Response::new(Box::pin(frames) as ExchangeStream);
            if let Some(greeting) = self.links.rollback().greeting(from) {
                let header = MetadataValue::from_bytes(&greeting.encode_to_vec());
                response.metadata_mut().insert_bin(DISK_GREETING_HEADER, header);
            }
            Ok(response)
        })
    }

    /// Receives and installs a snapshot.
    pub fn send_snapshot<'a>(
        &'a self,
        identity: &'a PeerIdentity,
        parts: Streaming<pb::SendSnapshotRequest>,
    ) -> BoxFuture<'a, Result<Response<pb::SendSnapshotResponse>, Status>> {
        Box::pin(async move {
            let check = |begin: &pb::SnapshotBegin| {
                identity.check(begin.from_node)?;
                self.greet(begin.from_node, self.own.0, &begin.cluster_id, PROTOCOL_VERSION)
            };
            Ok(Response::new(snapshot_service::receive(&self.registry, parts, check).await?))
        })
    }
}

fn disk_of(request: &pb::ExchangeRequest) -> DiskState {
    DiskState { full: request.disk_full, stalled: request.disk_stalled }
}

/// A heartbeat's group, call id and request.
type Heartbeat = (Arc<Group>, u64, AppendRequest);

struct Exchange {
    service: RaftService,
    from: NodeId,
    answers: mpsc::Sender<pb::Answer>,
    /// The heartbeats of the current frame.
    heartbeats: Vec<Heartbeat>,
    /// Each group's append queue and the replica that it feeds. A group may get a new replica on this node.
    groups: BTreeMap<GroupId, (Weak<Group>, Queue)>,
}

type Queue = mpsc::Sender<(u64, AppendRequest)>;

impl Exchange {
    async fn run(
        mut self,
        mut requests: Streaming<pb::ExchangeRequest>,
        cluster_id: bytes::Bytes,
        greeted: Option<DiskMark>,
    ) {
        let _open = self.service.links.failure_detector().opened(self.from);
        if self.service.links.rollback().cleared().await.is_err() {
            return;
        }
        while let Ok(Some(request)) = requests.message().await {
            // This node may have had no cluster when the stream began, and have founded or joined another one since.
            if !self.service.links.addresses().admits(self.from, &cluster_id) {
                return;
            }
            if self.service.links.rollback().intact().is_err() {
                return;
            }
            // The peer sends a frame after its hello only if this node's memory of its disk has passed its check.
            self.service.links.rollback().observe(self.from, greeted, request.disk_writes);
            self.service.links.heard(self.from, request.clock_ms, disk_of(&request));
            // A keepalive is answered with one, so that both ends know that the other is alive.
            if request.calls.is_empty() && self.answers.send(pb::Answer::default()).await.is_err() {
                return;
            }
            for call in request.calls {
                let id = call.id;
                if let Err(why) = self.dispatch(call).await {
                    let unavailable = answer::Body::Unavailable(pb::Unavailable { why });
                    if self.answers.send(pb::Answer { id, body: Some(unavailable) }).await.is_err() {
                        return;
                    }
                }
            }
            self.answer_heartbeats();
        }
    }

    /// Answers a frame's heartbeats concurrently in one task, so that their answers can share a frame too.
    fn answer_heartbeats(&mut self) {
        if self.heartbeats.is_empty() {
            return;
        }
        let (heartbeats, answers) = (std::mem::take(&mut self.heartbeats), self.answers.clone());
        tokio::spawn(async move {
            let mut answered: FuturesUnordered<_> = heartbeats.into_iter().map(answer_heartbeat).collect();
            while let Some(answer) = answered.next().await {
                if answers.send(answer).await.is_err() {
                    return;
                }
            }
        });
    }

    async fn dispatch(&mut self, call: pb::Call) -> Result<(), String> {
        let id = call.id;
        let group = self.service.registry.get(GroupId(call.group));
        let group = group.ok_or_else(|| format!("group-{} does not run here", call.group))?;
        if group.replica().0 != call.to_replica {
            return Err(format!("{} is {}, not replica-{}", group.id(), group.replica(), call.to_replica));
        }
        match call.body {
            Some(call::Body::Append(append)) => {
                group.heard_leader(append.quiet);
                let request = append_from_wire(append).map_err(|error| error.to_string())?;
                self.append(group, id, request).await
            }
            Some(call::Body::Vote(vote)) => self.vote(group, id, vote, false),
            Some(call::Body::PreVote(vote)) => self.vote(group, id, vote, true),
            Some(call::Body::Transfer(transfer)) => self.transfer(group, id, transfer),
            Some(call::Body::Fetch(fetch)) => {
                let answers = self.answers.clone();
                tokio::spawn(async move {
                    let body = Some(super::fetch::answer(&group, fetch).await);
                    let _ = answers.send(pb::Answer { id, body }).await;
                });
                Ok(())
            }
            None => Err("the call has no body".into()),
        }
    }

    /// Routes an append. Heartbeats are answered separately; entries and commit notifications are queued per group.
    async fn append(&mut self, group: Arc<Group>, id: u64, request: AppendRequest) -> Result<(), String> {
        if request.entries.is_empty() && !self.groups.contains_key(&group.id()) {
            self.heartbeats.push((group, id, request));
            return Ok(());
        }
        while group.writer().backlog_bytes() > self.service.backlog_bytes_max {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let queue = self.queue_of(&group);
        if queue.send((id, request)).await.is_err() {
            self.groups.remove(&group.id());
            return Err(format!("{} stopped", group.id()));
        }
        Ok(())
    }

    fn queue_of(&mut self, group: &Arc<Group>) -> &Queue {
        let replica = Arc::downgrade(group);
        if self.groups.get(&group.id()).is_some_and(|(of, _)| !of.ptr_eq(&replica)) {
            self.groups.remove(&group.id());
        }
        let (_, queue) = self.groups.entry(group.id()).or_insert_with(|| {
            let (queue, requests) = mpsc::channel(GROUP_CALLS);
            tokio::spawn(append_in_order(replica.clone(), requests, self.answers.clone()));
            (replica, queue)
        });
        queue
    }

    fn vote(&self, group: Arc<Group>, id: u64, call: pb::VoteCall, pre: bool) -> Result<(), String> {
        let request: VoteRequest<TypeConfig> = VoteRequest {
            vote: vote_from_wire(call.vote).map_err(|error| error.to_string())?,
            last_log_id: call.last.map(position_from_wire),
            leadership_transfer: call.leadership_transfer,
        };
        let answers = self.answers.clone();
        let candidate = ReplicaId(request.vote.leader_id.voted_for);
        tokio::spawn(async move {
            let members = Arc::clone(&group.metrics().borrow_watched().membership_config);
            let allowed = group.restart_votes().allows(&request, candidate.0, &members).await;
            let response = match pre {
                true if group.keeps_its_leader(candidate) => Ok(kept(&group, request.vote).await),
                _ if !allowed => Ok(refused(&group)),
                true => group.raft().await.pre_vote(request).await,
                false => group.raft().await.vote(request).await,
            };
            let body = match response {
                Ok(response) => answer::Body::Vote(pb::VoteAnswer {
                    vote: Some(vote_to_wire(&response.vote)),
                    granted: response.vote_granted,
                    last: response.last_log_id.as_ref().map(position_to_wire),
                }),
                Err(error) => answer::Body::Unavailable(pb::Unavailable { why: error.to_string() }),
            };
            let _ = answers.send(pb::Answer { id, body: Some(body) }).await;
        });
        Ok(())
    }

    fn transfer(&self, group: Arc<Group>, id: u64, call: pb::TransferCall) -> Result<(), String> {
        let vote: Vote = vote_from_wire(call.from_leader).map_err(|error| error.to_string())?;
        let request = TransferLeaderRequest::new(vote, call.to_replica, call.last.map(position_from_wire));
        let answers = self.answers.clone();
        tokio::spawn(async move {
            let refused = match group.raft().await.handle_transfer_leader(request).await {
                Ok(Ok(())) => String::new(),
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            let body = Some(answer::Body::Transfer(pb::TransferAnswer { refused }));
            let _ = answers.send(pb::Answer { id, body }).await;
        });
        Ok(())
    }
}

/// Refuses a pre-vote because the quiesced group's leader is alive. If that is this replica, it sends a heartbeat.
async fn kept(group: &Group, vote: Vote) -> VoteResponse<TypeConfig> {
    if group.is_leader() {
        // This only fails on a replica that is stopping.
        let _ = group.raft().await.trigger().heartbeat().await;
    }
    tracing::debug!(group = %group.id(), %vote, "pre-vote refused: the group is quiesced and its leader is alive");
    refused(group)
}

fn refused(group: &Group) -> VoteResponse<TypeConfig> {
    let own = group.metrics().borrow_watched().vote;
    VoteResponse::new(own, None, false)
}

async fn answer_heartbeat((group, id, request): Heartbeat) -> pb::Answer {
    append_now(&group, id, request).await
}

async fn append_in_order(
    group: Weak<Group>,
    mut requests: mpsc::Receiver<(u64, AppendRequest)>,
    answers: mpsc::Sender<pb::Answer>,
) {
    let mut running = Window::new();
    loop {
        tokio::select! {
            biased;
            request = requests.recv(), if running.len() < GROUP_CALLS => match request {
                Some((id, request)) => running.push(append_to(group.clone(), id, request)),
                None => return,
            },
            Some(answer) = running.next() => {
                if answers.send(answer).await.is_err() {
                    return;
                }
            }
        }
    }
}

async fn append_to(group: Weak<Group>, id: u64, request: AppendRequest) -> pb::Answer {
    match group.upgrade() {
        Some(group) => append_now(&group, id, request).await,
        None => {
            let why = "the group stopped".into();
            pb::Answer { id, body: Some(answer::Body::Unavailable(pb::Unavailable { why })) }
        }
    }
}

async fn append_now(group: &Group, id: u64, request: AppendRequest) -> pb::Answer {
    let prev = request.prev_log_id;
    let last = request.entries.last().map(|entry| entry.log_id).or(prev);
    // Once the leader has committed in its own term, its commit index covers every acknowledged entry.
    let term = request.vote.leader_id().term;
    let catches_up =
        request.leader_commit.is_some_and(|commit| term_of(&commit) == term && last >= Some(commit));
    let result = match group.raft().await.append_entries(request).await {
        Ok(AppendEntriesResponse::Success) => {
            if catches_up {
                group.restart_votes().note_caught_up();
            }
            matched(group, last)
        }
        Ok(AppendEntriesResponse::PartialSuccess(through)) => matched(group, through),
        Ok(AppendEntriesResponse::Conflict) => {
            append_answer::Result::Conflict(pb::AppendConflict { at: prev.as_ref().map(position_to_wire) })
        }
        Ok(AppendEntriesResponse::HigherVote(vote)) => append_answer::Result::HigherVote(vote_to_wire(&vote)),
        Err(error) => {
            let body = Some(answer::Body::Unavailable(pb::Unavailable { why: error.to_string() }));
            return pb::Answer { id, body };
        }
    };
    pb::Answer { id, body: Some(answer::Body::Append(pb::AppendAnswer { result: Some(result) })) }
}

fn matched(group: &Group, through: Option<LogId>) -> append_answer::Result {
    // Every node waits for the commits of the control group.
    let unawaited = !group.id().is_control() && !group.view().is_awaited();
    append_answer::Result::Matched(pb::AppendMatched {
        through: through.as_ref().map(position_to_wire),
        unawaited,
    })
}
