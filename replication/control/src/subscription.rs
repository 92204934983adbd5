//! The subscriptions of topics, as the desired state for their partitions.
//!
//! A deleted subscription leaves no record. Its id is the control index of its creation, so a partition's subscription
//! is deleted if and only if the control state has reached that index and does not list it.

use meridian_machine::{Effect, Table};
use meridian_model::subscription::{Backoff, SubscriptionRules};
use meridian_model::{Offset, SubscriptionId, TopicName, UnixMs, limits, name};
use serde::{Deserialize, Serialize};

use super::access::Counted;
use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal};

/// Where a subscription begins in the partitions that exist when it is created. In partitions that are added later it
/// begins with their first message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BeginAt {
    /// At the oldest retained message.
    Earliest,
    /// After the newest message.
    #[default]
    Latest,
    /// At the first message appended at or after this time.
    Time(UnixMs),
    /// At this offset of each partition, clamped to the retained range.
    Offset(Offset),
}

/// Settings of a subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionSettings {
    /// The rules that each partition applies.
    pub rules: SubscriptionRules,
    /// The topic that receives a message after its last attempt. Set together with `rules.attempts_max`.
    pub dead_letter: Option<TopicName>,
    /// A topic that receives a message after its last attempt, for a later second round of attempts. A subscription
    /// there with the same name and settings passes failures on to `dead_letter`.
    pub retry: Option<TopicName>,
    /// Whether retention waits for it.
    pub durable: bool,
    /// The subscription is deleted after this many milliseconds without a consumer. `None` uses the namespace's
    /// default.
    pub idle_ms_max: Option<u64>,
}

impl Default for SubscriptionSettings {
    fn default() -> Self {
        let rules = SubscriptionRules::default();
        Self { rules, dead_letter: None, retry: None, durable: true, idle_ms_max: None }
    }
}

impl SubscriptionSettings {
    /// The destination of `topic`'s messages after their last attempt. The retry topic itself sends them to
    /// `dead_letter`.
    pub fn letters_to(&self, topic: &TopicName) -> Option<&TopicName> {
        self.retry.as_ref().filter(|retry| *retry != topic).or(self.dead_letter.as_ref())
    }
}

/// A subscription of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The topic.
    pub topic: TopicName,
    /// Its name within the topic.
    pub name: String,
    /// The id, which a later subscription of the same name does not share.
    pub id: SubscriptionId,
    /// The start position.
    pub begin: BeginAt,
    /// Its settings.
    pub settings: SubscriptionSettings,
    /// The number of partitions when it was created. In later partitions it starts at the first message.
    pub partitions: u32,
    /// The control index of its last change: the etag.
    pub version: u64,
}

impl Subscription {
    /// Its resource name.
    pub fn resource(&self) -> String {
        resource(&self.topic, &self.name)
    }
}

/// The resource name of a subscription.
pub(super) fn resource(topic: &TopicName, name: &str) -> String {
    format!("{}/subscriptions/{name}", topic.resource())
}

impl Stored for Subscription {
    const TABLE: Table = Table::TopicSubscription;

    fn key(&self) -> Vec<u8> {
        join_key(&[self.topic.tenant(), self.topic.namespace(), self.topic.topic(), &self.name])
    }
}

impl ControlMachine {
    /// Every subscription, by topic and name.
    pub fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions.values()
    }

    /// The subscriptions of a topic, by name.
    pub fn subscriptions_of<'a>(&'a self, topic: &'a TopicName) -> impl Iterator<Item = &'a Subscription> {
        let from = (topic.clone(), String::new());
        self.subscriptions.range(from..).map(|(_, s)| s).take_while(move |s| s.topic == *topic)
    }

    /// A subscription.
    pub fn subscription(&self, topic: &TopicName, name: &str) -> Option<&Subscription> {
        self.subscriptions.get(&(topic.clone(), name.to_owned()))
    }

    pub(super) fn create_subscription(
        &mut self,
        topic: &TopicName,
        name: &str,
        begin: BeginAt,
        settings: &SubscriptionSettings,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        name::check("subscription", name)?;
        check_settings(topic, settings)?;
        let partitions = self.live_topic(topic)?.partitions.len() as u32;
        self.check_destinations(topic, settings)?;
        let key = (topic.clone(), name.to_owned());
        if self.subscriptions.contains_key(&key) {
            return Err(ControlRefusal::already_exists(resource(topic, name)));
        }
        let of_topic = self.subscriptions_of(topic).count();
        let topic_max = self.bounds.subscriptions_topic_max + usize::from(planted!(OneSubscriptionTooMany));
        ControlRefusal::at_limit("subscriptions of a topic", of_topic, topic_max)?;
        let all = self.subscriptions.len();
        ControlRefusal::at_limit("subscriptions", all, self.bounds.subscriptions_max)?;
        let version = self.core.applied_index;
        let id = SubscriptionId(if planted!(SubscriptionIdByCount) { all as u64 + 1 } else { version });
        let created = Subscription {
            topic: topic.clone(),
            name: name.to_owned(),
            id,
            begin,
            settings: settings.clone(),
            partitions,
            version,
        };
        effects.push(created.put());
        self.subscriptions.insert(key, created);
        self.counts.add(topic, Counted::Subscriptions, 1);
        Ok(ControlDone::SubscriptionCreated { id })
    }

    pub(super) fn update_subscription(
        &mut self,
        topic: &TopicName,
        name: &str,
        settings: &SubscriptionSettings,
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        check_settings(topic, settings)?;
        self.live_topic(topic)?;
        self.check_destinations(topic, settings)?;
        self.check_shared(topic, name, settings)?;
        let version = self.core.applied_index;
        let subscription = self.subscription_mut(topic, name)?;
        check_version(subscription, expected_version)?;
        if subscription.settings.rules.kind != settings.rules.kind && !planted!(KindChanges) {
            return Err(ControlRefusal::conflict(
                "the kind of a subscription cannot be changed; delete it first",
            ));
        }
        subscription.settings = settings.clone();
        subscription.version = version;
        if !planted!(LosesSubscriptionRow) {
            effects.push(subscription.put());
        }
        Ok(ControlDone::Changed)
    }

    pub(super) fn delete_subscription(
        &mut self,
        topic: &TopicName,
        name: &str,
        expected_version: Option<u64>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let subscription = self.subscription_mut(topic, name)?;
        check_version(subscription, expected_version)?;
        effects.push(subscription.delete());
        self.subscriptions.remove(&(topic.clone(), name.to_owned()));
        self.counts.add(topic, Counted::Subscriptions, -1);
        self.end_shared(topic, name, effects);
        Ok(ControlDone::Changed)
    }

    /// Removes the subscriptions of a deleted topic. If the topic was local, other regions may keep theirs.
    pub(super) fn forget_subscriptions_of(&mut self, topic: &TopicName, effects: &mut Vec<Effect>) {
        let gone: Vec<Subscription> = self.subscriptions_of(topic).cloned().collect();
        let shared = self.is_shared(topic.tenant(), topic.namespace());
        for subscription in gone.into_iter().filter(|_| !planted!(KeepsSubscriptionOfDeleted)) {
            effects.push(subscription.delete());
            match shared {
                true => self.end_shared(&subscription.topic, &subscription.name, effects),
                false => drop(self.forget_shared(&subscription.topic, &subscription.name, effects)),
            }
            self.subscriptions.remove(&(subscription.topic, subscription.name));
            self.counts.add(topic, Counted::Subscriptions, -1);
        }
    }

    fn subscription_mut(
        &mut self,
        topic: &TopicName,
        name: &str,
    ) -> Result<&mut Subscription, ControlRefusal> {
        let key = (topic.clone(), name.to_owned());
        self.subscriptions.get_mut(&key).ok_or_else(|| ControlRefusal::not_found(resource(topic, name)))
    }

    /// Checks that the dead-letter and retry topics exist and belong to the same tenant.
    fn check_destinations(
        &mut self,
        topic: &TopicName,
        settings: &SubscriptionSettings,
    ) -> Result<(), ControlRefusal> {
        for (field, to) in [("dead_letter_topic", &settings.dead_letter), ("retry_topic", &settings.retry)] {
            let Some(to) = to else { continue };
            if to == topic && field == "retry_topic" {
                continue;
            }
            if to == topic {
                return Err(ControlRefusal::invalid(field, "it is the topic itself; name another one"));
            }
            if to.tenant() != topic.tenant() && !planted!(LettersCrossTenants) {
                return Err(ControlRefusal::not_found(to.resource()));
            }
            self.live_topic(to)?;
        }
        Ok(())
    }
}

fn check_settings(topic: &TopicName, settings: &SubscriptionSettings) -> Result<(), ControlRefusal> {
    let SubscriptionSettings { rules, dead_letter, retry, idle_ms_max, .. } = settings;
    if !(limits::LEASE_MS_MIN..=limits::LEASE_MS_MAX).contains(&rules.lease_ms) {
        let (least, most) = (limits::LEASE_MS_MIN, limits::LEASE_MS_MAX);
        let why = format!("a consumer may hold a message for {least} to {most} ms");
        return Err(ControlRefusal::invalid("lease_ms", why));
    }
    check_backoff(rules.backoff)?;
    if rules.attempts_max == Some(0) && !planted!(NoAttempts) {
        return Err(ControlRefusal::invalid(
            "attempts_max",
            "0 delivers nothing; leave it out to try for ever",
        ));
    }
    if rules.attempts_max.is_some() {
        let nowhere = match planted!(RetriesNowhere) {
            true => dead_letter.is_none() && retry.is_none(),
            false => settings.letters_to(topic).is_none(),
        };
        if nowhere {
            let why = "after the last attempt a message needs somewhere to go: name a dead-letter topic too";
            return Err(ControlRefusal::invalid("attempts_max", why));
        }
    } else if let Some(field) = [("dead_letter_topic", dead_letter), ("retry_topic", retry)]
        .into_iter()
        .find_map(|(field, to)| to.is_some().then_some(field))
    {
        let why = "nothing ever goes there without a number of attempts: say attempts_max too";
        return Err(ControlRefusal::invalid(field, why));
    }
    match idle_ms_max {
        Some(0) => {
            Err(ControlRefusal::invalid("idle_ms_max", "0 would delete it at once; leave it out to keep it"))
        }
        _ => Ok(()),
    }
}

fn check_backoff(backoff: Backoff) -> Result<(), ControlRefusal> {
    let (first, longest) = match backoff {
        Backoff::Linear { step_ms, max_ms } => (step_ms, max_ms),
        Backoff::Exponential { first_ms, max_ms } => (first_ms, max_ms),
    };
    match first <= longest && longest <= limits::BACKOFF_MS_MAX {
        true => Ok(()),
        false => {
            let most = limits::BACKOFF_MS_MAX;
            let why = format!("the first wait is at most the longest, and that at most {most} ms");
            Err(ControlRefusal::invalid("backoff", why))
        }
    }
}

fn check_version(subscription: &Subscription, expected: Option<u64>) -> Result<(), ControlRefusal> {
    match expected {
        Some(expected) if expected != subscription.version && !planted!(SubscriptionVersionIgnored) => {
            let why =
                format!("the subscription has version {}, expected was {expected}", subscription.version);
            Err(ControlRefusal::conflict(why))
        }
        _ => Ok(()),
    }
}
