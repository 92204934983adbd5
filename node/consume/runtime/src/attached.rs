//! A consumer's attachment to one partition: the channels for its requests and responses.

use meridian_consume_core::subscription::{Join, LeaveReason};
use meridian_model::ConsumerId;
use meridian_model::{GroupId, SubscriptionId};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use tokio::sync::mpsc;

/// Capacity of a consumer's response channel. Its credit limits the messages in those responses.
pub(crate) const RESPONSE_QUEUE_CAPACITY: usize = 4_096;

/// A request to attach a consumer to a partition.
#[derive(Clone, Debug)]
pub struct Attach {
    /// The partition's Raft group.
    pub group: GroupId,
    /// The subscription.
    pub subscription: SubscriptionId,
    /// The join request for the dispatcher.
    pub join: Join,
    /// The number that identifies the partition on the consumer's stream.
    pub source: u32,
    /// Deliver whole batches instead of single messages.
    pub batches: bool,
    /// Send only positions. The node that terminates the consumer's stream reads the messages from its
    /// [`LocalReplica`](crate::LocalReplica).
    pub places_only: bool,
}

/// Identifies one attachment of a consumer, as distinct from its earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AttachmentId {
    pub(crate) subscription: SubscriptionId,
    pub(crate) consumer: ConsumerId,
    pub(crate) number: u64,
}

/// An input to a partition's task.
#[derive(Debug)]
pub(crate) enum PartitionInput {
    Attach {
        attachment: AttachmentId,
        attach: Box<Attach>,
        responses: mpsc::Sender<Response>,
    },
    Request {
        attachment: AttachmentId,
        request: Box<Request>,
    },
    Left {
        attachment: AttachmentId,
        leaving: LeaveReason,
    },
    /// Messages of this subscription were settled without going through its dispatcher.
    SettledElsewhere(SubscriptionId),
}

impl PartitionInput {
    /// The attachment from which the input came, if any.
    pub(crate) fn attachment(&self) -> Option<AttachmentId> {
        match self {
            Self::Attach { attachment, .. }
            | Self::Request { attachment, .. }
            | Self::Left { attachment, .. } => Some(*attachment),
            Self::SettledElsewhere(_) => None,
        }
    }
}

/// Sends a consumer's requests to the partition's task.
#[derive(Clone)]
pub struct RequestSender {
    attachment: AttachmentId,
    inputs: mpsc::Sender<PartitionInput>,
}

impl RequestSender {
    /// Sends a request, waiting while the partition's queue is full. Returns `false` if the partition is no longer
    /// served here. Cancel safe: a cancelled call sends nothing.
    pub async fn send(&self, request: Request) -> bool {
        self.inputs
            .send(PartitionInput::Request { attachment: self.attachment, request: Box::new(request) })
            .await
            .is_ok()
    }

    /// Closes the attachment. The consumer's messages are redelivered at once, without counting an attempt.
    pub async fn leave(self) {
        let left = PartitionInput::Left { attachment: self.attachment, leaving: LeaveReason::Closed };
        // If the task has ended, the consumer holds nothing any more.
        let _ = self.inputs.send(left).await;
    }

    /// Reports the consumer's stream as broken. Its messages stay leased for the grace period.
    pub fn lose(&self) {
        // If the queue is full, the task notices the closed response channel by itself.
        let _ = self
            .inputs
            .try_send(PartitionInput::Left { attachment: self.attachment, leaving: LeaveReason::Lost });
    }
}

/// An attached consumer. Dropping it without [`RequestSender::leave`] reports its stream as broken.
pub struct Attached {
    sender: RequestSender,
    responses: mpsc::Receiver<Response>,
}

impl Attached {
    pub(crate) fn new(
        attachment: AttachmentId,
        inputs: mpsc::Sender<PartitionInput>,
        responses: mpsc::Receiver<Response>,
    ) -> Self {
        Self { sender: RequestSender { attachment, inputs }, responses }
    }

    /// The sender for the consumer's requests.
    pub fn sender(&self) -> &RequestSender {
        &self.sender
    }

    /// The next response, or `None` if the partition is no longer served here. Cancel safe.
    pub async fn next_response(&mut self) -> Option<Response> {
        self.responses.recv().await
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        self.sender.lose();
    }
}
