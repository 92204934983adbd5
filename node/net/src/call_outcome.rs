//! Classifies a failed call by whether the other node received it.

use std::error::Error as _;

use tonic::Status;

/// Whether the call was certainly not sent, because no connection could be made.
pub fn never_sent(status: &Status) -> bool {
    let first: &(dyn std::error::Error + 'static) = status;
    std::iter::successors(Some(first), |error| (*error).source())
        .any(|error| error.downcast_ref::<tonic::ConnectError>().is_some())
}

/// Whether the status came from the other node. A status from a broken connection can have any code, but carries the
/// transport error as its source.
pub fn is_answer(status: &Status) -> bool {
    status.source().is_none()
}
