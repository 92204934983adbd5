//! Argument and result types of the subscription admin calls.

use std::time::Duration;

use meridian_model::subscription::SubscriptionRules;
use meridian_model::{NodeId, Offset, Region, SubscriptionId, TopicName, UnixMs};
use meridian_proto::v1::subscription_start::At;
use meridian_proto::v1::{self, SubscriptionStart};
use meridian_proto::{admin as wire, subscription};

use crate::{Error, Start};

/// A subscription to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewSubscription {
    /// The topic, as `TOPIC`, `NAMESPACE/TOPIC`, `TENANT/NAMESPACE/TOPIC` or the full resource name.
    pub topic: String,
    /// The name of the subscription within the topic.
    pub name: String,
    /// The settings.
    pub settings: SubscriptionSettings,
    /// The start position. An offset is allowed only if the topic has one partition.
    pub start: Start,
}

impl NewSubscription {
    /// Describes a shared subscription with default settings that starts at [`Start::Latest`].
    pub fn new(topic: impl Into<String>, name: impl Into<String>) -> Self {
        let settings = SubscriptionSettings::default();
        Self { topic: topic.into(), name: name.into(), settings, start: Start::Latest }
    }
}

/// Settings of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionSettings {
    /// The kind, the lease and the redelivery rules.
    pub rules: SubscriptionRules,
    /// The topic that gets a message after its last attempt. Set it together with `rules.attempts_max`.
    pub dead_letter_topic: Option<String>,
    /// The topic that gets a message before the dead-letter topic does, for the same number of attempts again.
    pub retry_topic: Option<String>,
    /// Whether the subscription holds back retention.
    pub durable: bool,
    /// The subscription is deleted after this many milliseconds without a consumer. `None` sets no timeout of its own.
    pub idle_ms_max: Option<u64>,
    /// Whether the subscription is replicated between regions: an ack in one applies in all, and one region at a time
    /// serves consumers. It cannot be changed after creation.
    pub replicated: bool,
}

impl Default for SubscriptionSettings {
    fn default() -> Self {
        let rules = SubscriptionRules::default();
        let (dead_letter_topic, retry_topic, idle_ms_max) = (None, None, None);
        Self { rules, dead_letter_topic, retry_topic, durable: true, idle_ms_max, replicated: false }
    }
}

/// A subscription's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionInfo {
    /// The topic.
    pub topic: TopicName,
    /// The name of the subscription within the topic.
    pub name: String,
    /// The id. A subscription that is deleted and created again gets a new one.
    pub id: SubscriptionId,
    /// The settings.
    pub settings: SubscriptionSettings,
    /// The start position. In partitions that were added later, the subscription started at the first message.
    pub start: Start,
    /// The version of the settings, for [`super::Admin::update_subscription`].
    pub etag: String,
}

/// A subscription and its status in each partition of its topic.
#[derive(Clone, Debug, PartialEq)]
pub struct SubscriptionStandings {
    /// The subscription.
    pub subscription: SubscriptionInfo,
    /// The partitions, ordered by number.
    pub partitions: Vec<StandingInfo>,
}

/// The status of a subscription in one partition, if it is available.
#[derive(Clone, Debug, PartialEq)]
pub struct StandingInfo {
    /// The partition number.
    pub partition: u32,
    /// The status. `Err` says why the leader could not be asked, and `Ok(None)` that it does not have the subscription
    /// yet.
    pub standing: Result<Option<Standing>, String>,
}

/// The cursor state and statistics of a subscription in one partition, as reported by its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The leader that answered.
    pub leader: NodeId,
    /// The control index of the settings that the partition has applied.
    pub control_index: u64,
    /// The ack floor: all messages below this offset are settled.
    pub floor: Offset,
    /// The first individually settled ranges above the floor, each as `(from, to)` with `to` exclusive.
    pub settled: Vec<(Offset, Offset)>,
    /// The total number of such ranges, which may exceed the length of `settled`.
    pub settled_ranges: u64,
    /// The oldest retained offset.
    pub log_start: Offset,
    /// The offset that the next message will get.
    pub log_end: Offset,
    /// The number of unsettled messages, excluding delayed ones.
    pub backlog_messages: u64,
    /// The number of unsettled delayed messages, due or not.
    pub delayed_messages: u64,
    /// Whether `delayed_messages` is only an upper bound, because retention removed some.
    pub delayed_at_most: bool,
    /// Increases with each seek.
    pub seek_epoch: u64,
    /// The number of messages with a failed attempt that will be retried.
    pub failed_messages: u64,
    /// The number of dead letters that have not been moved to their topic yet.
    pub dead_letters: u64,
    /// The number of messages that expired.
    pub expired_messages: u64,
    /// The number of messages that retention removed before they were settled.
    pub dropped_messages: u64,
    /// The last range that retention dropped, as `(from, to)` with `to` exclusive: from the first unsettled offset to
    /// the new log start. `None` if it never dropped any.
    pub dropped: Option<(Offset, Offset)>,
    /// The stored bytes of all batches that contain an unsettled message. `None` if the leader does not report it.
    pub backlog_bytes: Option<u64>,
    /// Whether `backlog_bytes` is only an upper bound, because too much of the log is partly settled.
    pub backlog_bytes_at_most: bool,
    /// The bytes of the partition that retention would remove but keeps for subscriptions.
    pub retention_held_bytes: u64,
    /// The bytes of batches that were relocated to the end of the log because a subscription still needs them.
    pub relocated_bytes: u64,
    /// The number of attached consumers.
    pub consumers: u64,
    /// A lower bound on the time since a consumer was last attached.
    pub unused: Duration,
    /// The replication status, or `None` if the subscription is not replicated.
    pub shared: Option<SharedStanding>,
}

/// The replication status of a replicated subscription in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedStanding {
    /// The region that serves the consumers, or `None` if this region does not know it yet.
    pub active_region: Option<Region>,
    /// Increases with each takeover and each seek, in any region.
    pub epoch: u64,
    /// The number of acked ranges across all logs.
    pub acked_ranges: u64,
    /// The number of messages acked here whose acks are not replicated, because there are too many separate acked
    /// ranges.
    pub untold_messages: u64,
    /// A digest of the replicated state, equal in regions that have the same state.
    pub digest: Vec<u8>,
}

/// The result of [`super::Admin::take_over_subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenOver {
    /// The new epoch.
    pub epoch: u64,
    /// The partitions that had no leader and were not taken over. Repeat the call for them.
    pub pending_partitions: Vec<u32>,
}

/// The result of creating or updating a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionCreated {
    /// The subscription after the change.
    pub subscription: SubscriptionInfo,
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// The partitions that have not applied the change yet.
    pub pending_partitions: Vec<u32>,
}

/// The result of deleting a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionDeleted {
    /// The control index at which the change took effect.
    pub control_index: u64,
    /// The partitions that have not removed the subscription yet.
    pub pending_partitions: Vec<u32>,
}

/// A subscription's position in one partition after a seek, skip or clear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MovedPartition {
    /// The partition number.
    pub partition: u32,
    /// The ack floor: all messages below this offset are settled.
    pub floor: Offset,
    /// The current seek epoch.
    pub seek_epoch: u64,
    /// The number of messages skipped.
    pub skipped_messages: u64,
}

impl MovedPartition {
    pub(super) fn from_wire(moved: wire::MovedPartition) -> Self {
        let wire::MovedPartition { partition, floor, seek_epoch, skipped_messages } = moved;
        Self { partition, floor: Offset(floor), seek_epoch, skipped_messages }
    }
}

impl SubscriptionInfo {
    pub(super) fn from_wire(found: Option<wire::Subscription>) -> Result<Self, Error> {
        let found = found.ok_or_else(|| Error::internal("the response lacks the subscription"))?;
        Ok(Self {
            topic: TopicName::parse(&found.topic).map_err(|error| Error::internal(error.to_string()))?,
            name: found.subscription,
            id: SubscriptionId(found.id),
            settings: settings_from_wire(found.settings)?,
            start: start_from_wire(found.start),
            etag: found.etag,
        })
    }
}

impl StandingInfo {
    pub(super) fn from_wire(found: wire::SubscriptionPartition) -> Self {
        let standing = match found.failure {
            Some(failure) => Err(failure.message),
            None => Ok(found.standing.map(Standing::from_wire)),
        };
        Self { partition: found.partition, standing }
    }
}

impl Standing {
    fn from_wire(found: wire::SubscriptionStanding) -> Self {
        Self {
            leader: NodeId(found.leader_node),
            control_index: found.control_index,
            floor: Offset(found.floor),
            settled: found.settled.iter().map(|range| (Offset(range.from), Offset(range.to))).collect(),
            settled_ranges: found.settled_ranges,
            log_start: Offset(found.log_start),
            log_end: Offset(found.log_end),
            backlog_messages: found.backlog_messages,
            delayed_messages: found.delayed_messages,
            delayed_at_most: found.delayed_at_most,
            seek_epoch: found.seek_epoch,
            failed_messages: found.failed_messages,
            dead_letters: found.dead_letters,
            expired_messages: found.expired_messages,
            dropped_messages: found.dropped_messages,
            dropped: found.dropped.map(|range| (Offset(range.from), Offset(range.to))),
            backlog_bytes: found.backlog_bytes,
            backlog_bytes_at_most: found.backlog_bytes_at_most,
            retention_held_bytes: found.retention_held_bytes,
            relocated_bytes: found.relocated_bytes,
            consumers: found.consumers,
            unused: Duration::from_millis(found.unused_ms),
            shared: found.shared.map(|shared| SharedStanding {
                active_region: Region::parse(&shared.active_region),
                epoch: shared.epoch,
                acked_ranges: shared.acked_ranges,
                untold_messages: shared.untold_messages,
                digest: shared.digest.to_vec(),
            }),
        }
    }
}

pub(super) fn settings_to_wire(settings: &SubscriptionSettings) -> v1::SubscriptionSettings {
    v1::SubscriptionSettings {
        dead_letter_topic: settings.dead_letter_topic.clone(),
        retry_topic: settings.retry_topic.clone(),
        durable: Some(settings.durable),
        idle_ms_max: settings.idle_ms_max,
        replicated: Some(settings.replicated),
        ..subscription::rules_to_wire(&settings.rules)
    }
}

/// A subscription that was deleted during the update has no settings.
fn settings_from_wire(settings: Option<v1::SubscriptionSettings>) -> Result<SubscriptionSettings, Error> {
    let Some(settings) = settings else { return Ok(SubscriptionSettings::default()) };
    Ok(SubscriptionSettings {
        rules: subscription::rules(&settings).map_err(|why| Error::internal(why.message))?,
        dead_letter_topic: settings.dead_letter_topic.map(short),
        retry_topic: settings.retry_topic.map(short),
        durable: settings.durable.unwrap_or(true),
        idle_ms_max: settings.idle_ms_max,
        replicated: settings.replicated.unwrap_or(false),
    })
}

/// Returns the short form of a topic name, without the `default` tenant and namespace.
fn short(topic: String) -> String {
    TopicName::parse(&topic).map_or(topic, |name| name.to_string())
}

pub(super) fn start_to_wire(start: Start) -> SubscriptionStart {
    let at = match start {
        Start::Earliest => At::Earliest(true),
        Start::Latest => At::Latest(true),
        Start::Time(UnixMs(time)) => At::TimeMs(time),
        Start::Offset(Offset(offset)) => At::Offset(offset),
    };
    SubscriptionStart { at: Some(at) }
}

fn start_from_wire(start: Option<SubscriptionStart>) -> Start {
    match start.and_then(|start| start.at) {
        Some(At::Earliest(_)) => Start::Earliest,
        Some(At::TimeMs(time)) => Start::Time(UnixMs(time)),
        Some(At::Offset(offset)) => Start::Offset(Offset(offset)),
        Some(At::Latest(_)) | None => Start::Latest,
    }
}
