//! Retries unary calls: node selection, redirects, backoff and deadlines.

use std::time::Duration;

use futures::future::BoxFuture;
use meridian_proto::failure::DOMAIN;
use meridian_proto::v1::{ErrorReason, Failure};
use tokio::time::Instant;
use tonic::{Response, Status};
use tonic_types::StatusExt;

use crate::Error;
use crate::backoff::Backoff;
use crate::channels::innermost;
use crate::client::Shared;
use crate::node_channel::NodeChannel;

/// Whether a call may be retried after an attempt with an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The call is idempotent: a read, or a change with a request id.
    Safe,
    /// A retry could apply it twice, so the call fails with [`Error::Indeterminate`].
    Unsafe,
}

/// The retry policy of one call.
pub(crate) struct Call<'a> {
    /// The operation and its resource, for errors: "create topic orders".
    pub(crate) what: &'a str,
    /// The node to try first, such as a leader. `None` means any node.
    pub(crate) first: Option<String>,
    pub(crate) repeat: Repeat,
    /// The timeout across all attempts.
    pub(crate) timeout: Duration,
    /// The timeout of one attempt.
    pub(crate) attempt_timeout: Duration,
}

impl Shared {
    /// Makes an idempotent call at any node, retrying until the operation timeout.
    pub(crate) async fn call<T, F>(&self, what: &str, attempt: F) -> Result<T, Error>
    where
        F: Fn(NodeChannel) -> BoxFuture<'static, Result<Response<T>, Status>>,
    {
        self.call_as(self.usual(what, None), attempt).await
    }

    /// Makes an idempotent change. It may wait for a whole Raft group, so each attempt gets a longer timeout.
    pub(crate) async fn change<T, F>(&self, what: &str, attempt: F) -> Result<T, Error>
    where
        F: Fn(NodeChannel) -> BoxFuture<'static, Result<Response<T>, Status>>,
    {
        let usual = self.usual(what, None);
        let attempt_timeout = usual.attempt_timeout.max(usual.timeout / 2);
        self.call_as(Call { attempt_timeout, ..usual }, attempt).await
    }

    /// The policy of an idempotent call with the configured timeouts.
    pub(crate) fn usual<'a>(&self, what: &'a str, first: Option<String>) -> Call<'a> {
        let (timeout, attempt_timeout) = (self.config.operation_timeout, self.config.attempt_timeout);
        Call { what, first, repeat: Repeat::Safe, timeout, attempt_timeout }
    }

    /// Makes a call with the given policy. Dropping the future abandons it, but a sent request may still take effect.
    pub(crate) async fn call_as<T, F>(&self, call: Call<'_>, attempt: F) -> Result<T, Error>
    where
        F: Fn(NodeChannel) -> BoxFuture<'static, Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + call.timeout;
        let mut backoff = Backoff::default();
        let mut next = call.first.clone();
        let mut unreachable = 0;
        loop {
            let address = next.take().unwrap_or_else(|| self.channels.any_node());
            let token_version = self.channels.token_version();
            let error = match self
                .attempt(&address, deadline.min(Instant::now() + call.attempt_timeout), &attempt)
                .await
            {
                Ok(response) => return Ok(response),
                Err(error) => self.channels.retry_if_rotated(error, token_version),
            };
            let known = self.channels.all().len();
            unreachable = if matches!(error, Error::Connect { .. }) { unreachable + 1 } else { 0 };
            let (again, hint) = judge(&error, call.repeat);
            if !again {
                return Err(match call.repeat == Repeat::Unsafe && is_unknown(&error) {
                    true => Error::Indeterminate { what: call.what.into(), last: Some(Box::new(error)) },
                    false => error,
                });
            }
            next = redirect(&error).filter(|_| backoff.attempts() < 8);
            let pause = match next.is_some() && backoff.attempts() == 0 {
                true => Duration::ZERO,
                false => backoff.next(hint, &self.random),
            };
            tracing::debug!(what = call.what, %address, %error, ?pause, "attempt failed");
            if Instant::now() + pause >= deadline {
                return Err(self.give_up(call, error, unreachable >= known));
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn attempt<T, F>(&self, address: &str, until: Instant, attempt: &F) -> Result<T, Error>
    where
        F: Fn(NodeChannel) -> BoxFuture<'static, Result<Response<T>, Status>>,
    {
        let channel = self.channels.get(address).await?;
        match tokio::time::timeout_at(until, attempt(channel)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                if is_transport(&status) {
                    self.channels.suspect(address);
                } else if Failure::from_status(&status).reason() == ErrorReason::Unavailable {
                    self.channels.rotate();
                }
                let mut failure = Failure::from_status(&status);
                if Failure::told_by(&status).is_none() && std::error::Error::source(&status).is_some() {
                    // The transport's root cause says more than the status derived from it.
                    failure.message = innermost(&status);
                }
                Err(failure.into())
            }
            Err(_) => {
                self.channels.suspect(address);
                Err(Failure::new(ErrorReason::Unavailable, format!("{address} did not answer in time"))
                    .into())
            }
        }
    }

    fn give_up(&self, call: Call<'_>, last: Error, nobody: bool) -> Error {
        match last {
            Error::Connect { why, .. } if nobody => Error::Connect { addresses: self.channels.all(), why },
            last => {
                Error::Timeout { what: call.what.into(), after: call.timeout, last: Some(Box::new(last)) }
            }
        }
    }
}

/// Returns whether to retry, and the pause that the server asked for.
fn judge(error: &Error, repeat: Repeat) -> (bool, Duration) {
    match error {
        Error::Connect { .. } => (true, Duration::ZERO),
        Error::Refused(refused) if is_unknown(error) => (repeat == Repeat::Safe, refused.retry_after),
        Error::Refused(refused) => (refused.retryable, refused.retry_after),
        _ => (false, Duration::ZERO),
    }
}

/// Whether the request may have taken effect despite the error.
fn is_unknown(error: &Error) -> bool {
    matches!(error.refusal(), Some(ErrorReason::Unavailable | ErrorReason::Indeterminate))
}

/// The leader's address, if the error is a `NOT_LEADER` redirect.
pub(crate) fn redirect(error: &Error) -> Option<String> {
    match error {
        Error::Refused(refused) if refused.reason == ErrorReason::NotLeader => {
            refused.metadata.get("address").filter(|address| !address.is_empty()).cloned()
        }
        _ => None,
    }
}

/// Whether this status came from the transport and not from a node.
pub(crate) fn is_transport(status: &Status) -> bool {
    status.get_details_error_info().is_none_or(|info| info.domain != DOMAIN)
        && Failure::from_status(status).reason() == ErrorReason::Unavailable
}
