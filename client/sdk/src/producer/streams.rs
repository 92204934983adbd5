//! The publish streams of one producer, opened on demand and shared per node.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::v1::PublishOpen;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::stream::{PublishStream, open_error};
use super::suspect_node::SuspectNode;
use super::throttle::Throttle;
use crate::Error;
use crate::call::is_transport;
use crate::client::Shared;

type Slot = Arc<tokio::sync::Mutex<Opening>>;

/// The result of the last attempt to open a stream.
#[derive(Default)]
struct Opening {
    stream: Option<PublishStream>,
    failed_at: Option<Instant>,
}

/// The streams, keyed by address and by whether the node may redirect instead of forwarding.
pub(super) struct StreamPool {
    shared: Arc<Shared>,
    topic: String,
    throttle: Arc<Throttle>,
    slots: Mutex<BTreeMap<(String, bool), Slot>>,
}

impl StreamPool {
    pub(super) fn new(shared: Arc<Shared>, topic: String, throttle: Arc<Throttle>) -> Self {
        Self { shared, topic, throttle, slots: Mutex::default() }
    }

    /// Returns a stream to the leader of `partition` or, if that is unknown or unreachable, to any node, which
    /// forwards. With `ask`, the cached route has proved wrong and is refreshed first.
    pub(super) async fn for_partition(&self, partition: u32, ask: bool) -> Result<PublishStream, Error> {
        let route = match ask {
            true => self.shared.lookup_again(&self.topic).await?,
            false => self.shared.route(&self.topic).await?,
        };
        let leader =
            route.leader_address(partition).filter(|address| !self.shared.channels.is_suspect(address));
        match leader {
            Some(address) => self.to(address.to_string(), true).await,
            None => self.to(self.shared.channels.any_node(), false).await,
        }
    }

    async fn to(&self, address: String, accept_redirect: bool) -> Result<PublishStream, Error> {
        let slot = self.slots.lock().entry((address.clone(), accept_redirect)).or_default().clone();
        let came_at = Instant::now();
        let mut slot = slot.lock().await;
        if let Some(stream) = slot.stream.as_ref().filter(|stream| stream.is_alive()) {
            return Ok(stream.clone());
        }
        // A fallback route is tried even if all nodes are suspect, but its waiters do not each wait for their own
        // timeout.
        let failed_meanwhile = slot.failed_at.is_some_and(|at| at > came_at);
        if (accept_redirect || failed_meanwhile) && self.shared.channels.is_suspect(&address) {
            // Another partition has just failed to open this stream.
            let why = "a concurrent attempt to open a publish stream failed".to_string();
            return Err(Error::Connect { addresses: vec![address], why });
        }
        let opened = self.open(address, accept_redirect).await;
        *slot =
            Opening { stream: opened.as_ref().ok().cloned(), failed_at: opened.is_err().then(Instant::now) };
        opened
    }

    async fn open(&self, address: String, accept_redirect: bool) -> Result<PublishStream, Error> {
        let channel = self.shared.channels.get(&address).await?;
        let open = PublishOpen { topic: self.topic.clone(), accept_redirect };
        let attempt_timeout = self.shared.config.attempt_timeout;
        let suspect_node = SuspectNode::new(Arc::clone(&self.shared), self.topic.clone(), address.clone());
        let (throttle, token_version) = (Arc::clone(&self.throttle), self.shared.channels.token_version());
        PublishStream::open(channel, suspect_node, throttle, open, attempt_timeout).await.map_err(|status| {
            if is_transport(&status) {
                self.shared.channels.suspect(&address);
            }
            self.shared.channels.retry_if_rotated(open_error(&status), token_version)
        })
    }
}
