//! Applies a tenant's quotas and its part of the node to the batches of a topic.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_model::limits::BATCH_BYTES_MAX;
use meridian_model::{Batch, TopicName};
use meridian_proto::v1::{ErrorReason, Failure, PublishThrottled};
use meridian_quota::{Cost, Direction, Meter, Quotas, Slot, Throttle};
use parking_lot::Mutex;

use crate::scheduler::{Scheduler, Turn};
use crate::tenant_budget::{TenantBudget, TenantPermit};

/// The bounds of the retry delay for a batch that a rate quota has no room for, in milliseconds. The upper one is below
/// the second that a token bucket holds, so that the tenant loses nothing of its rate.
const RETRY_MS_MIN: u64 = 100;
const RETRY_MS_MAX: u64 = 500;

/// The quotas, the fair queue and the per-tenant budgets of one node.
pub struct Enforcement {
    /// The node's quota runtime.
    pub quotas: Arc<Quotas>,
    /// The node's fair queue.
    pub scheduler: Arc<Scheduler>,
    /// Mirrors the budget of [`crate::Admission`].
    in_flight: Arc<TenantBudget>,
    /// The part of that budget which batches may hold while they wait.
    waiting: Arc<TenantBudget>,
    /// The part of the receive budget which forwarded batches may hold.
    forwarded: Arc<TenantBudget>,
}

impl Enforcement {
    /// Takes the node's `limits.inflight_bytes` and `limits.receiving_bytes`. Batches that wait here or at another
    /// leader may hold half of each, so that throttled topics leave room for the others.
    pub fn new(quotas: Arc<Quotas>, inflight_bytes: usize, receiving_bytes: usize) -> Self {
        let half = |bytes: usize| TenantBudget::new((bytes / 2).max(2 * BATCH_BYTES_MAX));
        Self {
            quotas,
            scheduler: Scheduler::new(false),
            in_flight: TenantBudget::new(inflight_bytes),
            waiting: half(inflight_bytes),
            forwarded: half(receiving_bytes),
        }
    }

    /// Plants a fault for the checkers: the fair queue ignores tenants.
    pub fn with_fifo_scheduler(self) -> Self {
        Self { scheduler: Scheduler::new(true), ..self }
    }

    /// Creates the limiter for one stream or call.
    pub(crate) fn limiter(self: &Arc<Self>, topic: &TopicName) -> Arc<Limiter> {
        Arc::new(Limiter {
            node: Arc::clone(self),
            tenant: topic.tenant().into(),
            meter: self.quotas.meter(topic),
            producer: Mutex::new(None),
            throttle: Mutex::new(None),
        })
    }
}

/// Completes when a batch may be appended, with the turn to hold until the append completes.
pub(crate) type Clearance = BoxFuture<'static, Result<Option<Turn>, Failure>>;

/// The limits on one stream or call.
pub(crate) struct Limiter {
    node: Arc<Enforcement>,
    tenant: Arc<str>,
    pub(crate) meter: Meter,
    /// The slot of the latest batch's producer. Released slots linger, which covers producers that take turns.
    producer: Mutex<Option<Slot>>,
    /// The rate that delayed the latest batch.
    throttle: Mutex<Option<Throttle>>,
}

impl Limiter {
    /// Takes `bytes` of the tenant's part of the in-flight budget.
    pub(crate) fn hold_in_flight(&self, bytes: usize) -> Option<TenantPermit> {
        self.node.in_flight.try_take(&self.tenant, bytes)
    }

    /// Takes `bytes` of the tenant's part of the budget for waiting batches.
    pub(crate) fn hold_waiting(&self, bytes: usize) -> Option<TenantPermit> {
        self.node.waiting.try_take(&self.tenant, bytes)
    }

    /// Takes `bytes` of the tenant's part of the budget for forwarded batches.
    pub(crate) fn hold_forwarded(&self, bytes: usize) -> Option<TenantPermit> {
        self.node.forwarded.try_take(&self.tenant, bytes)
    }

    /// Takes the producer's slot, charges the rates, reserves space and waits for a turn. The space is reserved after
    /// the long wait, so that it is judged by a recent report. Dropping the future gives up its place in every queue.
    pub(crate) fn clear(self: &Arc<Self>, batch: &Batch) -> Clearance {
        let (limiter, producer) = (Arc::clone(self), batch.header().producer);
        let cost = Cost { bytes: batch.bytes().len() as u64, messages: u64::from(batch.header().count) };
        Box::pin(async move {
            let slot = limiter.meter.producer(producer).await;
            // A refusal releases the previous slot too, or a producer that has taken a new id would wait for itself.
            *limiter.producer.lock() = None;
            let slot = slot?;
            *limiter.producer.lock() = slot;
            let throttle = limiter.meter.try_charge(Direction::Publish, cost).err();
            let must_wait = throttle.is_some();
            *limiter.throttle.lock() = throttle;
            if must_wait {
                limiter.meter.charge(Direction::Publish, cost).await;
            }
            limiter.meter.reserve_space(cost.bytes).await?;
            let weight = limiter.node.quotas.weight(&limiter.tenant);
            Ok(limiter.node.scheduler.turn(&limiter.tenant, weight, cost.bytes).await)
        })
    }

    /// The notice for a client that has waited for `delay`, if a rate delayed the latest batch.
    pub(crate) fn notice(&self, delay: Duration) -> Option<PublishThrottled> {
        self.throttle.lock().as_ref().map(|throttle| PublishThrottled {
            quota: throttle.key.kind.to_string(),
            resource: throttle.key.resource.to_string(),
            limit: throttle.limit,
            delay_ms: delay.as_millis() as u64,
        })
    }

    /// The retryable failure for a batch that cannot wait, or wait any longer. It names the quota, if there is one.
    pub(crate) fn refusal(&self) -> Failure {
        let Some(Throttle { key, limit, wait }) = self.throttle.lock().clone() else {
            let why = format!("tenant {} has too many batches waiting on this node; try again", self.tenant);
            return Failure::new(ErrorReason::Throttled, why);
        };
        let why = format!("{key}, {limit} per second, has no room for this batch now; try again");
        let failure = Failure::new(ErrorReason::Throttled, why).with("quota", key.kind);
        let retry_after_ms = (wait.as_millis() as u64).clamp(RETRY_MS_MIN, RETRY_MS_MAX);
        Failure { retry_after_ms, ..failure.with("resource", &key.resource).with("limit", limit) }
    }
}
