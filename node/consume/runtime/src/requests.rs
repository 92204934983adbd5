//! Validates consumer requests and converts them to dispatcher events.

use meridian_consume_core::subscription::{ConsumerRequest, Epochs, Event};
use meridian_model::ConsumerId;
use meridian_model::subscription::DelayedRange;
use meridian_model::{Offset, OffsetRange, Place, Start, UnixMs};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::{DeliveredRange, DeliveryEpochs, Failure, SubscriptionStart, subscription_start};

/// Maximum ranges in an ack, and maximum messages in a nack or an extension.
const REQUEST_ITEMS_MAX: usize = 4_096;

/// A validated consumer request.
pub(crate) enum ParsedRequest {
    /// An event for the dispatcher.
    Event(Event),
    /// A seek, whose target may first have to be resolved to an offset.
    Seek { request: u64, to: Start },
    /// An invalid request.
    Invalid { request: Option<u64>, failure: Failure },
}

fn decode_epochs(epochs: Option<DeliveryEpochs>) -> Epochs {
    let DeliveryEpochs { dispatch, owner, seek } = epochs.unwrap_or_default();
    Epochs { dispatch, owner, seek }
}

fn too_many(request: u64, field: &str, count: usize) -> Option<ParsedRequest> {
    let why = || format!("the request has {count} items; the limit is {REQUEST_ITEMS_MAX}");
    (count > REQUEST_ITEMS_MAX).then(|| invalid_request(request, Failure::invalid(field, why())))
}

fn invalid_request(request: u64, failure: Failure) -> ParsedRequest {
    ParsedRequest::Invalid { request: Some(request), failure }
}

/// The target of a seek. The default is the log end.
pub(crate) fn start(to: Option<SubscriptionStart>) -> Start {
    match to.and_then(|to| to.at) {
        Some(subscription_start::At::Earliest(true)) => Start::Earliest,
        Some(subscription_start::At::TimeMs(time)) => Start::Time(UnixMs(time)),
        Some(subscription_start::At::Offset(offset)) => Start::Offset(Offset(offset)),
        Some(subscription_start::At::Latest(_) | subscription_start::At::Earliest(false)) | None => {
            Start::Latest
        }
    }
}

/// Converts a range of delivered messages from its wire form.
fn range(range: &DeliveredRange) -> DelayedRange {
    let messages = OffsetRange::new(Offset(range.from), Offset(range.to));
    DelayedRange { deliver_at: UnixMs(range.deliver_at_ms), range: messages }
}

pub(crate) fn positions(range: &DeliveredRange) -> impl Iterator<Item = Place> + use<> {
    let deliver_at = UnixMs(range.deliver_at_ms);
    (range.from..range.to).map(move |offset| Place { deliver_at, offset: Offset(offset) })
}

fn messages(ranges: &[DeliveredRange]) -> usize {
    let each = ranges.iter().map(|range| range.to.saturating_sub(range.from) as usize);
    each.fold(0, usize::saturating_add)
}

fn ranges_are_valid(ranges: &[DeliveredRange]) -> bool {
    !ranges.is_empty() && ranges.iter().all(|range| range.from < range.to)
}

fn invalid_ranges() -> Failure {
    Failure::invalid("ranges", "at least one range is required, and none may be empty")
}

/// Validates and converts one request.
pub(crate) fn parse_request(consumer: ConsumerId, request: Request) -> ParsedRequest {
    let event = match request {
        Request::Open(_) => {
            let failure = Failure::invalid("open", "the stream is already open");
            return ParsedRequest::Invalid { request: None, failure };
        }
        Request::Credit(credit) => Event::Credit { consumer, messages: credit.messages, bytes: credit.bytes },
        Request::Ack(ack) => {
            let (request, epochs) = (ack.request, decode_epochs(ack.epochs));
            if let Some(invalid_request) = too_many(request, "ranges", ack.ranges.len()) {
                return invalid_request;
            }
            match ack.cumulative {
                Some(_) if !ack.ranges.is_empty() => {
                    return invalid_request(
                        request,
                        Failure::invalid("cumulative", "cannot be combined with ranges"),
                    );
                }
                Some(below) => {
                    Event::AckCumulative(ConsumerRequest { consumer, request, epochs, target: Offset(below) })
                }
                None => {
                    if !ranges_are_valid(&ack.ranges) {
                        return invalid_request(request, invalid_ranges());
                    }
                    let target = ack.ranges.iter().map(range).collect();
                    Event::Ack(ConsumerRequest { consumer, request, epochs, target })
                }
            }
        }
        Request::Nack(nack) => {
            if let Some(invalid_request) = too_many(nack.request, "ranges", messages(&nack.ranges)) {
                return invalid_request;
            }
            if !ranges_are_valid(&nack.ranges) {
                return invalid_request(nack.request, invalid_ranges());
            }
            let target = nack.ranges.iter().flat_map(positions).collect();
            Event::Nack(ConsumerRequest {
                consumer,
                request: nack.request,
                epochs: decode_epochs(nack.epochs),
                target,
            })
        }
        Request::Extend(extend) => {
            if let Some(invalid_request) = too_many(extend.request, "ranges", messages(&extend.ranges)) {
                return invalid_request;
            }
            if !ranges_are_valid(&extend.ranges) {
                return invalid_request(extend.request, invalid_ranges());
            }
            let target = extend.ranges.iter().flat_map(positions).collect();
            Event::Extend(ConsumerRequest {
                consumer,
                request: extend.request,
                epochs: decode_epochs(extend.epochs),
                target,
            })
        }
        Request::Seek(seek) => return ParsedRequest::Seek { request: seek.request, to: start(seek.to) },
        Request::Drain(_) => Event::Draining(consumer),
        Request::Heartbeat(_) => Event::Heartbeat(consumer),
    };
    ParsedRequest::Event(event)
}
