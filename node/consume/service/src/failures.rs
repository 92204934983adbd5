//! Adds the names of the affected resources to failure messages.

use std::fmt::Display;

use meridian_model::TopicName;
use meridian_proto::v1::Failure;

/// Names a subscription of a topic.
pub(crate) fn subscription_label(topic: impl Display, subscription: &str) -> String {
    format!("subscription {subscription:?}, topic {topic}")
}

/// Names a subscription in one partition.
pub(crate) fn partition_label(topic: &TopicName, partition: u32, subscription: &str) -> String {
    format!("{}, partition {partition}", subscription_label(topic, subscription))
}

/// Appends `label` to the message, in parentheses, unless it is there already. Nothing else changes.
pub(crate) fn labelled(failure: Failure, label: &str) -> Failure {
    if failure.message.contains(&format!("({label})")) {
        return failure;
    }
    // `Failure::new` applies the limit on the message's length.
    let message = Failure::new(failure.reason(), format!("{} ({label})", failure.message)).message;
    Failure { message, ..failure }
}
