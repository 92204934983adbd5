//! Subscriptions shared between regions, whose consumers are served only in the active region.

use meridian_api::ActiveRegion;
use meridian_model::SubscriptionId;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{Failure, SourceState, SubscribeSource};
use tokio::sync::mpsc;

use super::PartitionTask;
use crate::failures::of_whereabouts;

impl PartitionTask {
    pub(super) fn is_shared(&self, id: SubscriptionId) -> bool {
        self.runtime.cursors.active_region(self.group, id).is_some()
    }

    /// The failure for consumers if this region is not known to be the active one.
    pub(super) fn elsewhere(&self, id: SubscriptionId) -> Option<Failure> {
        let whereabouts = self.runtime.cursors.active_region(self.group, id)?;
        (whereabouts != ActiveRegion::Here).then(|| of_whereabouts(&whereabouts, id, self.group))
    }

    pub(super) fn refuse_elsewhere(&self, id: SubscriptionId, source: u32, to: &mpsc::Sender<Response>) {
        let (state, failure) = (SourceState::Ended as i32, self.elsewhere(id));
        // If the send fails, the consumer has gone.
        let _ =
            to.try_send(Response::Source(SubscribeSource { source, state, failure, ..Default::default() }));
    }

    /// Ends all attachments with a failure that names the active region.
    pub(super) fn end_elsewhere(&mut self, id: SubscriptionId) {
        let Some(served) = self.served.remove(&id) else { return };
        for consumer in served.consumers.values() {
            self.refuse_elsewhere(id, consumer.format.source, &consumer.responses);
        }
    }
}
