//! Implements [`Append`] and [`ReadCommitted`] over the partitions of this node.

use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use meridian_api::{
    Append, AppendError, AppendPermit, AppendTicket, Appended, FollowGuard, LogBounds, ReadCommitted,
    ReadError, StoredBatch,
};
use meridian_model::refusal::AppendOutcome;
use meridian_model::{Batch, GroupId, Offset, UnixMs};
use meridian_raft::Group;

use crate::{AsPartition, Replicas};

#[async_trait]
impl Append for Replicas {
    async fn append(
        &self,
        group: GroupId,
        batch: Batch,
        opened_at: UnixMs,
        permit: AppendPermit,
    ) -> Result<AppendTicket, AppendError> {
        let group = self.get(group).ok_or(AppendError::NotLeader { leader: None })?;
        let outcome = group.proposer().append(batch.into_bytes(), opened_at, permit).await?;
        let ticket = async move {
            match outcome.await {
                Ok(Ok(AppendOutcome::Stored { base })) => Ok(Appended { base, duplicate: false }),
                Ok(Ok(AppendOutcome::Duplicate { base })) => Ok(Appended { base, duplicate: true }),
                Ok(Ok(AppendOutcome::Refused(refusal))) => Err(AppendError::Refused(refusal)),
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(AppendError::Indeterminate("the group stopped".into())),
            }
        };
        Ok(ticket.boxed())
    }
}

impl Replicas {
    fn readable(&self, group: GroupId) -> Result<Arc<Group>, ReadError> {
        self.get(group).ok_or_else(|| ReadError::Unavailable(format!("{group} has no replica on this node")))
    }
}

fn bounds_of(group: &Group) -> Result<LogBounds, ReadError> {
    let applied = group.view().readable()?;
    Ok(LogBounds {
        log: applied.log,
        start: applied.start,
        end: applied.end,
        head: applied.head,
        applied_index: applied.index.unwrap_or(0),
        log_bytes: applied.log_bytes,
    })
}

#[async_trait]
impl ReadCommitted for Replicas {
    fn bounds(&self, group: GroupId) -> Result<LogBounds, ReadError> {
        bounds_of(&*self.readable(group)?)
    }

    async fn read(&self, group: GroupId, from: Offset, bytes: usize) -> Result<Vec<StoredBatch>, ReadError> {
        self.readable(group)?.view().read(from, bytes).await
    }

    async fn read_kept(
        &self,
        group: GroupId,
        from: Offset,
        bytes: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        self.readable(group)?.partition().read_kept(from, bytes).await
    }

    async fn offset_at(&self, group: GroupId, time: UnixMs) -> Result<Offset, ReadError> {
        self.readable(group)?.view().offset_at(time).await
    }

    async fn wait_beyond(&self, group: GroupId, end: Offset) -> Result<(), ReadError> {
        let mut applied = self.readable(group)?.view().watch();
        let moved = applied.wait_for(|applied| applied.end > end).await;
        moved.map(|_| ()).map_err(|_| ReadError::Unavailable("the replica was stopped".into()))
    }

    fn follow(&self, group: GroupId) -> FollowGuard {
        Arc::new(self.get(group).map(|group| group.view().watch()))
    }
}
