//! One attachment of a consumer to a partition: finds the leader once, then relays until the channel closes.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::routing::Leader;
use meridian_cluster::routing::Routing;
use meridian_consume_runtime::DispatchRuntime;
use meridian_model::{NodeId, TopicName};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_raft::transport::Links;
use tokio::sync::mpsc;

use super::channel::{AttachSpec, Channel};

/// Silence after which a leader's node is considered gone. A live leader sends several heartbeats in this time, and a
/// dead one's partitions have new leaders by then. The connection takes longer to notice.
const GONE_AFTER: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A command from the session to an attachment.
pub(super) enum AttachmentCommand {
    Forward(Box<Request>),
    /// The consumer leaves permanently. Without this command it counts as lost, and its messages stay reserved for it.
    Leave,
}

/// An event from an attachment to the session.
pub(super) enum AttachmentEvent {
    Attached(mpsc::UnboundedSender<AttachmentCommand>),
    Response(Box<Response>),
    /// The attachment failed or ended, and should be retried. `read_failed` is set if messages could not be read from
    /// the local replica.
    Ended {
        read_failed: bool,
    },
}

/// An attachment's event, tagged with its source number and generation.
pub(super) struct SourceEvent {
    pub(super) source: u32,
    pub(super) generation: u64,
    pub(super) event: AttachmentEvent,
}

/// The node's components through which consumers reach partition leaders.
#[derive(Clone)]
pub struct PartitionChannels {
    /// Finds partition leaders.
    pub routing: Arc<Routing>,
    /// The dispatchers of the partitions led here.
    pub dispatch: Arc<DispatchRuntime>,
    /// Connections to the other nodes.
    pub links: Arc<Links>,
}

pub(super) struct Attachment {
    pub(super) channels: PartitionChannels,
    pub(super) topic: TopicName,
    pub(super) partition: u32,
    pub(super) spec: AttachSpec,
    pub(super) generation: u64,
    /// Whether messages may be read from a local replica.
    pub(super) reads: bool,
    pub(super) events: mpsc::Sender<SourceEvent>,
}

impl Attachment {
    /// Runs until the leader is unreachable or deposed, or the consumer has gone.
    pub(super) async fn run(self) {
        let mut read_failed = false;
        if let Some(channel) = self.find().await {
            // The limit on pending requests bounds this queue. The session must never block on one partition.
            let (requests, asked) = mpsc::unbounded_channel();
            if self.report(AttachmentEvent::Attached(requests)).await {
                read_failed = self.relay(channel, asked).await;
            }
        }
        self.report(AttachmentEvent::Ended { read_failed }).await;
    }

    fn is_gone(&self, node: NodeId) -> bool {
        let failure_detector = &self.channels.routing.failure_detector;
        failure_detector.is_lost(node) && !failure_detector.is_there(node, GONE_AFTER)
    }

    async fn report(&self, event: AttachmentEvent) -> bool {
        self.events
            .send(SourceEvent { source: self.spec.source, generation: self.generation, event })
            .await
            .is_ok()
    }

    async fn find(&self) -> Option<Channel> {
        let PartitionChannels { routing, dispatch, links } = &self.channels;
        let placement = routing.placement(&self.topic, self.partition).ok()?;
        match routing.leader_of(&placement) {
            Leader::Here => Some(Channel::local(dispatch, self.spec.clone())),
            Leader::Elsewhere(node) => {
                let replica = if self.reads { dispatch.local_replica(placement.group) } else { None };
                let channel = Channel::remote(links, node, &self.spec, replica).await;
                if channel.is_none() {
                    routing.failed(placement.group, node);
                }
                channel
            }
            Leader::Unknown => None,
        }
    }

    /// Returns whether the attachment ended because a read from the local replica failed.
    async fn relay(
        &self,
        mut channel: Channel,
        mut asked: mpsc::UnboundedReceiver<AttachmentCommand>,
    ) -> bool {
        let (mut answered, mut look) = (false, tokio::time::interval(POLL_INTERVAL));
        loop {
            tokio::select! {
                answer = channel.answer() => match answer {
                    Some(answer) => {
                        answered = true;
                        if !self.report(AttachmentEvent::Response(Box::new(answer))).await {
                            leave_if_requested(channel, asked).await;
                            return false;
                        }
                    }
                    None => break,
                },
                request = asked.recv() => match request {
                    Some(AttachmentCommand::Forward(request)) => if !channel.send(*request).await {
                        break;
                    },
                    Some(AttachmentCommand::Leave) => {
                        channel.leave().await;
                        return false;
                    }
                    None => return false,
                },
                _ = look.tick() => if channel.node().is_some_and(|node| self.is_gone(node)) {
                    break;
                },
            }
        }
        let read_failed = channel.has_read_failed();
        if !answered
            && !read_failed
            && let Some(node) = channel.node()
        {
            // The channel closed without a response, so that node is probably not the leader.
            self.channels.routing.failed(self.spec.group, node);
        }
        read_failed
    }
}

/// After the session has ended, forwards a `Leave` command that may still be queued.
async fn leave_if_requested(channel: Channel, mut asked: mpsc::UnboundedReceiver<AttachmentCommand>) {
    while let Ok(last) = asked.try_recv() {
        if let AttachmentCommand::Leave = last {
            return channel.leave().await;
        }
    }
}
