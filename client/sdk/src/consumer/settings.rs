//! Consumer settings, their validation and their wire form.

use std::time::Duration;

use meridian_model::limits;
use meridian_proto::v1::subscription_backoff::Growth;
use meridian_proto::v1::subscription_start::At;
use meridian_proto::v1::{
    KeyRange, SubscribeOpen, SubscriptionBackoff, SubscriptionKind, SubscriptionSettings, SubscriptionStart,
};

use super::credit::Amount;
use crate::{Error, Start};

/// Maximum topics or topic patterns per consumer, which is the limit that nodes accept.
const TOPICS_MAX: usize = 256;

/// Maximum held messages. It is below the nodes' limit because the last frame may overshoot, and a node must accept all
/// held messages on a reconnect.
const HELD_MAX: u64 = limits::KEPT_MESSAGES_MAX as u64 * 4 / 5;

/// How a subscription distributes messages among its consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// One consumer gets all messages. A second consumer is rejected.
    Exclusive,
    /// Each partition goes to one consumer, chosen by priority. The others stand by.
    Failover,
    /// Each message goes to one of the consumers.
    #[default]
    Shared,
    /// Each key goes to one consumer, and moves to another only after its earlier messages are settled.
    KeyShared,
}

impl Kind {
    /// Whether one consumer at a time owns a partition.
    pub fn is_owned(self) -> bool {
        matches!(self, Self::Exclusive | Self::Failover)
    }

    fn to_wire(self) -> i32 {
        let kind = match self {
            Self::Exclusive => SubscriptionKind::Exclusive,
            Self::Failover => SubscriptionKind::Failover,
            Self::Shared => SubscriptionKind::Shared,
            Self::KeyShared => SubscriptionKind::KeyShared,
        };
        kind.into()
    }
}

/// What a consumer does if its replicated subscription is active in another region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TakeOver {
    /// Opening fails with `ACTIVE_ELSEWHERE`, which names the active region.
    #[default]
    Never,
    /// Opening makes the local region active, so that an application can continue after moving there. If another region
    /// takes over later, the consumer ends and does not take the subscription back until it is opened again.
    WhenOpened,
}

/// How long a message waits for redelivery after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedeliveryBackoff {
    /// The delay after the first failed attempt.
    pub first: Duration,
    /// The maximum delay.
    pub most: Duration,
    /// Whether the delay doubles with each attempt. Otherwise it grows by `first`.
    pub doubles: bool,
}

/// The settings of one consumer.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) topics: Vec<String>,
    pub(super) subscription: String,
    pub(super) kind: Kind,
    pub(super) create: bool,
    pub(super) start: Option<Start>,
    pub(super) lease: Option<Duration>,
    pub(super) backoff: Option<RedeliveryBackoff>,
    pub(super) attempts_max: Option<u32>,
    pub(super) dead_letter_topic: Option<String>,
    pub(super) retry_topic: Option<String>,
    pub(super) durable: bool,
    pub(super) replicated: bool,
    pub(super) take_over: TakeOver,
    pub(super) idle_max: Option<Duration>,
    pub(super) consumer_id: Option<[u8; 16]>,
    pub(super) priority: u32,
    pub(super) key_ranges: Vec<(u16, u16)>,
    pub(super) batches: bool,
    pub(super) queue: Amount,
    pub(super) held_max: u64,
    pub(super) extends: bool,
    pub(super) patience: Duration,
}

impl Settings {
    pub(super) fn new(topics: Vec<String>) -> Self {
        Self {
            topics,
            subscription: String::new(),
            kind: Kind::Shared,
            create: false,
            start: None,
            lease: None,
            backoff: None,
            attempts_max: None,
            dead_letter_topic: None,
            retry_topic: None,
            durable: true,
            replicated: false,
            take_over: TakeOver::Never,
            idle_max: None,
            consumer_id: None,
            priority: 0,
            key_ranges: Vec::new(),
            batches: false,
            queue: Amount { messages: 10_000, bytes: 16 * 1024 * 1024 },
            held_max: HELD_MAX,
            extends: false,
            patience: Duration::from_secs(120),
        }
    }

    /// Rejects settings that the cluster would reject anyway.
    pub(super) fn check(&self) -> Result<(), Error> {
        if !(1..=TOPICS_MAX).contains(&self.topics.len()) {
            let why = format!("between 1 and {TOPICS_MAX} topics are required");
            return Err(Error::invalid("topics", why));
        }
        meridian_model::name::check("subscription", &self.subscription)
            .map_err(|error| Error::invalid("subscription", error))?;
        if self.batches && !self.kind.is_owned() {
            return Err(Error::invalid(
                "batches",
                "only exclusive and failover subscriptions can deliver whole batches",
            ));
        }
        if !self.key_ranges.is_empty() && self.kind != Kind::KeyShared {
            return Err(Error::invalid("key_ranges", "only key-shared subscriptions have key ranges"));
        }
        if self.key_ranges.iter().any(|(first, last)| first > last) {
            return Err(Error::invalid("key_ranges", "a range ends before it begins"));
        }
        if self.queue.messages == 0 || self.queue.bytes == 0 || self.held_max == 0 {
            return Err(Error::invalid("queue", "the queue limits and held_max must be greater than zero"));
        }
        if self.held_max > HELD_MAX {
            return Err(Error::invalid("held_max", format!("must be at most {HELD_MAX}")));
        }
        if self.retry_topic.is_some() && self.dead_letter_topic.is_none() && self.create {
            let why = "a retry topic also needs a dead-letter topic; set dead_letters";
            return Err(Error::invalid("retry_topic", why));
        }
        if self.attempts_max == Some(0) {
            return Err(Error::invalid("attempts_max", "must be greater than zero"));
        }
        Ok(())
    }

    /// Builds the request that opens a stream, except for the held messages and the credit.
    pub(super) fn open(&self, consumer_id: [u8; 16]) -> SubscribeOpen {
        let key_ranges = self.key_ranges.iter().map(|(first, last)| {
            let (first, last) = (u32::from(*first), u32::from(*last));
            KeyRange { first, last }
        });
        let settings = SubscriptionSettings {
            kind: self.kind.to_wire(),
            lease_ms: self.lease.map(millis),
            backoff: self.backoff.map(backoff_to_wire),
            attempts_max: self.attempts_max,
            dead_letter_topic: self.dead_letter_topic.clone(),
            retry_topic: self.retry_topic.clone(),
            idle_ms_max: self.idle_max.map(millis),
            durable: (!self.durable).then_some(false),
            replicated: self.replicated.then_some(true),
        };
        SubscribeOpen {
            topics: self.topics.clone(),
            subscription: self.subscription.clone(),
            kind: self.kind.to_wire(),
            create: self.create,
            settings: self.create.then_some(settings),
            start: self.start.filter(|_| self.create).map(start_to_wire),
            consumer_id: consumer_id.to_vec().into(),
            priority: self.priority,
            key_ranges: key_ranges.collect(),
            holds: Vec::new(),
            batches: self.batches,
            credit_messages: 0,
            credit_bytes: 0,
        }
    }
}

pub(super) fn start_to_wire(start: Start) -> SubscriptionStart {
    let at = match start {
        Start::Earliest => At::Earliest(true),
        Start::Latest => At::Latest(true),
        Start::Time(time) => At::TimeMs(time.0),
        Start::Offset(offset) => At::Offset(offset.0),
    };
    SubscriptionStart { at: Some(at) }
}

fn backoff_to_wire(backoff: RedeliveryBackoff) -> SubscriptionBackoff {
    let growth = if backoff.doubles { Growth::Exponential(true) } else { Growth::Linear(true) };
    let (first_ms, max_ms) = (Some(millis(backoff.first)), Some(millis(backoff.most)));
    SubscriptionBackoff { growth: Some(growth), first_ms, max_ms }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings { subscription: "s".into(), ..Settings::new(vec!["t".into()]) }
    }

    #[test]
    fn invalid_settings_are_rejected_locally() {
        settings().check().expect("the defaults make sense");
        let wrong = [
            Settings { topics: Vec::new(), ..settings() },
            Settings { subscription: String::new(), ..settings() },
            Settings { batches: true, ..settings() },
            Settings { key_ranges: vec![(0, 1)], ..settings() },
            Settings { kind: Kind::KeyShared, key_ranges: vec![(2, 1)], ..settings() },
            Settings { held_max: 0, ..settings() },
            Settings { attempts_max: Some(0), ..settings() },
        ];
        for settings in wrong {
            assert!(matches!(settings.check(), Err(Error::Invalid { .. })), "{settings:?}");
        }
    }

    #[test]
    fn rules_and_start_are_sent_only_to_create() {
        let mut settings =
            Settings { start: Some(Start::Earliest), lease: Some(Duration::from_secs(3)), ..settings() };
        let open = settings.open([7; 16]);
        assert!(open.settings.is_none() && open.start.is_none() && !open.create);
        settings.create = true;
        settings.durable = false;
        let open = settings.open([7; 16]);
        assert_eq!(open.settings.as_ref().and_then(|settings| settings.durable), Some(false));
        assert_eq!(open.settings.and_then(|settings| settings.lease_ms), Some(3_000));
        assert_eq!((open.start.and_then(|start| start.at), open.kind), (Some(At::Earliest(true)), 3));
    }
}
