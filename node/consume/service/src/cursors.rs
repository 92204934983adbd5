//! Queries and moves a subscription's cursor in a partition, on whichever node leads it.

mod replicated;
mod settled;
mod skip;
mod unused;

use std::sync::Arc;
use std::time::Duration;

use meridian_api::ReadError;
use meridian_cluster::destinations::RetentionHolds;
use meridian_cluster::failures::{of_read, of_route};
use meridian_cluster::routing::Leader;
use meridian_cluster::routing::Routing;
use meridian_consume_runtime::DispatchRuntime;
use meridian_control::BeginAt;
use meridian_geo_replicator::ActiveLinks;
use meridian_machine::command::{StartAt, SubscriptionCommand};
use meridian_machine::partition::{PartitionMachine, PartitionReply, SubscriptionRefusal, SubscriptionView};
use meridian_model::topology::Placement;
use meridian_model::{GroupId, NodeId, Offset, OffsetRange, SubscriptionId, TopicName, UnixMs};
use meridian_net::call_outcome::never_sent;
use meridian_proto::admin::{MovedPartition, SubscriptionStanding};
use meridian_proto::internal as pb;
use meridian_proto::internal::move_subscription_request::To;
use meridian_proto::v1::{self, ErrorReason, Failure};
use meridian_raft::transport::Links;
use meridian_raft::{Group, ProposeError};
use meridian_replica::{AsPartition, Replicas};
use tokio::sync::watch;
use tokio::time::Instant;

pub use self::unused::UnusedSince;
use crate::failures::{labelled, partition_label};

/// Timeout for finding a leader, and for committing a command there.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a query to another node.
const ANSWER_MAX: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Maximum number of settled ranges listed in a status. The total count is reported separately.
const RANGES_LISTED_MAX: usize = 64;

/// Runs cursor operations at partition leaders.
pub struct PartitionCursors {
    /// Finds partition leaders.
    pub routing: Arc<Routing>,
    /// This node's replicas.
    pub registry: Arc<Replicas>,
    /// Connections to the other nodes.
    pub links: Arc<Links>,
    /// This node's dispatchers.
    pub dispatch: Arc<DispatchRuntime>,
    /// Tracks how long subscriptions have had no consumer.
    pub unused_since: UnusedSince,
    /// Reports the bytes that retention keeps for subscriptions.
    pub retention_holds: Arc<RetentionHolds>,
    /// The state of the links to other regions.
    pub active_links: watch::Receiver<Option<ActiveLinks>>,
}

/// Why a request to a partition leader failed.
pub(super) enum LeaderError {
    /// The node is not the leader and the request had no effect. Carries the leader, if known.
    NotLeader(Option<NodeId>),
    Failed(Failure),
}

impl From<Failure> for LeaderError {
    fn from(failure: Failure) -> Self {
        LeaderError::Failed(failure)
    }
}

impl From<ReadError> for LeaderError {
    fn from(error: ReadError) -> Self {
        LeaderError::Failed(of_read(&error))
    }
}

impl From<ProposeError> for LeaderError {
    fn from(error: ProposeError) -> Self {
        let reason = match error {
            ProposeError::NotLeader { leader } => return LeaderError::NotLeader(leader),
            ProposeError::Unavailable(_) => ErrorReason::Unavailable,
            ProposeError::Indeterminate(_) => ErrorReason::Indeterminate,
        };
        LeaderError::Failed(Failure::new(reason, error.to_string()))
    }
}

/// Converts a requested start or seek position. The default is the end of the log.
pub fn begin_at(start: Option<v1::SubscriptionStart>) -> BeginAt {
    use v1::subscription_start::At;
    match start.and_then(|start| start.at) {
        Some(At::Earliest(true)) => BeginAt::Earliest,
        Some(At::TimeMs(time)) => BeginAt::Time(UnixMs(time)),
        Some(At::Offset(offset)) => BeginAt::Offset(Offset(offset)),
        Some(At::Latest(_) | At::Earliest(false)) | None => BeginAt::Latest,
    }
}

impl PartitionCursors {
    /// Returns a subscription's status from the partition's leader, or `None` if the partition does not know the
    /// subscription.
    pub async fn of(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
    ) -> Result<Option<SubscriptionStanding>, Failure> {
        self.at_leader(topic, partition, id, TIMEOUT, |leader, group| self.ask(leader, group, id, true)).await
    }

    /// Like [`Self::of`], but omits the backlog's bytes and fails at once if no leader is known.
    pub async fn of_now(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
    ) -> Result<Option<SubscriptionStanding>, Failure> {
        let ask = |leader, group| self.ask(leader, group, id, false);
        self.at_leader(topic, partition, id, Duration::ZERO, ask).await
    }

    /// Seeks or skips in one partition. An unknown outcome is reported as `INDETERMINATE`.
    pub async fn move_to(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
        to: &To,
    ) -> Result<MovedPartition, Failure> {
        let ask = |leader, placement| self.ask_to_move(leader, placement, id, to);
        let moved = self.at_leader(topic, partition, id, TIMEOUT, ask).await;
        moved
            .map(|answer| MovedPartition { partition, ..answer.moved.unwrap_or_default() })
            .map_err(|why| why.with("partition", partition))
    }

    /// Runs `ask` against the partition's leader, retrying until `timeout` while there is none. A failure from the
    /// leader is extended with the topic, partition and subscription.
    async fn at_leader<R, A>(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
        timeout: Duration,
        ask: impl Fn(NodeId, GroupId) -> A,
    ) -> Result<R, Failure>
    where
        A: Future<Output = Result<R, LeaderError>>,
    {
        let deadline = Instant::now() + timeout;
        loop {
            let placement = self.routing.placement(topic, partition).map_err(|error| of_route(&error))?;
            let leader = match self.routing.leader_of(&placement) {
                Leader::Here => Some(self.routing.own),
                Leader::Elsewhere(node) => Some(node),
                Leader::Unknown => None,
            };
            if let Some(leader) = leader {
                match ask(leader, placement.group).await {
                    Ok(answer) => return Ok(answer),
                    Err(LeaderError::Failed(failure)) => {
                        return Err(labelled(failure, &self.label(topic, partition, id)));
                    }
                    Err(LeaderError::NotLeader(hint)) => self.learn(&placement, leader, hint),
                }
            }
            if Instant::now() >= deadline {
                let label = self.label(topic, partition, id);
                let why = format!("the partition has no leader at the moment; try again ({label})");
                return Err(Failure::new(ErrorReason::Unavailable, why));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Names a subscription in a partition for an error message, by its id if this node does not know its name.
    fn label(&self, topic: &TopicName, partition: u32, id: SubscriptionId) -> String {
        let name = self.routing.control.with_state(|machine| {
            machine.subscriptions_of(topic).find(|known| known.id == id).map(|known| known.name.clone())
        });
        partition_label(topic, partition, &name.flatten().unwrap_or_else(|| id.to_string()))
    }

    fn learn(&self, placement: &Placement, asked: NodeId, hint: Option<NodeId>) {
        match hint {
            Some(leader) => self.routing.set_leader_hint(placement.group, leader),
            None => self.routing.failed(placement.group, asked),
        }
    }

    /// Returns the group if this node leads it.
    fn led(&self, group: GroupId) -> Result<Arc<Group>, LeaderError> {
        let here = self.registry.get(group).ok_or(LeaderError::NotLeader(None))?;
        match here.is_leader() {
            true => Ok(here),
            false => Err(LeaderError::NotLeader(here.leader())),
        }
    }

    async fn ask(
        &self,
        leader: NodeId,
        group: GroupId,
        id: SubscriptionId,
        with_bytes: bool,
    ) -> Result<Option<SubscriptionStanding>, LeaderError> {
        if leader == self.routing.own {
            return self.look(group, id, with_bytes).await;
        }
        let (from_node, group, subscription) = (self.routing.own.0, group.0, id.0);
        let request =
            pb::GetStandingRequest { from_node, group, subscription, with_bytes, messages: Vec::new() };
        Ok(self.ask_there(leader, request).await?.standing)
    }

    async fn ask_there(
        &self,
        leader: NodeId,
        request: pb::GetStandingRequest,
    ) -> Result<pb::GetStandingResponse, LeaderError> {
        let mut client = self.links.client(leader).map_err(|_| LeaderError::NotLeader(None))?;
        let answer = tokio::time::timeout(ANSWER_MAX, client.get_standing(request)).await;
        let answer = answer.map_err(|_| LeaderError::NotLeader(None))?;
        let answer = answer.map_err(|_| LeaderError::NotLeader(None))?.into_inner();
        match answer.not_leader {
            true => Err(LeaderError::NotLeader(answer.leader_node.map(NodeId))),
            false => Ok(answer),
        }
    }

    async fn look(
        &self,
        group: GroupId,
        id: SubscriptionId,
        with_bytes: bool,
    ) -> Result<Option<SubscriptionStanding>, LeaderError> {
        let (group, own) = (self.led(group)?, self.routing.own);
        let before = if with_bytes { group.partition().backlog_bytes(id).await } else { None };
        let found = group
            .view()
            .partition(|machine| machine.subscription(id).map(|view| status(own, machine, &view)));
        let Some(standing) = found.flatten() else { return Ok(None) };
        let (of, presence) = ((group.id(), id), self.dispatch.presence(group.id(), id));
        let unused = self.unused_since.unused(of, group.positions().0, presence, Instant::now());
        let unused_ms = unused.as_millis() as u64;
        Ok(Some(SubscriptionStanding {
            consumers: presence.consumers as u64,
            unused_ms,
            backlog_bytes: before.map(|before| before.bytes),
            backlog_bytes_at_most: before.is_some_and(|before| before.at_most),
            retention_held_bytes: self.retention_holds.of(group.id()).held_for_subscriptions_bytes,
            ..standing
        }))
    }

    /// Serves another node's query for a subscription's status, or for which messages are settled.
    pub async fn serve_status(&self, request: &pb::GetStandingRequest) -> pb::GetStandingResponse {
        let (group, id) = (GroupId(request.group), SubscriptionId(request.subscription));
        let found = match request.messages.is_empty() {
            true => self.look(group, id, request.with_bytes).await.map(|standing| (standing, None)),
            false => self.settled_here(group, id, &request.messages).await.map(|settled| (None, settled)),
        };
        match found {
            Ok((standing, settled)) => pb::GetStandingResponse { standing, settled, ..Default::default() },
            Err(LeaderError::NotLeader(leader)) => pb::GetStandingResponse {
                not_leader: true,
                leader_node: leader.map(|node| node.0),
                ..Default::default()
            },
            Err(LeaderError::Failed(_)) => pb::GetStandingResponse { not_leader: true, ..Default::default() },
        }
    }

    async fn ask_to_move(
        &self,
        leader: NodeId,
        group: GroupId,
        id: SubscriptionId,
        to: &To,
    ) -> Result<pb::MoveSubscriptionResponse, LeaderError> {
        if leader == self.routing.own {
            return self.move_here(group, id, to).await;
        }
        let request = pb::MoveSubscriptionRequest {
            from_node: self.routing.own.0,
            group: group.0,
            subscription: id.0,
            to: Some(to.clone()),
        };
        let unknown = || Failure::new(ErrorReason::Indeterminate, format!("{leader} did not answer in time"));
        let mut client = self.links.client(leader).map_err(|_| LeaderError::NotLeader(None))?;
        let answer = match tokio::time::timeout(2 * TIMEOUT, client.move_subscription(request)).await {
            Err(_) => return Err(unknown().into()),
            Ok(Err(status)) if never_sent(&status) => return Err(LeaderError::NotLeader(None)),
            Ok(Err(_)) => return Err(unknown().into()),
            Ok(Ok(answer)) => answer.into_inner(),
        };
        match (answer.not_leader, &answer.failure, &answer.moved) {
            (true, ..) => Err(LeaderError::NotLeader(answer.leader_node.map(NodeId))),
            (false, Some(failure), _) => Err(failure.clone().into()),
            (false, None, Some(_)) => Ok(answer),
            (false, None, None) => Err(unknown().into()),
        }
    }

    /// Serves another node's request to seek, skip, take over or merge acks.
    pub async fn serve_move(&self, request: pb::MoveSubscriptionRequest) -> pb::MoveSubscriptionResponse {
        let (group, id) = (GroupId(request.group), SubscriptionId(request.subscription));
        let to = request.to.unwrap_or(To::SkipMessages(0));
        match self.move_here(group, id, &to).await {
            Ok(answer) => answer,
            Err(LeaderError::NotLeader(leader)) => pb::MoveSubscriptionResponse {
                not_leader: true,
                leader_node: leader.map(|node| node.0),
                ..Default::default()
            },
            Err(LeaderError::Failed(failure)) => {
                pb::MoveSubscriptionResponse { failure: Some(failure), ..Default::default() }
            }
        }
    }

    async fn move_here(
        &self,
        group: GroupId,
        id: SubscriptionId,
        to: &To,
    ) -> Result<pb::MoveSubscriptionResponse, LeaderError> {
        let group = self.led(group)?;
        let moved = match to {
            To::Start(start) => {
                let to = start_at(&group, begin_at(Some(*start))).await?;
                seek(&group, id, to).await
            }
            To::SkipMessages(messages) => {
                let skipped = skip::skip(&group, id, *messages).await;
                // Notify the dispatcher even if the outcome of the skip is unknown.
                self.dispatch.settled_elsewhere(group.id(), id).await;
                skipped
            }
            To::TakeOverAbove(_) | To::Told(_) | To::Digest(_) => return self.share(&group, id, to).await,
        };
        moved.map(|moved| pb::MoveSubscriptionResponse { moved: Some(moved), ..Default::default() })
    }
}

/// Resolves a seek target. An offset must lie between the log's start and end, both inclusive.
async fn start_at(group: &Group, to: BeginAt) -> Result<StartAt, LeaderError> {
    match to {
        BeginAt::Earliest => Ok(StartAt::Earliest),
        BeginAt::Latest => Ok(StartAt::Latest),
        BeginAt::Time(time) => Ok(group.partition().start_at_time(time).await?),
        BeginAt::Offset(offset) => {
            let applied = group.view().applied();
            if offset < applied.start || offset > applied.end {
                let (start, end) = (applied.start, applied.end);
                return Err(of_read(&ReadError::OutOfRange { offset, start, end }).into());
            }
            Ok(group.partition().start_at(offset).await?)
        }
    }
}

async fn seek(group: &Group, id: SubscriptionId, to: StartAt) -> Result<MovedPartition, LeaderError> {
    let command = SubscriptionCommand::Seek { stamp: group.stamp(), id, to };
    match group.partition().propose_subscription(command, TIMEOUT).await? {
        PartitionReply::Sought { seek_epoch, floor } => {
            Ok(MovedPartition { floor: floor.0, seek_epoch, ..Default::default() })
        }
        PartitionReply::SubscriptionRefused(SubscriptionRefusal::ActiveElsewhere) => {
            Err(replicated::elsewhere(group, id).into())
        }
        PartitionReply::SubscriptionRefused(refusal) => Err(of_refusal(&refusal).into()),
        other => {
            Err(Failure::new(ErrorReason::Internal, format!("unexpected reply to a seek: {other:?}")).into())
        }
    }
}

/// Maps a partition's refusal to a client failure. The control group knows the subscription, so a partition that does
/// not is merely behind.
fn of_refusal(refusal: &SubscriptionRefusal) -> Failure {
    let message = refusal.to_string();
    match refusal {
        SubscriptionRefusal::Unknown | SubscriptionRefusal::WrongRank { .. } => {
            Failure::new(ErrorReason::Unavailable, format!("{message} at the moment; try again"))
        }
        SubscriptionRefusal::BeyondEnd { end } => {
            Failure::new(ErrorReason::OutOfRange, message).with("end", end).with("field", "offset")
        }
        SubscriptionRefusal::Sealed => Failure::new(ErrorReason::TopicSealed, message),
        SubscriptionRefusal::Bound(_) => Failure::new(ErrorReason::Limit, message),
        SubscriptionRefusal::StaleControl { .. }
        | SubscriptionRefusal::StaleSeek { .. }
        | SubscriptionRefusal::StaleOwner { .. }
        | SubscriptionRefusal::NotShared => Failure::new(ErrorReason::Conflict, message),
        SubscriptionRefusal::ActiveElsewhere => Failure::new(ErrorReason::ActiveElsewhere, message),
        _ => Failure::new(ErrorReason::Internal, message),
    }
}

fn on_wire(range: OffsetRange) -> v1::OffsetRange {
    v1::OffsetRange { from: range.from.0, to: range.to.0 }
}

fn status(own: NodeId, machine: &PartitionMachine, view: &SubscriptionView<'_>) -> SubscriptionStanding {
    let backlog = view.backlog();
    let told = view.settled().iter().take(RANGES_LISTED_MAX);
    SubscriptionStanding {
        leader_node: own.0,
        control_index: view.control_index(),
        floor: view.floor().0,
        settled: told.map(on_wire).collect(),
        settled_ranges: view.settled().ranges() as u64,
        log_start: machine.start().0,
        log_end: machine.end().0,
        backlog_messages: backlog.main,
        delayed_messages: backlog.delayed,
        delayed_at_most: !backlog.is_exact,
        seek_epoch: view.seek_epoch(),
        failed_messages: view.attempts().count() as u64,
        dead_letters: view.outbox().map(|(_, to)| to.letters.len() as u64).sum(),
        expired_messages: view.expired(),
        dropped_messages: view.dropped().map_or(0, |dropped| dropped.messages),
        dropped: view.dropped().map(|dropped| on_wire(dropped.range)),
        owner: view.owner().map(|owner| owner.0.to_vec().into()).unwrap_or_default(),
        owner_epoch: view.owner_epoch(),
        relocated_bytes: machine.relocated_size().1,
        shared: replicated::status(machine, view.id()),
        ..Default::default()
    }
}
