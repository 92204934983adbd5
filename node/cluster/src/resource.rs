//! Adds the topic, partition and subscription of a request to the messages of its failures.

use std::sync::Arc;

use meridian_model::TopicName;
use meridian_model::limits::NAME_BYTES_MAX;
use meridian_proto::failure::abridged;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::{Response, Status};

/// The resource that a request addresses. The names need not be valid. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Resource {
    topic: Option<Arc<str>>,
    partition: Option<u32>,
    subscription: Option<Arc<str>>,
}

impl Resource {
    /// A topic, in any form that a request may use. An empty name is left out of messages.
    pub fn topic(topic: &str) -> Self {
        Self { topic: (!topic.is_empty()).then(|| Arc::from(topic)), ..Self::default() }
    }

    /// Narrows the resource to a partition, if one is given.
    pub fn partition(self, partition: impl Into<Option<u32>>) -> Self {
        Self { partition: partition.into(), ..self }
    }

    /// Narrows the resource to a subscription. An empty name is left out of messages.
    pub fn subscription(self, name: &str) -> Self {
        Self { subscription: (!name.is_empty()).then(|| Arc::from(name)), ..self }
    }

    /// Appends, in parentheses, the names that the message lacks. The reason, retry hint and metadata are unchanged.
    pub fn label(&self, failure: Failure) -> Failure {
        // These messages name the resource that is missing or already exists.
        if matches!(failure.reason(), ErrorReason::NotFound | ErrorReason::AlreadyExists) {
            return failure;
        }
        let lacking: Vec<String> = self.names().filter(|name| !mentions(&failure.message, name)).collect();
        if lacking.is_empty() {
            return failure;
        }
        // `Failure::new` applies the limit on the message's length.
        let message = format!("{} ({})", failure.message, lacking.join(", "));
        Failure { message: Failure::new(failure.reason(), message).message, ..failure }
    }

    /// Like [`Resource::label`]. A status without Meridian's error details is returned unchanged.
    pub fn label_status(&self, status: Status) -> Status {
        match Failure::told_by(&status).map(|failure| self.label(failure)) {
            Some(failure) if failure.message != status.message() => failure.into(),
            _ => status,
        }
    }

    /// Converts a handler's result to a gRPC result, and labels its failure.
    pub fn respond<T>(&self, result: Result<T, Failure>) -> Result<Response<T>, Status> {
        result.map(Response::new).map_err(|failure| self.label(failure).into())
    }

    fn names(&self) -> impl Iterator<Item = String> {
        let subscription = self.subscription.as_deref().map(|name| format!("subscription {}", quoted(name)));
        let topic = self.topic.as_deref().map(|name| match TopicName::parse(name) {
            Ok(topic) => format!("topic {topic}"),
            Err(_) => format!("topic {}", quoted(name)),
        });
        let partition = self.partition.map(|partition| format!("partition {partition}"));
        [subscription, topic, partition].into_iter().flatten()
    }
}

/// Quotes a name from a request, and abridges it if it is too long to be valid.
fn quoted(name: &str) -> String {
    abridged(format!("{name:?}"), NAME_BYTES_MAX + 2)
}

/// Whether `message` contains `name`, other than as the start of a longer name.
fn mentions(message: &str, name: &str) -> bool {
    let continues = |next: char| next.is_ascii_alphanumeric() || "._-/".contains(next);
    message.split(name).skip(1).any(|rest| !rest.starts_with(continues))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_adds_only_the_names_that_the_message_lacks() {
        let resource = Resource::topic("orders").partition(1u32).subscription("billing");
        let labelled = |why: &str| resource.label(Failure::new(ErrorReason::Unavailable, why)).message;
        let all = "no leader (subscription \"billing\", topic orders, partition 1)";
        assert_eq!(labelled("no leader"), all);
        assert_eq!(labelled(all), all);
        assert_eq!(
            labelled("partition 12 of topic orders is full"),
            "partition 12 of topic orders is full (subscription \"billing\", partition 1)"
        );
    }

    #[test]
    fn labelled_status_keeps_its_reason_retry_hint_and_metadata() {
        let failure =
            Failure { retry_after_ms: 7, ..Failure::new(ErrorReason::Throttled, "busy").with("node", 3) };
        let status = Resource::topic("with space").label_status(failure.clone().into());
        let message = "busy (topic \"with space\")".to_string();
        assert_eq!(Failure::from_status(&status), Failure { message, ..failure });
    }
}
