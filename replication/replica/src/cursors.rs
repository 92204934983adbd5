//! Implements [`Cursors`] over the partitions of this node.

use std::time::Duration;

use async_trait::async_trait;
use meridian_api::{
    ActiveRegion, CursorError, CursorFence, CursorState, CursorSummary, Cursors, DelayedPage, PartitionTail,
    SeekTo, Settled, SubscriptionRefusal,
};
use meridian_machine::command::{SettlePart, StartAt, SubscriptionCommand};
use meridian_machine::partition::{PartitionMachine, PartitionReply, SettleOutcome, SubscriptionView};
use meridian_model::limits::DEAD_LETTERS_MAX;
use meridian_model::subscription::{DelayedRange, Settlement};
use meridian_model::{ConsumerId, GroupId, OffsetRange, Place, SubscriptionId, UnixMs};
use meridian_raft::Group;

use crate::delayed_index;
use crate::{AsPartition, Partition, Replicas};

/// How long a command waits for a quorum before its outcome is reported as unknown.
const COMMAND_MAX: Duration = Duration::from_secs(10);

fn look<R>(
    group: &Group,
    id: SubscriptionId,
    look: impl FnOnce(&PartitionMachine, SubscriptionView<'_>) -> R,
) -> Result<R, CursorError> {
    let seen = group.view().partition(|machine| machine.subscription(id).map(|sub| look(machine, sub)));
    seen.flatten().ok_or(CursorError::Refused(SubscriptionRefusal::Unknown))
}

fn outbox_room(sub: &SubscriptionView<'_>) -> usize {
    let letters: usize = sub.outbox().map(|(_, destination)| destination.letters.len()).sum();
    DEAD_LETTERS_MAX.saturating_sub(letters)
}

fn cursor_state(machine: &PartitionMachine, sub: SubscriptionView<'_>) -> CursorState {
    let delayed_settled = sub.delayed_settled().flat_map(|(deliver_at, settled)| {
        settled.iter().map(move |range| DelayedRange { deliver_at, range })
    });
    CursorState {
        subscription: sub.id(),
        rules: sub.rules().clone(),
        dispatch_epoch: machine.dispatch_epoch(),
        owner: sub.owner(),
        owner_epoch: sub.owner_epoch(),
        seek_epoch: sub.seek_epoch(),
        kept_from: sub.kept_from(),
        floor: sub.floor(),
        settled: sub.settled().iter().collect(),
        delayed_from: sub.delayed_from(),
        delayed_floor: sub.delayed_floor(),
        delayed_settled: delayed_settled.collect(),
        attempts: sub.attempts().collect(),
        outbox_room: outbox_room(&sub),
        destinations: sub.outbox().map(|(destination, _)| destination).collect(),
        stamp: machine.last_stamp(),
    }
}

/// Reports `NeedsEpoch` as `NotShared`. It is not expected: a seek of a shared subscription is proposed with an epoch.
pub(crate) fn refused(refusal: SubscriptionRefusal) -> SubscriptionRefusal {
    match refusal {
        SubscriptionRefusal::NeedsEpoch => SubscriptionRefusal::NotShared,
        other => other,
    }
}

impl Partition<'_> {
    async fn command(
        &self,
        command: impl FnOnce(UnixMs) -> SubscriptionCommand,
    ) -> Result<PartitionReply, CursorError> {
        match self.propose_subscription(command(self.stamp()), COMMAND_MAX).await? {
            PartitionReply::SubscriptionRefused(refusal) => Err(refused(refusal).into()),
            reply => Ok(reply),
        }
    }
}

#[async_trait]
impl Cursors for Replicas {
    fn tail(&self, group: GroupId) -> Result<PartitionTail, CursorError> {
        let group = self.led(group)?;
        let seen = group.view().partition(|machine| (machine.delayed_messages(), machine.policy().delivery));
        let (delayed_messages, delivery) = seen.unwrap_or_default();
        let applied = group.view().applied();
        match applied.catching_up {
            true => Err(CursorError::Unavailable("the replica is catching up with a snapshot".into())),
            false => Ok(PartitionTail {
                start: applied.start,
                end: applied.end,
                stamp: applied.stamp,
                delayed_messages,
                delivery,
            }),
        }
    }

    fn cursor_summary(&self, group: GroupId, id: SubscriptionId) -> Result<CursorSummary, CursorError> {
        look(&*self.led(group)?, id, |_, sub| CursorSummary {
            seek_epoch: sub.seek_epoch(),
            rules_at: sub.control_index(),
            outbox_room: outbox_room(&sub),
            backlog_messages: sub.backlog().main + sub.backlog().delayed,
            kept_from: sub.kept_from(),
        })
    }

    fn cursor_state(&self, group: GroupId, id: SubscriptionId) -> Result<CursorState, CursorError> {
        let here = self.get(group).ok_or(CursorError::NotLeader { leader: None })?;
        look(&here, id, cursor_state)
    }

    async fn begin_dispatch(&self, group: GroupId) -> Result<u64, CursorError> {
        let group = self.led(group)?;
        match group.partition().command(|stamp| SubscriptionCommand::BeginDispatch { stamp }).await? {
            PartitionReply::DispatchBegun { epoch } => Ok(epoch),
            other => Err(unexpected(&other)),
        }
    }

    async fn settle(
        &self,
        group: GroupId,
        parts: Vec<(CursorFence, Settlement)>,
    ) -> Result<Vec<Result<Settled, SubscriptionRefusal>>, CursorError> {
        let group = self.led(group)?;
        let ids: Vec<SubscriptionId> = parts.iter().map(|(fence, _)| fence.subscription).collect();
        let part = |(fence, settlement): (CursorFence, Settlement)| SettlePart {
            id: fence.subscription,
            seek_epoch: fence.seek_epoch,
            owner_epoch: fence.owner_epoch,
            settlement,
        };
        let (stamp, parts) = (group.stamp(), parts.into_iter().map(part).collect());
        let reply = group.partition().command(|_| SubscriptionCommand::Settle { stamp, parts }).await?;
        let PartitionReply::Settled(outcomes) = reply else { return Err(unexpected(&reply)) };
        let settled = |(outcome, id): (SettleOutcome, SubscriptionId)| match outcome {
            SettleOutcome::Applied => {
                let room = look(&group, id, |_, sub| outbox_room(&sub));
                Ok(Settled { stamp, outbox_room: room.unwrap_or_default() })
            }
            SettleOutcome::Refused(refusal) => Err(refused(refusal)),
        };
        Ok(outcomes.into_iter().zip(ids).map(settled).collect())
    }

    async fn own(
        &self,
        group: GroupId,
        id: SubscriptionId,
        owner: Option<ConsumerId>,
    ) -> Result<u64, CursorError> {
        let group = self.led(group)?;
        match group.partition().command(|stamp| SubscriptionCommand::Own { stamp, id, owner }).await? {
            PartitionReply::Owned { epoch } => Ok(epoch),
            other => Err(unexpected(&other)),
        }
    }

    async fn seek(&self, group: GroupId, id: SubscriptionId, to: SeekTo) -> Result<CursorState, CursorError> {
        let group = self.led(group)?;
        let to = match to {
            SeekTo::Earliest => StartAt::Earliest,
            SeekTo::Latest => StartAt::Latest,
            SeekTo::Offset(offset) => {
                let found = group.partition().start_at(offset).await;
                found.map_err(|error| CursorError::Unavailable(error.to_string()))?
            }
        };
        match group.partition().command(|stamp| SubscriptionCommand::Seek { stamp, id, to }).await? {
            PartitionReply::Sought { .. } => look(&group, id, cursor_state),
            other => Err(unexpected(&other)),
        }
    }

    async fn delayed(
        &self,
        group: GroupId,
        from: Place,
        through: UnixMs,
        bytes: usize,
    ) -> Result<DelayedPage, CursorError> {
        delayed_index::page(&*self.led(group)?, from, through, bytes).await
    }

    fn active_region(&self, group: GroupId, id: SubscriptionId) -> Option<ActiveRegion> {
        self.get(group)?.partition().active_region(id)
    }

    async fn acked_anywhere(
        &self,
        group: GroupId,
        id: SubscriptionId,
        within: OffsetRange,
    ) -> Result<Vec<OffsetRange>, CursorError> {
        let acked = self.led(group)?.partition().acked_anywhere(id, within).await;
        acked.map_err(|error| CursorError::Unavailable(error.to_string()))
    }
}

fn unexpected(reply: &PartitionReply) -> CursorError {
    CursorError::Indeterminate(format!("unexpected reply from the state machine: {reply:?}"))
}
