//! The load generator: producers that send at a fixed or the maximum rate, and tasks that collect their acks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::FutureExt;
use meridian_sdk::{Delivery, Error, Message, Producer, Receipt};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

use super::bodies::{self, Bodies};
use super::lead::LeadLimit;
use super::ledger::Ledger;
use crate::BenchError;
use crate::latency::Latency;
use crate::units::Rate;

/// Minimum sleep of a rate-limited producer. Any resulting lateness counts as latency.
const TICK: Duration = Duration::from_micros(100);
/// Maximum number of acks processed at a time.
const BLOCK: usize = 256;

/// The load to generate, and the measurement window.
pub(crate) struct Plan {
    pub(crate) bodies: Bodies,
    pub(crate) rate: Rate,
    /// Number of distinct keys. `None` publishes without keys.
    pub(crate) keys: Option<u32>,
    pub(crate) producers: u32,
    /// Maximum unacked messages per producer. `None` leaves the limit to the producer's buffer.
    pub(crate) in_flight: Option<usize>,
    /// Number of messages per producer. `None` publishes until `end`.
    pub(crate) each: Option<u64>,
    /// How far producers may be ahead of consumers.
    pub(crate) lead: Option<Arc<LeadLimit>>,
    /// Bytes that the SDK sends to one partition before it switches. One task collects the acks of each such run.
    pub(crate) sticky_bytes: usize,
    pub(crate) begin: Instant,
    /// The end of the warm-up. The measurement window is `warm..end`.
    pub(crate) warm: Instant,
    pub(crate) end: Instant,
}

/// Counters shared by all producers.
pub(crate) struct Tally {
    pub(crate) latency: Mutex<Latency>,
    pub(crate) window_messages: AtomicU64,
    pub(crate) window_bytes: AtomicU64,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) sent: AtomicU64,
}

impl Tally {
    pub(crate) fn new() -> Self {
        Self {
            latency: Mutex::new(Latency::new()),
            window_messages: AtomicU64::new(0),
            window_bytes: AtomicU64::new(0),
            ledger: Mutex::default(),
            sent: AtomicU64::new(0),
        }
    }
}

/// An in-flight message.
struct Sent {
    counter: u64,
    since: Instant,
    bytes: u32,
    delivery: Delivery,
}

/// Runs all producers to the end of the plan and waits for every outcome.
pub(crate) async fn run(
    plan: &Arc<Plan>,
    tally: &Arc<Tally>,
    producers: Vec<Producer>,
) -> Result<(), BenchError> {
    let mut running = JoinSet::new();
    for (number, producer) in (0..).zip(producers) {
        let worker = ProducerWorker { number, producer, plan: Arc::clone(plan), tally: Arc::clone(tally) };
        match plan.rate {
            Rate::Max => drop(running.spawn(worker.produce())),
            // The schedule is finer than the runtime's timer, so each producer sleeps on its own thread.
            Rate::PerSecond(_) => {
                let (done, outcome) = oneshot::channel();
                let runtime = Handle::current();
                std::thread::Builder::new()
                    .name(format!("schedule-{number}"))
                    .spawn(move || drop(done.send(runtime.block_on(worker.produce()))))
                    .map_err(crate::failure::local("start a thread"))?;
                running.spawn(async move { outcome.await.unwrap_or(Err(Error::Closed)) });
            }
        }
    }
    while let Some(ended) = running.join_next().await {
        ended.map_err(|error| BenchError::Local(error.to_string()))??;
    }
    Ok(())
}

/// Drives one producer.
struct ProducerWorker {
    number: u32,
    producer: Producer,
    plan: Arc<Plan>,
    tally: Arc<Tally>,
}

impl ProducerWorker {
    async fn produce(self) -> Result<(), Error> {
        let plan = Arc::clone(&self.plan);
        let mut source = plan.bodies.of(self.number);
        let room = plan.in_flight.map(|messages| Arc::new(Semaphore::new(messages)));
        let mut collecting = JoinSet::new();
        let mut current: Option<(mpsc::UnboundedSender<Sent>, usize)> = None;
        for counter in 0.. {
            let Some(due) = self.due(counter) else { break };
            if let Some(room) = &room {
                // The semaphore is never closed.
                room.acquire().await.map_err(|_| Error::Closed)?.forget();
            }
            if let Some(lead) = &plan.lead {
                lead.room().await;
            }
            let since = match plan.rate {
                Rate::Max => Instant::now(),
                Rate::PerSecond(_) => due,
            };
            let body = source.take(since.saturating_duration_since(plan.begin).as_nanos() as u64);
            let bytes = body.len();
            let message = match plan.keys {
                Some(keys) => Message::new(body).with_key(bodies::key(keys, self.number, counter)),
                None => Message::new(body),
            };
            let delivery = self.producer.send(message).await?;
            self.tally.sent.fetch_add(1, Ordering::Relaxed);
            let sent = Sent { counter, since, bytes: bytes as u32, delivery };
            if plan.in_flight == Some(1) {
                self.settle_one(sent).await;
                room.iter().for_each(|room| room.add_permits(1));
                continue;
            }
            let (queue, left) = current.get_or_insert_with(|| {
                let (queue, sent) = mpsc::unbounded_channel();
                collecting.spawn(collect(self.number, sent, room.clone(), plan.clone(), self.tally.clone()));
                (queue, plan.sticky_bytes)
            });
            // The collector runs until this sender is dropped.
            let _ = queue.send(sent);
            *left = left.saturating_sub(bytes.max(1));
            if *left == 0 {
                current = None;
                while collecting.try_join_next().is_some() {}
            }
        }
        drop(current);
        collecting.join_all().await;
        self.producer.close().await.or(Ok(()))
    }

    /// Sleeps until message number `counter` is due and returns its scheduled time, or `None` if the plan has ended.
    fn due(&self, counter: u64) -> Option<Instant> {
        let now = Instant::now();
        if self.plan.each.is_some_and(|each| counter >= each) {
            return None;
        }
        let Rate::PerSecond(rate) = self.plan.rate else {
            return (now < self.plan.end).then_some(now);
        };
        let turn = counter * u64::from(self.plan.producers) + u64::from(self.number);
        let due = self.plan.begin + Duration::from_secs_f64(turn as f64 / rate);
        if due >= self.plan.end {
            return None;
        }
        if due > now {
            std::thread::sleep((due - now).max(TICK));
        }
        Some(due)
    }

    async fn settle_one(&self, sent: Sent) {
        let outcome = sent.delivery.await;
        let mut settled = PendingOutcomes::default();
        settled.note(
            self.number,
            &self.plan,
            (sent.counter, sent.since, sent.bytes),
            Instant::now(),
            &outcome,
        );
        settled.flush(&self.tally);
        self.tally.ledger.lock().merge(settled.ledger);
    }
}

/// Awaits acks in send order.
///
/// Without keys the messages went to one partition, which acks in that order. With keys, a slow partition delays this
/// task for all later messages, so each message is timed by when its ack actually arrived.
async fn collect(
    producer: u32,
    mut queue: mpsc::UnboundedReceiver<Sent>,
    room: Option<Arc<Semaphore>>,
    plan: Arc<Plan>,
    tally: Arc<Tally>,
) {
    let mut block = Vec::with_capacity(BLOCK);
    let mut settled = PendingOutcomes::default();
    while queue.recv_many(&mut block, BLOCK).await > 0 {
        let mut now = Instant::now();
        for mut sent in block.drain(..) {
            let outcome = match (&mut sent.delivery).now_or_never() {
                Some(outcome) => outcome,
                None => {
                    let outcome = (&mut sent.delivery).await;
                    now = Instant::now();
                    outcome
                }
            };
            let at = plan.keys.and_then(|_| sent.delivery.acked_at()).unwrap_or(now);
            settled.note(producer, &plan, (sent.counter, sent.since, sent.bytes), at, &outcome);
            room.iter().for_each(|room| room.add_permits(1));
        }
        settled.flush(&tally);
    }
    tally.ledger.lock().merge(settled.ledger);
}

/// Outcomes that have not been added to the shared tally yet.
#[derive(Default)]
struct PendingOutcomes {
    ledger: Ledger,
    latencies: Vec<Duration>,
    messages: u64,
    bytes: u64,
}

impl PendingOutcomes {
    fn note(
        &mut self,
        producer: u32,
        plan: &Plan,
        (counter, since, bytes): (u64, Instant, u32),
        now: Instant,
        outcome: &Result<Receipt, Error>,
    ) {
        self.ledger.note(producer, counter, outcome);
        if outcome.is_err() {
            return;
        }
        if (plan.warm..plan.end).contains(&since) {
            self.latencies.push(now.saturating_duration_since(since));
        }
        if (plan.warm..plan.end).contains(&now) {
            self.messages += 1;
            self.bytes += u64::from(bytes);
        }
    }

    fn flush(&mut self, tally: &Tally) {
        let mut latency = tally.latency.lock();
        self.latencies.drain(..).for_each(|took| latency.record(took));
        tally.window_messages.fetch_add(std::mem::take(&mut self.messages), Ordering::Relaxed);
        tally.window_bytes.fetch_add(std::mem::take(&mut self.bytes), Ordering::Relaxed);
    }
}
