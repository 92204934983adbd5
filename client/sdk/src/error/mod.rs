//! The SDK's error type.

mod hint;
mod refused;

use std::time::Duration;

use meridian_model::access::ParseError;
use meridian_model::batch::BatchError;
use meridian_model::{LogId, Offset};
use meridian_proto::v1::{ErrorReason, Failure};

pub use refused::Refused;

/// The error of every client operation. It can be cloned, because one failure may end many deliveries.
///
/// [`Error::retryable`] tells whether a retry can help, and [`Error::hint`] suggests what to do.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument is invalid. Nothing was sent.
    #[error("{field}: {message}")]
    Invalid {
        /// The name of the argument.
        field: &'static str,
        /// What is wrong with it.
        message: String,
    },
    /// The cluster rejected the request. A published message was not stored, unless the reason is
    /// `DUPLICATE_BEYOND_WINDOW`.
    #[error(transparent)]
    Refused(Box<Refused>),
    /// No known node is reachable.
    #[error("cannot connect to {}: {why}", addresses.join(", "))]
    Connect {
        /// The addresses that were tried.
        addresses: Vec<String>,
        /// The error of the last attempt.
        why: String,
    },
    /// The operation did not succeed in time. A published message was not stored and never will be.
    #[error("{what}: timed out after {}{}", human(*after), because(last))]
    Timeout {
        /// The operation.
        what: String,
        /// The timeout that expired.
        after: Duration,
        /// The error of the last attempt, if any.
        last: Option<Box<Error>>,
    },
    /// The outcome is unknown: the operation may have taken effect, or may still do so.
    ///
    /// Publishing the message again may store it twice, and not doing so may lose it. Read the end of the log to find
    /// out.
    #[error("{what}: the outcome is unknown{}", because(last))]
    Indeterminate {
        /// The operation.
        what: String,
        /// The error of the last attempt, if any.
        last: Option<Box<Error>>,
    },
    /// A newer producer with the same name has fenced this one, which can never write again.
    #[error("producer {name:?} is fenced: a newer producer with this name has opened the topic")]
    Fenced {
        /// The producer's name.
        name: String,
        /// The current epoch of the name, if known.
        current_epoch: Option<u32>,
    },
    /// A batch received from a node failed verification.
    #[error("{topic} partition {partition} offset {offset}: {source}")]
    Corrupt {
        /// The topic.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The first offset of the batch.
        offset: Offset,
        /// The verification error.
        source: BatchError,
    },
    /// A node skipped offsets without reporting that retention removed them.
    #[error("{topic} partition {partition}: expected offset {expected}, received {got}")]
    Gap {
        /// The topic.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The next offset that the reader expected.
        expected: Offset,
        /// The offset that it received.
        got: Offset,
    },
    /// The partition's log id changed during the read, because the topic was recreated or restored.
    #[error("{topic} partition {partition}: its log was {was} and has been replaced by {now}")]
    LogChanged {
        /// The topic.
        topic: String,
        /// The partition number.
        partition: u32,
        /// The log id when the read began.
        was: LogId,
        /// The current log id.
        now: LogId,
    },
    /// The producer or consumer is closed. Nothing was sent.
    #[error("the producer or consumer is closed")]
    Closed,
}

impl Error {
    /// The error for an invalid argument.
    pub(crate) fn invalid(field: &'static str, message: impl ToString) -> Self {
        Error::Invalid { field, message: message.to_string() }
    }

    /// The error for text that names no action or quota.
    pub(crate) fn unparsable(error: ParseError) -> Self {
        Error::Invalid { field: error.field, message: error.why }
    }

    /// The error for a malformed response or a violated invariant.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Failure::new(ErrorReason::Internal, message).into()
    }

    /// Returns a stable upper-case name for the error. For [`Error::Refused`] it is the cluster's reason; otherwise it
    /// is one of `INVALID_ARGUMENT`, `CONNECT`, `TIMEOUT`, `INDETERMINATE`, `STALE_EPOCH`, `CORRUPT_BATCH`, `GAP`,
    /// `LOG_CHANGED` and `CLOSED`.
    pub fn reason(&self) -> &'static str {
        match self {
            Error::Invalid { .. } => "INVALID_ARGUMENT",
            Error::Refused(refused) => refused.reason_name(),
            Error::Connect { .. } => "CONNECT",
            Error::Timeout { .. } => "TIMEOUT",
            Error::Indeterminate { .. } => "INDETERMINATE",
            Error::Fenced { .. } => "STALE_EPOCH",
            Error::Corrupt { .. } => "CORRUPT_BATCH",
            Error::Gap { .. } => "GAP",
            Error::LogChanged { .. } => "LOG_CHANGED",
            Error::Closed => "CLOSED",
        }
    }

    /// Whether the same operation may succeed later, unchanged. An indeterminate publish is not retryable, because a
    /// retry may store the message twice.
    pub fn retryable(&self) -> bool {
        match self {
            Error::Refused(refused) => refused.retryable,
            Error::Connect { .. } | Error::Timeout { .. } => true,
            _ => false,
        }
    }

    /// Whether the cause is the cluster's availability and not the request: it is unreachable, leaderless or too slow.
    pub fn is_unavailable(&self) -> bool {
        match self {
            Error::Connect { .. } | Error::Timeout { .. } | Error::Indeterminate { .. } => true,
            Error::Refused(refused) => matches!(
                refused.reason,
                ErrorReason::Unavailable | ErrorReason::NotLeader | ErrorReason::ReplicaUnavailable
            ),
            _ => false,
        }
    }

    /// Returns one sentence that suggests what to do next.
    pub fn hint(&self) -> String {
        hint::of(self)
    }

    /// Returns the cluster's reason if this is [`Error::Refused`].
    pub fn refusal(&self) -> Option<ErrorReason> {
        match self {
            Error::Refused(refused) => Some(refused.reason),
            _ => None,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Error::Refused(Box::new(failure.into()))
    }
}

fn because(last: &Option<Box<Error>>) -> String {
    last.as_ref().map_or_else(String::new, |error| format!(" (last error: {error})"))
}

fn human(duration: Duration) -> String {
    match duration.as_millis() {
        ms if ms % 1000 == 0 => format!("{} s", ms / 1000),
        ms => format!("{ms} ms"),
    }
}
