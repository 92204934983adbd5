//! Implements `Pull`, `Acknowledge` and `ModifyDeadline` for clients that do not use streams.
//!
//! Each pull is a separate consumer on the node that received it. Its ack ids identify that node and consumer.

mod ack_id;
mod owner;
mod puller;
mod recent_acks;
mod settling;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::limits::RESPONSE_BYTES_MAX;
use meridian_model::{ConsumerId, NodeId};
use meridian_proto::v1::{ErrorReason, Failure, PulledMessage};
use meridian_publish::TenantBudget;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use self::ack_id::AckId;
pub(super) use self::ack_id::Scope;
pub(super) use self::owner::principal_of;
pub(super) use self::puller::Verdict;
use self::puller::{Operation, Puller};
use self::recent_acks::RecentAcks;
pub(super) use self::settling::SettleCall;
use crate::reading::ReadBudget;
use crate::session::{Consumer, ConsumerSession, outgoing};

/// Maximum number of pulls with unsettled messages on one node.
const PULLERS_MAX: usize = 10_000;
/// Maximum number of messages per pull.
pub(super) const MESSAGES_MAX: u32 = 1_000;
/// Maximum time that a pull waits for messages.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(30);
/// Capacity of a puller's request and response queues.
const QUEUE: usize = 64;

/// This node's pulls that have unsettled messages.
#[derive(Clone)]
pub struct Pullers {
    live: Arc<Mutex<BTreeMap<ConsumerId, LivePull>>>,
    acked: Arc<Mutex<RecentAcks>>,
    /// Divides `PULLERS_MAX` among tenants. It also counts the pulls that wait for messages.
    tenants: Arc<TenantBudget>,
}

impl Default for Pullers {
    fn default() -> Self {
        Self { live: Arc::default(), acked: Arc::default(), tenants: TenantBudget::new(PULLERS_MAX) }
    }
}

#[derive(Clone)]
struct LivePull {
    operations: mpsc::Sender<Operation>,
    /// The principal that pulled. `None` without authentication.
    owner: Option<Arc<str>>,
}

fn unknown() -> Failure {
    let why = "the ack id is no longer valid: the message was settled or released, its lease ended, or its \
               node restarted";
    Failure::new(ErrorReason::LeaseEnded, why)
}

impl Pullers {
    /// Runs one pull with a newly created consumer.
    pub(super) async fn pull(
        &self,
        (node, scope): (NodeId, Scope),
        (consumer, owner): (Consumer, Option<Arc<str>>),
        read_budget: &ReadBudget,
        (messages_max, wait): (u32, Duration),
    ) -> Result<Vec<PulledMessage>, Status> {
        let tenant: Arc<str> = consumer.topics.tenant().into();
        let permit = consumer.quotas.uses_tenancy().then(|| self.tenants.try_take(&tenant, 1));
        if matches!(permit, Some(None)) || self.live.lock().len() >= PULLERS_MAX {
            let name = &consumer.subscription;
            let why = format!(
                "cannot pull from subscription {name:?}: {node} has too many pulls with unsettled messages"
            );
            return Err(Failure::new(ErrorReason::Throttled, why).into());
        }
        let id = consumer.id;
        let (requests, asked) = mpsc::channel(QUEUE);
        let (answers, answered) = outgoing(read_budget.of(&tenant), QUEUE);
        let credit = (u64::from(messages_max), RESPONSE_BYTES_MAX as u64);
        let mut session = ConsumerSession::new(consumer, credit, answers)?;
        let reconciler = session.reconciler(wait);
        tokio::spawn(session.run(ReceiverStream::new(asked)));
        let mut puller = Puller::new((id, node, scope), requests, answered, reconciler);
        let pulled = puller.pull(messages_max as usize, wait).await?;
        if !pulled.is_empty() {
            let (operations, queued) = mpsc::channel(QUEUE);
            self.live.lock().insert(id, LivePull { operations, owner });
            let pullers = self.clone();
            tokio::spawn(async move {
                puller.serve(queued, &pullers.acked).await;
                pullers.live.lock().remove(&id);
                drop(permit);
            });
        }
        Ok(pulled)
    }

    /// Applies a verdict to one message that was pulled here, by the same principal if the pull had one.
    async fn apply(&self, verdict: Verdict, id: AckId, principal: Option<&str>) -> Result<(), Failure> {
        let puller = self.live.lock().get(&id.consumer).filter(|_| id.has_checksum()).cloned();
        let LivePull { operations, owner } = puller.ok_or_else(unknown)?;
        if owner.is_some() && owner.as_deref() != principal {
            let why = "the ack id is valid only for the principal that pulled the message";
            return Err(Failure::new(ErrorReason::PermissionDenied, why));
        }
        let (outcome, answered) = oneshot::channel();
        operations.send(Operation { verdict, id, outcome }).await.map_err(|_| unknown())?;
        // A puller answers every operation that it has forwarded.
        answered.await.map_err(|_| unknown())?
    }
}
