//! Detects that the partitions of a silent node have a new leader.
//!
//! Dropped packets break no connection. Abandoning a slow node costs more than waiting for it, so silence only makes
//! the client ask other nodes for the leaders. A partition moves only when they name a different one.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::Error;
use crate::client::Shared;
use crate::metadata::TopicRoute;

/// How long a node may be silent with batches outstanding before other nodes are asked.
const SUSPECT_AFTER: Duration = Duration::from_millis(600);
/// The pause between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

type Asked = Option<Result<Arc<TopicRoute>, Error>>;

/// A lookup in progress, and the start of the silence that caused it.
struct Lookup {
    quiet_since: Instant,
    answer: JoinHandle<Asked>,
}

/// Watches one node for silence.
pub(super) struct SuspectNode {
    shared: Arc<Shared>,
    topic: String,
    address: String,
    /// Runs as its own task: partitions wait for each other's lookups, so it must progress even when it is not polled.
    asking: Option<Lookup>,
    asked: Option<Instant>,
}

impl SuspectNode {
    pub(super) fn new(shared: Arc<Shared>, topic: String, address: String) -> Self {
        Self { shared, topic, address, asking: None, asked: None }
    }

    /// The address of the watched node.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the topic's route according to other nodes, once the node has been silent too long since `quiet_since`.
    /// Cancellation safe.
    pub(super) async fn route_from_others(&mut self, quiet_since: Instant) -> Arc<TopicRoute> {
        loop {
            // If the node has responded since the lookup began, its result is stale.
            if let Some(asking) = self.asking.as_mut().filter(|asking| asking.quiet_since == quiet_since) {
                let answer = (&mut asking.answer).await;
                (self.asking, self.asked) = (None, Some(Instant::now()));
                if let Ok(Some(Ok(route))) = answer {
                    return route;
                }
            }
            let again = self.asked.map_or(quiet_since, |asked| asked + LOOKUP_INTERVAL);
            tokio::time::sleep_until(again.max(quiet_since + SUSPECT_AFTER)).await;
            self.suspect();
            let (shared, topic) = (Arc::clone(&self.shared), self.topic.clone());
            let answer = tokio::spawn(async move {
                tokio::time::timeout(LOOKUP_TIMEOUT, shared.lookup_again(&topic)).await.ok()
            });
            self.asking = Some(Lookup { quiet_since, answer });
        }
    }

    /// Whether the node was recently suspected and has not been reached since.
    pub(super) fn is_suspect(&self) -> bool {
        self.shared.channels.is_suspect(&self.address)
    }

    /// Marks the node as unresponsive, so that others are preferred for a while.
    pub(super) fn suspect(&self) {
        self.shared.channels.suspect(&self.address);
    }
}
