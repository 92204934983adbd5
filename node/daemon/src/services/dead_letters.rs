//! The way of dead letters: from the outbox of a partition that is led here to the topic that takes them, each once.
//!
//! A partition's machine numbers its letters for each destination, densely and for ever. They are published as the
//! batches of a producer whose name is made from the subscription and the source's history, with those numbers as
//! sequences, so that the destination knows a letter that comes twice. The producer counts as one with a name: its row
//! is never forgotten.
//!
//! A retry topic takes them in the same way, to be delivered there after the backoff that so many attempts call for.
//! There they keep their expiry.

mod delays;
mod exhausted;
mod letter;
mod redirect;
mod route;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use meridian_commitlog::ReadError;
use meridian_dispatch::Room;
use meridian_machine::command::SubscriptionCommand;
use meridian_machine::partition::{PartitionReply, SettleOutcome};
use meridian_model::batch::FLAG_NAMED_PRODUCER;
use meridian_model::limits::DEAD_LETTER_DESTINATIONS_MAX;
use meridian_model::{Batch, BatchBuilder, BatchError, Codec, LogId, Place, ProducerId, SubscriptionId};
use meridian_proto::v1::publish_service_server::PublishService;
use meridian_proto::v1::{ErrorReason, Failure, PublishRequest, publish_request};
use meridian_raft::{Group, Registry};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::delays::{Delays, Letters};
use self::exhausted::Unattended;
use self::letter::Letter;
use self::route::{Route, confined, route};
use super::pinned_log::PinnedLog;
use super::publish::Publish;
use crate::control_plane::ControlPlane;

/// How often outboxes are looked into.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How often subscriptions without consumers are searched for messages that have used up their attempts.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// Outboxes that are emptied at the same time.
const AT_ONCE: usize = 16;
/// Letters that are moved together.
const LETTERS_MAX: usize = 64;
const MOVED_MAX: Duration = Duration::from_secs(5);
/// Fences that are remembered as standing. What is forgotten is fenced again, which changes nothing.
const FENCED_MAX: usize = 100_000;

/// Moves the dead letters of the partitions led here.
pub(crate) struct DeadLetters {
    pub(crate) publish: Publish,
    pub(crate) room: Arc<Room>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) fenced: Mutex<BTreeSet<(ProducerId, LogId)>>,
    pub(crate) delays: Mutex<Delays>,
}

/// Letters of one subscription on their way to one destination, in order.
struct Outbox {
    group: Arc<Group>,
    /// The source's present log: sequences are counted since it began.
    log: LogId,
    subscription: SubscriptionId,
    destination: LogId,
    first_sequence: u64,
    /// The first letters. Empty for a destination that is only checked for having been deleted.
    places: Vec<Place>,
}

impl Outbox {
    fn letters(&self) -> Letters {
        (self.group.id(), self.subscription, self.destination)
    }
}

impl DeadLetters {
    /// Moves letters for ever.
    pub(crate) async fn keep(self) {
        let (mut unattended, mut swept_at) = (Unattended::new(), Instant::now());
        loop {
            if !self.move_due().await {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            if swept_at.elapsed() >= SWEEP_EVERY {
                unattended = self.sweep_exhausted(&unattended).await;
                swept_at = Instant::now();
            }
        }
    }

    /// Moves the first letters of each outbox that is due. Returns whether more may be ready at once.
    async fn move_due(&self) -> bool {
        let waiting = self.outboxes();
        let letters: BTreeSet<Letters> = waiting.iter().map(Outbox::letters).collect();
        self.delays.lock().keep(|known| letters.contains(known));
        let now = Instant::now();
        let due = waiting.into_iter().filter(|outbox| self.delays.lock().is_due(&outbox.letters(), now));
        let moves: Vec<_> = due.map(|outbox| self.try_to_empty(outbox)).collect();
        let more: Vec<bool> = futures::stream::iter(moves).buffer_unordered(AT_ONCE).collect().await;
        more.contains(&true)
    }

    /// Returns whether a full set of letters was moved, so that more may wait behind it.
    async fn try_to_empty(&self, outbox: Outbox) -> bool {
        let letters = outbox.letters();
        let Err(failure) = self.empty(&outbox).await else {
            self.delays.lock().moved(&letters);
            return outbox.places.len() == LETTERS_MAX;
        };
        if self.delays.lock().failed(letters, failure.retryable, Instant::now()) {
            let (group, id) = (outbox.group.id(), outbox.subscription);
            tracing::warn!(%group, subscription = %id, why = failure.message, "dead letters wait");
        }
        false
    }

    /// The destinations that letters wait for. Of a subscription at its bound on destinations also all others: a deleted
    /// one is forgotten, which makes room.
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
                        places: to.letters.values().take(LETTERS_MAX).copied().collect(),
                    }));
                }
            });
        }
        outboxes
    }

    async fn empty(&self, outbox: &Outbox) -> Result<(), Failure> {
        let Some(route) = self.control.look(|machine| route(machine, outbox)).flatten() else {
            return self.redirect(outbox).await;
        };
        if outbox.places.is_empty() {
            return Ok(());
        }
        self.fence(&route, producer(outbox), outbox.destination).await?;
        // Letters that cannot share a batch take several. What arrived before one of them fails is recorded.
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

    /// Publishes one batch that begins at `sequence`. Returns the sequence below which all letters have arrived.
    async fn send_from(&self, outbox: &Outbox, route: &Route, sequence: u64) -> Result<u64, Failure> {
        let batch = self.batch(outbox, route, sequence).await?;
        let behind = batch.header().next_sequence();
        let Err(failure) = self.send(route, outbox.destination, batch).await else { return Ok(behind) };
        // A refusal may say that these letters arrived before, in other batches.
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

    /// Makes the producer known at the destination. Repeated, it changes nothing.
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

    /// The letters from `sequence` on as one batch: as many as fit and have the same regions and times.
    async fn batch(&self, outbox: &Outbox, route: &Route, sequence: u64) -> Result<Batch, Failure> {
        let now = self.control.clocks().now();
        let mut letters = outbox.places.iter().skip((sequence - outbox.first_sequence) as usize);
        let first = letters.next().ok_or_else(|| unpacked(&BatchError::Empty))?;
        let first = Letter::read(outbox, route, *first).await.map_err(|error| unreadable(&error))?;
        let regions = self.control.look(|machine| confined(machine, &route.to, &first.regions));
        let regions = regions.ok_or_else(|| {
            Failure::new(ErrorReason::Unavailable, "this node does not know the cluster yet")
        })?;
        let times = first.times(route, now);
        let begin = |first: &Letter| {
            let builder = BatchBuilder::new(Codec::Lz4).producer(producer(outbox), EPOCH, sequence);
            let builder = builder.flags(FLAG_NAMED_PRODUCER).published_at(now).regions(&regions);
            let mut builder = builder.deliver_at(times.deliver_at).expire_at(times.expire_at);
            builder.push(&first.message);
            builder
        };
        let mut builder = begin(&first);
        for place in letters {
            // One that cannot be read now keeps none that comes before it.
            let Ok(letter) = Letter::read(outbox, route, *place).await else { break };
            let is_alike = letter.regions == first.regions && letter.times(route, now) == times;
            if !is_alike || !builder.fits(&letter.message) {
                break;
            }
            builder.push(&letter.message);
        }
        let is_alone = builder.count() == 1;
        match builder.build().and_then(|batch| batch.check_deliverable().map(|()| batch)) {
            // With what is said of it, the largest message may be larger than any batch.
            Err(error) if is_alone => begin(&first.without_content(&error)).build(),
            built => built,
        }
        .map_err(|error| unpacked(&error))
    }

    async fn send(&self, route: &Route, destination: LogId, batch: Batch) -> Result<(), Failure> {
        let request = PublishRequest {
            topic: route.to.resource(),
            partition: Some(route.to_partition),
            payload: Some(publish_request::Payload::Batch(batch.into_bytes())),
            opened_at_ms: self.control.clocks().now().0,
            accept_redirect: false,
        };
        let sent =
            self.publish.publish(PinnedLog(Some(destination)).attach(tonic::Request::new(request))).await;
        sent.map(drop).map_err(|status| Failure::from_status(&status))
    }
}

/// Commits a command in the source partition. A refusal is a failure.
async fn propose(group: &Group, command: SubscriptionCommand) -> Result<(), Failure> {
    let why = match group.propose_subscription(command, MOVED_MAX).await {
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

/// The only epoch of these producers: whoever leads the source moves its letters, and the destination orders them.
const EPOCH: u32 = 1;

/// One for each subscription and log of the source. Ids of logs are random, so no other producer has this name.
fn producer(outbox: &Outbox) -> ProducerId {
    let mut id = outbox.log.0;
    for (byte, of) in id[8..].iter_mut().zip(outbox.subscription.0.to_be_bytes()) {
        *byte ^= of;
    }
    ProducerId(id)
}

fn unreadable(error: &ReadError) -> Failure {
    Failure::new(ErrorReason::Unavailable, format!("a dead letter cannot be read: {error}"))
}

fn unpacked(error: &BatchError) -> Failure {
    Failure::new(ErrorReason::Internal, error.to_string())
}
