//! The control group client: sends proposals to the leader, and reads the locally applied state.

mod cluster_id;
pub(crate) mod voters;

use std::sync::Arc;
use std::time::Duration;

use meridian_control::{
    ControlChange, ControlCommand, ControlDone, ControlMachine, ControlRefusal, ControlReply,
};
use meridian_machine::Command;
use meridian_machine::command::CommandError;
use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::{GroupId, NodeId, UnixMs};
use meridian_net::call_outcome::{is_answer, never_sent};
use meridian_proto::internal as pb;
use meridian_raft::transport::Links;
use meridian_raft::{Group, PeerClocks, ProposeError, Reply};
use meridian_replica::Replicas;
use tokio::time::Instant;

/// Timeout of one attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Why a metadata change failed or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The change was refused.
    #[error("{refusal}")]
    Refused {
        /// The reason.
        refusal: ControlRefusal,
        /// The control index at which the change was refused.
        index: u64,
    },
    /// No leader answered in time; nothing was proposed.
    #[error("the control group is not available: {0}")]
    Unavailable(String),
    /// A contacted node belongs to another cluster, and no leader answered.
    #[error("another cluster answered: {0}")]
    Foreign(String),
    /// The change may have been applied. Retry with the same request id.
    #[error("the outcome is unknown: {0}")]
    Indeterminate(String),
}

/// An applied metadata change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The control index at which it took effect.
    pub index: u64,
    /// The result of the change.
    pub done: ControlDone,
}

/// A node's client for the control group.
pub struct ControlPlane {
    own: NodeId,
    cluster_name: String,
    registry: Arc<Replicas>,
    links: Arc<Links>,
}

enum Attempt {
    Reply(ControlReply),
    /// The change was not proposed. Holds the leader, if known.
    NotLeader(Option<NodeId>),
    Failed(ControlError),
}

/// Classifies the failure of a proposal sent to a peer. A peer returns `UNAVAILABLE` only before it proposes.
fn proposal_error(status: &tonic::Status) -> ControlError {
    let why = status.message().into();
    match status.code() {
        _ if never_sent(status) => ControlError::Unavailable(why),
        _ if !is_answer(status) => ControlError::Indeterminate(why),
        tonic::Code::Unknown => ControlError::Indeterminate(why),
        tonic::Code::FailedPrecondition => ControlError::Foreign(why),
        _ => ControlError::Unavailable(why),
    }
}

impl ControlPlane {
    /// Creates the client of node `own` in the cluster `cluster_name`.
    pub fn new(own: NodeId, cluster_name: &str, registry: Arc<Replicas>, links: Arc<Links>) -> Arc<Self> {
        Arc::new(Self { own, cluster_name: cluster_name.into(), registry, links })
    }

    /// The peers' clocks.
    pub fn clocks(&self) -> &PeerClocks {
        self.links.clocks()
    }

    /// The local control replica, if it is running.
    pub fn group(&self) -> Option<Arc<Group>> {
        self.registry.get(GroupId::CONTROL)
    }

    /// The number of voters and learners in the control group, or 0 while no local replica is running.
    pub fn member_count(&self) -> usize {
        self.group().map_or(0, |group| {
            let (voters, learners) = group.members();
            voters.len() + learners.len()
        })
    }

    /// The cluster's feature level as far as this node knows it. It may lag, and never runs ahead.
    pub fn feature_level(&self) -> FeatureLevel {
        self.with_state(ControlMachine::feature_level)
            .unwrap_or(FeatureLevel::BASE)
            .max(self.links.feature_level())
    }

    /// Refuses a change that some node may not be able to apply.
    fn check_level(&self, change: &ControlChange) -> Result<(), ControlRefusal> {
        let (needed, level) = (change.feature_level(), self.feature_level());
        match needed <= level {
            true => Ok(()),
            false => Err(ControlRefusal::Conflict {
                why: format!(
                    "this change needs feature level {needed} and the cluster is at {level}: run `meridian upgrade \
                     finalize`"
                ),
            }),
        }
    }

    /// Whether this node leads the control group.
    pub fn is_leader(&self) -> bool {
        self.group().is_some_and(|group| group.is_leader())
    }

    /// Runs `read` on the locally applied state. Returns `None` while the replica is not running or is catching up.
    pub fn with_state<R>(&self, read: impl FnOnce(&ControlMachine) -> R) -> Option<R> {
        let group = self.group()?;
        match group.view().applied().catching_up {
            true => None,
            false => group.view().control(read),
        }
    }

    /// Proposes a change through the leader and waits until it is applied there and on the local replica, if any.
    /// Retries and the local wait end after `timeout`. Repeating a change with the same request id is safe.
    pub async fn change(&self, change: ControlChange, timeout: Duration) -> Result<Changed, ControlError> {
        let deadline = Instant::now() + timeout;
        let (mut hint, mut foreign) = (None, None);
        let mut last = "no leader is known".to_string();
        loop {
            for node in self.candidates(hint.take()) {
                match self.attempt(node, &change).await {
                    Attempt::Reply(reply) => {
                        self.applied(reply.index, deadline).await;
                        let done = reply.result;
                        let done =
                            done.map_err(|refusal| ControlError::Refused { refusal, index: reply.index })?;
                        return Ok(Changed { index: reply.index, done });
                    }
                    Attempt::NotLeader(leader) => hint = hint.or(leader.filter(|leader| *leader != node)),
                    Attempt::Failed(error @ ControlError::Indeterminate(_)) => return Err(error),
                    Attempt::Failed(ControlError::Foreign(why)) => foreign = Some(why),
                    Attempt::Failed(error) => last = error.to_string(),
                }
            }
            if Instant::now() >= deadline {
                return Err(foreign.map_or(ControlError::Unavailable(last), ControlError::Foreign));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// The nodes to try: the known leader unless it is suspected, otherwise all nodes, with the suspected ones last.
    fn candidates(&self, hint: Option<NodeId>) -> Vec<NodeId> {
        let leader = hint.or_else(|| self.group().and_then(|group| group.leader()));
        let detector = self.links.failure_detector();
        match leader.filter(|leader| !detector.is_lost(*leader)) {
            Some(leader) => vec![leader],
            None => {
                let mut nodes = self.links.addresses().nodes();
                nodes.sort_by_key(|node| detector.is_lost(*node));
                nodes
            }
        }
    }

    async fn attempt(&self, node: NodeId, change: &ControlChange) -> Attempt {
        if node == self.own {
            return match self.propose_here(change.clone()).await {
                Ok(reply) => Attempt::Reply(reply),
                Err(ProposeError::NotLeader { leader }) => Attempt::NotLeader(leader),
                Err(ProposeError::Unavailable(why)) => Attempt::Failed(ControlError::Unavailable(why)),
                Err(ProposeError::Indeterminate(why)) => Attempt::Failed(ControlError::Indeterminate(why)),
            };
        }
        let command = ControlCommand { stamp: UnixMs(0), change: change.clone() };
        let request = pb::ProposeControlRequest {
            command: command.encode(),
            from_node: self.own.0,
            member_of: Some(self.membership()),
        };
        let Ok(mut client) = self.links.client(node) else { return Attempt::NotLeader(None) };
        match tokio::time::timeout(ATTEMPT_MAX, client.propose_control(request)).await {
            Err(_) => Attempt::Failed(ControlError::Indeterminate(format!("{node} did not answer in time"))),
            Ok(Err(status)) => Attempt::Failed(proposal_error(&status)),
            Ok(Ok(response)) => {
                let response = response.into_inner();
                if response.not_leader {
                    return Attempt::NotLeader(response.leader_node.map(NodeId));
                }
                match postcard::from_bytes(&response.reply) {
                    Ok(reply) => Attempt::Reply(reply),
                    Err(error) => Attempt::Failed(ControlError::Indeterminate(error.to_string())),
                }
            }
        }
    }

    /// Timestamps and proposes a change on this node, which must be the leader.
    pub async fn propose_here(&self, change: ControlChange) -> Result<ControlReply, ProposeError> {
        let group = self.group().ok_or(ProposeError::NotLeader { leader: None })?;
        if group.is_leader()
            && let Err(refusal) = self.check_level(&change).and_then(|()| self.check_quorum(&group, &change))
        {
            let index = group.view().applied().index.unwrap_or(0);
            return Ok(ControlReply { index, result: Err(refusal) });
        }
        let command = Command::from(ControlCommand { stamp: group.stamp(), change });
        match group.propose(&command, ATTEMPT_MAX).await? {
            (_, Reply::Control(reply)) => Ok(reply),
            (_, other) => {
                Err(ProposeError::Indeterminate(format!("unexpected reply to a control command: {other}")))
            }
        }
    }

    /// Serves a peer's proposal.
    pub async fn serve(
        &self,
        request: pb::ProposeControlRequest,
    ) -> Result<pb::ProposeControlResponse, tonic::Status> {
        if let Some(other) = &request.member_of {
            self.admit(other)?;
            self.links.admit_levels(LevelRange::from_wire(other.level_min, other.level_max))?;
        }
        let change = match Command::decode(request.command) {
            Ok(Command::Control(entry)) => ControlCommand::decode(&entry).map_err(invalid_command)?.change,
            Ok(Command::Partition(_)) => {
                return Err(tonic::Status::invalid_argument("not a control command"));
            }
            Err(error) => return Err(invalid_command(error)),
        };
        match self.propose_here(change).await {
            Ok(reply) => {
                let reply =
                    postcard::to_stdvec(&reply).map_err(|error| tonic::Status::unknown(error.to_string()))?;
                Ok(pb::ProposeControlResponse { reply: reply.into(), ..Default::default() })
            }
            Err(ProposeError::NotLeader { leader }) => Ok(pb::ProposeControlResponse {
                not_leader: true,
                leader_node: leader.map(|node| node.0),
                ..Default::default()
            }),
            Err(ProposeError::Unavailable(why)) => Err(tonic::Status::unavailable(why)),
            Err(ProposeError::Indeterminate(why)) => Err(tonic::Status::unknown(why)),
        }
    }

    /// Waits until the local replica has applied `index` (inclusive), or until the deadline.
    async fn applied(&self, index: u64, deadline: Instant) {
        let Some(group) = self.group() else { return };
        let mut applied = group.view().watch();
        let caught_up = applied.wait_for(|applied| applied.index >= Some(index) && !applied.catching_up);
        // A timeout is not an error: local reads see the change slightly later.
        let _ = tokio::time::timeout_at(deadline, caught_up).await;
    }

    /// Waits until the local replica has applied a read index confirmed by the leader and a quorum, and returns that
    /// index. Later local reads see every change that completed before this call.
    pub async fn linearizable(&self, timeout: Duration) -> Result<u64, ControlError> {
        let deadline = Instant::now() + timeout;
        let mut hint = None;
        loop {
            for node in self.candidates(hint.take()) {
                match self.read_index(node).await {
                    Ok(index) => {
                        self.applied(index, deadline).await;
                        let applied = self.group().and_then(|group| group.view().applied().index);
                        if applied >= Some(index) {
                            return Ok(index);
                        }
                    }
                    Err(leader) => hint = hint.or(leader.filter(|leader| *leader != node)),
                }
            }
            if Instant::now() >= deadline {
                return Err(ControlError::Unavailable("no leader confirmed its quorum in time".into()));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn read_index(&self, node: NodeId) -> Result<u64, Option<NodeId>> {
        if node == self.own {
            let group = self.group().ok_or(None)?;
            let applied = group.linearizable(ATTEMPT_MAX).await.map_err(|_| group.leader())?;
            return Ok(applied.index.unwrap_or(0));
        }
        let mut client = self.links.client(node).map_err(|_| None)?;
        let request =
            pb::ReadControlIndexRequest { from_node: self.own.0, member_of: Some(self.membership()) };
        let answer = tokio::time::timeout(ATTEMPT_MAX, client.read_control_index(request)).await;
        let answer = answer.map_err(|_| None)?.map_err(|_| None)?.into_inner();
        match answer.not_leader {
            true => Err(answer.leader_node.map(NodeId)),
            false => Ok(answer.index),
        }
    }

    /// Serves a peer's read index request.
    pub async fn serve_read_index(
        &self,
        request: pb::ReadControlIndexRequest,
    ) -> Result<pb::ReadControlIndexResponse, tonic::Status> {
        request.member_of.as_ref().map_or(Ok(()), |other| self.admit(other))?;
        Ok(match self.read_index(self.own).await {
            Ok(index) => pb::ReadControlIndexResponse { index, ..Default::default() },
            Err(leader) => pb::ReadControlIndexResponse {
                not_leader: true,
                leader_node: leader.map(|node| node.0),
                ..Default::default()
            },
        })
    }
}

fn invalid_command(error: CommandError) -> tonic::Status {
    tonic::Status::invalid_argument(error.to_string())
}
