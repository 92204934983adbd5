//! Converts publish errors to the failures that clients see.

use meridian_cluster::failures::{of_append, of_route};
use meridian_cluster::routing::RegionsError;
use meridian_model::BatchError;
use meridian_proto::v1::{ErrorReason, Failure};

use crate::{PublishError, Refused};

fn of_batch(error: &BatchError) -> Failure {
    let reason = match error {
        BatchError::Limit { .. } => ErrorReason::TooLarge,
        _ => ErrorReason::CorruptBatch,
    };
    Failure::new(reason, format!("batch: {error}")).with("field", "batch")
}

fn of_regions(error: &RegionsError) -> Failure {
    let message = error.to_string();
    match error {
        RegionsError::NotReplicated { region, .. } => {
            Failure::new(ErrorReason::RegionNotReplicated, message).with("region", region)
        }
        RegionsError::OmitsHop { destination, hop } => {
            let failure = Failure::new(ErrorReason::RegionOmitsHop, message);
            failure.with("region", destination).with("hop", hop)
        }
        RegionsError::NotReady => Failure::new(ErrorReason::Unavailable, message),
    }
}

pub(crate) fn of_publish(error: &PublishError) -> Failure {
    match error {
        PublishError::Refused(Refused::Corrupt(error)) => of_batch(error),
        PublishError::Refused(Refused::Busy) => Failure::new(ErrorReason::Throttled, error.to_string()),
        PublishError::Route(error) => of_route(error),
        PublishError::Regions(error) => of_regions(error),
        PublishError::Elsewhere { node, .. } => {
            Failure::new(ErrorReason::NotLeader, error.to_string()).with("node", node.0)
        }
        PublishError::Append(error) => of_append(error),
    }
}
