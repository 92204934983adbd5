//! Replicated subscriptions: their identities across regions, and records of deleted ones.
//!
//! Regions share a subscription's name but not its id. To keep another region from recreating a deleted subscription,
//! each has a birth: where and when it was created. Of two births with the same name, the older wins.

use meridian_machine::{Effect, Table};
use meridian_model::TopicName;
use meridian_model::subscription::Birth;
use serde::{Deserialize, Serialize};

use super::row::{Stored, join_key};
use super::subscription::resource;
use super::{BeginAt, ControlDone, ControlMachine, ControlRefusal, SubscriptionSettings};

/// The row of a replicated subscription.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SharedSubscription {
    topic: TopicName,
    name: String,
    pub(super) birth: Birth,
}

impl Stored for SharedSubscription {
    const TABLE: Table = Table::SharedSubscription;

    fn key(&self) -> Vec<u8> {
        join_key(&[self.topic.tenant(), self.topic.namespace(), self.topic.topic(), &self.name])
    }
}

/// The record of a replicated subscription that was deleted here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedSubscription {
    pub(super) birth: Birth,
    /// The control index of the deletion.
    pub(super) ended_at: u64,
}

impl Stored for EndedSubscription {
    const TABLE: Table = Table::EndedSubscription;

    fn key(&self) -> Vec<u8> {
        [join_key(&[self.birth.region.name()]), self.birth.index.to_be_bytes().to_vec()].concat()
    }
}

impl ControlMachine {
    /// The birth of a replicated subscription. `None` if the subscription does not exist or is local.
    pub fn subscription_birth(&self, topic: &TopicName, name: &str) -> Option<&Birth> {
        self.shared.get(&(topic.clone(), name.to_owned()))
    }

    /// Whether a replicated subscription was deleted here. Only the most recent deletions are remembered.
    pub fn has_ended(&self, birth: &Birth) -> bool {
        self.ended.contains_key(birth)
    }

    /// Creates a replicated subscription. `birth` comes from another region, or is `None` if it originates here.
    pub(super) fn share_subscription(
        &mut self,
        (topic, name): (&TopicName, &str),
        begin: BeginAt,
        settings: &SubscriptionSettings,
        birth: Option<&Birth>,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let region = self.here()?.clone();
        check_durable(settings)?;
        if birth.is_some_and(|birth| self.has_ended(birth)) && !planted!(EndedComesBack) {
            return Err(ControlRefusal::not_found(resource(topic, name)));
        }
        let created = self.create_subscription(topic, name, begin, settings, effects)?;
        let born = || Birth { at: self.core.last_stamp, region, index: self.core.applied_index };
        let birth = birth.cloned().unwrap_or_else(born);
        let shared = SharedSubscription { topic: topic.clone(), name: name.to_owned(), birth };
        effects.push(shared.put());
        self.shared.insert((shared.topic, shared.name), shared.birth);
        Ok(created)
    }

    /// Checks that a replicated subscription stays durable. In a region without consumers, nothing else holds back
    /// retention.
    pub(super) fn check_shared(
        &self,
        topic: &TopicName,
        name: &str,
        settings: &SubscriptionSettings,
    ) -> Result<(), ControlRefusal> {
        if self.subscription_birth(topic, name).is_some() { check_durable(settings) } else { Ok(()) }
    }

    /// Records the deletion of a replicated subscription, which another region may still announce.
    pub(super) fn end_shared(&mut self, topic: &TopicName, name: &str, effects: &mut Vec<Effect>) {
        let Some(birth) = self.forget_shared(topic, name, effects) else { return };
        let ended = EndedSubscription { birth, ended_at: self.core.applied_index };
        effects.push(ended.put());
        if self.has_topic_ids() {
            // A restored region repeats control indexes. Such a birth has the same key, and its row was just replaced.
            self.ended
                .retain(|known, _| (&known.region, known.index) != (&ended.birth.region, ended.birth.index));
        }
        self.ended.insert(ended.birth, ended.ended_at);
        if self.ended.len() > self.bounds.ended_max {
            let oldest = self.ended.iter().min_by_key(|(birth, at)| (**at, *birth));
            if let Some((birth, ended_at)) = oldest.map(|(birth, at)| (birth.clone(), *at)) {
                self.ended.remove(&birth);
                effects.push(EndedSubscription { birth, ended_at }.delete());
            }
        }
    }

    /// Removes a subscription's birth without recording a deletion. Returns the birth if it was replicated.
    pub(super) fn forget_shared(
        &mut self,
        topic: &TopicName,
        name: &str,
        effects: &mut Vec<Effect>,
    ) -> Option<Birth> {
        let birth = self.shared.remove(&(topic.clone(), name.to_owned()))?;
        let shared = SharedSubscription { topic: topic.clone(), name: name.to_owned(), birth };
        effects.push(shared.delete());
        Some(shared.birth)
    }

    pub(super) fn sharing_agrees(&self) -> bool {
        self.shared.keys().all(|key| self.subscriptions.contains_key(key))
            && (self.region.is_some() || (self.shared.is_empty() && self.ended.is_empty()))
    }

    pub(super) fn load_shared(&mut self, shared: SharedSubscription) {
        self.shared.insert((shared.topic, shared.name), shared.birth);
    }
}

fn check_durable(settings: &SubscriptionSettings) -> Result<(), ControlRefusal> {
    match settings.durable {
        true => Ok(()),
        false => {
            let why = "a subscription that regions share must be durable: elsewhere nobody consumes it yet";
            Err(ControlRefusal::invalid("durable", why))
        }
    }
}
