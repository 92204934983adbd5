//! Forwards the batches of one publish stream to their leaders, in the client's order within each partition.
//!
//! A single task routes all batches, so that none overtakes its predecessor. Relays return redirected batches to that
//! task. While a node has a batch of a partition that it may still redirect, later batches of the partition go to the
//! same node.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_api::AppendPermit;
use meridian_cluster::forward::{Forwarder, moved, unreachable};
use meridian_cluster::routing::Routing;
use meridian_model::{GroupId, NodeId};
use meridian_proto::v1::PublishBatch;
use tokio::sync::mpsc;

use crate::relay::{ForwardedBatch, Relay, RelayOutcome, RelayReport, ResponseSender, fail};

/// Maximum batches queued for one leader.
const QUEUE_MAX: usize = 64;

/// The node to which a partition's batches go while it has `batches` of them that it may still redirect.
struct Route {
    node: NodeId,
    batches: usize,
}

/// The relays of one publish stream, owned by that stream's task.
pub(crate) struct ForwardedStream {
    forwarder: Arc<Forwarder>,
    routing: Arc<Routing>,
    topic: String,
    answers: ResponseSender,
    relays: BTreeMap<NodeId, mpsc::Sender<ForwardedBatch>>,
    routes: BTreeMap<u32, Route>,
    in_flight: usize,
    /// Holds at most one item per in-flight batch, so the byte budget of those batches bounds it.
    returns: (mpsc::UnboundedSender<RelayReport>, mpsc::UnboundedReceiver<RelayReport>),
}

impl ForwardedStream {
    pub(crate) fn new(
        forwarder: Arc<Forwarder>,
        routing: Arc<Routing>,
        topic: String,
        answers: ResponseSender,
    ) -> Self {
        let (relays, routes) = (BTreeMap::new(), BTreeMap::new());
        Self {
            forwarder,
            routing,
            topic,
            answers,
            relays,
            routes,
            in_flight: 0,
            returns: mpsc::unbounded_channel(),
        }
    }

    /// Forwards a batch; its response goes to the client's stream. Waits while the leader's queue is full.
    pub(crate) async fn send(
        &mut self,
        (group, node): (GroupId, NodeId),
        batch: PublishBatch,
        share: AppendPermit,
    ) {
        let route = self.routes.entry(batch.partition).or_insert(Route { node, batches: 0 });
        route.batches += 1;
        self.in_flight += 1;
        let node = route.node;
        self.pass(node, ForwardedBatch { group, batch, _share: share, redirected: false }).await;
    }

    async fn pass(&mut self, node: NodeId, pending: ForwardedBatch) {
        let group = pending.group;
        // The cached relay may have ended during an earlier leadership of the node. If so, start a new one.
        let Err(mpsc::error::SendError(pending)) = self.relay(node, group).send(pending).await else {
            return;
        };
        self.relays.remove(&node);
        let Err(mpsc::error::SendError(pending)) = self.relay(node, group).send(pending).await else {
            return;
        };
        self.relays.remove(&node);
        fail(&self.answers, &self.topic, &pending.batch, unreachable(node)).await;
        let _ = self.returns.0.send(pending.returned(node, RelayOutcome::Lost));
    }

    fn relay(&mut self, node: NodeId, group: GroupId) -> &mpsc::Sender<ForwardedBatch> {
        self.relays.entry(node).or_insert_with(|| {
            let (batches, queue) = mpsc::channel(QUEUE_MAX);
            let relay = Relay {
                forwarder: Arc::clone(&self.forwarder),
                routing: Arc::clone(&self.routing),
                node,
                first: group,
                topic: self.topic.clone(),
                answers: self.answers.clone(),
                returns: self.returns.0.clone(),
                unanswered: BTreeMap::new(),
            };
            tokio::spawn(relay.run(queue));
            batches
        })
    }

    /// Waits for the next report from a relay, to be passed to [`ForwardedStream::handle_report`]. Cancel safe.
    pub(crate) async fn returned(&mut self) -> RelayReport {
        match self.returns.1.recv().await {
            Some(returned) => returned,
            // Unreachable: `self` also holds the sender.
            None => std::future::pending().await,
        }
    }

    /// Completes or redirects the batch that a relay has reported on.
    pub(crate) async fn handle_report(&mut self, returned: RelayReport) {
        let RelayReport { partition, group, node, redirected, outcome } = returned;
        match outcome {
            RelayOutcome::Answered => self.in_flight -= 1,
            RelayOutcome::Lost => {
                self.routing.failed(group, node);
                self.in_flight -= 1;
            }
            RelayOutcome::Redirected(leader, pending) if leader == self.routing.own => {
                fail(&self.answers, &self.topic, &pending.batch, moved()).await;
                self.in_flight -= 1;
            }
            RelayOutcome::Redirected(leader, pending) => {
                self.routing.set_leader_hint(group, leader);
                // Queue the batch at the new leader before releasing the route, so that no later batch overtakes it.
                self.pass(leader, pending).await;
            }
        }
        if !redirected && let Some(route) = self.routes.get_mut(&partition) {
            route.batches -= 1;
            if route.batches == 0 {
                self.routes.remove(&partition);
            }
        }
    }

    /// Called after the client's last batch. Waits until every batch has a response or the client has disconnected.
    pub(crate) async fn finish(mut self) {
        while self.in_flight > 0 {
            let answers = self.answers.clone();
            tokio::select! {
                returned = self.returned() => self.handle_report(returned).await,
                () = answers.closed() => return,
            }
        }
    }
}
