//! Pins a publish to one incarnation of a partition.
//!
//! Publishes name their topic, and a name can be deleted and created again while a request is in flight. The mover of
//! dead letters counts sequences per history, so a batch that reached another incarnation would take the sequences of
//! other letters.

use meridian_model::{LogId, TopicName};
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::answers::of_route;
use crate::routes::Routing;

/// The metadata key. A node that does not know it ignores it.
const KEY: &str = "meridian-log-bin";

/// The history with which the partition of a publish must have been created. `None`: any.
#[derive(Clone, Copy)]
pub(super) struct PinnedLog(pub(super) Option<LogId>);

impl PinnedLog {
    pub(super) fn of<T>(request: &Request<T>) -> Self {
        let bytes = request.metadata().get_bin(KEY).and_then(|value| value.to_bytes().ok());
        Self(bytes.and_then(|bytes| <[u8; 16]>::try_from(&bytes[..]).ok()).map(LogId))
    }

    pub(super) fn attach<T>(self, mut request: Request<T>) -> Request<T> {
        if let Some(log) = self.0 {
            request.metadata_mut().insert_bin(KEY, MetadataValue::from_bytes(&log.0));
        }
        request
    }

    /// Refuses with `UNAVAILABLE` if this node knows another incarnation: either side may lag.
    pub(super) fn check(self, routing: &Routing, topic: &TopicName, partition: u32) -> Result<(), Failure> {
        let Some(log) = self.0 else { return Ok(()) };
        if routing.placement(topic, partition).map_err(|error| of_route(&error))?.log == log {
            return Ok(());
        }
        let why = format!("partition {partition} of topic {topic} was deleted and created again");
        Err(Failure::new(ErrorReason::Unavailable, why))
    }
}
