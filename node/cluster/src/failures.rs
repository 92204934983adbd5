//! Converts internal errors to API failures, and refreshes the metadata before reporting a missing resource.

use std::time::Duration;

use meridian_api::{AppendError, OriginsError, ReadError};
use meridian_control::ControlRefusal;
use meridian_model::{Refusal, TopicName};
use meridian_proto::v1::{ErrorReason, Failure};

use crate::control_plane::{ControlError, ControlPlane};
use crate::routing::{RouteError, Routing};

/// Timeout for a quorum to confirm that a resource does not exist.
const CONFIRM_MAX: Duration = Duration::from_secs(3);

/// Waits until the local metadata includes everything created before this call. "Not found" is a permanent error, so a
/// lagging node must catch up before it returns one. Cancel safe.
pub async fn catch_up(control: &ControlPlane) -> Result<(), Failure> {
    control.linearizable(CONFIRM_MAX).await.map(drop).map_err(|error| of_control(&error))
}

/// Calls [`catch_up`] if the partition is not in the local metadata. Cancel safe.
pub async fn await_partition(routing: &Routing, topic: &TopicName, partition: u32) -> Result<(), Failure> {
    match routing.is_unknown(topic, partition) {
        true => catch_up(&routing.control).await,
        false => Ok(()),
    }
}

/// The API failure for a routing error.
pub fn of_route(error: &RouteError) -> Failure {
    let reason = match error {
        RouteError::NoTopic(_) => ErrorReason::NotFound,
        RouteError::NoPartition { .. } => ErrorReason::NotFound,
        RouteError::Deleting(_) => ErrorReason::TopicSealed,
        RouteError::NotReady => ErrorReason::Unavailable,
        RouteError::Orphaned { topic, home } => {
            let failure = Failure::new(ErrorReason::OtherHome, error.to_string());
            return failure.with("home", home).with("tenant", topic.tenant());
        }
    };
    let field = matches!(error, RouteError::NoPartition { .. }).then_some("partition").unwrap_or("topic");
    Failure::new(reason, error.to_string()).with("field", field)
}

/// The API failure for a partition's refusal.
pub fn of_refusal(refusal: &Refusal) -> Failure {
    let reason = match refusal {
        Refusal::SequenceGap { .. } => ErrorReason::SequenceGap,
        Refusal::PartialOverlap { .. } => ErrorReason::PartialOverlap,
        Refusal::DuplicateBeyondWindow => ErrorReason::DuplicateBeyondWindow,
        Refusal::UnknownProducer => ErrorReason::UnknownProducer,
        Refusal::StaleEpoch { .. } => ErrorReason::StaleEpoch,
        Refusal::TokenExpired => ErrorReason::TokenExpired,
        Refusal::TooManyProducers => ErrorReason::TooManyProducers,
        Refusal::Sealed => ErrorReason::TopicSealed,
        Refusal::DiskFull => ErrorReason::DiskFull,
        Refusal::Malformed => ErrorReason::CorruptBatch,
        Refusal::DelayTooLong { .. } => ErrorReason::DelayTooLong,
    };
    let failure = Failure::new(reason, refusal.to_string());
    match refusal {
        Refusal::SequenceGap { expected, .. } | Refusal::PartialOverlap { expected } => {
            failure.with("expected", expected)
        }
        Refusal::StaleEpoch { current, .. } => failure.with("current", current),
        Refusal::DelayTooLong { max_ms, .. } => failure.with("max_ms", max_ms),
        _ => failure,
    }
}

/// The API failure for a failed append.
pub fn of_append(error: &AppendError) -> Failure {
    match error {
        AppendError::NotLeader { leader: Some(node) } => {
            Failure::new(ErrorReason::NotLeader, error.to_string()).with("node", node.0)
        }
        AppendError::NotLeader { leader: None } => {
            Failure::new(ErrorReason::Unavailable, "the partition has no leader at the moment; try again")
        }
        AppendError::Unavailable(_) => Failure::new(ErrorReason::Unavailable, error.to_string()),
        AppendError::Indeterminate(_) => Failure::new(ErrorReason::Indeterminate, error.to_string()),
        AppendError::Refused(refusal) => of_refusal(refusal),
    }
}

/// The API failure for a failed read.
pub fn of_read(error: &ReadError) -> Failure {
    match error {
        ReadError::OutOfRange { start, end, .. } => Failure::new(ErrorReason::OutOfRange, error.to_string())
            .with("start", start)
            .with("end", end)
            .with("field", "offset"),
        ReadError::Unavailable(_) => Failure::new(ErrorReason::ReplicaUnavailable, error.to_string()),
        ReadError::Disk(_) => Failure::new(ErrorReason::ReplicaUnavailable, error.to_string()),
    }
}

/// The API failure for a failed operation on a partition's origins. It is always `Unavailable`.
pub fn of_origins(error: &OriginsError) -> Failure {
    Failure::new(ErrorReason::Unavailable, error.to_string())
}

/// The API failure for a failed control group request.
pub fn of_control(error: &ControlError) -> Failure {
    match error {
        ControlError::Unavailable(_) | ControlError::Foreign(_) => {
            Failure::new(ErrorReason::Unavailable, error.to_string())
        }
        ControlError::Indeterminate(_) => Failure::new(ErrorReason::Indeterminate, error.to_string()),
        ControlError::Refused { refusal, index } => of_control_refusal(refusal).with("control_index", index),
    }
}

fn of_control_refusal(refusal: &ControlRefusal) -> Failure {
    let message = refusal.to_string();
    match refusal {
        ControlRefusal::NotFound { .. } => Failure::new(ErrorReason::NotFound, message),
        ControlRefusal::AlreadyExists { .. } => Failure::new(ErrorReason::AlreadyExists, message),
        ControlRefusal::Invalid { field, why } => Failure::invalid(field, why),
        ControlRefusal::Conflict { .. } => Failure::new(ErrorReason::Conflict, message),
        ControlRefusal::Limit { .. } => Failure::new(ErrorReason::Limit, message),
        ControlRefusal::NotEnoughNodes { .. } | ControlRefusal::LastToLead { .. } => {
            Failure::new(ErrorReason::NotEnoughNodes, message)
        }
        ControlRefusal::NotFormed => Failure::new(ErrorReason::Unavailable, message),
        ControlRefusal::OtherHome { tenant, home } => {
            Failure::new(ErrorReason::OtherHome, message).with("home", home).with("tenant", tenant)
        }
        ControlRefusal::Quota { key, limit } => Failure::quota_exceeded(key, *limit),
    }
}
