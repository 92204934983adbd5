//! Pins a publish to one incarnation of a partition.
//!
//! Publishes name their topic, and a topic can be deleted and created again while a request is in flight. The
//! dead-letter mover counts sequences per log, so a batch that reached another incarnation would use the sequences of
//! other dead letters.

use meridian_cluster::failures::of_route;
use meridian_cluster::routing::Routing;
use meridian_model::{LogId, TopicName};
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::Request;
use tonic::metadata::MetadataValue;

/// The metadata key. A node that does not know it ignores it.
const KEY: &str = "meridian-log-bin";

/// The log with which the target partition of a publish must have been created. `None`: any.
#[derive(Clone, Copy)]
pub struct PinnedLog(pub Option<LogId>);

impl PinnedLog {
    /// Reads the pin from a request's metadata. A missing or malformed value pins nothing.
    pub fn of<T>(request: &Request<T>) -> Self {
        let bytes = request.metadata().get_bin(KEY).and_then(|value| value.to_bytes().ok());
        Self(bytes.and_then(|bytes| <[u8; 16]>::try_from(&bytes[..]).ok()).map(LogId))
    }

    /// Adds the pin, if there is one, to a request's metadata.
    pub fn attach<T>(self, mut request: Request<T>) -> Request<T> {
        if let Some(log) = self.0 {
            request.metadata_mut().insert_bin(KEY, MetadataValue::from_bytes(&log.0));
        }
        request
    }

    /// Refuses with `UNAVAILABLE` if this node knows another incarnation: either side may lag.
    pub fn check(self, routing: &Routing, topic: &TopicName, partition: u32) -> Result<(), Failure> {
        let Some(log) = self.0 else { return Ok(()) };
        if routing.placement(topic, partition).map_err(|error| of_route(&error))?.log == log {
            return Ok(());
        }
        let why = format!("partition {partition} of topic {topic} was deleted and created again");
        Err(Failure::new(ErrorReason::Unavailable, why))
    }
}
