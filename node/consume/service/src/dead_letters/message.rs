//! Builds a dead letter: the original message, plus properties that record its origin.

use meridian_api::ReadError;
use meridian_model::{Batch, BatchError, Message, Place, Times, UnixMs, batch, letter};
use meridian_replica::AsPartition;

use super::{Outbox, Route};

/// A message on its way to a dead-letter or retry topic.
pub(super) struct DeadLetterMessage {
    pub(super) message: Message,
    /// The regions that its batch named. If empty, the namespace's regions apply.
    pub(super) regions: Vec<String>,
    expiry: Expiry,
}

/// When a message expires in its source topic.
#[derive(Clone, Copy)]
enum Expiry {
    Never,
    /// Set by its publisher.
    Own(UnixMs),
    /// Set by the TTL of its topic or namespace.
    Inherited(UnixMs),
}

impl DeadLetterMessage {
    /// Reads the dead letter at `place`. A message that cannot be decoded becomes a placeholder that gives the reason,
    /// because it would otherwise block the outbox.
    pub(super) async fn read(outbox: &Outbox, route: &Route, place: Place) -> Result<Self, ReadError> {
        let damaged = |why: String| ReadError::Disk(why);
        let found = outbox.group.partition().kept(place.offset).await?;
        let lost =
            outbox.group.view().lost_messages().is_some_and(|lost| lost.offsets.contains(place.offset));
        if found.is_none() && lost {
            let message =
                without_content(&Message::default(), &BatchError::Body("it is lost on all replicas"));
            let message = with_origin(message, outbox, route, place);
            return Ok(Self { message, regions: Vec::new(), expiry: Expiry::Never });
        }
        let stored =
            found.ok_or_else(|| damaged(format!("no batch is stored at offset {}", place.offset.0)))?;
        // The batch was verified on admission, so a failure means disk corruption, and another replica has it intact.
        let whole = Batch::verify(stored.bytes).map_err(|error| damaged(error.to_string()))?;
        let (at, regions) = ((place.offset.0 - stored.base.0) as u32, whole.header().regions.clone());
        let found = batch::decode_range(&whole, at, 1);
        let found = found.and_then(|mut one| one.pop().ok_or(BatchError::Body("it has fewer messages")));
        let message = found.unwrap_or_else(|error| without_content(&Message::default(), &error));
        let own = Times { deliver_at: whole.header().deliver_at, expire_at: whole.header().expire_at };
        let expiry = match route.source_delivery.expire_at(own, stored.appended_at) {
            UnixMs(0) => Expiry::Never,
            at if at == own.expire_at => Expiry::Own(at),
            at => Expiry::Inherited(at),
        };
        Ok(Self { message: with_origin(message, outbox, route, place), regions, expiry })
    }

    /// Returns the delivery and expiry times in the destination for a move at `now`.
    ///
    /// A retry topic delivers the message after the backoff, and expires it no later than its source would have. In a
    /// dead-letter topic it has no times of its own, because it is kept for inspection.
    pub(super) fn times(&self, route: &Route, now: UnixMs) -> Times {
        let Some(after_ms) = route.retry_after_ms else { return Times::default() };
        let deliver_at = now.plus_ms(after_ms);
        let expire_at = match self.expiry {
            Expiry::Never => UnixMs(0),
            Expiry::Own(at) => at,
            // An expiry in the batch overrides the TTL of the retry topic, which may end earlier.
            Expiry::Inherited(at) => route.to_ttl_ms.map_or(at, |ttl_ms| at.min(deliver_at.plus_ms(ttl_ms))),
        };
        Times { deliver_at, expire_at }
    }

    /// Returns a placeholder for a dead letter whose content cannot be published.
    pub(super) fn without_content(&self, why: &BatchError) -> Self {
        Self {
            message: without_content(&self.message, why),
            regions: self.regions.clone(),
            expiry: self.expiry,
        }
    }
}

/// Keeps only the properties that the cluster sets, and adds the reason why the content is missing.
fn without_content(message: &Message, why: &BatchError) -> Message {
    let said = message.properties.iter().filter(|(name, _)| letter::PROPERTIES.contains(&name.as_str()));
    let mut left = Message { properties: said.cloned().collect(), ..Message::default() };
    put(&mut left, letter::UNREADABLE, why.to_string());
    left
}

/// Adds the attempt count and the origin to the publisher's properties.
fn with_origin(mut message: Message, outbox: &Outbox, route: &Route, place: Place) -> Message {
    let before = message.properties.iter().find(|(name, _)| name == letter::ATTEMPTS);
    let before: u32 =
        before.and_then(|(_, value)| std::str::from_utf8(value).ok()?.parse().ok()).unwrap_or(0);
    let attempts = route.attempts.saturating_add(if route.was_retried { before } else { 0 });
    put(&mut message, letter::ATTEMPTS, attempts.to_string());
    if route.was_retried && before > 0 {
        return message;
    }
    let log = outbox.group.view().partition(|machine| machine.log_at(place.offset)).unwrap_or(outbox.log);
    let log: String = log.0.iter().map(|byte| format!("{byte:02x}")).collect();
    // A message that is dead-lettered again, other than from a retry topic, keeps only its latest origin.
    put(&mut message, letter::TOPIC, route.source.resource());
    put(&mut message, letter::PARTITION, route.source_partition.to_string());
    put(&mut message, letter::LOG, log);
    put(&mut message, letter::OFFSET, place.offset.0.to_string());
    put(&mut message, letter::SUBSCRIPTION, route.subscription.clone());
    message
}

fn put(message: &mut Message, name: &str, value: String) {
    message.properties.retain(|(known, _)| known != name);
    message.properties.push((name.to_owned(), value.into()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letter_without_content_keeps_its_origin() {
        let message =
            Message::new("body").with_key("k").with_property("own", "v").with_property(letter::OFFSET, "7");
        let left = without_content(&message, &BatchError::Body("lz4"));
        let said: Vec<_> = left.properties.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        assert_eq!(said, [(letter::OFFSET, &b"7"[..]), (letter::UNREADABLE, b"malformed body: lz4")]);
        assert_eq!((left.key, left.body), (None, "".into()));
    }
}
