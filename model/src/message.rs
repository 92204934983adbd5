//! A message as applications see it.

use std::time::Duration;

use bytes::Bytes;

use crate::{UnixMs, letter, limits};

/// Times computed from a duration are rounded up to a multiple of this many milliseconds. All messages of a batch
/// have the same times, so rounding lets messages that are sent together share a batch.
const TIME_STEP_MS: u64 = 10;

/// An absolute or relative time for the delivery or expiry of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// At this time.
    At(UnixMs),
    /// This long after the message is sent. The expiry of a delayed message is counted from its delivery time
    /// instead.
    After(Duration),
}

/// The period in which subscriptions can deliver a message, as stored in its batch header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    /// The earliest delivery time. Zero means immediately.
    pub deliver_at: UnixMs,
    /// The latest delivery time. Zero means that the message has no expiry of its own.
    pub expire_at: UnixMs,
}

/// A message with a body, an optional key and optional properties.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Messages with the same key go to the same partition and keep their order. Without a key, the producer picks a
    /// partition and stays with it for a while, to fill batches.
    pub key: Option<Bytes>,
    /// Small named values that accompany the body.
    pub properties: Vec<(String, Bytes)>,
    /// The application's payload.
    pub body: Bytes,
    /// Delays delivery to subscriptions; `None` means no delay. Used only for publishing, and not set on decoded
    /// messages.
    pub deliver: Option<When>,
    /// When subscriptions stop delivering the message; with `None`, the topic's TTL applies. Used only for
    /// publishing, and not set on decoded messages.
    pub expire: Option<When>,
}

impl Message {
    /// Creates a message without a key or properties.
    pub fn new(body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..Self::default() }
    }

    /// Sets the key.
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Adds a property.
    pub fn with_property(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.properties.push((name.into(), value.into()));
        self
    }

    /// Delays delivery to subscriptions by `delay` from when the message is sent. The delivery time is rounded up to
    /// a multiple of 10 ms.
    pub fn deliver_after(mut self, delay: Duration) -> Self {
        self.deliver = Some(When::After(delay));
        self
    }

    /// Delays delivery to subscriptions until `at`.
    pub fn deliver_at(mut self, at: UnixMs) -> Self {
        self.deliver = Some(When::At(at));
        self
    }

    /// Sets the time to live, after which subscriptions no longer deliver the message. It is counted from when the
    /// message is sent or, if it is delayed, from its delivery time.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.expire = Some(When::After(ttl));
        self
    }

    /// Sets the time after which subscriptions no longer deliver the message.
    pub fn expire_at(mut self, at: UnixMs) -> Self {
        self.expire = Some(When::At(at));
        self
    }

    /// Resolves the delivery and expiry times of the message if it is sent at `now`.
    ///
    /// Fails with [`MessageError::ExpiresFirst`] if it would expire before it is due.
    pub fn times(&self, now: UnixMs) -> Result<Times, MessageError> {
        let deliver_at = match self.deliver {
            None | Some(When::After(Duration::ZERO)) => UnixMs(0),
            Some(When::At(at)) => at,
            Some(When::After(delay)) => later(now, delay),
        };
        let expire_at = match self.expire {
            None => UnixMs(0),
            // In a batch header, zero means that there is no expiry.
            Some(When::At(at)) => at.max(UnixMs(1)),
            Some(When::After(ttl)) => later(now.max(deliver_at), ttl),
        };
        match expire_at > UnixMs(0) && expire_at < deliver_at {
            true => Err(MessageError::ExpiresFirst { deliver_at, expire_at }),
            false => Ok(Times { deliver_at, expire_at }),
        }
    }

    /// The size of the body, key and properties together, which [`limits::MESSAGE_BYTES_MAX`] applies to.
    pub fn size_bytes(&self) -> usize {
        let properties: usize = self.properties.iter().map(|(n, v)| n.len() + v.len()).sum();
        self.body.len() + self.key.as_ref().map_or(0, Bytes::len) + properties
    }

    /// Whether the number of properties is within the limit. Dead-letter properties do not count, so that any valid
    /// message can be dead-lettered and a dead letter can be published again.
    pub(crate) fn property_count_is_valid(&self) -> bool {
        let all = self.properties.len();
        let added = || self.properties.iter().filter(|(name, _)| letter::PROPERTIES.contains(&name.as_str()));
        let max = limits::PROPERTIES_MAX;
        all <= max || (all <= letter::PROPERTIES_ALL_MAX && all - added().count() <= max)
    }

    /// Checks the message against [`limits`].
    pub fn check(&self) -> Result<(), MessageError> {
        if self.size_bytes() > limits::MESSAGE_BYTES_MAX {
            return Err(MessageError::TooLarge { bytes: self.size_bytes() });
        }
        if self.key.as_ref().is_some_and(|k| k.len() > limits::KEY_BYTES_MAX) {
            return Err(MessageError::KeyTooLong);
        }
        if !self.property_count_is_valid() {
            return Err(MessageError::TooManyProperties);
        }
        if self.properties.iter().any(|(n, _)| n.is_empty() || n.len() > limits::NAME_BYTES_MAX) {
            return Err(MessageError::PropertyName);
        }
        Ok(())
    }
}

/// Adds `after` to `from`, and rounds up to a multiple of `TIME_STEP_MS`.
fn later(from: UnixMs, after: Duration) -> UnixMs {
    let ms = u64::try_from(after.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
    let at = from.plus_ms(ms).0;
    UnixMs(at.checked_next_multiple_of(TIME_STEP_MS).unwrap_or(u64::MAX))
}

/// The reason why a message cannot be published.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The message exceeds [`limits::MESSAGE_BYTES_MAX`].
    #[error("the message has {bytes} bytes, but the maximum is {max}", max = limits::MESSAGE_BYTES_MAX)]
    TooLarge {
        /// The size of the message, in bytes.
        bytes: usize,
    },
    /// The key exceeds [`limits::KEY_BYTES_MAX`].
    #[error("the message key is longer than {max} bytes", max = limits::KEY_BYTES_MAX)]
    KeyTooLong,
    /// The message has more than [`limits::PROPERTIES_MAX`] properties.
    #[error("the message has more than {max} properties", max = limits::PROPERTIES_MAX)]
    TooManyProperties,
    /// A property name is empty or exceeds [`limits::NAME_BYTES_MAX`].
    #[error("a property name is empty or longer than {max} bytes", max = limits::NAME_BYTES_MAX)]
    PropertyName,
    /// The message would expire before it is due, and so could never be delivered.
    #[error("the message expires at {expire_at}, before it is due at {deliver_at}")]
    ExpiresFirst {
        /// The delivery time.
        deliver_at: UnixMs,
        /// The expiry time.
        expire_at: UnixMs,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMs = UnixMs(1_000_005);

    fn times(message: &Message) -> Result<(u64, u64), MessageError> {
        message.times(NOW).map(|times| (times.deliver_at.0, times.expire_at.0))
    }

    #[test]
    fn times_are_never_earlier_than_requested() {
        let message = || Message::new("m");
        assert_eq!(times(&message()), Ok((0, 0)));
        assert_eq!(times(&message().deliver_at(UnixMs(7)).expire_at(UnixMs(9))), Ok((7, 9)));
        let (due, over) = (Duration::from_secs(5), Duration::from_secs(2));
        assert_eq!(times(&message().deliver_after(due)), Ok((1_005_010, 0)));
        assert_eq!(times(&message().ttl(over)), Ok((0, 1_002_010)));
        assert_eq!(times(&message().deliver_after(Duration::ZERO)), Ok((0, 0)));
    }

    #[test]
    fn ttl_of_a_delayed_message_starts_when_it_is_due() {
        let message = Message::new("m").deliver_at(UnixMs(2_000_000)).ttl(Duration::from_secs(1));
        assert_eq!(times(&message), Ok((2_000_000, 2_001_000)));
    }

    #[test]
    fn expiry_before_delivery_time_is_rejected() {
        let (deliver_at, expire_at) = (UnixMs(9), UnixMs(8));
        let message = Message::new("m").deliver_at(deliver_at).expire_at(expire_at);
        assert_eq!(message.times(NOW), Err(MessageError::ExpiresFirst { deliver_at, expire_at }));
        let longest = Message::new("m").deliver_after(Duration::MAX).ttl(Duration::MAX);
        assert_eq!(times(&longest), Ok((u64::MAX, u64::MAX)));
    }
}
