//! The error model of all RPCs: a reason, named details and a retry hint.
//!
//! Inside a stream an error is a [`Failure`]. Elsewhere it is a gRPC status with `ErrorInfo`, `RetryInfo` and
//! `BadRequest` details.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use meridian_model::access::ParseError;
use meridian_model::quota::QuotaKey;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::v1::{ErrorReason, Failure};

/// The `domain` of every `ErrorInfo`.
pub const DOMAIN: &str = "meridian";

/// The maximum length of an error message. Messages quote requests, and a status is sent in trailers, which gRPC
/// libraries limit to 8 KiB by default. The trailers contain the message up to three times, once percent-encoded.
const MESSAGE_BYTES_MAX: usize = 1024;
/// The maximum length of the value of a named detail.
const DETAIL_BYTES_MAX: usize = meridian_model::limits::ADDRESS_BYTES_MAX;

/// Shortens `text` to at most `bytes_max` bytes. It cuts the middle, because the end often says what to do.
pub fn abridged(text: String, bytes_max: usize) -> String {
    const GAP: &str = " [...] ";
    if text.len() <= bytes_max {
        return text;
    }
    let half = bytes_max.saturating_sub(GAP.len()) / 2;
    let head = (0..=half).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let tail = (text.len() - half..text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len());
    [&text[..head], GAP, &text[tail..]].concat()
}

impl Failure {
    /// Creates a failure whose retry hint follows from `reason`. A long message is abridged.
    pub fn new(reason: ErrorReason, message: impl Into<String>) -> Self {
        let retry_after_ms = match reason {
            ErrorReason::Unavailable | ErrorReason::ReplicaUnavailable | ErrorReason::Indeterminate => 100,
            ErrorReason::Throttled => 50,
            ErrorReason::ConsumerPresent => 1_000,
            ErrorReason::DiskFull | ErrorReason::TooManyProducers => 5_000,
            _ => 0,
        };
        let retryable = retry_after_ms > 0 || reason == ErrorReason::NotLeader;
        Failure {
            reason: reason as i32,
            message: abridged(message.into(), MESSAGE_BYTES_MAX),
            retryable,
            retry_after_ms,
            metadata: BTreeMap::new(),
        }
    }

    /// Adds a named detail. A long value is abridged.
    pub fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.metadata.insert(name.to_string(), abridged(value.to_string(), DETAIL_BYTES_MAX));
        self
    }

    /// Creates an `INVALID_ARGUMENT` failure for a field of a request.
    pub fn invalid(field: &str, why: impl ToString) -> Self {
        Self::new(ErrorReason::InvalidArgument, format!("{field}: {}", why.to_string())).with("field", field)
    }

    /// Creates the `QUOTA_EXCEEDED` failure for a quota with this limit.
    pub fn quota_exceeded(key: &QuotaKey, limit: u64) -> Self {
        let unit = if key.kind.is_bytes() { " bytes" } else { "" };
        let why = format!("{key} would be exceeded: the limit is {limit}{unit}");
        let failure = Self::new(ErrorReason::QuotaExceeded, why);
        failure.with("quota", key.kind).with("resource", &key.resource).with("limit", limit)
    }

    /// Converts the failure to a gRPC status with error details.
    pub fn into_status(self) -> Status {
        let reason = self.reason();
        let mut details = ErrorDetails::new();
        if let Some(field) = self.metadata.get("field") {
            details.set_bad_request(vec![tonic_types::FieldViolation::new(field, &self.message)]);
        }
        if self.retry_after_ms > 0 {
            details.set_retry_info(Some(Duration::from_millis(self.retry_after_ms)));
        }
        details.set_error_info(
            short_name(reason),
            DOMAIN,
            self.metadata.into_iter().collect::<HashMap<_, _>>(),
        );
        Status::with_error_details(code_of(reason), self.message, details)
    }

    /// Converts any gRPC status to a failure.
    ///
    /// If the status has no Meridian details, its code decides the reason: `UNAVAILABLE` for connection failures and
    /// timeouts, `THROTTLED` for exhausted resources, `INVALID_ARGUMENT` for invalid or out-of-range arguments, and
    /// otherwise `INTERNAL`.
    pub fn from_status(status: &Status) -> Self {
        Self::told_by(status).unwrap_or_else(|| {
            let reason = match status.code() {
                Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Unknown => {
                    ErrorReason::Unavailable
                }
                Code::ResourceExhausted => ErrorReason::Throttled,
                Code::OutOfRange | Code::InvalidArgument => ErrorReason::InvalidArgument,
                _ => ErrorReason::Internal,
            };
            match (status.code(), status.message()) {
                (Code::Unimplemented, "") => {
                    let why = "the node does not serve this call: it runs an older release, or this is the \
                               wrong listener";
                    Failure::new(reason, why)
                }
                (_, message) => Failure::new(reason, message),
            }
        })
    }

    /// Converts a gRPC status to a failure, or returns `None` if it has no `ErrorInfo` of Meridian's domain.
    pub fn told_by(status: &Status) -> Option<Self> {
        let info = status.get_details_error_info().filter(|info| info.domain == DOMAIN)?;
        let reason = ErrorReason::from_str_name(&format!("ERROR_REASON_{}", info.reason));
        let mut failure = Failure::new(reason.unwrap_or(ErrorReason::Internal), status.message());
        failure.metadata = info.metadata.into_iter().collect();
        if let Some(delay) = status.get_details_retry_info().and_then(|retry| retry.retry_delay) {
            failure.retry_after_ms = delay.as_millis() as u64;
        }
        Some(failure)
    }
}

impl From<ParseError> for Failure {
    fn from(error: ParseError) -> Self {
        Self::invalid(error.field, error.why)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        failure.into_status()
    }
}

/// The reason as it appears in `ErrorInfo`, without the `ERROR_REASON_` prefix.
pub fn short_name(reason: ErrorReason) -> &'static str {
    reason.as_str_name().trim_start_matches("ERROR_REASON_")
}

fn code_of(reason: ErrorReason) -> Code {
    match reason {
        ErrorReason::InvalidArgument
        | ErrorReason::CorruptBatch
        | ErrorReason::TooLarge
        | ErrorReason::DelayTooLong
        | ErrorReason::RegionNotReplicated
        | ErrorReason::RegionOmitsHop => Code::InvalidArgument,
        ErrorReason::Unauthenticated => Code::Unauthenticated,
        ErrorReason::PermissionDenied => Code::PermissionDenied,
        ErrorReason::NotFound => Code::NotFound,
        ErrorReason::AlreadyExists => Code::AlreadyExists,
        ErrorReason::Conflict | ErrorReason::StaleEpoch | ErrorReason::StaleDelivery => Code::Aborted,
        ErrorReason::Limit
        | ErrorReason::QuotaExceeded
        | ErrorReason::Throttled
        | ErrorReason::DiskFull
        | ErrorReason::TooManyProducers => Code::ResourceExhausted,
        ErrorReason::NotLeader | ErrorReason::Unavailable | ErrorReason::ReplicaUnavailable => {
            Code::Unavailable
        }
        ErrorReason::Indeterminate => Code::Unknown,
        ErrorReason::NotEnoughNodes
        | ErrorReason::OtherHome
        | ErrorReason::SequenceGap
        | ErrorReason::PartialOverlap
        | ErrorReason::DuplicateBeyondWindow
        | ErrorReason::UnknownProducer
        | ErrorReason::TokenExpired
        | ErrorReason::TopicSealed
        | ErrorReason::NotHeld
        | ErrorReason::LeaseEnded
        | ErrorReason::OtherKind
        | ErrorReason::ConsumerPresent
        | ErrorReason::ActiveElsewhere
        | ErrorReason::RegionLost
        | ErrorReason::WrongCluster
        | ErrorReason::Protocol => Code::FailedPrecondition,
        ErrorReason::OutOfRange => Code::OutOfRange,
        ErrorReason::Internal | ErrorReason::Unspecified => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_round_trips_through_a_status() {
        for number in 1..=40 {
            let reason = ErrorReason::try_from(number).expect("a published reason");
            let sent = Failure::new(reason, "why").with("node", 3);
            let got = Failure::from_status(&sent.clone().into_status());
            assert_eq!(got, sent, "{reason:?}");
        }
    }

    #[test]
    fn status_that_quotes_a_huge_request_fits_into_default_trailers() {
        let quoted = "\u{20ac}".repeat(2_000_000);
        let status =
            Failure::invalid("token", format!("{quoted} is wrong")).with("region", &quoted).into_status();
        assert!(status.message().starts_with("token: ") && status.message().ends_with(" is wrong"));
        let encoded = 3 * status.message().len() + status.details().len().div_ceil(3) * 4;
        assert!(encoded < 8 * 1024 - 512, "{encoded} bytes");
    }

    #[test]
    fn invalid_field_is_named_in_bad_request() {
        let status = Failure::invalid("topic", "the name is empty").into_status();
        assert_eq!(status.code(), Code::InvalidArgument);
        let bad = status.get_details_bad_request().expect("BadRequest");
        assert_eq!(bad.field_violations[0].field, "topic");
    }
}
