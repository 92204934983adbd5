//! Converts and validates subscription settings for the consumer and admin APIs.

use meridian_control::{BeginAt, ControlChange, SubscriptionSettings};
use meridian_model::TopicName;
use meridian_proto::requests::topic_name;
use meridian_proto::subscription as wire;
use meridian_proto::v1::{self, Failure};

/// Rejects an offset in `field` that would apply to more than one partition.
pub fn one_partition(field: &str, partitions: usize) -> Result<(), Failure> {
    match partitions {
        0 | 1 => Ok(()),
        more => {
            let why = format!(
                "an offset applies to one partition, but {more} are selected; name one partition or give a time"
            );
            Err(Failure::invalid(field, why))
        }
    }
}

/// Converts and validates settings from a request.
pub fn subscription_settings(
    wire: Option<v1::SubscriptionSettings>,
) -> Result<SubscriptionSettings, Failure> {
    let wire = wire.unwrap_or_default();
    let rules = wire::rules(&wire)?;
    let topic = |field: &str, name: Option<String>| match name.filter(|name| !name.is_empty()) {
        None => Ok(None),
        Some(name) => topic_name(&name).map(Some).map_err(|why| Failure::invalid(field, why.message)),
    };
    Ok(SubscriptionSettings {
        rules,
        dead_letter: topic("dead_letter_topic", wire.dead_letter_topic)?,
        retry: topic("retry_topic", wire.retry_topic)?,
        durable: wire.durable.unwrap_or(true),
        idle_ms_max: wire.idle_ms_max,
    })
}

/// Builds the control change that creates a subscription, replicated between regions if `is_shared`.
pub fn create_subscription(
    (topic, name): (TopicName, String),
    begin: BeginAt,
    settings: SubscriptionSettings,
    is_shared: bool,
    request_id: String,
) -> ControlChange {
    let settings = Box::new(settings);
    match is_shared {
        true => ControlChange::ShareSubscription { topic, name, begin, settings, birth: None, request_id },
        false => ControlChange::CreateSubscription { topic, name, begin, settings, request_id },
    }
}

/// Converts settings to their protobuf form. `is_shared` marks a replicated subscription.
pub fn subscription_settings_to_wire(
    settings: &SubscriptionSettings,
    is_shared: bool,
) -> v1::SubscriptionSettings {
    v1::SubscriptionSettings {
        dead_letter_topic: settings.dead_letter.as_ref().map(TopicName::resource),
        retry_topic: settings.retry.as_ref().map(TopicName::resource),
        durable: Some(settings.durable),
        idle_ms_max: settings.idle_ms_max,
        replicated: Some(is_shared),
        ..wire::rules_to_wire(&settings.rules)
    }
}
