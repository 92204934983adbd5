//! Replicated subscriptions: supplies local ack state to other regions and applies theirs.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_control::{BeginAt, ControlChange, ControlMachine};
use meridian_geo_link::{
    AckMessage, AckPayload, AckReplyKind, AckSource, LedPartition, LogCoverage, SharedSubscriptionKey,
    SharedSubscriptionState,
};
use meridian_geo_protocol::audit::HeadAt;
use meridian_geo_protocol::{AckState, CoverageRow};
use meridian_geo_replicator::ReplicatedSubscriptions;
use meridian_machine::partition::PartitionMachine;
use meridian_model::home::TopicClaim;
use meridian_model::subscription::Birth;
use meridian_model::{SubscriptionId, TopicName};
use meridian_proto::internal as pb;
use meridian_proto::internal::move_subscription_request::To;
use meridian_proto::v1::SubscriptionSettings;
use meridian_replica::Replicas;
use prost::Message;

use crate::cursors::PartitionCursors;
use crate::settings::{subscription_settings, subscription_settings_to_wire};

/// Timeout for a change in the control group.
const CHANGE_MAX: Duration = Duration::from_secs(5);

/// The replicated subscriptions of this node's region.
pub struct SharedSubscriptions {
    /// The control plane, which stores subscription metadata.
    pub control: Arc<ControlPlane>,
    /// This node's replicas.
    pub registry: Arc<Replicas>,
    /// Passes received acks to partition leaders.
    pub cursors: Arc<PartitionCursors>,
}

impl AckSource for SharedSubscriptions {
    fn shared(&self, partition: &LedPartition) -> Vec<SharedSubscriptionState> {
        let topic = &partition.place.topic;
        let known = self.control.with_state(|machine| {
            let shared = machine.subscriptions_of(topic).filter_map(|known| {
                let birth = machine.subscription_birth(topic, &known.name)?.clone();
                let settings = subscription_settings_to_wire(&known.settings, true).encode_to_vec();
                Some((known.id, known.name.clone(), birth, settings.into()))
            });
            shared.collect::<Vec<_>>()
        });
        let Some(group) = self.registry.get(partition.group) else { return Vec::new() };
        let of = |(id, subscription, birth, settings)| {
            let look = |machine: &PartitionMachine| {
                let state = machine.shared(id)?.clone();
                let covered = covered(machine, &state);
                Some((state, covered))
            };
            let (state, covered) = group.view().partition(look).flatten()?;
            Some(SharedSubscriptionState { subscription, birth, settings, state, covered })
        };
        known.unwrap_or_default().into_iter().filter_map(of).collect()
    }

    fn ended(&self, of: &SharedSubscriptionKey) {
        let (control, of) = (Arc::clone(&self.control), of.clone());
        tokio::spawn(async move {
            let known = control.with_state(|machine| version(machine, &of)).flatten();
            if let Some(version) = known {
                let (topic, subscription) = (&of.place.topic, &of.subscription);
                tracing::info!(%topic, subscription, "deleting a subscription that another region deleted");
                end(&control, &of, version).await;
            }
        });
    }
}

/// Returns the partition's coverage of each foreign log that has acks in `state`.
fn covered(machine: &PartitionMachine, state: &AckState) -> Vec<LogCoverage> {
    let foreign = state.acked().logs().filter_map(|(log, _)| machine.origin(log));
    let to = |row: &CoverageRow| HeadAt { offset: row.watermark, head: row.head };
    foreign.map(|origin| LogCoverage { log: origin.log, to: to(origin.coverage) }).collect()
}

/// Returns the subscription's version, or `None` if the name no longer refers to this incarnation.
fn version(machine: &ControlMachine, of: &SharedSubscriptionKey) -> Option<u64> {
    let (topic, name) = (&of.place.topic, &of.subscription);
    machine.subscription_birth(topic, name).filter(|birth| **birth == of.birth)?;
    machine.subscription(topic, name).map(|known| known.version)
}

async fn end(control: &ControlPlane, of: &SharedSubscriptionKey, version: u64) {
    let change = ControlChange::DeleteSubscription {
        topic: of.place.topic.clone(),
        name: of.subscription.clone(),
        expected_version: Some(version),
        request_id: String::new(),
    };
    // After a failure, the other region reports the deletion again.
    if let Err(error) = control.change(change, CHANGE_MAX).await {
        let (topic, subscription) = (&of.place.topic, &of.subscription);
        tracing::debug!(%topic, subscription, %error, "failed to delete a replicated subscription");
    }
}

/// How a subscription named by another region relates to local metadata.
enum LocalMatch {
    /// The topic is missing here or is another incarnation. It may still arrive.
    NoTopic,
    None,
    Same(SubscriptionId),
    /// A different subscription has the name, with this birth and version. `None` if it is not replicated.
    Other(Option<(Birth, u64)>),
    Ended,
}

fn known(
    machine: &ControlMachine,
    (topic, claim): (&TopicName, Option<&TopicClaim>),
    name: &str,
    birth: &Birth,
) -> LocalMatch {
    if machine.has_ended(birth) {
        return LocalMatch::Ended;
    }
    if machine.topic(topic).is_none_or(|topic| topic.deleting) || machine.is_other_topic(topic, claim) {
        return LocalMatch::NoTopic;
    }
    match (machine.subscription(topic, name), machine.subscription_birth(topic, name)) {
        (None, _) => LocalMatch::None,
        (Some(here), Some(known)) if known == birth => LocalMatch::Same(here.id),
        (Some(here), known) => LocalMatch::Other(known.map(|known| (known.clone(), here.version))),
    }
}

#[async_trait::async_trait]
impl ReplicatedSubscriptions for SharedSubscriptions {
    async fn join(&self, acks: AckMessage) -> Option<AckReplyKind> {
        self.apply(acks).await
    }
}

impl SharedSubscriptions {
    /// Applies an ack message from another region. Creates an unknown subscription, so that its messages are retained
    /// from now on.
    async fn apply(&self, acks: AckMessage) -> Option<AckReplyKind> {
        let AckMessage { of, claim, about, covered, settings } = acks;
        let SharedSubscriptionKey { place, subscription, birth } = &of;
        let found = self
            .control
            .with_state(|machine| known(machine, (&place.topic, claim.as_ref()), subscription, birth))?;
        match found {
            LocalMatch::Ended => Some(AckReplyKind::Deleted),
            LocalMatch::NoTopic => None,
            LocalMatch::None if settings.is_empty() => Some(AckReplyKind::NeedFullState),
            LocalMatch::None => {
                let settings = SubscriptionSettings::decode(settings).ok()?;
                self.create(&of, settings).await;
                Some(AckReplyKind::NeedFullState)
            }
            // The older of two subscriptions wins. If ours is older, the other region learns of it and yields.
            LocalMatch::Other(Some((ours, version))) if *birth < ours => {
                let topic = &place.topic;
                tracing::warn!(%topic, subscription, "replacing a subscription with another region's older one");
                end(&self.control, &SharedSubscriptionKey { birth: ours, ..of.clone() }, version).await;
                Some(AckReplyKind::NeedFullState)
            }
            LocalMatch::Other(_) => None,
            LocalMatch::Same(id) => {
                let to = match about {
                    AckPayload::Digest(digest) => To::Digest(digest.to_vec().into()),
                    AckPayload::Update(told) => {
                        let mut state = Vec::new();
                        told.encode(&mut state);
                        let covered = covered.iter().map(meridian_geo_replicator::covered).collect();
                        To::Told(pb::ToldAcks { state: state.into(), covered })
                    }
                };
                match self.cursors.join(&place.topic, place.partition, id, &to).await {
                    Ok(wants_whole) => wants_whole.then_some(AckReplyKind::NeedFullState),
                    // The next digest reveals whether acks are missing.
                    Err(failure) => {
                        let why = failure.message;
                        tracing::debug!(%place, subscription, why, "failed to merge acks from another region");
                        None
                    }
                }
            }
        }
    }

    async fn create(&self, of: &SharedSubscriptionKey, settings: SubscriptionSettings) {
        let (topic, subscription) = (&of.place.topic, &of.subscription);
        let settings = match subscription_settings(Some(settings)) {
            Ok(settings) => Box::new(settings),
            Err(failure) => {
                let why = failure.message;
                tracing::warn!(%topic, subscription, why, "invalid subscription settings from another region");
                return;
            }
        };
        let change = ControlChange::ShareSubscription {
            topic: of.place.topic.clone(),
            name: of.subscription.clone(),
            begin: BeginAt::Earliest,
            settings,
            birth: Some(Box::new(of.birth.clone())),
            request_id: String::new(),
        };
        if let Err(error) = self.control.change(change, CHANGE_MAX).await {
            tracing::warn!(%topic, subscription, %error, "failed to create a subscription from another region");
        }
    }
}
