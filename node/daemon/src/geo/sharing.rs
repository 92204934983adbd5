//! Subscriptions that regions share: what is told of those led here, and what becomes of what is heard.

use std::sync::Arc;
use std::time::Duration;

use meridian_geo_link::{About, Acks, Covered, LedPartition, SharedHere, SharedIn, SharedState, Wanted};
use meridian_geo_protocol::audit::HeadAt;
use meridian_geo_protocol::{AckState, CoverageRow};
use meridian_machine::control::{BeginAt, ControlChange, ControlMachine};
use meridian_machine::partition::PartitionMachine;
use meridian_model::home::TopicClaim;
use meridian_model::subscription::Birth;
use meridian_model::{SubscriptionId, TopicName};
use meridian_proto::internal as pb;
use meridian_proto::internal::move_subscription_request::To;
use meridian_proto::v1::SubscriptionSettings;
use meridian_raft::Registry;
use prost::Message;

use crate::control_plane::ControlPlane;
use crate::services::{Standings, subscription_settings, subscription_settings_to_wire};

/// How long a change of the control group may take.
const CHANGE_MAX: Duration = Duration::from_secs(5);

/// The shared subscriptions of this node's region.
pub(crate) struct SharedSubscriptions {
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) standings: Arc<Standings>,
}

impl SharedHere for SharedSubscriptions {
    fn shared(&self, partition: &LedPartition) -> Vec<SharedState> {
        let topic = &partition.place.topic;
        let known = self.control.look(|machine| {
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
            Some(SharedState { subscription, birth, settings, state, covered })
        };
        known.unwrap_or_default().into_iter().filter_map(of).collect()
    }

    fn ended(&self, of: &SharedIn) {
        let (control, of) = (Arc::clone(&self.control), of.clone());
        tokio::spawn(async move {
            let known = control.look(|machine| version(machine, &of)).flatten();
            if let Some(version) = known {
                tracing::info!(topic = %of.place.topic, subscription = of.subscription, "deleted in another region");
                end(&control, &of, version).await;
            }
        });
    }
}

/// What a partition has of the logs of which it knows acks.
fn covered(machine: &PartitionMachine, state: &AckState) -> Vec<Covered> {
    let foreign = state.acked().logs().filter_map(|(log, _)| machine.origin(log));
    let to = |row: &CoverageRow| HeadAt { offset: row.watermark, head: row.head };
    foreign.map(|origin| Covered { log: origin.log, to: to(origin.coverage) }).collect()
}

/// The version of a subscription, if it is still this one.
fn version(machine: &ControlMachine, of: &SharedIn) -> Option<u64> {
    let (topic, name) = (&of.place.topic, &of.subscription);
    machine.subscription_birth(topic, name).filter(|birth| **birth == of.birth)?;
    machine.subscription(topic, name).map(|known| known.version)
}

async fn end(control: &ControlPlane, of: &SharedIn, version: u64) {
    let change = ControlChange::DeleteSubscription {
        topic: of.place.topic.clone(),
        name: of.subscription.clone(),
        expected_version: Some(version),
        request_id: String::new(),
    };
    // Where it fails, it is told again.
    if let Err(error) = control.change(change, CHANGE_MAX).await {
        tracing::debug!(%error, "a subscription that another region deleted is here still");
    }
}

/// What is known here of a name.
enum Known {
    /// The topic is not here, or another incarnation of it is: it may come.
    NoTopic,
    None,
    Same(SubscriptionId),
    /// Another one of the same name, of this birth and version. `None`: it belongs to this region alone.
    Other(Option<(Birth, u64)>),
    Ended,
}

fn known(
    machine: &ControlMachine,
    (topic, claim): (&TopicName, Option<&TopicClaim>),
    name: &str,
    birth: &Birth,
) -> Known {
    if machine.has_ended(birth) {
        return Known::Ended;
    }
    if machine.topic(topic).is_none_or(|topic| topic.deleting) || machine.is_other_topic(topic, claim) {
        return Known::NoTopic;
    }
    match (machine.subscription(topic, name), machine.subscription_birth(topic, name)) {
        (None, _) => Known::None,
        (Some(here), Some(known)) if known == birth => Known::Same(here.id),
        (Some(here), known) => Known::Other(known.map(|known| (known.clone(), here.version))),
    }
}

impl SharedSubscriptions {
    /// Takes in what another region tells. One that is not here yet is created: its messages are kept from now on.
    pub(super) async fn join(&self, acks: Acks) -> Option<Wanted> {
        let Acks { of, claim, about, covered, settings } = acks;
        let SharedIn { place, subscription, birth } = &of;
        let found = self
            .control
            .look(|machine| known(machine, (&place.topic, claim.as_ref()), subscription, birth))?;
        match found {
            Known::Ended => Some(Wanted::Ended),
            Known::NoTopic => None,
            Known::None if settings.is_empty() => Some(Wanted::Whole),
            Known::None => {
                let settings = SubscriptionSettings::decode(settings).ok()?;
                self.create(&of, settings).await;
                Some(Wanted::Whole)
            }
            // Of two births the older stays. The other region hears of ours, if that is the older one.
            Known::Other(Some((ours, version))) if *birth < ours => {
                tracing::warn!(topic = %place.topic, subscription, "an older one of this name comes from another region");
                end(&self.control, &SharedIn { birth: ours, ..of.clone() }, version).await;
                Some(Wanted::Whole)
            }
            Known::Other(_) => None,
            Known::Same(id) => {
                let to = match about {
                    About::Digest(digest) => To::Digest(digest.to_vec().into()),
                    About::Told(told) => {
                        let mut state = Vec::new();
                        told.encode(&mut state);
                        let covered = covered.iter().map(super::covered).collect();
                        To::Told(pb::ToldAcks { state: state.into(), covered })
                    }
                };
                match self.standings.join(&place.topic, place.partition, id, &to).await {
                    Ok(wants_whole) => wants_whole.then_some(Wanted::Whole),
                    // The next digest tells whether anything is missing.
                    Err(failure) => {
                        tracing::debug!(%place, subscription, why = failure.message, "acks were not taken in");
                        None
                    }
                }
            }
        }
    }

    async fn create(&self, of: &SharedIn, settings: SubscriptionSettings) {
        let settings = match subscription_settings(Some(settings)) {
            Ok(settings) => Box::new(settings),
            Err(failure) => return tracing::warn!(why = failure.message, "settings from another region"),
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
            let (topic, subscription) = (&of.place.topic, &of.subscription);
            tracing::warn!(%topic, subscription, %error, "a subscription of another region is not created here yet");
        }
    }
}
