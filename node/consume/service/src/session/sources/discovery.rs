//! Discovers a consumer's partitions and creates its subscription where it is missing.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_cluster::failures::{catch_up, of_control};
use meridian_control::{BeginAt, ControlMachine};
use meridian_model::{GroupId, LogId, SubscriptionId, TopicName};
use meridian_proto::v1::{ErrorReason, Failure};

use super::{Sources, State};
use crate::session::selection::{PARTITIONS_MAX, SelectedTopics};
use crate::settings::{create_subscription, one_partition};

/// Timeout for creating a subscription when the stream opens.
const CREATE_MAX: Duration = Duration::from_secs(10);
/// Timeout for creating one in a topic discovered later. It is short because the session is blocked meanwhile.
const CREATE_LATER_MAX: Duration = Duration::from_secs(1);

/// A discovered partition.
pub(super) struct DiscoveredPartition {
    pub(super) topic: TopicName,
    pub(super) partition: u32,
    pub(super) group: GroupId,
    /// The partition's current log. `None` if this node has no replica, in which case the leader reports it.
    pub(super) log: Option<LogId>,
    pub(super) subscription: SubscriptionId,
}

impl Sources {
    /// Selects the consumer's topics. Too many partitions are an error when the stream opens. Later, the consumer keeps
    /// the topics that it has.
    fn choose(&self, machine: &ControlMachine) -> Result<SelectedTopics, Failure> {
        let live = self.sources.values().filter(|source| !matches!(source.state, State::Over));
        let has: BTreeSet<&TopicName> = live.map(|source| &source.topic).collect();
        let chosen = self.consumer.topics.of(machine, |topic| has.contains(topic));
        match chosen.is_truncated && !self.looked {
            true => Err(too_many_partitions()),
            false => Ok(chosen),
        }
    }

    /// Creates the subscription in the topics that lack it, if the consumer asked for that.
    async fn create_missing(&mut self) -> Result<(), Failure> {
        let name = &self.consumer.subscription;
        let control = &self.consumer.channels.routing.control;
        let looked = control.with_state(|machine| {
            let chosen = self.choose(machine)?.topics.into_iter();
            let missing = chosen.filter(|(topic, _)| machine.subscription(topic, name).is_none());
            Ok::<Vec<_>, Failure>(missing.collect())
        });
        let missing = looked.ok_or_else(not_ready)??;
        let Some((settings, begin, is_shared)) = &self.consumer.create else { return Ok(()) };
        if let (BeginAt::Offset(_), false) = (begin, self.looked) {
            one_partition("start", missing.iter().map(|(_, partitions)| *partitions as usize).sum())?;
        }
        for (topic, _) in missing {
            // A topic discovered later is consumed from its start, so that no message is missed.
            let (begin, timeout) = match self.looked {
                true => (BeginAt::Earliest, CREATE_LATER_MAX),
                false => (*begin, CREATE_MAX),
            };
            let of = (topic, name.clone());
            let change = create_subscription(of, begin, settings.clone(), *is_shared, String::new());
            match control.change(change, timeout).await.map_err(|error| of_control(&error)) {
                Ok(_) => {}
                Err(failure)
                    if matches!(failure.reason(), ErrorReason::AlreadyExists | ErrorReason::NotFound) => {}
                // The existing sources carry on, and the next discovery retries the new topics.
                Err(failure) if self.looked && failure.retryable => return Ok(()),
                Err(_) if self.looked => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Returns the consumer's partitions, and whether some were left out because of the limit. When the stream opens,
    /// each named topic must exist and have the subscription, unless the consumer asked to create that.
    pub(super) async fn find(&mut self) -> Result<(Vec<DiscoveredPartition>, bool), Failure> {
        self.create_missing().await?;
        match self.known() {
            Err(failure) if failure.reason() == ErrorReason::NotFound => {
                catch_up(&self.consumer.channels.routing.control).await?;
                self.create_missing().await?;
                self.known()
            }
            known => known,
        }
    }

    /// Like `find`, but only reads this node's current metadata.
    fn known(&self) -> Result<(Vec<DiscoveredPartition>, bool), Failure> {
        let (topics, name) = (&self.consumer.topics, &self.consumer.subscription);
        let routing = &self.consumer.channels.routing;
        let looked = routing.control.with_state(|machine| {
            let SelectedTopics { topics: known, is_truncated } = self.choose(machine)?;
            for topic in topics.names().iter().filter(|_| !self.looked) {
                if !known.contains_key(topic) {
                    let why = format!("topic {topic} does not exist");
                    return Err(Failure::new(ErrorReason::NotFound, why).with("field", "topics"));
                }
                if machine.subscription(topic, name).is_none() {
                    let why =
                        format!("topic {topic} has no subscription {name:?}; create it or set `create`");
                    return Err(Failure::new(ErrorReason::NotFound, why).with("field", "subscription"));
                }
            }
            let mut found = Vec::new();
            for topic in known.keys().filter_map(|topic| machine.topic(topic)) {
                let Some(subscription) = machine.subscription(&topic.name, name) else { continue };
                let is_selected =
                    |partition: &u32| self.consumer.partition.is_none_or(|only| only == *partition);
                let partitions = topic.partitions.iter().zip(0..);
                for (placement, partition) in partitions.filter(|(_, partition)| is_selected(partition)) {
                    found.push(DiscoveredPartition {
                        topic: topic.name.clone(),
                        partition,
                        group: placement.group,
                        log: routing.present_log(placement),
                        subscription: subscription.id,
                    });
                }
            }
            Ok((found, is_truncated))
        });
        looked.ok_or_else(not_ready)?
    }
}

fn not_ready() -> Failure {
    Failure::new(ErrorReason::Unavailable, "this node does not know the cluster yet")
}

fn too_many_partitions() -> Failure {
    let why = format!("the topics have more than {PARTITIONS_MAX} partitions in total; select fewer topics");
    Failure::new(ErrorReason::Limit, why).with("field", "topics")
}
