//! `Pull`, `Acknowledge` and `ModifyDeadline`: consumers of clients without streams. Each pull is a consumer of its own,
//! on the node that was asked; the ids it gives out tell where it is.

mod ack_id;
mod puller;
mod recent_acks;
mod settling;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::limits::RESPONSE_BYTES_MAX;
use meridian_model::{ConsumerId, NodeId};
use meridian_proto::v1::{ErrorReason, Failure, PulledMessage};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use self::ack_id::AckId;
pub(super) use self::ack_id::Scope;
pub(super) use self::puller::Verdict;
use self::puller::{Order, Puller};
use self::recent_acks::RecentAcks;
pub(super) use self::settling::Settling;
use super::reading::Pages;
use super::subscribing::{Consumer, Subscribing, outgoing};

/// Pulls of this node whose messages are not settled.
const PULLERS_MAX: usize = 10_000;
/// Messages of one pull.
pub(super) const MESSAGES_MAX: u32 = 1_000;
/// The longest wait.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
/// Orders and answers that may wait.
const QUEUE: usize = 64;

/// The pulls of this node whose messages are not settled.
#[derive(Clone, Default)]
pub(crate) struct Pullers {
    live: Arc<Mutex<BTreeMap<ConsumerId, mpsc::Sender<Order>>>>,
    acked: Arc<Mutex<RecentAcks>>,
}

fn unknown() -> Failure {
    let why = "the message is not held under this id: it was settled or given back, its lease ended, or its node restarted";
    Failure::new(ErrorReason::LeaseEnded, why)
}

impl Pullers {
    /// Pulls for a consumer that nobody else knows.
    pub(super) async fn pull(
        &self,
        (node, scope): (NodeId, Scope),
        consumer: Consumer,
        pages: &Pages,
        (messages_max, wait): (u32, Duration),
    ) -> Result<Vec<PulledMessage>, Status> {
        if self.live.lock().len() >= PULLERS_MAX {
            let why = "too many messages that were pulled from this node are not settled";
            return Err(Failure::new(ErrorReason::Throttled, why).into());
        }
        let id = consumer.id;
        let (requests, asked) = mpsc::channel(QUEUE);
        let (answers, answered) = outgoing(pages.clone(), QUEUE);
        let credit = (u64::from(messages_max), RESPONSE_BYTES_MAX as u64);
        let mut subscribing = Subscribing::new(consumer, credit, answers)?;
        let keeper = subscribing.keeper();
        tokio::spawn(subscribing.run(ReceiverStream::new(asked)));
        let mut puller = Puller::new((id, node, scope), requests, answered, keeper);
        let pulled = puller.pull(messages_max as usize, wait).await?;
        if !pulled.is_empty() {
            let (orders, ordered) = mpsc::channel(QUEUE);
            self.live.lock().insert(id, orders);
            let pullers = self.clone();
            tokio::spawn(async move {
                puller.serve(ordered, &pullers.acked).await;
                pullers.live.lock().remove(&id);
            });
        }
        Ok(pulled)
    }

    /// Applies a verdict to one message that was pulled here.
    async fn order(&self, verdict: Verdict, id: AckId) -> Result<(), Failure> {
        let puller = self.live.lock().get(&id.consumer).filter(|_| id.has_checksum()).cloned();
        let (outcome, answered) = oneshot::channel();
        puller.ok_or_else(unknown)?.send(Order { verdict, id, outcome }).await.map_err(|_| unknown())?;
        // A puller answers every order that it has passed on.
        answered.await.map_err(|_| unknown())?
    }
}
