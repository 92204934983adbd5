//! Marks publishes that the node makes itself.

use meridian_cluster::forward::is_forwarded;
use tonic::Request;
use tonic::metadata::MetadataValue;

/// The metadata key that carries the mark to the leader. It counts only on a forwarded request, which no client can
/// send.
const KEY: &str = "meridian-system";

/// Marks an in-process publish, such as a dead letter or an audit event, when it is in the request's extensions.
///
/// The publish is exempt from rates, producer and connection slots, and fair queueing, but not from storage and backlog
/// quotas. No client can set an extension.
#[derive(Clone, Copy, Debug)]
pub struct SystemPublisher;

impl SystemPublisher {
    /// Whether this node or the forwarding one made the request.
    pub(crate) fn made<T>(request: &Request<T>) -> bool {
        request.extensions().get::<Self>().is_some()
            || (is_forwarded(request) && request.metadata().contains_key(KEY))
    }

    /// Marks a request that is being forwarded.
    pub(crate) fn mark<T>(request: &mut Request<T>) {
        request.metadata_mut().insert(KEY, MetadataValue::from_static("1"));
    }
}

#[cfg(test)]
mod tests {
    use meridian_cluster::forward::forwarded;

    use super::*;

    #[test]
    fn mark_counts_only_on_a_forwarded_request() {
        let (mut direct, mut relayed) = (Request::new(()), forwarded(()));
        assert!(!SystemPublisher::made(&relayed));
        SystemPublisher::mark(&mut direct);
        SystemPublisher::mark(&mut relayed);
        assert!(!SystemPublisher::made(&direct));
        assert!(SystemPublisher::made(&relayed));
    }
}
