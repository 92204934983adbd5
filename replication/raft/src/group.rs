//! One replica of one group: opened from disk, proposed to, read from, stopped.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_machine::Command;
use meridian_model::{GroupId, LogId as HistoryId, NodeId, ReplicaId, UnixMs};
use meridian_storage::{Disk, WriterHandle};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;

use crate::clock_book::ClockBook;
use crate::digest::{self, StateDigest};
use crate::instance::{InUse, Instance, Metrics};
use crate::log_store::{LogStore, TailBudget};
use crate::machine_store::MachineStore;
use crate::network::{GroupNetwork, Links, Standing};
use crate::origins::frames::FrameQueue;
use crate::precedence::Precedence;
use crate::proposer::{ProposeError, Proposer};
use crate::quiet::{self, Lease, QUIET_SILENCE_MAX, Quiet};
use crate::read_index::Rounds;
use crate::restart_votes::RestartVotes;
use crate::timing::GroupConfig;
use crate::types::{CommandBytes, Raft, ReplicaNode, Reply, TypeConfig};
use crate::view::GroupView;

/// Which replica of what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupIdentity {
    /// The group.
    pub group: GroupId,
    /// The history of the partition; nil for the control group.
    pub history: HistoryId,
    /// This copy.
    pub replica: ReplicaId,
}

/// What a node's groups share.
#[derive(Clone)]
pub struct GroupParts {
    /// The node's writer.
    pub writer: WriterHandle,
    /// The node's engine, for reading.
    pub disk: Disk,
    /// The memory of all log tails.
    pub budget: Arc<TailBudget>,
    /// The ways to the other nodes.
    pub links: Arc<Links>,
    /// The peers' clocks.
    pub clocks: Arc<ClockBook>,
    /// Who goes first while there are many elections.
    pub precedence: Arc<Precedence>,
    /// Timing.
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
    read_rounds: Rounds,
    restart_votes: Arc<RestartVotes>,
    /// Whether openraft looks at its election timer.
    ticks: AtomicBool,
}

impl Group {
    /// Opens the replica from what is stored and starts it. Joins nothing by itself: a new group begins with
    /// [`Group::initialize`] on its founders.
    pub async fn open(identity: GroupIdentity, parts: GroupParts) -> Result<Arc<Group>, io::Error> {
        let GroupIdentity { group, history, replica } = identity;
        parts.links.rollback().replica_opened();
        crate::gap::skip_missing_entries(group, &parts.writer, &parts.disk).await?;
        let (writer, budget, keep) = (parts.writer.clone(), Arc::clone(&parts.budget), parts.disk.clone());
        let log = parts.disk.read(move |_| Ok(LogStore::open(group, writer, keep, budget))).await?;
        let log = log.inspect_err(|error| parts.disk.report_if_damage(group, error))?;
        let machine =
            MachineStore::open(group, history, parts.writer.clone(), parts.disk.clone(), log.clone()).await?;
        let (view, trims) = (machine.view(), machine.trims());
        let quiet = Quiet::default();
        let ends_at = log.last_index();
        let restart_votes =
            RestartVotes::new(group, replica.0, Arc::clone(&parts.links), parts.config.lease(), ends_at == 0);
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
            read_rounds: Rounds::default(),
            restart_votes,
            ticks,
        }))
    }

    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.identity.group
    }

    /// Which replica runs here.
    pub fn replica(&self) -> ReplicaId {
        self.identity.replica
    }

    /// Which replica of what.
    pub fn identity(&self) -> GroupIdentity {
        self.identity
    }

    /// What is applied.
    pub fn view(&self) -> &Arc<GroupView> {
        &self.view
    }

    /// Where batches are proposed.
    pub fn proposer(&self) -> &Proposer {
        &self.proposer
    }

    /// Where frames of other regions are proposed. Most groups never have one.
    pub(crate) fn frames(&self) -> &FrameQueue {
        let spawn = || FrameQueue::spawn(self.lease.clone(), Arc::clone(&self.view), &self.parts);
        self.frames.get_or_init(spawn)
    }

    pub(crate) fn parts(&self) -> &GroupParts {
        &self.parts
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.parts.disk
    }

    /// openraft, to speak with. Waits while another instance of it takes the place of this one. Cancel safe.
    pub(crate) async fn raft(&self) -> InUse<'_> {
        self.lease.instance.get().await
    }

    /// The same, unless that is happening.
    pub(crate) fn try_raft(&self) -> Option<InUse<'_>> {
        self.lease.instance.try_get()
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.lease
    }

    pub(crate) fn read_rounds(&self) -> &Rounds {
        &self.read_rounds
    }

    pub(crate) fn restart_votes(&self) -> &Arc<RestartVotes> {
        &self.restart_votes
    }

    /// How openraft stands.
    pub(crate) fn metrics(&self) -> Metrics {
        self.lease.instance.metrics()
    }

    pub(crate) fn writer(&self) -> &WriterHandle {
        &self.parts.writer
    }

    /// A leader sends something: its lease begins anew. It also says whether the group is quiet.
    pub(crate) fn heard_leader(&self, quiet: bool) {
        *self.heard.lock() = tokio::time::Instant::now();
        self.lease.quiet.set(quiet);
    }

    /// When the lease of the last leader ends, by what it sent here; in a quiet group, by what its node sent. It has
    /// ended where the leader's process is gone.
    pub fn lease_ends(&self) -> tokio::time::Instant {
        let (heard, signs) = (*self.heard.lock(), self.parts.links.signs());
        let leader = self.leader();
        if leader.is_some_and(|node| signs.is_gone(node)) {
            return heard;
        }
        let leader = leader.filter(|_| self.quiet().is_set());
        let heard = leader.and_then(|node| signs.heard_at(node)).map_or(heard, |at| at.max(heard));
        heard + self.parts.config.lease()
    }

    /// The leader's process is gone: the replica here votes for another one without waiting for its lease.
    pub(crate) async fn end_lease(&self) {
        let (vote, leader) = {
            let metrics = self.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.current_leader)
        };
        let Some(leader) = leader.filter(|leader| *leader != self.identity.replica.0) else { return };
        // What a leader says that hands over, here to nobody in particular. A replica that stops says nothing.
        let _ =
            self.raft().await.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
    }

    /// Whether the group rests, as this replica knows it.
    pub(crate) fn quiet(&self) -> &Quiet {
        &self.lease.quiet
    }

    /// Whether nothing happens in the group, as this replica knows it: its leader beats rarely.
    pub fn is_quiet(&self) -> bool {
        self.quiet().is_set()
    }

    /// How long no quorum has answered the leader, where it is here. `None`: no quorum ever did.
    pub fn unanswered(&self) -> Option<Duration> {
        quiet::ack_age(&self.metrics().borrow_watched())
    }

    /// Whether the replica here would rather keep its leader than let this one stand, although the lease that
    /// openraft knows of has run out: the group is quiet, and the leader's node is there.
    pub(crate) fn keeps_its_leader(&self, candidate: ReplicaId) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let (signs, lease) = (self.parts.links.signs(), self.parts.config.lease());
        self.quiet().is_set() && quiet::leader_is_there(&metrics, signs, candidate, lease)
    }

    /// Lets openraft look at its election timer, or not: it need not while the leader's node is there and the leader speaks.
    /// In a quiet group the node is enough. Each look wakes the group's task, and with hundreds of groups that adds up.
    pub(crate) fn look_at_timer(&self) {
        let leader = self.leader();
        let lease = self.parts.config.lease();
        let there =
            |node| leader == Some(self.own_node()) || self.parts.links.signs().is_there(node, 2 * lease);
        let leads = self.metrics().borrow_watched().state == openraft::ServerState::Leader;
        let silence = self.heard.lock().elapsed();
        if !leads && silence > QUIET_SILENCE_MAX {
            self.quiet().set(false);
        }
        let speaks = leads || quiet::speaks(self.quiet(), silence, &self.parts.config);
        let ticks = !speaks || !leader.is_some_and(there);
        if self.ticks.load(Ordering::Relaxed) != ticks
            && let Some(raft) = self.try_raft()
        {
            self.ticks.store(ticks, Ordering::Relaxed);
            raft.runtime_config().tick(ticks);
        }
    }

    /// Whether openraft looks at its election timer.
    pub(crate) fn ticks(&self) -> bool {
        self.ticks.load(Ordering::Relaxed)
    }

    fn own_node(&self) -> NodeId {
        self.parts.links.own()
    }

    pub(crate) async fn incoming_snapshot(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.snapshot_in).lock_owned().await
    }

    /// Founds the group with these voters. Harmless where it is founded already.
    pub async fn initialize(&self, voters: BTreeMap<ReplicaId, NodeId>) -> Result<(), io::Error> {
        use openraft::errors::{InitializeError, RaftError};
        let members: BTreeMap<u64, ReplicaNode> =
            voters.into_iter().map(|(replica, node)| (replica.0, ReplicaNode { node })).collect();
        match self.raft().await.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Whether the log and the vote are empty: nothing ever happened here.
    pub async fn is_pristine(&self) -> bool {
        !self.raft().await.is_initialized().await.unwrap_or(true)
    }

    /// The node that leads, as far as this replica knows. A leader that no quorum has answered for a while
    /// knows of none: the others may have another.
    pub fn leader(&self) -> Option<NodeId> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let lost = leader == self.identity.replica.0 && self.quorum_is_silent(&metrics);
        let node = metrics.membership_config.get_node(&leader).map(|node| node.node);
        node.filter(|_| !lost)
    }

    /// Whether this replica leads, and a quorum has said so lately.
    pub fn is_leader(&self) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader == Some(self.identity.replica.0) && !self.quorum_is_silent(&metrics)
    }

    /// Twice the lease without a quorum's answer: the others may have elected another leader by now. In a quiet
    /// group nobody is asked, and the nodes of a quorum must be there.
    fn quorum_is_silent(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let silence_max = 2 * self.parts.config.lease();
        let late = quiet::ack_age(metrics).is_some_and(|age| age > silence_max);
        let there = || quiet::majority_is_there(metrics, self.parts.links.signs(), silence_max);
        late && !quiet::is_alone(metrics) && !(self.quiet().is_set() && there())
    }

    /// Term, last log index and purged index, for status.
    pub fn positions(&self) -> (u64, u64, u64) {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_term, metrics.last_log_index.unwrap_or(0), metrics.purged.map_or(0, |id| id.index))
    }

    /// Waits until a change of leader, term or membership, or a fatal error. Cancel safe.
    pub async fn changed(&self) {
        let before = self.standing();
        loop {
            let mut metrics = self.raft().await.server_metrics();
            while self.standing() == before && metrics.changed().await.is_ok() {}
            // The instance ended: another one takes its place, or the replica stops.
            if self.standing() != before || self.fatal().is_some() {
                return;
            }
        }
    }

    fn standing(&self) -> (u64, Option<u64>, bool, usize) {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.nodes().count();
        (metrics.current_term, metrics.current_leader, metrics.running_state.is_ok(), members)
    }

    /// Whether the replica stopped by itself, and why.
    pub fn fatal(&self) -> Option<String> {
        self.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string)
    }

    /// Proposes a command other than an append and waits until it is applied here.
    pub async fn propose(&self, command: &Command, patience: Duration) -> Result<(u64, Reply), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        let write = async { self.lease.renew().await.client_write(CommandBytes(command.encode())).await };
        match tokio::time::timeout(patience, write).await {
            Err(_) => Err(ProposeError::Indeterminate("no quorum answered in time".into())),
            Ok(Ok(response)) => Ok((response.log_id.index, response.data)),
            Ok(Err(error)) => Err(ProposeError::of_write(error)),
        }
    }

    /// A stamp for a command proposed now.
    pub fn stamp(&self) -> UnixMs {
        let voters: Vec<NodeId> = self.members().0.into_values().collect();
        self.parts.clocks.stamp(self.view.applied().stamp, &voters)
    }

    /// The time that may be used to destroy data, or `None` while the voters' clocks disagree or are silent.
    pub fn destructive_time(&self) -> Option<UnixMs> {
        let voters: Vec<NodeId> = self.members().0.into_values().collect();
        self.parts.clocks.quorum_time(&voters)?.destructive()
    }

    /// Hands leadership to another voter.
    pub async fn transfer_leader(&self, to: ReplicaId) -> Result<(), io::Error> {
        let raft = self.lease.renew().await;
        raft.trigger().transfer_leader(to.0).await.map_err(io::Error::other)
    }

    /// Stands for election now: for the node that should lead a new group.
    pub async fn elect(&self) -> Result<(), io::Error> {
        self.raft().await.trigger().elect(true).await.map_err(io::Error::other)
    }

    /// The digest of the tables as they are now. `None` where nothing was applied yet, or while catching up.
    pub async fn state_digest(&self) -> Result<Option<StateDigest>, io::Error> {
        match self.parts.writer.freeze().await {
            Some(frozen) => digest::of(self.id(), frozen, &self.parts.disk).await,
            None => Ok(None),
        }
    }

    /// Stops the replica. What was acked stays on disk.
    pub async fn shutdown(&self) {
        self.purger.abort();
        if let Err(error) = self.raft().await.shutdown().await {
            tracing::warn!(group = %self.id(), %error, "the group did not stop cleanly");
        }
        self.view.log().close().await;
    }
}

/// Starts openraft over the log and the machine of a replica.
pub(crate) async fn start(
    identity: GroupIdentity,
    parts: &GroupParts,
    quiet: &Quiet,
    restart_votes: &Arc<RestartVotes>,
    log: LogStore,
    machine: MachineStore,
    stays_leader: bool,
) -> Result<Raft, io::Error> {
    let GroupIdentity { group, replica, .. } = identity;
    let standing = Standing::default();
    let network = GroupNetwork::new(
        Arc::clone(&parts.links),
        group,
        quiet.clone(),
        Arc::clone(&standing),
        Arc::clone(restart_votes),
    );
    let config = parts.config.raft(group.to_string(), stays_leader)?;
    let raft = Raft::new(replica.0, config, network, log, machine).await.map_err(io::Error::other)?;
    // Set once: this is where the instance begins.
    let _ = standing.set(raft.metrics());
    Ok(raft)
}

/// A trim was applied: let openraft snapshot at the boundary, and purge through it.
async fn purge_after_trims(instance: Instance, mut trims: tokio::sync::watch::Receiver<u64>) {
    while trims.changed().await.is_ok() {
        if instance.get().await.trigger().snapshot().await.is_err() {
            return;
        }
    }
}
