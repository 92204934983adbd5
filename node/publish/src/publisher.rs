//! The publisher, which routes, admits and appends a batch.

use std::sync::Arc;

use bytes::Bytes;
use meridian_api::{Append, AppendError};
use meridian_cluster::routing::{Leader, RegionsError, Route, RouteError, Routes};
use meridian_model::{GroupId, LogId, NodeId, Offset, Refusal, TopicName, UnixMs};

use crate::admission::{Admission, Admitted, Refused};

/// A stored batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// The log that stores the batch.
    pub log: LogId,
    /// The offset of its first message.
    pub base: Offset,
    /// The number of messages in the batch.
    pub count: u32,
    /// The batch is a duplicate: an earlier send stored it.
    pub duplicate: bool,
}

/// Why a batch was not stored, or may not have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// Admission control rejected the batch.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The partition cannot be routed to.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// The batch's list of target regions was rejected.
    #[error(transparent)]
    Regions(#[from] RegionsError),
    /// Another node leads the partition; the caller should forward the batch.
    #[error("{node} leads the partition ({group})")]
    Elsewhere {
        /// The partition's Raft group.
        group: GroupId,
        /// The leader.
        node: NodeId,
    },
    /// The append failed, or its outcome is unknown.
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// The future result of a batch that was queued for appending.
pub type Outcome = std::pin::Pin<Box<dyn Future<Output = Result<Published, PublishError>> + Send>>;

/// Publishes batches to the partitions that this node leads.
pub struct Publisher {
    admission: Admission,
    routes: Arc<dyn Routes>,
    log: Arc<dyn Append>,
}

impl Publisher {
    /// Creates a publisher that appends to `log`.
    pub fn new(admission: Admission, routes: Arc<dyn Routes>, log: Arc<dyn Append>) -> Self {
        Self { admission, routes, log }
    }

    /// Queues one batch for appending. Batches are stored in the order in which their calls return. The [`Outcome`]
    /// is awaited separately, so that many batches can be in flight.
    ///
    /// An error from this call means that nothing was stored. Cancel safe until it returns.
    pub async fn publish(
        &self,
        topic: &TopicName,
        partition: u32,
        batch: Bytes,
        opened_at: UnixMs,
    ) -> Result<Outcome, PublishError> {
        let route = self.route(topic, partition)?;
        let admitted = self.admit(topic, batch)?;
        self.append(route, admitted, opened_at, ()).await
    }

    /// Verifies a batch and its regions, and takes its size from the in-flight budget.
    pub(crate) fn admit(&self, topic: &TopicName, batch: Bytes) -> Result<Admitted, PublishError> {
        let admitted = self.admission.admit(batch)?;
        self.check_regions(topic, &admitted)?;
        Ok(admitted)
    }

    /// Repeats the checks whose results can change while a batch waits.
    pub(crate) fn recheck(
        &self,
        topic: &TopicName,
        partition: u32,
        admitted: &Admitted,
    ) -> Result<Route, PublishError> {
        let route = self.route(topic, partition)?;
        self.check_regions(topic, admitted)?;
        Ok(route)
    }

    fn check_regions(&self, topic: &TopicName, admitted: &Admitted) -> Result<(), RegionsError> {
        match &admitted.batch().header().regions[..] {
            [] => Ok(()),
            named => self.routes.check_regions(topic, named),
        }
    }

    /// The route of a partition that can be appended to on this node.
    pub(crate) fn route(&self, topic: &TopicName, partition: u32) -> Result<Route, PublishError> {
        let route = self.routes.route(topic, partition)?;
        match route.leader {
            Leader::Elsewhere(node) => Err(PublishError::Elsewhere { group: route.group, node }),
            Leader::Unknown => Err(AppendError::NotLeader { leader: None }.into()),
            Leader::Here if route.disk_full => Err(AppendError::Refused(Refusal::DiskFull).into()),
            Leader::Here => Ok(route),
        }
    }

    /// Queues an admitted batch. `held` is dropped when the append completes.
    pub(crate) async fn append(
        &self,
        route: Route,
        admitted: Admitted,
        opened_at: UnixMs,
        held: impl Send + Sync + 'static,
    ) -> Result<Outcome, PublishError> {
        let count = admitted.batch().header().count;
        let (batch, permit) = admitted.into_parts();
        // The log holds the permit, because the batch stays queued even if the caller goes away.
        let ticket = self.log.append(route.group, batch, opened_at, Box::new((permit, held))).await?;
        Ok(Box::pin(async move {
            let appended = ticket.await?;
            Ok(Published { log: route.log, base: appended.base, count, duplicate: appended.duplicate })
        }))
    }
}
