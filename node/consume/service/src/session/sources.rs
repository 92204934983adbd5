//! Tracks a consumer's partitions (its sources): discovers them, attaches, and reattaches after a leader change.

mod discovery;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::resource::Resource;
use meridian_control::{BeginAt, SubscriptionSettings};
use meridian_model::subscription::SubscriptionKind;
use meridian_model::{ConsumerId, GroupId, LogId, SubscriptionId, TopicName, UnixMs};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{
    self, DeliveredRange, ErrorReason, Failure, SourceState, SubscribeConfirmed, SubscribeCredit,
    SubscribeDrain, SubscribeSource,
};
use meridian_publish::ClientConnection;
use meridian_quota::Quotas;
use tokio::sync::mpsc;
use tokio::time::Instant;

use self::discovery::DiscoveredPartition;
use super::attachment::{Attachment, AttachmentCommand, PartitionChannels, SourceEvent};
use super::channel::AttachSpec;
use super::selection::{PARTITIONS_MAX, Selection};
use super::unacked::Unacked;
use crate::failures::{labelled, partition_label};

/// The first delay before another attempt to attach. It doubles up to `RETRY_MAX`.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// How long the other partitions of an exclusive subscription wait for the first one.
const FIRST_MAX: Duration = Duration::from_secs(5);
/// A deadline that is effectively never reached.
const NEVER: Duration = Duration::from_secs(24 * 3600);

/// The messages that a pull keeps, by source number.
pub(crate) type KeptRanges = BTreeMap<u32, Vec<DeliveredRange>>;

/// A consumer's validated parameters.
pub(crate) struct Consumer {
    pub(crate) channels: PartitionChannels,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) connection: ClientConnection,
    pub(crate) topics: Selection,
    pub(crate) subscription: String,
    pub(crate) id: ConsumerId,
    pub(crate) kind: SubscriptionKind,
    pub(crate) priority: u32,
    pub(crate) key_ranges: Vec<v1::KeyRange>,
    pub(crate) batches: bool,
    /// Restricts the consumer to this partition of each topic.
    pub(crate) partition: Option<u32>,
    /// The seek epoch and messages that it holds from an earlier stream, by topic and partition.
    pub(crate) holds: BTreeMap<(TopicName, u32), (u64, Vec<DeliveredRange>)>,
    /// How to create a missing subscription: its settings, its start, and whether it is replicated. If `None`, the
    /// subscription must exist.
    pub(crate) create: Option<(SubscriptionSettings, BeginAt, bool)>,
}

enum State {
    /// Detached. The next attempt to attach is due at `at`.
    Lost {
        at: Instant,
    },
    /// Waits for the first partition of its topic to attach, at most until `until`.
    AfterFirst {
        until: Instant,
    },
    /// An attempt to attach is in progress.
    Attaching,
    Attached(mpsc::UnboundedSender<AttachmentCommand>),
    /// Ended. The source delivers nothing more.
    Over,
}

struct Source {
    topic: TopicName,
    partition: u32,
    group: GroupId,
    log: Option<LogId>,
    subscription: SubscriptionId,
    held: Unacked,
    state: State,
    /// Whether a leader has ever accepted the consumer.
    accepted: bool,
    /// Whether messages may be read from a local replica. Cleared after such a read fails.
    reads: bool,
    generation: u64,
    pause: Duration,
}

/// All sources of a consumer, by the number that identifies them on its stream.
pub(crate) struct Sources {
    consumer: Consumer,
    events: mpsc::Sender<SourceEvent>,
    sources: BTreeMap<u32, Source>,
    numbers: BTreeMap<(TopicName, u32, SubscriptionId), u32>,
    generations: u64,
    looked: bool,
    /// The selected topics have more than `PARTITIONS_MAX` partitions, so some are left out.
    is_truncated: bool,
    /// For each seek of all partitions, by request number, the confirmations still outstanding.
    seeks: BTreeMap<u64, usize>,
}

impl Sources {
    pub(super) fn new(consumer: Consumer, events: mpsc::Sender<SourceEvent>) -> Self {
        let (sources, numbers, seeks) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { consumer, events, sources, numbers, generations: 0, looked: false, is_truncated: false, seeks }
    }

    /// Discovers new topics, subscriptions and partitions. Returns the sources that were deleted, and a confirmation of
    /// the seeks that were waiting only for those.
    pub(super) async fn look(&mut self) -> Result<(Vec<SubscribeSource>, Option<Response>), Failure> {
        let (found, mut is_truncated) = self.find().await?;
        self.looked = true;
        let still: BTreeSet<_> = found.iter().map(|found| (found.group, found.subscription)).collect();
        let (mut gone, mut unanswered) = (Vec::new(), Vec::new());
        for (number, source) in &mut self.sources {
            if !matches!(source.state, State::Over) && !still.contains(&(source.group, source.subscription)) {
                source.state = State::Over;
                unanswered.extend(source.held.unanswered().into_iter().map(|(request, _)| request));
                let label = partition_label(&source.topic, source.partition, &self.consumer.subscription);
                let why = format!("the topic or the subscription was deleted ({label})");
                let failure = Some(Failure::new(ErrorReason::NotFound, why));
                gone.push(SubscribeSource { failure, ..source.notice(*number, SourceState::Ended) });
            }
        }
        let mut room = PARTITIONS_MAX.saturating_sub(self.live().count());
        for found in found {
            let key = (found.topic.clone(), found.partition, found.subscription);
            if self.numbers.contains_key(&key) {
                continue;
            }
            if room == 0 {
                is_truncated = true;
                break;
            }
            room -= 1;
            let number = self.numbers.len() as u32 + 1;
            self.numbers.insert(key, number);
            self.add(number, found);
        }
        if is_truncated && !self.is_truncated {
            let (subscription, limit) = (&self.consumer.subscription, PARTITIONS_MAX);
            tracing::warn!(
                subscription,
                limit,
                "a consumer's topics exceed the partition limit; some partitions are not consumed"
            );
        }
        self.is_truncated = is_truncated;
        self.retry();
        // A deleted partition counts as having confirmed a seek.
        unanswered.retain(|request| self.seeks.contains_key(request));
        let over = Response::Confirmed(SubscribeConfirmed { requests: unanswered });
        Ok((gone, self.confirmed(over)))
    }

    fn add(&mut self, number: u32, found: DiscoveredPartition) {
        let before = self.consumer.holds.remove(&(found.topic.clone(), found.partition));
        let held = before.map(|(epoch, ranges)| Unacked::from_before(&ranges, epoch));
        let state = self.initial_state(&found.topic);
        let DiscoveredPartition { topic, partition, group, log, subscription } = found;
        let source = Source {
            topic,
            partition,
            group,
            log,
            subscription,
            held: held.unwrap_or_default(),
            state,
            accepted: false,
            reads: true,
            generation: 0,
            pause: RETRY_FIRST,
        };
        self.sources.insert(number, source);
    }

    /// Returns a new source's state. An exclusive consumer attaches to a topic's first partition before the others. Of
    /// two that start at once, one is then refused there; otherwise each could win some partitions and be refused by
    /// the rest. The wait is limited, in case the first partition has no leader.
    fn initial_state(&self, topic: &TopicName) -> State {
        let now = Instant::now();
        let exclusive = self.consumer.kind == SubscriptionKind::Exclusive;
        let mut of_topic = self.sources.values().filter(|source| source.topic == *topic);
        match of_topic.next().filter(|first| exclusive && !first.accepted) {
            Some(first) if !matches!(first.state, State::Over) => {
                State::AfterFirst { until: now + FIRST_MAX }
            }
            _ => State::Lost { at: now },
        }
    }

    /// The sources that have not ended, with their topics.
    pub(super) fn topics(&self) -> impl Iterator<Item = (u32, &TopicName)> {
        let live = self.sources.iter().filter(|(_, source)| !matches!(source.state, State::Over));
        live.map(|(number, source)| (*number, &source.topic))
    }

    pub(super) fn topic(&self, number: u32) -> Option<&TopicName> {
        self.sources.get(&number).map(|source| &source.topic)
    }

    pub(super) fn connection(&self) -> &ClientConnection {
        &self.consumer.connection
    }

    /// The time by this node's clock.
    pub(super) fn now(&self) -> UnixMs {
        self.consumer.channels.links.clocks().now()
    }

    /// Builds a failure that names the subscription, topic and partition of a source.
    pub(super) fn failure(&self, number: u32, reason: ErrorReason, why: &str) -> Failure {
        self.with_label(number, Failure::new(reason, why))
    }

    /// Adds the subscription, topic and partition of a source to a failure's message.
    pub(super) fn with_label(&self, number: u32, failure: Failure) -> Failure {
        let Some(source) = self.sources.get(&number) else { return failure };
        labelled(failure, &partition_label(&source.topic, source.partition, &self.consumer.subscription))
    }

    /// Adds the subscription to a failure's message, unless it is there already.
    pub(super) fn with_subscription(&self, failure: Failure) -> Failure {
        Resource::default().subscription(&self.consumer.subscription).label(failure)
    }

    /// When the next attempt to attach is due.
    pub(super) fn retry_at(&self) -> Instant {
        let waiting = self.sources.values().filter_map(|source| match source.state {
            State::Lost { at } | State::AfterFirst { until: at } => Some(at),
            _ => None,
        });
        waiting.min().unwrap_or_else(|| Instant::now() + NEVER)
    }

    /// Starts the attempts to attach that are due.
    pub(super) fn retry(&mut self) {
        let now = Instant::now();
        for (number, source) in &mut self.sources {
            if !matches!(source.state, State::Lost { at } | State::AfterFirst { until: at } if at <= now) {
                continue;
            }
            self.generations += 1;
            (source.generation, source.state) = (self.generations, State::Attaching);
            let (holds, seek_epoch) = source.held.messages();
            let spec = AttachSpec {
                group: source.group,
                subscription: source.subscription,
                consumer: self.consumer.id,
                kind: self.consumer.kind,
                priority: self.consumer.priority,
                key_ranges: self.consumer.key_ranges.clone(),
                holds,
                seek_epoch,
                batches: self.consumer.batches,
                source: *number,
                places_only: false,
            };
            let part = Attachment {
                channels: self.consumer.channels.clone(),
                topic: source.topic.clone(),
                partition: source.partition,
                spec,
                generation: source.generation,
                reads: source.reads,
                events: self.events.clone(),
            };
            tokio::spawn(part.run());
        }
    }

    /// Whether an event comes from the latest attachment of a source that has not ended.
    pub(super) fn is_current(&self, number: u32, generation: u64) -> bool {
        self.sources
            .get(&number)
            .is_some_and(|source| source.generation == generation && !matches!(source.state, State::Over))
    }

    /// Records that a channel to the leader is open. The leader may still refuse the consumer.
    pub(super) fn attached(
        &mut self,
        number: u32,
        channel: mpsc::UnboundedSender<AttachmentCommand>,
        draining: bool,
    ) {
        let Some(source) = self.sources.get_mut(&number) else { return };
        if draining {
            // A closed channel is reported by its own event.
            let _ = channel.send(AttachmentCommand::Forward(Box::new(Request::Drain(SubscribeDrain {}))));
        }
        source.state = State::Attached(channel);
    }

    /// Records that the leader accepted the consumer and delivers from `log_id`. Returns the notice for the client.
    pub(super) fn accepted(&mut self, number: u32, log_id: &[u8]) -> SubscribeSource {
        let Some(source) = self.sources.get_mut(&number) else { return SubscribeSource::default() };
        source.accepted = true;
        source.log = log_id.try_into().ok().map(LogId).or(source.log);
        let (topic, notice) = (source.topic.clone(), source.notice(number, SourceState::Attached));
        for other in self.sources.values_mut().filter(|other| other.topic == topic) {
            if matches!(other.state, State::AfterFirst { .. }) {
                other.state = State::Lost { at: Instant::now() };
            }
        }
        notice
    }

    /// Records the end of an attachment and schedules another. Returns the notice for the client, if the source was
    /// attached, and the unanswered requests, each with whether it is safe to repeat.
    pub(super) fn detached(
        &mut self,
        number: u32,
        read_failed: bool,
    ) -> (Option<SubscribeSource>, Vec<(u64, bool)>) {
        let Some(source) = self.sources.get_mut(&number) else { return (None, Vec::new()) };
        source.reads &= !read_failed;
        let was_attached = matches!(source.state, State::Attached(_));
        source.pause = if was_attached { RETRY_FIRST } else { (2 * source.pause).min(RETRY_MAX) };
        source.state = State::Lost { at: Instant::now() + source.pause };
        let notice = was_attached.then(|| source.notice(number, SourceState::Detached));
        (notice, source.held.unanswered())
    }

    pub(super) fn receive(&mut self, number: u32, response: &Response) {
        if let Some(source) = self.sources.get_mut(&number) {
            source.held.receive(response);
        }
        if let Response::Refused(refused) = response {
            self.seeks.remove(&refused.request);
        }
    }

    /// Restricts the consumer to the messages in `kept`. All other deliveries, seen or not, return to the leaders at
    /// once: the consumer leaves or reattaches without them, which does not count as an attempt.
    pub(super) fn keep(&mut self, mut kept: KeptRanges) {
        let now = Instant::now();
        for (number, source) in &mut self.sources {
            let ranges = kept.remove(number).unwrap_or_default();
            if matches!(source.state, State::Over) {
                continue;
            }
            source.held.only(&ranges);
            let next = if ranges.is_empty() { State::Over } else { State::Lost { at: now } };
            let before = std::mem::replace(&mut source.state, next);
            if let (State::Attached(channel), true) = (before, ranges.is_empty()) {
                let _ = channel.send(AttachmentCommand::Leave);
            }
        }
        self.retry();
    }

    /// Ends a source of which the draining consumer holds no more messages.
    pub(super) fn drained(&mut self, number: u32) {
        if let Some(source) = self.sources.get_mut(&number) {
            source.state = State::Over;
        }
    }

    pub(super) fn all_drained(&self) -> bool {
        self.sources.values().all(|source| match source.state {
            State::Over => true,
            State::Lost { .. } | State::AfterFirst { .. } | State::Attaching => source.held.is_empty(),
            State::Attached(_) => false,
        })
    }

    pub(super) fn grant(&self, number: u32, messages: u64, bytes: u64) {
        self.send_to(number, Request::Credit(SubscribeCredit { messages, bytes }));
    }

    pub(super) fn send_to_all(&self, request: &Request) {
        for number in self.sources.keys() {
            self.send_to(*number, request.clone());
        }
    }

    /// Sends a request to an attached source. A closed channel is reported by its own event.
    fn send_to(&self, number: u32, request: Request) {
        if let Some(Source { state: State::Attached(channel), .. }) = self.sources.get(&number) {
            let _ = channel.send(AttachmentCommand::Forward(Box::new(request)));
        }
    }

    /// Detaches the consumer permanently from all its partitions.
    pub(super) fn leave(self) {
        for source in self.sources.into_values() {
            if let State::Attached(channel) = source.state {
                let _ = channel.send(AttachmentCommand::Leave);
            }
        }
    }
}

impl Source {
    fn notice(&self, number: u32, state: SourceState) -> SubscribeSource {
        SubscribeSource {
            source: number,
            topic: self.topic.resource(),
            partition: self.partition,
            state: state as i32,
            log_id: self.log.map(|log| log.0.to_vec().into()).unwrap_or_default(),
            failure: None,
        }
    }
}
