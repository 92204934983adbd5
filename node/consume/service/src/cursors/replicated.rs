//! Cursor operations of replicated subscriptions: takeover, and merging acks from other regions.

use meridian_api::{ActiveRegion, Audit, CursorError, SharedCursors, SubscriptionRefusal};
use meridian_geo_link::{LogCoverage, PartitionName};
use meridian_geo_protocol::audit::{AskHeads, HeadAt};
use meridian_geo_protocol::{AckSet, AckState, AckUpdate, Joined};
use meridian_geo_replicator::covered_from;
use meridian_machine::partition::{OwnLog, PartitionMachine};
use meridian_model::{GroupId, LogId, Offset, OffsetRange, SubscriptionId, TopicName};
use meridian_proto::admin::{MovedPartition, SharedStanding};
use meridian_proto::internal as pb;
use meridian_proto::internal::move_subscription_request::To;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_raft::Group;
use meridian_replica::AsPartition;

use super::{LeaderError, PartitionCursors, TIMEOUT};

/// The refusal reason that is counted when another region acks messages that this partition never sent.
const ACKS_NEVER_SENT: &str = "ACKS_NEVER_SENT";

/// Returns the replication status of a subscription in one partition.
pub(super) fn status(machine: &PartitionMachine, id: SubscriptionId) -> Option<SharedStanding> {
    let state = machine.shared(id)?;
    let epoch = state.epoch();
    Some(SharedStanding {
        active_region: epoch.map_or_else(String::new, |epoch| epoch.region.to_string()),
        epoch: epoch.map_or(0, |epoch| epoch.counter),
        acked_ranges: state.acked().ranges() as u64,
        untold_messages: machine.untold_acks(id),
        digest: state.digest().to_vec().into(),
    })
}

/// The failure for an operation that is allowed only in the subscription's active region.
pub(super) fn elsewhere(group: &Group, id: SubscriptionId) -> Failure {
    match group.partition().active_region(id) {
        Some(ActiveRegion::Elsewhere(region)) => {
            let why = format!(
                "the subscription is active in region {region}; send the request there or take it over here"
            );
            Failure::new(ErrorReason::ActiveElsewhere, why).with("region", region)
        }
        _ => {
            let why = "the subscription's active region is not known here yet; try again";
            Failure::new(ErrorReason::Unavailable, why)
        }
    }
}

impl From<CursorError> for LeaderError {
    fn from(error: CursorError) -> Self {
        let message = error.to_string();
        let reason = match error {
            CursorError::NotLeader { leader } => return LeaderError::NotLeader(leader),
            CursorError::Unavailable(_) => ErrorReason::Unavailable,
            CursorError::Indeterminate(_) => ErrorReason::Indeterminate,
            // The control group knows that the subscription is replicated, but the partition is behind.
            CursorError::Refused(SubscriptionRefusal::NotShared | SubscriptionRefusal::Unknown) => {
                ErrorReason::Unavailable
            }
            CursorError::Refused(_) => ErrorReason::Conflict,
        };
        LeaderError::Failed(Failure::new(reason, message))
    }
}

impl PartitionCursors {
    /// Makes this region the active one in a partition, with an epoch greater than `above`. Returns that epoch.
    pub async fn take_over(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
        above: u64,
    ) -> Result<u64, Failure> {
        let to = To::TakeOverAbove(above);
        let ask = |leader, placement| self.ask_to_move(leader, placement, id, &to);
        self.at_leader(topic, partition, id, TIMEOUT, ask).await.map(|answer| answer.epoch)
    }

    /// Merges another region's ack update for a partition, or compares its digest. Returns whether that region should
    /// send its full state.
    pub async fn join(
        &self,
        topic: &TopicName,
        partition: u32,
        id: SubscriptionId,
        to: &To,
    ) -> Result<bool, Failure> {
        let ask = |leader, placement| self.ask_to_move(leader, placement, id, to);
        self.at_leader(topic, partition, id, TIMEOUT, ask).await.map(|answer| answer.wants_whole)
    }

    /// Runs a takeover, merge or digest comparison on the leader.
    pub(super) async fn share(
        &self,
        group: &Group,
        id: SubscriptionId,
        to: &To,
    ) -> Result<pb::MoveSubscriptionResponse, LeaderError> {
        let mut answer =
            pb::MoveSubscriptionResponse { moved: Some(MovedPartition::default()), ..Default::default() };
        match to {
            To::TakeOverAbove(above) => {
                answer.epoch = self.registry.take_over(group.id(), id, *above).await?;
            }
            To::Told(told) => {
                let invalid = |why: String| Failure::invalid("told", why);
                let acks = AckUpdate::decode(&told.state).map_err(|error| invalid(error.to_string()))?;
                let covered = told.covered.iter().map(covered_from).collect::<Option<Vec<_>>>();
                let covered = covered.ok_or_else(|| invalid("invalid log coverage".into()))?;
                let told = self.validated(group, id, acks, &covered).await?;
                let joined = self.registry.join(group.id(), id, told).await?;
                answer.wants_whole = joined == Joined::AskWhole;
            }
            To::Digest(digest) => {
                let state = self.registry.shared(group.id(), id)?;
                answer.wants_whole = AckState::digest(&state)[..] != digest[..];
            }
            To::Start(_) | To::SkipMessages(_) => {}
        }
        Ok(answer)
    }

    /// Removes from another region's update the acks of messages that it does not have itself.
    ///
    /// Either that region will send them again, or they refer to a diverged history of this log: the disks here were
    /// rolled back to an old image, and those offsets now belong to other messages.
    async fn validated(
        &self,
        group: &Group,
        id: SubscriptionId,
        told: AckUpdate,
        covered: &[LogCoverage],
    ) -> Result<AckUpdate, LeaderError> {
        let own = group.view().partition(PartitionMachine::own).ok_or(LeaderError::NotLeader(None))?;
        let state = self.registry.shared(group.id(), id)?;
        let new = new_acks(own.log, state.acked(), &told.acked);
        if new.is_empty() {
            return Ok(told);
        }
        let covered = covered.iter().find(|covered| covered.log == own.log).map(|covered| covered.to);
        let refused = match self.has_diverged(group, &own, &new, covered).await? {
            false => at_or_after(own.log, &new, covered.map_or(own.base, |to| to.offset)),
            true => {
                if let (Some(work), Some(place)) =
                    (self.active_links.borrow().as_ref(), self.place(group.id()))
                {
                    let why =
                        "the region acks messages that this partition never sent; run `meridian geo audit`";
                    work.receiver.refused(&told.epoch.region, &place, ACKS_NEVER_SENT, &why);
                }
                new
            }
        };
        Ok(AckUpdate { acked: told.acked.without(&refused), ..told })
    }

    /// Whether another region holds, or has acks for, a diverged history of this partition's log.
    async fn has_diverged(
        &self,
        group: &Group,
        own: &OwnLog,
        new: &AckSet,
        covered: Option<HeadAt>,
    ) -> Result<bool, LeaderError> {
        let acked_to = new.of(own.log).and_then(|ranges| ranges.iter().next_back()).map(|last| last.to);
        let known_to = acked_to.max(covered.map(|to| to.offset)).unwrap_or_default();
        if known_to > own.end {
            // A new leader may not have applied its whole log yet.
            group.linearizable(TIMEOUT).await?;
            let end = group.view().partition(|machine| machine.own().end);
            if end.is_none_or(|end| known_to > end) {
                return Ok(true);
            }
        }
        let Some(theirs) = covered else { return Ok(false) };
        let ask = AskHeads { from: theirs.offset, step: 1, count: 1 };
        let found = self.registry.heads(group.id(), own.log, ask).await;
        let found = found.map_err(|error| Failure::new(ErrorReason::Unavailable, error.to_string()))?;
        // If retention has removed that position, there is nothing to deliver or compare there.
        let trimmed = theirs.offset < found.start;
        Ok(!trimmed && found.heads.first() != Some(&theirs))
    }

    fn place(&self, group: GroupId) -> Option<PartitionName> {
        let place = self.routing.control.with_state(|machine| {
            let (topic, partition) = machine.group(group)?;
            Some(PartitionName { topic: topic.name.clone(), partition })
        });
        place.flatten()
    }
}

/// Returns the acks for `log` that are in `told` but not in `known`.
fn new_acks(log: LogId, known: &AckSet, told: &AckSet) -> AckSet {
    let mut of_log = AckSet::default();
    told.of(log).into_iter().flat_map(|ranges| ranges.iter()).for_each(|range| of_log.insert(log, range));
    of_log.without(known)
}

/// Returns the acks for `log` at or after the offset `from`.
fn at_or_after(log: LogId, acked: &AckSet, from: Offset) -> AckSet {
    let mut at_or_after = AckSet::default();
    for range in acked.of(log).into_iter().flat_map(|ranges| ranges.iter()).filter(|range| range.to > from) {
        at_or_after.insert(log, OffsetRange::new(range.from.max(from), range.to));
    }
    at_or_after
}
