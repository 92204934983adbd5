//! Counts client connections against the quotas on connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_cluster::forward::is_forwarded;
use meridian_model::TopicName;
use meridian_model::limits::TOPICS_MAX;
use meridian_net::acceptor::Peer;
use meridian_proto::v1::Failure;
use meridian_quota::{Meter, Slot};
use parking_lot::Mutex;
use tonic::Request;

/// The slots of one connection, by the topic for which they were taken.
#[derive(Clone, Default)]
struct Slots(Arc<Mutex<BTreeMap<TopicName, Slot>>>);

/// The client connection on which a request arrived. A forwarded or in-process request has none.
#[derive(Clone)]
pub struct ClientConnection(Option<Peer>);

impl ClientConnection {
    /// The connection of a request.
    pub fn of<T>(request: &Request<T>) -> Self {
        Self(request.extensions().get::<Peer>().filter(|_| !is_forwarded(request)).cloned())
    }

    /// Counts the connection against the quotas of `topic`, whose meter is `meter`, until it closes. Fails with
    /// `QUOTA_EXCEEDED` if one of them is used up. Cancel safe.
    pub async fn count(&self, topic: &TopicName, meter: &Meter) -> Result<(), Failure> {
        let Some(peer) = &self.0 else { return Ok(()) };
        let Some(slot) = meter.connection(peer.id()).await? else { return Ok(()) };
        let slots = peer.attachments().lock().get_or_insert_default::<Slots>().clone();
        let mut slots = slots.0.lock();
        // Only a connection that outlives many deleted topics reaches the limit.
        if slots.len() >= TOPICS_MAX {
            slots.pop_first();
        }
        slots.insert(topic.clone(), slot);
        Ok(())
    }
}
