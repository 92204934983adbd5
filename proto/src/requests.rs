//! Validates the fields of requests and converts them to model types.

use std::time::Duration;

use bytes::Bytes;
use meridian_model::topology::{DeliveryPolicy, Retention};
use meridian_model::{
    BatchBuilder, Codec, Message, NameError, Offset, ProducerId, Start, Times, TopicName, UnixMs, When,
};

use tonic::Status;

use crate::admin;
use crate::v1::{ErrorReason, Failure, PlainMessages, plain_messages, read_request};

/// Parses a topic name. Fails with `INVALID_ARGUMENT` for the invalid part.
pub fn topic_name(name: &str) -> Result<TopicName, Failure> {
    TopicName::parse(name).map_err(|error| match &error {
        NameError::Shape { .. } => Failure::invalid("topic", error.to_string().trim_start_matches("topic: ")),
        NameError::Empty { field }
        | NameError::TooLong { field, .. }
        | NameError::Character { field, .. } => {
            let field = *field;
            Failure::invalid(field, error.to_string().trim_start_matches(field).trim_start_matches(": "))
        }
    })
}

/// Encodes plain messages as one batch without a producer id, published at `now`.
///
/// Fails with `TOO_LARGE` if a message or the batch exceeds a limit, and with `INVALID_ARGUMENT` if there are no
/// messages or they expire before they are due.
pub fn pack(messages: PlainMessages, now: UnixMs) -> Result<Bytes, Failure> {
    let times = times(&messages, now)?;
    let builder = BatchBuilder::new(Codec::None).published_at(now);
    let mut builder = builder.deliver_at(times.deliver_at).expire_at(times.expire_at);
    for plain in messages.messages {
        let properties = plain.properties.into_iter().collect();
        let message = Message { key: plain.key, properties, body: plain.body, ..Message::default() };
        message.check().map_err(|error| Failure::new(ErrorReason::TooLarge, format!("messages: {error}")))?;
        if !builder.fits(&message) {
            return Err(Failure::new(
                ErrorReason::TooLarge,
                "messages: too many or too large for one batch; split the request",
            ));
        }
        builder.push(&message);
    }
    let batch = builder.build().map_err(|error| Failure::invalid("messages", error))?;
    Ok(batch.into_bytes())
}

/// Resolves the delivery and expiry times of plain messages that are published at `now`.
fn times(messages: &PlainMessages, now: UnixMs) -> Result<Times, Failure> {
    let after = |ms: u64| When::After(Duration::from_millis(ms));
    let deliver = messages.deliver.map(|deliver| match deliver {
        plain_messages::Deliver::DeliverAtMs(at) => When::At(UnixMs(at)),
        plain_messages::Deliver::DeliverAfterMs(ms) => after(ms),
    });
    let expire = messages.expire.map(|expire| match expire {
        plain_messages::Expire::ExpireAtMs(at) => When::At(UnixMs(at)),
        plain_messages::Expire::TtlMs(ms) => after(ms),
    });
    let message = Message { deliver, expire, ..Message::default() };
    message.times(now).map_err(|error| Failure::invalid("expire", error))
}

/// Converts the start position of a read. The default is the oldest retained message.
pub fn start(start: Option<read_request::Start>) -> Start {
    match start {
        Some(read_request::Start::Offset(offset)) => Start::Offset(Offset(offset)),
        Some(read_request::Start::TimeMs(time)) => Start::Time(UnixMs(time)),
        Some(read_request::Start::Latest(true)) => Start::Latest,
        Some(read_request::Start::Earliest(_) | read_request::Start::Latest(false)) | None => Start::Earliest,
    }
}

/// Converts retention limits. `None` keeps all messages.
pub fn retention(retention: Option<admin::Retention>) -> Retention {
    let retention = retention.unwrap_or_default();
    Retention { age_ms: retention.age_ms, bytes: retention.bytes }
}

/// Converts delivery settings. `None` leaves both unset.
pub fn delivery(delivery: Option<admin::TopicDelivery>) -> DeliveryPolicy {
    let delivery = delivery.unwrap_or_default();
    DeliveryPolicy { delay_ms_max: delivery.delay_ms_max, ttl_ms: delivery.ttl_ms }
}

/// Converts delivery settings to their protobuf form.
pub fn delivery_to_wire(delivery: DeliveryPolicy) -> admin::TopicDelivery {
    admin::TopicDelivery { delay_ms_max: delivery.delay_ms_max, ttl_ms: delivery.ttl_ms }
}

/// Parses an etag into the version that a change expects. An empty etag expects none.
pub fn expected_version(etag: &str) -> Result<Option<u64>, Failure> {
    match etag {
        "" => Ok(None),
        etag => match etag.parse() {
            Ok(version) => Ok(Some(version)),
            Err(_) => {
                Err(Failure::invalid("etag", "not a valid etag; use the one that the resource returned"))
            }
        },
    }
}

/// Parses a producer id, which must have 16 bytes.
pub fn producer(id: &[u8]) -> Result<ProducerId, Status> {
    id.try_into().map(ProducerId).map_err(|_| Status::invalid_argument("producer_id: must be 16 bytes"))
}

#[cfg(test)]
mod tests {
    use meridian_model::Batch;

    use super::*;
    use crate::v1::PlainMessage;

    const NOW: UnixMs = UnixMs(1_000_000);

    fn packed(
        deliver: Option<plain_messages::Deliver>,
        expire: Option<plain_messages::Expire>,
    ) -> Result<(u64, u64), ErrorReason> {
        let messages = vec![PlainMessage { body: "m".into(), ..PlainMessage::default() }];
        let batch = pack(PlainMessages { messages, deliver, expire }, NOW).map_err(|why| why.reason())?;
        let header = Batch::verify(batch).expect("a batch").header().clone();
        Ok((header.deliver_at.0, header.expire_at.0))
    }

    #[test]
    fn plain_messages_keep_their_delivery_and_expiry_times() {
        use plain_messages::{Deliver, Expire};
        assert_eq!(packed(None, None), Ok((0, 0)));
        let (after, ttl) = (Some(Deliver::DeliverAfterMs(500)), Some(Expire::TtlMs(20)));
        assert_eq!(packed(after, ttl), Ok((1_000_500, 1_000_520)));
        let (at, until) = (Some(Deliver::DeliverAtMs(7)), Some(Expire::ExpireAtMs(9)));
        assert_eq!(packed(at, until), Ok((7, 9)));
        let never = packed(Some(Deliver::DeliverAtMs(9)), Some(Expire::ExpireAtMs(8)));
        assert_eq!(never, Err(ErrorReason::InvalidArgument));
    }
}
