//! Holds a consumer to the delivery rates of its topics, without blocking its session.
//!
//! A delivery waits until it is paid for. Its lease runs meanwhile, so partitions are granted only a fraction of a
//! second of the rate, and only after earlier waiters have been served. If a delivery has still used up a quarter of
//! its lease, or half of a pull's wait, it is sent and paid for afterwards, which delays later grants instead.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use meridian_model::{TopicName, UnixMs};
use meridian_proto::v1::subscribe_response::Response;
use meridian_quota::{Cost, Direction, Meter, Quotas};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::credit::Amount;
use super::outgoing::bytes_of;
use crate::reading::step;

/// A delivery waits for at most the remaining time of its lease divided by this.
const LEASE_PARTS: u64 = 4;
/// A step of the rate is divided among at most this many partitions, so that one busy partition of many can use the
/// rate.
const PARTITIONS_SHARING_MAX: u64 = 16;

/// How often a payment, which can outlive its session, checks whether the node has stopped.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Tells whether the node is still running.
pub(super) type IsRunning = Arc<dyn Fn() -> bool + Send + Sync>;

/// Credit for partitions, by source number.
pub(super) type Grants = Vec<(u32, Amount)>;

/// What a response with messages costs.
#[derive(Clone, Copy)]
pub(super) struct Charge {
    pub(super) source: u32,
    /// Against the consumer's credit.
    pub(super) amount: Amount,
    /// Against the quotas.
    cost: Cost,
    /// When the response is sent even if it is not paid for.
    due_at: Instant,
}

impl Charge {
    /// Returns `None` for a response without messages. `now` is the node's clock.
    pub(super) fn of(response: &Response, now: UnixMs) -> Option<Self> {
        let (source, messages, bytes, lease_until_ms) = match response {
            Response::Messages(frame) => {
                let lease_until_ms = frame.messages.first().map_or(0, |first| first.lease_until_ms);
                (frame.source, frame.messages.len() as u64, frame.credit_bytes, lease_until_ms)
            }
            Response::Batches(frame) => {
                let messages: u64 = frame.ranges.iter().map(|range| range.to - range.from).sum();
                (frame.source, messages, frame.credit_bytes, frame.lease_until_ms)
            }
            _ => return None,
        };
        let due_at =
            Instant::now() + Duration::from_millis(lease_until_ms.saturating_sub(now.0) / LEASE_PARTS);
        let cost = Cost { bytes: bytes_of(response) as u64, messages };
        Some(Self { source, amount: Amount { messages, bytes }, cost, due_at })
    }
}

/// The state of the first unsent delivery.
enum Payment {
    NotStarted,
    Waiting { task: JoinHandle<()>, due_at: Instant },
    Done,
}

/// The end of a wait.
pub(super) enum Paced {
    /// The first unsent delivery may be sent.
    Delivery,
    /// These grants may be sent.
    Grants(Grants),
}

/// The meters of one consumer, and its waits for them.
pub(super) struct Pacer {
    quotas: Arc<Quotas>,
    is_running: IsRunning,
    /// Holds only the topics of live sources.
    meters: BTreeMap<TopicName, Meter>,
    payment: Payment,
    grants: Option<JoinHandle<Grants>>,
    /// When every delivery is due at the latest.
    pub(super) due_by: Option<Instant>,
}

/// Polls `wait` once, which queues it at its meters. Unless that completes it, moves it to a task, so that a blocked
/// session does not hold up the waiters behind it.
fn start<T: Send + 'static>(wait: impl Future<Output = T> + Send + 'static) -> Result<T, JoinHandle<T>> {
    let mut wait = Box::pin(wait);
    let done = (&mut wait).now_or_never();
    done.ok_or_else(|| tokio::spawn(wait))
}

/// Waits until `cost` is charged, or the node has stopped: the meter would keep its database open.
async fn payment(meter: Meter, cost: Cost, is_running: IsRunning) {
    let stopped = async {
        while is_running() {
            tokio::time::sleep(STOP_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = meter.charge(Direction::Deliver, cost) => {}
        () = stopped => {}
    }
}

impl Pacer {
    pub(super) fn new(quotas: Arc<Quotas>, is_running: IsRunning) -> Self {
        Self {
            quotas,
            is_running,
            meters: BTreeMap::new(),
            payment: Payment::NotStarted,
            grants: None,
            due_by: None,
        }
    }

    /// Follows the consumer's live sources. Returns the topics that are new, with their meters.
    pub(super) fn follow<'a>(
        &mut self,
        topics: impl Iterator<Item = &'a TopicName>,
    ) -> Vec<(TopicName, Meter)> {
        let (mut before, mut new) = (std::mem::take(&mut self.meters), Vec::new());
        for topic in topics {
            if self.meters.contains_key(topic) {
                continue;
            }
            let (topic, meter) = before.remove_entry(topic).unwrap_or_else(|| {
                let meter = self.quotas.meter(topic);
                new.push((topic.clone(), meter.clone()));
                (topic.clone(), meter)
            });
            self.meters.insert(topic, meter);
        }
        new
    }

    /// The most that each source with a rate may be granted at a time.
    pub(super) fn caps<'a>(
        &self,
        sources: impl Iterator<Item = (u32, &'a TopicName)>,
    ) -> BTreeMap<u32, Amount> {
        if !self.quotas.uses_tenancy() {
            return BTreeMap::new();
        }
        let steps = sources.filter_map(|(source, topic)| Some((source, step(self.meters.get(topic)?)?)));
        let steps: Vec<(u32, Cost)> = steps.collect();
        let sharing = (steps.len() as u64).min(PARTITIONS_SHARING_MAX);
        let cap = |step: Cost| Amount {
            messages: step.messages.div_ceil(sharing),
            bytes: step.bytes.div_ceil(sharing),
        };
        steps.into_iter().map(|(source, step)| (source, cap(step))).collect()
    }

    /// Whether the first unsent delivery, which is of `topic`, may be sent now. If not, call again after
    /// [`Paced::Delivery`].
    pub(super) fn pay(&mut self, topic: Option<&TopicName>, charge: Charge) -> bool {
        match self.payment {
            Payment::NotStarted => {}
            Payment::Waiting { .. } => return false,
            Payment::Done => {
                self.payment = Payment::NotStarted;
                return true;
            }
        }
        let Some(meter) = topic.and_then(|topic| self.meters.get(topic)) else { return true };
        if meter.try_charge(Direction::Deliver, charge.cost).is_ok() {
            return true;
        }
        let Err(task) = start(payment(meter.clone(), charge.cost, Arc::clone(&self.is_running))) else {
            return true;
        };
        let due_at = self.due_by.map_or(charge.due_at, |due_by| due_by.min(charge.due_at));
        self.payment = Payment::Waiting { task, due_at };
        false
    }

    /// Whether grants are waiting. No more are made meanwhile.
    pub(super) fn holds_grants(&self) -> bool {
        self.grants.is_some()
    }

    /// Returns the grants, unless others wait for a rate of `topics`. They then follow as [`Paced::Grants`].
    pub(super) fn pace<'a>(&mut self, grants: Grants, topics: impl Iterator<Item = &'a TopicName>) -> Grants {
        let meters: BTreeMap<&TopicName, Meter> =
            topics.filter_map(|topic| Some((topic, self.meters.get(topic)?.clone()))).collect();
        if meters.is_empty() {
            return grants;
        }
        let turn = |meter: Meter| async move { meter.charge(Direction::Deliver, Cost::default()).await };
        let turns = join_all(meters.into_values().map(turn).collect::<Vec<_>>());
        start(turns.map(move |_| grants)).unwrap_or_else(|task| {
            self.grants = Some(task);
            Grants::new()
        })
    }

    /// Waits until a delivery or grants may be sent. Never completes if nothing waits. Cancel safe.
    pub(super) async fn next(&mut self) -> Paced {
        let paid = async {
            let Payment::Waiting { task, due_at } = &mut self.payment else {
                return std::future::pending().await;
            };
            // After a timeout the task is detached, and goes on paying.
            let _ = tokio::time::timeout_at(*due_at, task).await;
            self.payment = Payment::Done;
            Paced::Delivery
        };
        let granted = async {
            let Some(task) = &mut self.grants else { return std::future::pending().await };
            let grants = task.await.unwrap_or_default();
            self.grants = None;
            Paced::Grants(grants)
        };
        tokio::select! {
            biased;
            paced = paid => paced,
            paced = granted => paced,
        }
    }

    /// Stops waiting, because the unsent deliveries were discarded.
    pub(super) fn cancel(&mut self) {
        if let Payment::Waiting { task, .. } = std::mem::replace(&mut self.payment, Payment::NotStarted) {
            task.abort();
        }
        if let Some(task) = self.grants.take() {
            task.abort();
        }
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.cancel();
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::v1::{DeliveredBatches, DeliveredRange, StoredBatch};

    use super::*;

    fn charge(lease_ms: u64) -> Charge {
        let frame = DeliveredBatches {
            batches: vec![StoredBatch { batch: vec![0; 300].into(), ..Default::default() }],
            ranges: vec![DeliveredRange { from: 5, to: 12, deliver_at_ms: 0 }],
            lease_until_ms: 1_000 + lease_ms,
            credit_bytes: 7_000,
            ..Default::default()
        };
        Charge::of(&Response::Batches(frame), UnixMs(1_000)).expect("it has messages")
    }

    #[tokio::test(start_paused = true)]
    async fn batches_are_charged_in_stored_bytes() {
        let charge = charge(0);
        assert_eq!(charge.cost, Cost { bytes: 300, messages: 7 });
        assert_eq!(charge.amount, Amount { messages: 7, bytes: 7_000 });
    }

    #[tokio::test(start_paused = true)]
    async fn unpaid_delivery_is_sent_after_a_quarter_of_its_lease_and_still_paid_for() {
        let (mut pacer, charge, began) =
            (Pacer::new(Quotas::unlimited(), Arc::new(|| true)), charge(8_000), Instant::now());
        let (paid, was_paid) = tokio::sync::oneshot::channel();
        let task = tokio::spawn(async move {
            tokio::time::sleep(Duration::from_secs(60)).await;
            paid.send(()).expect("the test waits");
        });
        pacer.payment = Payment::Waiting { task, due_at: charge.due_at };
        assert!(!pacer.pay(None, charge));
        assert!(matches!(pacer.next().await, Paced::Delivery));
        assert_eq!(began.elapsed().as_secs(), 2);
        assert!(pacer.pay(None, charge));
        drop(pacer);
        assert!(was_paid.await.is_ok());
    }
}
