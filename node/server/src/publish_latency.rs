//! Records publish-to-ack latency.

use std::sync::Arc;

use async_trait::async_trait;
use meridian_api::{Append, AppendError, AppendPermit, AppendTicket};
use meridian_geo_link::PublishStats;
use meridian_model::{Batch, GroupId, UnixMs};
use tokio::time::Instant;

/// An [`Append`] that records the size and latency of every acked batch.
pub(crate) struct TimedAppend {
    pub(crate) log: Arc<dyn Append>,
    pub(crate) publishing: Arc<PublishStats>,
}

#[async_trait]
impl Append for TimedAppend {
    async fn append(
        &self,
        group: GroupId,
        batch: Batch,
        opened_at: UnixMs,
        share: AppendPermit,
    ) -> Result<AppendTicket, AppendError> {
        let (began, bytes) = (Instant::now(), batch.bytes().len());
        let ticket = self.log.append(group, batch, opened_at, share).await?;
        let publishing = Arc::clone(&self.publishing);
        Ok(Box::pin(async move {
            let appended = ticket.await?;
            publishing.acked(bytes, began.elapsed());
            Ok(appended)
        }))
    }
}
