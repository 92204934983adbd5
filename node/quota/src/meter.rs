//! The handle through which requests on one topic are charged to its quotas.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_model::quota::{QuotaKey, QuotaKind};
use meridian_model::{ProducerId, TopicName};
use meridian_proto::v1::{ErrorReason, Failure};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use crate::ledger::{Ledger, SlotUse, Waiter};
use crate::protocol::SlotId;
use crate::quotas::Quotas;

/// How long a request waits for the coordinator's decision. It outlasts a new coordinator's wait for a dead node.
const DECISION_MAX: Duration = Duration::from_secs(4);

/// Which rates a batch counts toward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From a producer.
    Publish,
    /// To a reader or consumer.
    Deliver,
}

/// The size of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Its bytes.
    pub bytes: u64,
    /// Its messages.
    pub messages: u64,
}

/// Why a batch has to wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Throttle {
    /// The rate that delays it longest.
    pub key: QuotaKey,
    /// That rate's limit, per second.
    pub limit: u64,
    /// An estimate of the wait, including the batches ahead of it. At most an hour.
    pub wait: Duration,
}

/// A producer's or connection's place under its quotas. Dropping it releases the place.
#[derive(Debug)]
pub struct Slot {
    uses: Vec<SlotUse>,
    /// Notified if the release should be reported at once.
    reporter: Option<Arc<Notify>>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        // The other owner is the ledger.
        let is_last = self.uses.iter().any(|slot_use| Arc::strong_count(slot_use) == 2);
        self.uses.clear();
        if let Some(reporter) = self.reporter.as_ref().filter(|_| is_last) {
            reporter.notify_one();
        }
    }
}

/// Charges requests to the quotas of a topic, its namespace and its tenant. It follows changes of the quotas.
#[derive(Clone)]
pub struct Meter {
    quotas: Arc<Quotas>,
    topic: TopicName,
    ledger: OnceLock<Arc<Mutex<Ledger>>>,
}

/// Withdraws a waiter when its future is dropped.
struct Waiting<'a> {
    ledger: &'a Mutex<Ledger>,
    topic: &'a TopicName,
    waiter: Waiter,
}

impl<'a> Waiting<'a> {
    /// Returns `None` if the batch was admitted at once.
    fn start(
        ledger: &'a Mutex<Ledger>,
        topic: &'a TopicName,
        direction: Direction,
        cost: Cost,
    ) -> Option<Self> {
        let mut locked = ledger.lock();
        match locked.admit(topic, direction, cost, Instant::now()) {
            true => None,
            false => Some(Self { ledger, topic, waiter: locked.waiter(direction, cost) }),
        }
    }

    fn poll(&mut self) -> Option<Duration> {
        self.ledger.lock().poll(self.topic, &mut self.waiter, Instant::now())
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.ledger.lock().withdraw(self.topic, &mut self.waiter, Instant::now());
    }
}

impl Meter {
    pub(crate) fn new(quotas: Arc<Quotas>, topic: TopicName) -> Self {
        Self { quotas, topic, ledger: OnceLock::new() }
    }

    /// The tenant's ledger, or `None` while the cluster has no quota.
    fn ledger(&self) -> Option<&Mutex<Ledger>> {
        self.quotas.is_enabled().then(|| &**self.ledger.get_or_init(|| self.quotas.ledger(&self.topic)))
    }

    /// Like [`Self::ledger`], but creates none for a tenant without quotas, which need not even exist.
    fn ledger_if_limited(&self) -> Option<&Mutex<Ledger>> {
        match self.ledger.get().is_some() || self.quotas.has_limits(self.topic.tenant()) {
            true => self.ledger(),
            false => None,
        }
    }

    /// Charges all rates, or none if one of them would delay the batch. It never overtakes a batch that waits for one
    /// of the same limits.
    ///
    /// A batch of more than about one second of this node's share only ever passes [`Self::charge`].
    pub fn try_charge(&self, direction: Direction, cost: Cost) -> Result<(), Throttle> {
        let Some(ledger) = self.ledger() else { return Ok(()) };
        let mut ledger = ledger.lock();
        match ledger.admit(&self.topic, direction, cost, Instant::now()) {
            true => Ok(()),
            false => ledger.throttle(&self.topic, direction, cost).map_or(Ok(()), Err),
        }
    }

    /// Waits, in FIFO order, until all rates cover the batch, and charges them.
    ///
    /// Cancel safe: a dropped future has been charged nothing. It does lose its place, and what had accumulated for it
    /// beyond a bucket's capacity, so keep one future for as long as the batch waits.
    pub async fn charge(&self, direction: Direction, cost: Cost) {
        let Some(ledger) = self.ledger() else { return };
        let Some(mut waiting) = Waiting::start(ledger, &self.topic, direction, cost) else { return };
        while let Some(sleep) = waiting.poll() {
            // Being woken and timing out both mean: look again.
            let _ = timeout(sleep, waiting.waiter.wake().notified()).await;
        }
    }

    /// The lowest limits on bytes and on messages per second.
    pub fn rate(&self, direction: Direction) -> (Option<u64>, Option<u64>) {
        self.ledger_if_limited().map_or((None, None), |ledger| ledger.lock().rates(&self.topic, direction))
    }

    /// Counts `bytes` toward the storage and backlog limits. Call it right before the append: the bytes count as
    /// pending for under a second, and then only as far as they are stored. Cancel safe.
    ///
    /// Fails with `QUOTA_EXCEEDED` if they do not fit, and with `UNAVAILABLE` if this node has no allowance left and
    /// gets none within four seconds.
    pub async fn reserve_space(&self, bytes: u64) -> Result<(), Failure> {
        let Some(ledger) = self.ledger_if_limited() else { return Ok(()) };
        self.decided("storage and backlog", || ledger.lock().reserve(&self.topic, bytes, Instant::now()))
            .await
    }

    /// Takes a producer slot. An id counts once in the region, and for about 3 s after its last slot is dropped.
    /// Returns `None`, without waiting, if there is no such quota. Cancel safe.
    ///
    /// Fails with `QUOTA_EXCEEDED` if all slots are taken, and with `UNAVAILABLE` without a decision in four seconds.
    pub async fn producer(&self, id: ProducerId) -> Result<Option<Slot>, Failure> {
        self.slot(QuotaKind::Producers, id.0).await
    }

    /// Like [`Self::producer`], for a connection whose `id` is unique on this node. It is released without a delay.
    pub async fn connection(&self, id: u64) -> Result<Option<Slot>, Failure> {
        let id = (u128::from(self.quotas.own.0) << 64) | u128::from(id);
        self.slot(QuotaKind::Connections, id.to_be_bytes()).await
    }

    async fn slot(&self, kind: QuotaKind, id: SlotId) -> Result<Option<Slot>, Failure> {
        let Some(ledger) = self.ledger_if_limited() else { return Ok(None) };
        let mut uses = Vec::new();
        let attempt = || ledger.lock().acquire(&self.topic, (kind, id), &mut uses, Instant::now());
        self.decided(kind.name(), attempt).await?;
        if uses.is_empty() {
            return Ok(None);
        }
        let reporter = (kind == QuotaKind::Connections).then(|| Arc::clone(&self.quotas.reporter));
        Ok(Some(Slot { uses, reporter }))
    }

    /// Repeats `attempt` after each response from the coordinator until it returns true or fails.
    async fn decided(
        &self,
        quotas: &str,
        mut attempt: impl FnMut() -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        if attempt()? {
            return Ok(());
        }
        let (deadline, mut changes) = (Instant::now() + DECISION_MAX, self.quotas.changes.subscribe());
        while !attempt()? {
            if timeout_at(deadline, changes.changed()).await.is_err() {
                let why = format!("the {quotas} quotas of {} cannot be checked now; try again", self.topic);
                return Err(Failure::new(ErrorReason::Unavailable, why));
            }
        }
        Ok(())
    }
}
