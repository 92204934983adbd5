//! Implements [`SharedCursors`] over the partitions of this node.

mod ack_sets;
mod remote_acks;

use std::time::Duration;

use async_trait::async_trait;
use meridian_api::{ActiveRegion, CursorError, ReadError, SharedCursors, SubscriptionRefusal};
use meridian_geo_protocol::{AckState, AckUpdate, Joined};
use meridian_machine::acking::{self, OriginRange};
use meridian_machine::command::{PartitionCommand, SharingCommand};
use meridian_machine::partition::{JoinOutcome, PartitionReply};
use meridian_model::{GroupId, Offset, OffsetRange, SubscriptionId};
use meridian_raft::Reply;

use crate::cursors::refused;
use crate::{AsPartition, Partition, Replicas};

pub use remote_acks::RemoteAcks;

/// How long a command waits for a quorum.
const COMMAND_MAX: Duration = Duration::from_secs(10);

impl Partition<'_> {
    /// The active region of a subscription, if it is shared between regions.
    pub fn active_region(&self, id: SubscriptionId) -> Option<ActiveRegion> {
        let found = self.view().partition(|machine| {
            let state = machine.shared(id)?;
            Some(match state.epoch() {
                _ if state.is_active() => ActiveRegion::Here,
                Some(epoch) => ActiveRegion::Elsewhere(epoch.region.clone()),
                None => ActiveRegion::Unknown,
            })
        });
        found.flatten()
    }

    /// The origin log and origin offsets of the retained messages in `within`, which identify them in every region.
    async fn named(&self, within: OffsetRange) -> Result<Vec<OriginRange>, ReadError> {
        let (mut named, mut next) = (Vec::new(), within.from);
        while next < within.to {
            let (page, upto) = self.named_page(next, within.to).await?;
            named.extend(page);
            next = upto;
        }
        Ok(named)
    }

    /// One page of [`Self::named`] from offset `from` on, and the offset at which the next page begins.
    async fn named_page(&self, from: Offset, to: Offset) -> Result<(Vec<OriginRange>, Offset), ReadError> {
        loop {
            let start = self.view().applied().start;
            if from < start {
                let below = OffsetRange::new(from, start.min(to));
                let named = self.view().partition(|machine| acking::named_further_up(machine, below));
                return Ok((named.unwrap_or_default(), below.to));
            }
            let page = self.view().rows_from(from, to).await;
            // Retention may have overtaken the read.
            if self.view().applied().start > from {
                continue;
            }
            let page = page?;
            let Some((base, last)) = page.last() else {
                return Err(self.view().damaged("an index row is missing"));
            };
            let upto = base.plus(u64::from(last.count)).min(to);
            let within = OffsetRange::new(from, upto);
            let named = self.view().partition(|machine| acking::named(machine, &page, within));
            return Ok((named.unwrap_or_default(), upto));
        }
    }

    /// The messages in `within` that were acked in any region. Empty if the subscription is not shared.
    pub(crate) async fn acked_anywhere(
        &self,
        id: SubscriptionId,
        within: OffsetRange,
    ) -> Result<Vec<OffsetRange>, ReadError> {
        if self.view().partition(|machine| machine.shared(id).is_some()) != Some(true) {
            return Ok(Vec::new());
        }
        let named = self.named(within).await?;
        let acked =
            self.view().partition(|machine| Some(acking::acked_here(machine.shared(id)?, &named))).flatten();
        Ok(acked.unwrap_or_default())
    }

    async fn share(&self, command: SharingCommand) -> Result<PartitionReply, CursorError> {
        match self.propose(&PartitionCommand::from(command).into(), COMMAND_MAX).await? {
            (_, Reply::Partition(PartitionReply::SubscriptionRefused(refusal))) => {
                Err(refused(refusal).into())
            }
            (_, Reply::Partition(reply)) => Ok(reply),
            (_, other) => {
                Err(CursorError::Indeterminate(format!("unexpected reply from the state machine: {other}")))
            }
        }
    }
}

#[async_trait]
impl SharedCursors for Replicas {
    fn shared(&self, group: GroupId, id: SubscriptionId) -> Result<AckState, CursorError> {
        let here = self.get(group).ok_or(CursorError::NotLeader { leader: None })?;
        let state = here.view().partition(|machine| machine.shared(id).cloned()).flatten();
        state.ok_or(CursorError::Refused(SubscriptionRefusal::NotShared))
    }

    async fn join(&self, group: GroupId, id: SubscriptionId, told: AckUpdate) -> Result<Joined, CursorError> {
        let group = self.led(group)?;
        match group.partition().share(SharingCommand::JoinAcks { stamp: group.stamp(), id, told }).await? {
            PartitionReply::AcksJoined(JoinOutcome::Dropped) => Ok(Joined::Dropped),
            PartitionReply::AcksJoined(JoinOutcome::United(offsets)) => Ok(Joined::United(offsets)),
            PartitionReply::AcksJoined(JoinOutcome::Adopted) => Ok(Joined::Adopted),
            PartitionReply::AcksJoined(JoinOutcome::AskWhole) => Ok(Joined::AskWhole),
            other => {
                Err(CursorError::Indeterminate(format!("unexpected reply from the state machine: {other:?}")))
            }
        }
    }

    async fn take_over(&self, group: GroupId, id: SubscriptionId, above: u64) -> Result<u64, CursorError> {
        let group = self.led(group)?;
        let begin = SharingCommand::BeginEpoch { stamp: group.stamp(), id, above, seek: None };
        match group.partition().share(begin).await? {
            PartitionReply::EpochBegun { counter, .. } => Ok(counter),
            other => {
                Err(CursorError::Indeterminate(format!("unexpected reply from the state machine: {other:?}")))
            }
        }
    }
}
