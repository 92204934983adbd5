//! Detects failed peers from the time of their last frame and the state of their streams.
//!
//! A node that was heard from is *lost* when its last incoming stream has ended or it has been silent for too long. A
//! node that leads any group sends several frames in that time, if only keepalives. A lost node only lets replicas
//! campaign early, so a mistake is safe: voters that still hear the leader refuse.
//!
//! A node's process is *gone* when its streams have ended and its host refuses connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The liveness of every node that this node has heard from.
pub struct FailureDetector {
    silence_max: Duration,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    hung_up: Notify,
    returned: Notify,
}

struct Peer {
    heard: Instant,
    streams: usize,
    /// Its last stream has ended, and it was not heard from since.
    hung_up: bool,
    /// Its host refused a connection, and it was not heard from since.
    refused: bool,
}

impl Peer {
    fn is_lost(&self, silence_max: Duration) -> bool {
        self.hung_up || self.heard.elapsed() >= silence_max
    }

    fn is_gone(&self) -> bool {
        self.hung_up && self.refused
    }
}

/// A guard that counts one open stream from a node.
pub(crate) struct OpenStream {
    failure_detector: Arc<FailureDetector>,
    node: NodeId,
}

impl FailureDetector {
    /// A detector that knows no node yet. A node that is silent for `silence_max` is lost.
    pub fn new(silence_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            silence_max,
            peers: Mutex::default(),
            hung_up: Notify::new(),
            returned: Notify::new(),
        })
    }

    /// Records a frame from a node.
    pub fn heard(&self, node: NodeId) {
        let mut peers = self.peers.lock();
        let heard = Instant::now();
        let peer = peers.entry(node).or_insert(Peer { heard, streams: 0, hung_up: false, refused: false });
        if peer.hung_up {
            self.returned.notify_waiters();
        }
        (peer.heard, peer.hung_up, peer.refused) = (heard, false, false);
    }

    /// Records that a node opened a stream, which ends when the guard is dropped.
    pub(crate) fn opened(self: &Arc<Self>, node: NodeId) -> OpenStream {
        self.heard(node);
        if let Some(peer) = self.peers.lock().get_mut(&node) {
            peer.streams += 1;
        }
        OpenStream { failure_detector: Arc::clone(self), node }
    }

    /// Records that a node's host refused a connection.
    pub(crate) fn refused(&self, node: NodeId) {
        let mut peers = self.peers.lock();
        let Some(peer) = peers.get_mut(&node) else { return };
        let was_gone = peer.is_gone();
        // An earlier frame may have been processed after its last stream ended, which cleared the flag.
        peer.hung_up |= peer.streams == 0;
        peer.refused = true;
        // Hundreds of groups may be refused; notify only once.
        if peer.is_gone() && !was_gone {
            self.hung_up.notify_one();
        }
    }

    /// Whether a node was heard from once and is lost now.
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.peers.lock().get(&node).is_some_and(|peer| peer.is_lost(self.silence_max))
    }

    /// Whether a node has not disconnected and was heard from within `silence`.
    pub fn is_there(&self, node: NodeId, silence: Duration) -> bool {
        self.peers.lock().get(&node).is_some_and(|peer| !peer.is_lost(silence))
    }

    /// When a node was last heard from, unless it has disconnected.
    pub fn heard_at(&self, node: NodeId) -> Option<Instant> {
        self.peers.lock().get(&node).filter(|peer| !peer.hung_up).map(|peer| peer.heard)
    }

    /// All nodes that are lost.
    pub fn lost(&self) -> BTreeSet<NodeId> {
        let peers = self.peers.lock();
        peers.iter().filter(|(_, peer)| peer.is_lost(self.silence_max)).map(|(node, _)| *node).collect()
    }

    /// Whether a node was heard from once and its process no longer runs.
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.peers.lock().get(&node).is_some_and(Peer::is_gone)
    }

    /// Waits up to `within` while a node is disconnected, because nothing sent to it would arrive. Cancel safe.
    pub(crate) async fn returned(&self, node: NodeId, within: Duration) {
        let returned = async {
            loop {
                let returned = self.returned.notified();
                if !self.peers.lock().get(&node).is_some_and(|peer| peer.hung_up) {
                    return;
                }
                returned.await;
            }
        };
        // After the timeout the caller tries the node anyway.
        let _ = tokio::time::timeout(within, returned).await;
    }

    /// Waits until a node closes a stream or its process is found to be gone. Cancel safe.
    pub(crate) async fn wait_for_disconnect(&self) {
        self.hung_up.notified().await;
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        if let Some(peer) = self.failure_detector.peers.lock().get_mut(&self.node) {
            peer.streams -= 1;
            peer.hung_up |= peer.streams == 0;
        }
        self.failure_detector.hung_up.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const PEER: NodeId = NodeId(2);
    const SILENCE: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn silent_node_is_lost_until_its_next_frame() {
        let failure_detector = FailureDetector::new(SILENCE);
        failure_detector.heard(PEER);
        tokio::time::advance(SILENCE - Duration::from_millis(1)).await;
        assert!(!failure_detector.is_lost(PEER));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(failure_detector.is_lost(PEER));
        failure_detector.heard(PEER);
        assert!(!failure_detector.is_lost(PEER));
    }

    #[tokio::test(start_paused = true)]
    async fn node_is_lost_when_its_last_stream_ends() {
        let failure_detector = FailureDetector::new(SILENCE);
        let (bulk, urgent) = (failure_detector.opened(PEER), failure_detector.opened(PEER));
        drop(bulk);
        assert!(!failure_detector.is_lost(PEER));
        drop(urgent);
        failure_detector.wait_for_disconnect().await;
        assert_eq!(failure_detector.lost(), BTreeSet::from([PEER]));
    }

    #[tokio::test(start_paused = true)]
    async fn process_is_gone_after_disconnect_and_refusal() {
        let failure_detector = FailureDetector::new(SILENCE);
        failure_detector.refused(PEER);
        assert!(!failure_detector.is_gone(PEER), "it may not have begun yet");
        let stream = failure_detector.opened(PEER);
        failure_detector.refused(PEER);
        assert!(!failure_detector.is_gone(PEER), "it speaks: something between refuses");
        drop(stream);
        assert!(failure_detector.is_gone(PEER) && failure_detector.is_lost(PEER));
        failure_detector.wait_for_disconnect().await;
        failure_detector.heard(PEER);
        assert!(!failure_detector.is_gone(PEER), "it is back, or its last word came late");
        failure_detector.refused(PEER);
        assert!(failure_detector.is_gone(PEER), "it was the last word");
        failure_detector.wait_for_disconnect().await;
        failure_detector.refused(PEER);
        assert!(failure_detector.wait_for_disconnect().now_or_never().is_none(), "that is known");
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_reconnect_ends_on_return_or_timeout() {
        let (failure_detector, begun) = (FailureDetector::new(SILENCE), Instant::now());
        let stream = failure_detector.opened(PEER);
        failure_detector.returned(PEER, SILENCE).await;
        assert_eq!(begun.elapsed(), Duration::ZERO, "it is there");
        drop(stream);
        failure_detector.returned(PEER, SILENCE).await;
        assert_eq!(begun.elapsed(), SILENCE);
        let back = async {
            tokio::time::sleep(SILENCE / 2).await;
            failure_detector.heard(PEER);
        };
        tokio::join!(failure_detector.returned(PEER, SILENCE), back);
        assert_eq!(begun.elapsed(), SILENCE * 3 / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_node_is_not_lost() {
        let failure_detector = FailureDetector::new(SILENCE);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(!failure_detector.is_lost(PEER) && failure_detector.lost().is_empty());
    }
}
