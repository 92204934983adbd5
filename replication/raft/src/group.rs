//! One replica of one Raft group: opening, proposing, leadership and shutdown.
//!
//! The public functions that call openraft return boxed futures. An `async fn` is compiled in the crate that polls it,
//! which would instantiate openraft's core again in every caller.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_machine::Command;
use meridian_model::{GroupId, LogId as HistoryId, NodeId, ReplicaId, UnixMs};
use meridian_storage::{Disk, WriterHandle};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;

use crate::digest::{self, StateDigest};
use crate::ingest::FrameQueue;
use crate::instance::{InUse, Instance, Metrics};
use crate::liveness::quiesce::{self, Lease, QUIESCED_SILENCE_MAX, QuiesceFlag};
use crate::log_store::{LogStore, TailBudget};
use crate::machine_store::MachineStore;
use crate::peer_clocks::PeerClocks;
use crate::proposer::{self, Proposer};
use crate::read_index::ReadRounds;
use crate::restart_votes::RestartVotes;
use crate::transport::{GroupNetwork, Links, MetricsSlot};
use crate::types::{CommandBytes, Raft, ReplicaNode, Reply, TypeConfig};
use crate::view::GroupView;
use crate::{GroupConfig, ProposeError, timing};

/// Identifies a replica and its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupIdentity {
    /// The group.
    pub group: GroupId,
    /// The partition's first log id. Nil for the control group.
    pub history: HistoryId,
    /// This replica.
    pub replica: ReplicaId,
}

/// The resources that all groups of a node share.
#[derive(Clone)]
pub struct GroupParts {
    /// The node's writer.
    pub writer: WriterHandle,
    /// The node's engine, for reading.
    pub disk: Disk,
    /// The memory budget of all log tails.
    pub budget: Arc<TailBudget>,
    /// The connections to the other nodes.
    pub links: Arc<Links>,
    /// The peers' clocks.
    pub clocks: Arc<PeerClocks>,
    /// Heartbeat and election timing.
    pub config: GroupConfig,
}

/// A running replica.
pub struct Group {
    identity: GroupIdentity,
    view: Arc<GroupView>,
    proposer: Proposer,
    frames: OnceLock<FrameQueue>,
    parts: GroupParts,
    snapshot_in: Arc<Mutex<()>>,
    purger: JoinHandle<()>,
    /// When a leader last sent something.
    heard: parking_lot::Mutex<tokio::time::Instant>,
    lease: Lease,
    read_rounds: ReadRounds,
    restart_votes: Arc<RestartVotes>,
    /// Whether openraft's election timer is enabled.
    ticks: AtomicBool,
}

impl Group {
    /// Opens the replica from disk and starts it. A new group also needs [`Group::initialize`] on its first voters.
    pub fn open(
        identity: GroupIdentity,
        parts: GroupParts,
    ) -> BoxFuture<'static, Result<Arc<Group>, io::Error>> {
        Box::pin(async move {
            let GroupIdentity { group, history, replica } = identity;
            parts.links.rollback().replica_opened();
            crate::gap::skip_missing_entries(group, &parts.writer, &parts.disk).await?;
            let (writer, budget, keep) =
                (parts.writer.clone(), Arc::clone(&parts.budget), parts.disk.clone());
            let log = parts.disk.read(move |_| Ok(LogStore::open(group, writer, keep, budget))).await?;
            let log = log.inspect_err(|error| parts.disk.report_if_damage(group, error))?;
            let machine =
                MachineStore::open(group, history, parts.writer.clone(), parts.disk.clone(), log.clone())
                    .await?;
            let (view, trims) = (machine.view(), machine.trims());
            let quiet = QuiesceFlag::default();
            let ends_at = log.last_index();
            let restart_votes = RestartVotes::new(
                group,
                replica.0,
                Arc::clone(&parts.links),
                parts.config.lease(),
                ends_at == 0,
            );
            let raft = start(identity, &parts, &quiet, &restart_votes, log, machine, false).await?;
            let lease = Lease { instance: Instance::new(raft, ends_at), quiet, length: parts.config.lease() };
            let proposer = Proposer::spawn(lease.clone(), Arc::clone(&view), &parts);
            let purger =
                parts.links.supervisor().spawn("log purge", purge_after_trims(lease.instance.clone(), trims));
            let (snapshot_in, heard) = (Arc::default(), parking_lot::Mutex::new(tokio::time::Instant::now()));
            let (ticks, frames) = (AtomicBool::new(true), OnceLock::new());
            Ok(Arc::new(Group {
                identity,
                view,
                proposer,
                frames,
                parts,
                snapshot_in,
                purger,
                heard,
                lease,
                read_rounds: ReadRounds::default(),
                restart_votes,
                ticks,
            }))
        })
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.identity.group
    }

    /// Which replica runs here.
    pub fn replica(&self) -> ReplicaId {
        self.identity.replica
    }

    /// The identity of this replica.
    pub fn identity(&self) -> GroupIdentity {
        self.identity
    }

    /// The applied state.
    pub fn view(&self) -> &Arc<GroupView> {
        &self.view
    }

    /// The queue through which batches are proposed.
    pub fn proposer(&self) -> &Proposer {
        &self.proposer
    }

    /// The queue through which frames from other regions are proposed. It is started on first use, because most
    /// groups never need it.
    pub fn frames(&self) -> &FrameQueue {
        let spawn = || FrameQueue::spawn(self.lease.clone(), Arc::clone(&self.view), &self.parts);
        self.frames.get_or_init(spawn)
    }

    pub(crate) fn parts(&self) -> &GroupParts {
        &self.parts
    }

    /// The node's storage engine, for reads.
    pub fn disk(&self) -> &Disk {
        &self.parts.disk
    }

    /// The openraft instance. Waits while it is being replaced. Cancel safe.
    pub(crate) async fn raft(&self) -> InUse<'_> {
        self.lease.instance.get().await
    }

    /// The openraft instance, or `None` while it is being replaced.
    pub(crate) fn try_raft(&self) -> Option<InUse<'_>> {
        self.lease.instance.try_get()
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.lease
    }

    pub(crate) fn read_rounds(&self) -> &ReadRounds {
        &self.read_rounds
    }

    pub(crate) fn restart_votes(&self) -> &Arc<RestartVotes> {
        &self.restart_votes
    }

    /// openraft's metrics.
    pub(crate) fn metrics(&self) -> Metrics {
        self.lease.instance.metrics()
    }

    pub(crate) fn writer(&self) -> &WriterHandle {
        &self.parts.writer
    }

    /// Records an append from a leader, which renews its lease and says whether the group is quiesced.
    pub(crate) fn heard_leader(&self, quiet: bool) {
        *self.heard.lock() = tokio::time::Instant::now();
        self.lease.quiet.set(quiet);
    }

    /// When the last leader's lease ends, counted from its last append here or, in a quiesced group, from its node's
    /// last frame. The lease has already ended if the leader's process is gone.
    pub fn lease_ends(&self) -> tokio::time::Instant {
        let (heard, failure_detector) = (*self.heard.lock(), self.parts.links.failure_detector());
        let leader = self.leader();
        if leader.is_some_and(|node| failure_detector.is_gone(node)) {
            return heard;
        }
        let leader = leader.filter(|_| self.quiet().is_set());
        let heard = leader.and_then(|node| failure_detector.heard_at(node)).map_or(heard, |at| at.max(heard));
        heard + self.parts.config.lease()
    }

    /// Ends the lease of a leader whose process is gone, so that this replica can vote for another at once.
    pub(crate) async fn end_lease(&self) {
        let (vote, leader) = {
            let metrics = self.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.current_leader)
        };
        let Some(leader) = leader.filter(|leader| *leader != self.identity.replica.0) else { return };
        // A leadership transfer without a successor ends the lease. It only fails on a replica that is stopping.
        let _ =
            self.raft().await.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
    }

    /// The flag that says whether the group is quiesced.
    pub(crate) fn quiet(&self) -> &QuiesceFlag {
        &self.lease.quiet
    }

    /// Whether this replica knows the group to be quiesced: it is idle, and its leader sends few heartbeats.
    pub fn is_quiesced(&self) -> bool {
        self.quiet().is_set()
    }

    /// The time since a quorum last answered this replica as leader. `None` if none ever did.
    pub fn unanswered(&self) -> Option<Duration> {
        quiesce::ack_age(&self.metrics().borrow_watched())
    }

    /// Whether this replica refuses `candidate` although openraft's lease has expired, because the group is quiesced
    /// and the leader's node is alive.
    pub(crate) fn keeps_its_leader(&self, candidate: ReplicaId) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let (failure_detector, lease) = (self.parts.links.failure_detector(), self.parts.config.lease());
        self.quiet().is_set() && quiesce::leader_is_there(&metrics, failure_detector, candidate, lease)
    }

    /// Disables openraft's election timer while the leader's node is alive and the leader is active, and enables it
    /// otherwise. In a quiesced group a live node is enough. Each tick wakes the group's task, which adds up over
    /// hundreds of groups.
    pub(crate) fn update_election_timer(&self) {
        let leader = self.leader();
        let lease = self.parts.config.lease();
        let there = |node| {
            leader == Some(self.own_node()) || self.parts.links.failure_detector().is_there(node, 2 * lease)
        };
        let leads = self.metrics().borrow_watched().state == openraft::ServerState::Leader;
        let silence = self.heard.lock().elapsed();
        if !leads && silence > QUIESCED_SILENCE_MAX {
            self.quiet().set(false);
        }
        let leader_is_active = leads || quiesce::leader_is_active(self.quiet(), silence, &self.parts.config);
        let ticks = !leader_is_active || !leader.is_some_and(there);
        if self.ticks.load(Ordering::Relaxed) != ticks
            && let Some(raft) = self.try_raft()
        {
            self.ticks.store(ticks, Ordering::Relaxed);
            raft.runtime_config().tick(ticks);
        }
    }

    /// Whether openraft's election timer is enabled.
    pub(crate) fn ticks(&self) -> bool {
        self.ticks.load(Ordering::Relaxed)
    }

    fn own_node(&self) -> NodeId {
        self.parts.links.own()
    }

    pub(crate) async fn incoming_snapshot(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.snapshot_in).lock_owned().await
    }

    /// Initializes the group with these voters. Does nothing if it is already initialized.
    pub fn initialize(&self, voters: BTreeMap<ReplicaId, NodeId>) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            use openraft::errors::{InitializeError, RaftError};
            let members: BTreeMap<u64, ReplicaNode> =
                voters.into_iter().map(|(replica, node)| (replica.0, ReplicaNode { node })).collect();
            match self.raft().await.initialize(members).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => Err(io::Error::other(error)),
            }
        })
    }

    /// Whether the replica has neither a log entry nor a vote.
    pub fn is_pristine(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { !self.raft().await.is_initialized().await.unwrap_or(true) })
    }

    /// The leader's node, as far as this replica knows. A leader that no quorum has answered for a while returns
    /// `None`, because the others may have elected another.
    pub fn leader(&self) -> Option<NodeId> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let lost = leader == self.identity.replica.0 && self.quorum_is_silent(&metrics);
        let node = metrics.membership_config.get_node(&leader).map(|node| node.node);
        node.filter(|_| !lost)
    }

    /// Whether this replica leads and a quorum has recently confirmed it.
    pub fn is_leader(&self) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.identity.replica.0) && !self.quorum_is_silent(&metrics)
    }

    /// Whether no quorum has answered for two leases, so that another leader may have been elected. A quiesced group
    /// sends few heartbeats, so there it is enough that the nodes of a quorum are alive.
    fn quorum_is_silent(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let silence_max = 2 * self.parts.config.lease();
        let late = quiesce::ack_age(metrics).is_some_and(|age| age > silence_max);
        let there = || quiesce::majority_is_there(metrics, self.parts.links.failure_detector(), silence_max);
        late && !quiesce::is_sole_voter(metrics) && !(self.quiet().is_set() && there())
    }

    /// Term, last log index and purged index, for status.
    pub fn positions(&self) -> (u64, u64, u64) {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_term, metrics.last_log_index.unwrap_or(0), metrics.purged.map_or(0, |id| id.index))
    }

    /// Waits until a change of leader, term or membership, or a fatal error. Cancel safe.
    pub fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let before = self.raft_state();
            loop {
                let mut metrics = self.raft().await.server_metrics();
                while self.raft_state() == before && metrics.changed().await.is_ok() {}
                // The instance ended: it is being replaced, or the replica is stopping.
                if self.raft_state() != before || self.fatal().is_some() {
                    return;
                }
            }
        })
    }

    fn raft_state(&self) -> (u64, Option<u64>, bool, usize) {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.nodes().count();
        (metrics.current_term, metrics.current_leader, metrics.running_state.is_ok(), members)
    }

    /// The error that stopped the replica, if any.
    pub fn fatal(&self) -> Option<String> {
        self.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string)
    }

    /// Proposes a command other than an append and waits until it is applied here.
    pub fn propose<'a>(
        &'a self,
        command: &'a Command,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(u64, Reply), ProposeError>> {
        Box::pin(async move {
            if !self.is_leader() {
                return Err(ProposeError::NotLeader { leader: self.leader() });
            }
            let write = async { self.lease.renew().await.client_write(CommandBytes(command.encode())).await };
            match tokio::time::timeout(timeout, write).await {
                Err(_) => Err(ProposeError::Indeterminate("no quorum answered in time".into())),
                Ok(Ok(response)) => Ok((response.log_id.index, response.data)),
                Ok(Err(error)) => Err(proposer::write_error(error)),
            }
        })
    }

    /// The timestamp for a command proposed now.
    pub fn stamp(&self) -> UnixMs {
        let voters: Vec<NodeId> = self.members().0.into_values().collect();
        self.parts.clocks.stamp(self.view.applied().stamp, &voters)
    }

    /// The time that may be used to destroy data, or `None` while the voters' clocks disagree or are silent.
    pub fn destructive_time(&self) -> Option<UnixMs> {
        let voters: Vec<NodeId> = self.members().0.into_values().collect();
        self.parts.clocks.quorum_time(&voters)?.destructive()
    }

    /// Transfers leadership to another voter.
    pub fn transfer_leader(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            let raft = self.lease.renew().await;
            raft.trigger().transfer_leader(to.0).await.map_err(io::Error::other)
        })
    }

    /// Starts an election now, with a pre-vote.
    pub fn elect(&self) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move { self.raft().await.trigger().elect(true).await.map_err(io::Error::other) })
    }

    /// The digest of the tables as they are now. `None` where nothing was applied yet, or while catching up.
    pub async fn state_digest(&self) -> Result<Option<StateDigest>, io::Error> {
        match self.parts.writer.freeze().await {
            Some(frozen) => digest::of(self.id(), frozen, &self.parts.disk).await,
            None => Ok(None),
        }
    }

    /// Stops the replica. What was acked stays on disk.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.purger.abort();
            if let Err(error) = self.raft().await.shutdown().await {
                tracing::warn!(group = %self.id(), %error, "the group did not stop cleanly");
            }
            self.view.log().close().await;
        })
    }
}

/// Starts openraft over a replica's log and state machine.
pub(crate) async fn start(
    identity: GroupIdentity,
    parts: &GroupParts,
    quiet: &QuiesceFlag,
    restart_votes: &Arc<RestartVotes>,
    log: LogStore,
    machine: MachineStore,
    stays_leader: bool,
) -> Result<Raft, io::Error> {
    let GroupIdentity { group, replica, .. } = identity;
    let metrics_slot = MetricsSlot::default();
    let network = GroupNetwork::new(
        Arc::clone(&parts.links),
        group,
        quiet.clone(),
        Arc::clone(&metrics_slot),
        Arc::clone(restart_votes),
    );
    let config = timing::openraft_config(&parts.config, group.to_string(), stays_leader)?;
    let raft = Raft::new(replica.0, config, network, log, machine).await.map_err(io::Error::other)?;
    // The slot was created above, so it is still empty.
    let _ = metrics_slot.set(raft.metrics());
    Ok(raft)
}

/// After each trim, makes openraft take a snapshot at the trim's boundary and purge the log through it.
async fn purge_after_trims(instance: Instance, mut trims: tokio::sync::watch::Receiver<u64>) {
    while trims.changed().await.is_ok() {
        if instance.get().await.trigger().snapshot().await.is_err() {
            return;
        }
    }
}
