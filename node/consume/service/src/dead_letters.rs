//! Moves dead letters, exactly once each, from the outboxes of partitions led here to their destination topics.
//!
//! A partition's state machine numbers its dead letters per destination, without gaps or reuse. These numbers are the
//! sequences of a producer whose id derives from the subscription and the source log, so the destination discards
//! duplicates. The producer is flagged as named, so the destination never evicts its state.
//!
//! Messages reach a retry topic in the same way. There they are delayed by the backoff for their number of attempts,
//! and keep their expiry.

mod backoff;
mod exhausted;
mod message;
mod redirect;
pub mod resolver;
mod route;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use meridian_api::ReadError;
use meridian_cluster::control_plane::ControlPlane;
use meridian_consume_runtime::DispatchRuntime;
use meridian_machine::command::SubscriptionCommand;
use meridian_machine::partition::{PartitionReply, SettleOutcome};
use meridian_model::batch::FLAG_NAMED_PRODUCER;
use meridian_model::limits::DEAD_LETTER_DESTINATIONS_MAX;
use meridian_model::{
    Batch, BatchBuilder, BatchError, Codec, GroupId, LogId, Place, ProducerId, SubscriptionId,
};
use meridian_proto::v1::publish_service_server::PublishService;
use meridian_proto::v1::{ErrorReason, Failure, PublishRequest, publish_request};
use meridian_publish::SystemPublisher;
use meridian_publish::pinned_log::PinnedLog;
use meridian_publish::service::Publish;
use meridian_raft::Group;
use meridian_replica::{AsPartition, Replicas};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::backoff::{Backoffs, OutboxKey};
use self::exhausted::Unattended;
use self::message::DeadLetterMessage;
use self::route::{Route, allowed_regions, route};
use crate::failures::partition_label;

/// Interval between polls of the outboxes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval between sweeps of subscriptions without consumers for messages that have used up their attempts.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of outboxes drained concurrently.
const CONCURRENCY: usize = 16;
/// Maximum number of dead letters moved from one outbox at a time.
const MOVE_MESSAGES_MAX: usize = 64;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of cached producer fences. Fencing again after an eviction is harmless.
const FENCED_MAX: usize = 100_000;

/// The background task that moves the dead letters of the partitions led here.
pub struct DeadLetters {
    /// Publishes to the destination topics.
    pub publish: Publish,
    /// This node's dispatchers.
    pub dispatch: Arc<DispatchRuntime>,
    /// This node's replicas.
    pub registry: Arc<Replicas>,
    /// The control plane, which resolves destinations.
    pub control: Arc<ControlPlane>,
    /// The producers already fenced, each with its destination log. Starts empty.
    pub fenced: Mutex<BTreeSet<(ProducerId, LogId)>>,
    /// The backoff of outboxes that failed to drain. Starts empty.
    pub delays: Mutex<Backoffs>,
}

/// One subscription's queued dead letters for one destination, in order.
struct Outbox {
    group: Arc<Group>,
    /// The source's current log. Sequences count from its creation.
    log: LogId,
    subscription: SubscriptionId,
    destination: LogId,
    first_sequence: u64,
    /// The first queued dead letters. Empty if the destination is only being checked for deletion.
    places: Vec<Place>,
}

impl Outbox {
    fn key(&self) -> OutboxKey {
        (self.group.id(), self.subscription, self.destination)
    }
}

impl DeadLetters {
    /// Runs the task forever.
    pub async fn run(self) {
        let (mut unattended, mut swept_at) = (Unattended::new(), Instant::now());
        loop {
            if !self.move_due().await {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            if swept_at.elapsed() >= SWEEP_EVERY {
                unattended = self.sweep_exhausted(&unattended).await;
                swept_at = Instant::now();
            }
        }
    }

    /// Moves the first dead letters of each outbox that is due. Returns whether more may be ready at once.
    async fn move_due(&self) -> bool {
        let waiting = self.outboxes();
        let keys: BTreeSet<OutboxKey> = waiting.iter().map(Outbox::key).collect();
        self.delays.lock().retain(|known| keys.contains(known));
        let now = Instant::now();
        let due = waiting.into_iter().filter(|outbox| self.delays.lock().is_due(&outbox.key(), now));
        let moves: Vec<_> = due.map(|outbox| self.try_drain(outbox)).collect();
        let more: Vec<bool> = futures::stream::iter(moves).buffer_unordered(CONCURRENCY).collect().await;
        more.contains(&true)
    }

    /// Returns whether the maximum number of dead letters was moved, in which case more may be queued.
    async fn try_drain(&self, outbox: Outbox) -> bool {
        let key = outbox.key();
        let Err(failure) = self.drain(&outbox).await else {
            self.delays.lock().moved(&key);
            return outbox.places.len() == MOVE_MESSAGES_MAX;
        };
        if self.delays.lock().failed(key, failure.retryable, Instant::now()) {
            let source = self.label(outbox.group.id(), outbox.subscription);
            tracing::warn!(source, why = failure.message, "failed to move dead letters; will retry");
        }
        false
    }

    /// Names a subscription in a partition for a log line, by ids if this node does not know the names.
    fn label(&self, group: GroupId, id: SubscriptionId) -> String {
        let label = self.control.with_state(|machine| {
            let (topic, partition) = machine.group(group)?;
            let subscription = machine.subscriptions_of(&topic.name).find(|known| known.id == id)?;
            Some(partition_label(&topic.name, partition, &subscription.name))
        });
        label.flatten().unwrap_or_else(|| format!("{id}, {group}"))
    }

    /// Lists the outboxes that hold dead letters. For a subscription at its limit of destinations it also lists the
    /// empty ones, so that a deleted destination is dropped and frees a slot.
    fn outboxes(&self) -> Vec<Outbox> {
        let mut outboxes = Vec::new();
        for group in self.registry.all().into_iter().filter(|group| group.is_leader()) {
            group.view().partition(|machine| {
                for view in machine.subscriptions() {
                    let is_at_bound = view.outbox().count() >= DEAD_LETTER_DESTINATIONS_MAX;
                    let listed = view.outbox().filter(|(_, to)| is_at_bound || !to.letters.is_empty());
                    outboxes.extend(listed.map(|(destination, to)| Outbox {
                        group: Arc::clone(&group),
                        log: machine.log(),
                        subscription: view.id(),
                        destination,
                        first_sequence: to.letters.keys().next().copied().unwrap_or(to.next_sequence),
                        places: to.letters.values().take(MOVE_MESSAGES_MAX).copied().collect(),
                    }));
                }
            });
        }
        outboxes
    }

    async fn drain(&self, outbox: &Outbox) -> Result<(), Failure> {
        let Some(route) = self.control.with_state(|machine| route(machine, outbox)).flatten() else {
            return self.redirect(outbox).await;
        };
        if outbox.places.is_empty() {
            return Ok(());
        }
        self.fence(&route, producer(outbox), outbox.destination).await?;
        // The dead letters may need several batches. If one fails, the progress before it is still committed.
        let (mut next, mut sent) = (outbox.first_sequence, Ok(()));
        while sent.is_ok() && next < outbox.first_sequence + outbox.places.len() as u64 {
            sent = self.send_from(outbox, &route, next).await.map(|behind| next = behind);
        }
        if next > outbox.first_sequence {
            let (stamp, id, destination) = (outbox.group.stamp(), outbox.subscription, outbox.destination);
            let moved = SubscriptionCommand::Moved { stamp, id, destination, through_sequence: next - 1 };
            propose(&outbox.group, moved).await?;
        }
        sent
    }

    /// Publishes one batch that starts at `sequence`. Returns the sequence below which all dead letters have arrived.
    async fn send_from(&self, outbox: &Outbox, route: &Route, sequence: u64) -> Result<u64, Failure> {
        let batch = self.batch(outbox, route, sequence).await?;
        let behind = batch.header().next_sequence();
        let Err(failure) = self.send(route, outbox.destination, batch).await else { return Ok(behind) };
        // A refusal may show that these dead letters already arrived, in differently cut batches.
        let arrived = match failure.reason() {
            ErrorReason::PartialOverlap | ErrorReason::SequenceGap => {
                failure.metadata.get("expected").and_then(|expected| expected.parse::<u64>().ok())
            }
            ErrorReason::DuplicateBeyondWindow => Some(behind),
            ErrorReason::UnknownProducer => {
                self.fenced.lock().remove(&(producer(outbox), outbox.destination));
                None
            }
            _ => None,
        };
        arrived.filter(|arrived| *arrived > sequence).ok_or(failure)
    }

    /// Registers the producer at the destination. Idempotent.
    async fn fence(&self, route: &Route, producer: ProducerId, destination: LogId) -> Result<(), Failure> {
        if self.fenced.lock().contains(&(producer, destination)) {
            return Ok(());
        }
        self.publish.producers.fence(&route.to, route.to_partition, producer, EPOCH).await?;
        let mut fenced = self.fenced.lock();
        if fenced.len() >= FENCED_MAX {
            fenced.clear();
        }
        fenced.insert((producer, destination));
        Ok(())
    }

    /// Builds one batch from the dead letters at `sequence` onwards that fit and share the same regions and times.
    async fn batch(&self, outbox: &Outbox, route: &Route, sequence: u64) -> Result<Batch, Failure> {
        let now = self.control.clocks().now();
        let mut letters = outbox.places.iter().skip((sequence - outbox.first_sequence) as usize);
        let first = letters.next().ok_or_else(|| unbuildable(&BatchError::Empty))?;
        let first =
            DeadLetterMessage::read(outbox, route, *first).await.map_err(|error| unreadable(&error))?;
        let regions = self.control.with_state(|machine| allowed_regions(machine, &route.to, &first.regions));
        let regions = regions.ok_or_else(|| {
            Failure::new(ErrorReason::Unavailable, "this node does not know the cluster yet")
        })?;
        let times = first.times(route, now);
        let begin = |first: &DeadLetterMessage| {
            let builder = BatchBuilder::new(Codec::Lz4).producer(producer(outbox), EPOCH, sequence);
            let builder = builder.flags(FLAG_NAMED_PRODUCER).published_at(now).regions(&regions);
            let mut builder = builder.deliver_at(times.deliver_at).expire_at(times.expire_at);
            builder.push(&first.message);
            builder
        };
        let mut builder = begin(&first);
        for place in letters {
            // An unreadable dead letter must not hold up the ones before it.
            let Ok(letter) = DeadLetterMessage::read(outbox, route, *place).await else { break };
            let is_alike = letter.regions == first.regions && letter.times(route, now) == times;
            if !is_alike || !builder.fits(&letter.message) {
                break;
            }
            builder.push(&letter.message);
        }
        let is_alone = builder.count() == 1;
        match builder.build().and_then(|batch| batch.check_deliverable().map(|()| batch)) {
            // With its origin properties added, a message of the maximum size may not fit into any batch.
            Err(error) if is_alone => begin(&first.without_content(&error)).build(),
            built => built,
        }
        .map_err(|error| unbuildable(&error))
    }

    async fn send(&self, route: &Route, destination: LogId, batch: Batch) -> Result<(), Failure> {
        let request = PublishRequest {
            topic: route.to.resource(),
            partition: Some(route.to_partition),
            payload: Some(publish_request::Payload::Batch(batch.into_bytes())),
            opened_at_ms: self.control.clocks().now().0,
            accept_redirect: false,
        };
        let mut request = PinnedLog(Some(destination)).attach(tonic::Request::new(request));
        request.extensions_mut().insert(SystemPublisher);
        let sent = self.publish.publish(request).await;
        sent.map(drop).map_err(|status| Failure::from_status(&status))
    }
}

/// Commits a command in the source partition. A refusal is returned as a failure.
async fn propose(group: &Group, command: SubscriptionCommand) -> Result<(), Failure> {
    let why = match group.partition().propose_subscription(command, COMMIT_TIMEOUT).await {
        Ok(PartitionReply::SubscriptionRefused(refusal)) => refusal.to_string(),
        Ok(PartitionReply::Settled(outcomes)) => match outcomes.first() {
            Some(SettleOutcome::Refused(refusal)) => refusal.to_string(),
            _ => return Ok(()),
        },
        Ok(_) => return Ok(()),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(ErrorReason::Unavailable, why))
}

/// The only epoch of these producers. Any leader of the source may send, and the destination orders by sequence.
const EPOCH: u32 = 1;

/// Derives a producer id from the source log and the subscription. Log ids are random, so it is unique.
fn producer(outbox: &Outbox) -> ProducerId {
    let mut id = outbox.log.0;
    for (byte, of) in id[8..].iter_mut().zip(outbox.subscription.0.to_be_bytes()) {
        *byte ^= of;
    }
    ProducerId(id)
}

fn unreadable(error: &ReadError) -> Failure {
    Failure::new(ErrorReason::Unavailable, format!("cannot read a dead letter: {error}"))
}

fn unbuildable(error: &BatchError) -> Failure {
    Failure::new(ErrorReason::Internal, format!("cannot build a batch of dead letters: {error}"))
}
