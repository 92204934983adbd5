//! One dead letter: the message as it was published, with where it is from.

use meridian_commitlog::ReadError;
use meridian_model::{Batch, BatchError, Message, Place, Times, UnixMs, batch, letter};

use super::{Outbox, Route};

/// A message that nobody tries any more, or not here.
pub(super) struct Letter {
    pub(super) message: Message,
    /// The regions that its batch named. None: as its namespace said.
    pub(super) regions: Vec<String>,
    expiry: Expiry,
}

/// When a message expires in the topic that it leaves.
#[derive(Clone, Copy)]
enum Expiry {
    Never,
    /// Set by its publisher.
    Own(UnixMs),
    /// By the TTL of its topic or namespace.
    Inherited(UnixMs),
}

impl Letter {
    /// The one that died at this place. A publisher may have packed what nobody can unpack: then it says so, for it would
    /// keep all others from moving.
    pub(super) async fn read(outbox: &Outbox, route: &Route, place: Place) -> Result<Self, ReadError> {
        let damaged = |why: String| ReadError::Disk(why);
        let found = outbox.group.view().kept(place.offset).await?;
        let lost =
            outbox.group.view().lost_messages().is_some_and(|lost| lost.offsets.contains(place.offset));
        if found.is_none() && lost {
            let message =
                without_content(&Message::default(), &BatchError::Body("it is lost on all replicas"));
            let message = with_origin(message, outbox, route, place);
            return Ok(Self { message, regions: Vec::new(), expiry: Expiry::Never });
        }
        let stored = found.ok_or_else(|| damaged("nothing is stored there".into()))?;
        // What was admitted verifies: where it does not, the disk has changed it, and another copy has it.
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

    /// Its times in the destination, if it is moved at `now`. A retry topic delivers it after the backoff and no later
    /// than its source would have. In a dead-letter topic it has no times of its own: it is there to be inspected.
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

    /// The same, where its content cannot travel.
    pub(super) fn without_content(&self, why: &BatchError) -> Self {
        Self {
            message: without_content(&self.message, why),
            regions: self.regions.clone(),
            expiry: self.expiry,
        }
    }
}

/// What is left is what the cluster says itself, and why there is no more.
fn without_content(message: &Message, why: &BatchError) -> Message {
    let said = message.properties.iter().filter(|(name, _)| letter::PROPERTIES.contains(&name.as_str()));
    let mut left = Message { properties: said.cloned().collect(), ..Message::default() };
    put(&mut left, letter::UNREADABLE, why.to_string());
    left
}

/// The same message, with where it is from beside what its publisher said.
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
    // A letter that dies again, other than by being retried, keeps its last origin only.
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
    fn a_letter_without_content_still_says_where_it_is_from() {
        let message =
            Message::new("body").with_key("k").with_property("own", "v").with_property(letter::OFFSET, "7");
        let left = without_content(&message, &BatchError::Body("lz4"));
        let said: Vec<_> = left.properties.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        assert_eq!(said, [(letter::OFFSET, &b"7"[..]), (letter::UNREADABLE, b"malformed body: lz4")]);
        assert_eq!((left.key, left.body), (None, "".into()));
    }
}
